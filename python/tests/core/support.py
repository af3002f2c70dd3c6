"""A cluster that no other test can find, with members in this process and in others."""

from __future__ import annotations

import asyncio
import contextlib
import os
import queue
import signal
import subprocess
import sys
import textwrap
import threading
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import rgroups
import rgroups.blocking

PATIENCE = 90.0
"""The seconds for which a test waits for something that must happen."""

PROLOGUE = """
import asyncio, os, sys, threading, time
import rgroups, rgroups.blocking
CLUSTER, OPTIONS = {name!r}, {options!r}
def say(*words):
    os.write(1, (" ".join(map(str, words)) + "\\n").encode())
"""


class Program:
    """A process whose lines of output can be awaited."""

    def __init__(self, command: list[str]) -> None:
        self.process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self._lines: queue.Queue[str] = queue.Queue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        assert self.process.stdout is not None
        with self.process.stdout as output:
            for line in output:
                self._lines.put(line.rstrip("\n"))
        self._lines.put("<end of output>")

    def line(self) -> str:
        return self._lines.get(timeout=PATIENCE)

    def expect(self, line: str) -> None:
        actual = self.line()
        assert actual == line, f"expected {line!r}, but the program printed {actual!r}"

    def proceed(self) -> None:
        """Lets the program's `input()` return."""
        assert self.process.stdin is not None
        self.process.stdin.write("\n")
        self.process.stdin.flush()

    def finish(self) -> None:
        """Closes the program's input, and checks that it succeeds."""
        assert self.process.stdin is not None
        self.process.stdin.close()
        assert self.process.wait(PATIENCE) == 0


class Cluster:
    def __init__(self, directory: Path) -> None:
        self.name = f"core-{uuid.uuid4().hex[:12]}"
        self.directory = directory
        self.options: dict[str, Any] = {
            "discovery": f"file://{directory}/members",
            "bind_addr": "127.0.0.1",
            "bind_port": 0,
            # On a loaded machine, only a closed socket may remove a member.
            "failure_timeout": 600,
        }
        self.voter: dict[str, Any] = {"voters": 1, "data_dir": str(directory / "store")}
        self._programs: list[Program] = []

    async def join(self, **options: Any) -> rgroups.Channel:
        return await rgroups.join(self.name, **{**self.options, **options})

    def join_blocking(self, **options: Any) -> rgroups.blocking.Channel:
        return rgroups.blocking.join(self.name, **{**self.options, **options})

    def start(self, command: list[str]) -> Program:
        program = Program(command)
        self._programs.append(program)
        return program

    def script(self, code: str, first: str = "") -> Program:
        """Runs `code` after the `PROLOGUE`, which follows `first`."""
        path = self.directory / f"script_{len(self._programs)}.py"
        prologue = PROLOGUE.format(name=self.name, options=self.options)
        path.write_text(first + prologue + textwrap.dedent(code))
        return self.start([sys.executable, str(path)])

    def kill_programs(self) -> None:
        for program in self._programs:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(program.process.pid, signal.SIGKILL)
            program.process.wait()
            assert program.process.stdin is not None
            program.process.stdin.close()


async def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        await asyncio.sleep(0.01)


def block_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE
    while not condition():
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)
