from __future__ import annotations

import uuid
from collections.abc import Iterator

import pytest

import rgroups.blocking


@pytest.fixture
def cluster() -> Iterator[str]:
    """A cluster with one member, so that processes that start together need not merge."""
    name = f"adapters-{uuid.uuid4().hex[:12]}"
    rgroups.blocking.join(name)
    yield name
    # The adapters' members would stay until the process exits.
    rgroups.close_all()


@pytest.fixture(scope="module")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[rgroups.blocking.Channel]:
    """A member that runs a store, in a cluster of its own."""
    name = f"adapters-{uuid.uuid4().hex[:12]}"
    channel = rgroups.blocking.join(name, voters=1, data_dir=tmp_path_factory.mktemp("store"))
    # A new store grants its first lock only after one lease.
    channel.lock("first").acquire(timeout=90).release()
    yield channel
    rgroups.close_all()
