"""Runs the servers and scripts of the adapters' tests."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

APPS = Path(__file__).with_name("apps")
PACKAGE_ROOT = Path(__file__).parents[2]
UVICORN = ["--worker-class", "uvicorn_worker.UvicornWorker"]

DEADLINE = 90.0
"""How long a test waits for anything. It is generous, because the machine may be overloaded."""


@contextlib.contextmanager
def running(
    command: list[str], environment: Mapping[str, str], **options: Any
) -> Iterator[subprocess.Popen[str]]:
    """Runs a command, and finally stops it and all its children."""
    process = subprocess.Popen(
        command, env={**os.environ, **environment}, start_new_session=True, text=True, **options
    )
    with process:
        try:
            yield process
        finally:
            process.terminate()
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(15)
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@contextlib.contextmanager
def gunicorn(
    directory: Path, arguments: list[str], environment: Mapping[str, str]
) -> Iterator[str]:
    """Runs three workers that are forked from a loaded application. Yields their address."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-m", "gunicorn", "--chdir", str(directory), "--preload"]
        command += ["--workers", "3", "--timeout", "120", "--graceful-timeout", "10"]
        command += ["--bind", f"fd://{listener.fileno()}", "--no-control-socket", *arguments]
        with running(command, environment, pass_fds=[listener.fileno()]):
            yield f"127.0.0.1:{listener.getsockname()[1]}"


def wait_until(condition: Callable[[], object], what: str) -> None:
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.05)


async def soon(awaitable: Awaitable[T]) -> T:
    return await asyncio.wait_for(awaitable, DEADLINE)


async def on_two_workers(connect: Callable[[], Awaitable[tuple[int, T]]]) -> dict[int, T]:
    """Connects clients until two have different workers. `connect` also returns the worker's id."""
    clients: dict[int, T] = {}
    for _ in range(100):
        for worker, client in await asyncio.gather(connect(), connect()):
            clients.setdefault(worker, client)
            if len(clients) == 2:
                return clients
        await asyncio.sleep(0.2)
    raise AssertionError("one worker has accepted all connections")
