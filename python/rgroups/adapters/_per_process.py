"""Values that each process creates for itself."""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class PerProcess(Generic[T]):
    """A value that is created on first use, and again in each forked child."""

    def __init__(self, create: Callable[[], T]) -> None:
        self._create = create
        # Both are keyed by process id. A child may inherit its parent's lock in the locked state.
        self._locks: dict[int, threading.Lock] = {}
        self._values: dict[int, T] = {}

    def peek(self) -> T | None:
        """Returns this process's value, if it has been created."""
        return self._values.get(os.getpid())

    def get(self) -> T:
        """Returns this process's value. If creating it fails, the next call tries again."""
        pid = os.getpid()
        if pid not in self._values:
            with self._locks.setdefault(pid, threading.Lock()):
                if pid not in self._values:
                    self._values[pid] = self._create()
        return self._values[pid]
