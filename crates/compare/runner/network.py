"""An emulated Ethernet: network namespaces on a bridge, with an MTU of 1,500 bytes."""

import itertools
import subprocess
from pathlib import Path

from .sandbox import host_address, run

SLOW_LINK = "root tbf rate 100mbit burst 32k latency 10ms".split()

_numbers = itertools.count()


class Network:
    """The hosts of one system. A host's namespace and its port of the bridge have the same name."""

    def __init__(self, size: int) -> None:
        self.name = f"b{next(_numbers)}"
        self.hosts = [f"{self.name}h{rank}" for rank in range(size)]

    def create(self, slow_links: tuple[int, ...]) -> None:
        commands = [f"link add {self.name} up type bridge mcast_snooping 0"]
        for host in self.hosts:
            commands.append(f"netns add {host}")
            commands.append(
                f"link add {host} up master {self.name} type veth peer name eth0 netns {host}"
            )
        run("ip", "-batch", "-", stdin="\n".join(commands))
        for rank, host in enumerate(self.hosts):
            commands = [
                "link set lo up",
                "link set eth0 addrgenmode none",
                "link set eth0 up",
                f"address add {host_address(rank)}/24 dev eth0 noprefixroute",
                # The machine's default congestion control would make results depend on it.
                "route add default dev eth0 congctl cubic",
            ]
            run(*self.enter(rank), "ip", "-batch", "-", stdin="\n".join(commands))
            if rank in slow_links:
                run("tc", "qdisc", "add", "dev", host, *SLOW_LINK)
                run(*self.enter(rank), "tc", "qdisc", "add", "dev", "eth0", *SLOW_LINK)

    def delete(self) -> None:
        """Deletes whatever exists of the network."""
        commands = [f"netns delete {host}" for host in self.hosts] + [f"link delete {self.name}"]
        batch = "\n".join(commands)
        subprocess.run(["ip", "-force", "-batch", "-"], input=batch, capture_output=True, text=True)

    def enter(self, rank: int) -> list[str]:
        """Returns the prefix of a command that runs on a host."""
        return ["nsenter", f"--net=/run/netns/{self.hosts[rank]}"]

    def traffic(self) -> tuple[int, int]:
        """Returns the bytes and the packets that the bridge has passed to the hosts."""
        total_bytes = 0
        total_packets = 0
        for line in Path("/proc/net/dev").read_text().splitlines():
            interface, _, counters = line.partition(":")
            if interface.strip() in self.hosts:
                sent_bytes, sent_packets = counters.split()[8:10]
                total_bytes += int(sent_bytes)
                total_packets += int(sent_packets)
        return total_bytes, total_packets
