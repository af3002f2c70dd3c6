from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest


@pytest.fixture(scope="session", autouse=True)
def key_file(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Gives a cluster key to all members, also those of child processes, as a deployment does."""
    path = tmp_path_factory.mktemp("key") / "cluster.key"
    subprocess.run([sys.executable, "-m", "rgroups", "keygen", path], check=True)
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("RGROUPS_KEY_FILE", str(path))
        # A member with a key would otherwise use the host's network.
        environment.setenv("RGROUPS_BIND_ADDR", "127.0.0.1")
        yield path


@pytest.fixture
def without_key(monkeypatch: pytest.MonkeyPatch) -> None:
    """Restores the defaults with which a new user starts."""
    monkeypatch.delenv("RGROUPS_KEY_FILE")
    monkeypatch.delenv("RGROUPS_BIND_ADDR")
