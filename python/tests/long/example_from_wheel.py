"""Runs the README's command for the example with a wheel, and without Rust on the path."""

from __future__ import annotations

import asyncio
import os
import shutil
import socket
import sys
import uuid

from adapters.chat_client import check_chat
from adapters.processes import PACKAGE_ROOT, running

INSTALLATION_TIMEOUT = 600


def path_without_rust() -> str:
    """Also omits this virtual environment, whose packages must not help."""
    return os.pathsep.join(
        directory
        for directory in os.get_exec_path()
        if not directory.startswith(sys.prefix)
        and not any(shutil.which(tool, path=directory) for tool in ("cargo", "rustc", "rustup"))
    )


def is_serving(listener: socket.socket) -> bool:
    with socket.create_connection(listener.getsockname(), INSTALLATION_TIMEOUT) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return connection.recv(100).startswith(b"HTTP/1.1 200")


def main(wheel: str) -> None:
    environment = {"PATH": path_without_rust(), "CHAT_CLUSTER": f"chat-{uuid.uuid4().hex[:12]}"}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [str(PACKAGE_ROOT / "run-example"), wheel, f"--bind=fd://{listener.fileno()}"]
        with running(command, environment, pass_fds=[listener.fileno()]):
            assert is_serving(listener)
            asyncio.run(check_chat(f"127.0.0.1:{listener.getsockname()[1]}"))
    print(f"passed with a wheel of {os.path.getsize(wheel) / 1e6:.1f} MB")


if __name__ == "__main__":
    main(sys.argv[1])
