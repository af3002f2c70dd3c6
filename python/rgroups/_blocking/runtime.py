"""Waits for operations on a thread or greenlet. `_asyncio.runtime` has the same functions.

The functions of `select`, `threading` and `time` are looked up at each use, because gevent may
replace them after this module is imported.
"""

from __future__ import annotations

import contextlib
import inspect
import select
import sys
import threading
import time
from collections.abc import Callable
from typing import TypeVar

from .. import _native
from .._errors import ForkError, FunctionKindError
from .._native import PENDING
from .._waiting import Deadline as Deadline
from .._waiting import must_yield as must_yield
from .._waiting import new_waiter, note_suspension

T = TypeVar("T")

_MAX_SLEEP = 0.5
"""A signal that another thread has received is noticed after at most this many seconds."""

_MAX_IDLE_WAITERS = 16

# Each wait borrows a waiter. One per thread would not do for greenlets and signal handlers.
_idle_waiters: list[_native.Waiter] = []


def forget_parent() -> None:
    _idle_waiters.clear()


def current_task_id() -> int:
    greenlet = sys.modules.get("greenlet")
    return threading.get_ident() if greenlet is None else id(greenlet.getcurrent())


def yield_now() -> None:
    # Threads are preempted, and need no help.
    if "greenlet" in sys.modules:
        time.sleep(0)


def wait(operation: _native.Operation[T], timeout: float | None = None, task: int = 0) -> T:
    """Polls an operation until it completes. An interruption and a timeout drop it at once.

    A caller that has already asked `must_yield` passes its `task`.
    """
    try:
        deadline = None if timeout is None else Deadline(timeout)
        if not task:
            task = current_task_id()
            if must_yield(task):
                yield_now()
        result = operation.poll(task)
        if result is not PENDING:
            return result

        note_suspension()
        try:
            waiter = _idle_waiters.pop()
        except IndexError:
            waiter = new_waiter()
        try:
            while result is PENDING:
                remaining = _MAX_SLEEP if deadline is None else deadline.check()
                operation.notify(waiter, 0)
                _wait_until_readable(waiter.fileno(), min(remaining, _MAX_SLEEP))
                waiter.take_tokens()
                result = operation.poll(task)
            return result
        finally:
            if len(_idle_waiters) < _MAX_IDLE_WAITERS and not waiter.is_inherited():
                _idle_waiters.append(waiter)
    except BaseException:
        operation.cancel()
        raise


def _wait_until_readable(descriptor: int, timeout: float) -> None:
    # On Unix, `select` fails for descriptors above 1023.
    if sys.platform != "win32" and hasattr(select, "poll"):
        poller = select.poll()
        poller.register(descriptor, select.POLLIN)
        poller.poll(timeout * 1000)
    else:
        select.select([descriptor], [], [], timeout)


def call(function: Callable[[T], object], argument: T) -> None:
    _reject_coroutine(function(argument))


def spawn(function: Callable[[], None], name: str, on_end: Callable[[], None]) -> None:
    """Runs a function in the background, and then `on_end`."""

    def run() -> None:
        try:
            function()
        except ForkError:
            # A greenlet survives a fork, unlike a thread.
            pass
        finally:
            with contextlib.suppress(ForkError):
                on_end()

    threading.Thread(target=run, name=name, daemon=True).start()


def keep_alive(guard: _native.Guard, stall_timeout: float | None) -> None:
    """Does nothing: a thread that works cannot be told from one that hangs."""


def run_while_held(guard: _native.Guard, start: Callable[[], T]) -> T:
    guard.check()
    return _reject_coroutine(start())


def _reject_coroutine(result: T) -> T:
    if inspect.iscoroutine(result):
        result.close()
        raise FunctionKindError("rgroups.blocking cannot run an `async def` function")
    return result
