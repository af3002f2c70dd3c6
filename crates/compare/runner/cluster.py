"""The processes of one system."""

import shlex
import subprocess
import time
from argparse import Namespace
from pathlib import Path

from . import servers
from .member import JOINED, READY, Member
from .network import Network
from .systems import System
from .workloads import Setup


def program(system: System, options: Namespace) -> Path:
    """Returns the path of the system's member."""
    if system.product == "before":
        return options.before
    return options.programs / f"compare-{system.product}"


class Cluster:
    """The members and servers of one system, on a network of their own."""

    def __init__(self, system: System, setup: Setup, options: Namespace) -> None:
        self.system = system
        self.setup = setup
        self.options = options
        self.network = Network(setup.size + servers.extra_hosts(system))
        self.members: list[Member] = []
        # The reason for which the cluster was stopped early.
        self.error: str | None = None
        self._servers: list[subprocess.Popen] = []
        self._log = Path(f"{self.network.name}.log")

    def start(self, deadline: float) -> None:
        """Starts all processes, and waits until the members accept commands."""
        self.network.create(self.setup.slow_links)
        config = Path(f"{self.network.name}.conf").resolve()
        for rank, command in servers.configure(self.system, self.setup.size, config).items():
            self._servers.append(self._spawn(rank, command))
        for rank in range(self.setup.size):
            self.members.append(Member(rank, self._spawn(rank, self._member_command(rank))))
            if rank == 0:
                # Members that start together could form separate groups, and merge only later.
                self.members[0].answer(JOINED, deadline)
        for member in self.members:
            member.answer(READY, deadline)

    def stop(self) -> None:
        """Ends all processes, and deletes the network. It may be called again."""
        for process in self._processes():
            process.stdin.close()
        if self.options.wrap:
            # A profiler writes its data when the member exits.
            for member in self.members:
                try:
                    member.process.wait(self.options.timeout)
                except subprocess.TimeoutExpired:
                    break
        for process in self._processes():
            process.kill()
        for process in self._processes():
            process.wait()
            process.stdout.close()
        self.members = []
        self._servers = []
        self.network.delete()

    def fail(self, reason: str) -> None:
        """Stops the cluster, and records the reason with the last line that its processes wrote."""
        self.error = reason
        if self._log.exists():
            if lines := self._log.read_text(errors="replace").strip().splitlines():
                self.error += f" (last output: {lines[-1][:300]!r})"
        self.stop()

    def cpu_seconds(self) -> float:
        """Returns the CPU time that all processes have used."""
        # This is the clock id that clock_getcpuclockid(3) returns.
        return sum(time.clock_gettime(~process.pid << 3 | 2) for process in self._processes())

    def _processes(self) -> list[subprocess.Popen]:
        return [member.process for member in self.members] + self._servers

    def _member_command(self, rank: int) -> list[str]:
        wrapper = self.options.wrap.replace("{system}", self.system.name)
        command = shlex.split(wrapper.replace("{rank}", str(rank)))
        command += [str(program(self.system, self.options)), self.system.name]
        command += [str(rank), str(self.setup.size)]
        for topics in (self.setup.subscriptions[rank], self.setup.published_by(rank)):
            command.append(",".join(map(str, topics)))
        if self.system.product == "rgroups":
            command += self.options.define
        return command

    def _spawn(self, rank: int, command: list[str]) -> subprocess.Popen:
        with self._log.open("a") as log:
            return subprocess.Popen(
                [*self.network.enter(rank), *command],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
            )
