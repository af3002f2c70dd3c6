"""The runner's end of the commands that the README describes."""

import itertools
import os
import select
import subprocess
import time
from typing import NamedTuple

from .sandbox import RunError

# The ids of the lines that a member prints without a command.
READY = 0
JOINED = 1


class Tally(NamedTuple):
    """The answer to a job, or to `take`. The latencies are 0 if none was recorded."""

    successes: int
    failures: int
    p50_ns: int
    p99_ns: int
    max_ns: int


class Member:
    """A member process."""

    def __init__(self, rank: int, process: subprocess.Popen) -> None:
        self.rank = rank
        self.process = process
        self._ids = itertools.count(JOINED + 1)
        self._incomplete_line = b""
        self._answers: dict[int, list[int]] = {}

    def send(self, command: str, *numbers: float) -> int:
        """Sends a command, and returns its id."""
        command_id = next(self._ids)
        words = [command, str(command_id), *(str(int(number)) for number in numbers)]
        try:
            os.write(self.process.stdin.fileno(), f"{' '.join(words)}\n".encode())
        except BrokenPipeError:
            raise RunError(f"member {self.rank} has exited") from None
        return command_id

    def answer(self, command_id: int, deadline: float) -> list[int]:
        """Waits for the answer to a command. The deadline is on the monotonic clock."""
        while command_id not in self._answers:
            self._read(deadline)
        return self._answers.pop(command_id)

    def _read(self, deadline: float) -> None:
        poll = select.poll()
        poll.register(self.process.stdout, select.POLLIN)
        if not poll.poll(max(0, deadline - time.monotonic()) * 1000):
            raise RunError(f"member {self.rank} did not answer in time; see --timeout")
        data = os.read(self.process.stdout.fileno(), 65536)
        if not data:
            raise RunError(f"member {self.rank} has exited")
        *lines, self._incomplete_line = (self._incomplete_line + data).split(b"\n")
        for line in lines:
            try:
                command_id, *numbers = map(int, line.split())
            except ValueError:
                raise RunError(f"member {self.rank} printed {line!r}") from None
            self._answers[command_id] = numbers
