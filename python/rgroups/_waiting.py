"""What waiting on an event loop and waiting on a thread have in common."""

from __future__ import annotations

import socket
import time

from . import _native
from ._errors import WaitTimeoutError

_BUDGET = 128
"""The number of operations in a row after which a task yields, although none had to wait."""

_running_task = 0
_spent = 0


def must_yield(task: int) -> bool:
    """Counts an operation of `task`, and returns whether the task must yield before it.

    Each task has its own count, so that tasks which start one operation each keep their order.
    """
    global _running_task, _spent
    if task != _running_task:
        _running_task = task
        _spent = 0
    _spent += 1
    if _spent <= _BUDGET:
        return False
    _spent = 0
    return True


def note_suspension() -> None:
    global _spent
    _spent = 0


def new_waiter() -> _native.Waiter:
    reader, writer = socket.socketpair()
    return _native.Waiter(reader.detach(), writer.detach())


class Deadline:
    """The end of a timeout."""

    __slots__ = ("_end",)

    def __init__(self, timeout: float) -> None:
        if not (isinstance(timeout, (int, float)) and timeout >= 0):
            raise ValueError(f"the timeout is {timeout!r}: expected seconds, at least 0")
        self._end = time.monotonic() + timeout

    def remaining(self) -> float:
        return max(0.0, self._end - time.monotonic())

    def check(self) -> float:
        """Returns the remaining seconds, or raises `WaitTimeoutError` if there are none."""
        remaining = self.remaining()
        if remaining == 0:
            raise WaitTimeoutError("the operation did not complete within its timeout")
        return remaining
