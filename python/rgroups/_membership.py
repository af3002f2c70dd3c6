"""The members of this process, and what happens to them when it forks or exits."""

from __future__ import annotations

import atexit
import os
import sys
from collections.abc import Callable
from dataclasses import dataclass

from . import _logging, _native
from ._asyncio import runtime as asyncio_runtime
from ._blocking import runtime as blocking_runtime
from ._errors import CloseError

EXIT_TIMEOUT = 5.0


@dataclass(eq=False)
class Membership:
    """The state that the asyncio and blocking channels of one member share."""

    native: _native.Channel
    stall_timeout: float | None
    requests: list[_native.Requests]

    def is_serving(self) -> bool:
        """Returns whether `end` is yet to be called, in the process that has joined."""
        return self in _open

    def end(self) -> None:
        """Stops the servers of a member that has left."""
        _open.discard(self)
        for requests in self.requests:
            requests.close()
        _logging.flush()


_open: set[Membership] = set()
_finalizers: dict[str, object] = {}
_exit_hooks: list[Callable[[], None]] = []


def call_before_exit(hook: Callable[[], None]) -> None:
    """Makes `close_all` run `hook` once, while the channels of this process are still open."""
    _exit_hooks.append(hook)


def register(membership: Membership) -> None:
    """Keeps the member in its group until it is closed or the process exits."""
    _open.add(membership)
    # These workers end with os._exit, which skips atexit.
    for package in ("multiprocessing", "billiard"):
        if package not in _finalizers and f"{package}.util" in sys.modules:
            process = sys.modules[package].current_process()
            if getattr(process, "_parent_pid", None) is not None:
                finalize = sys.modules[f"{package}.util"].Finalize
                _finalizers[package] = finalize(None, close_all, exitpriority=0)
    # Celery's pool skips those finalizers too. Connecting a receiver again has no effect.
    if "celery.signals" in sys.modules:
        sys.modules["celery.signals"].worker_process_shutdown.connect(_close_celery_worker)


def _close_celery_worker(**details: object) -> None:
    close_all()


def close_all(timeout: float = EXIT_TIMEOUT) -> None:
    """Closes all channels of this process, and blocks for at most `timeout` seconds.

    This happens by itself when the interpreter exits, and when a worker of ``multiprocessing`` or
    Celery ends. Call it from the shutdown hook of any other worker that ends with ``os._exit``.
    Failures are logged, not raised.
    """
    while _exit_hooks:
        _exit_hooks.pop()()
    task = blocking_runtime.current_task_id()
    closing = [(membership, membership.native.close(timeout, task)) for membership in list(_open)]
    for membership, operation in closing:
        try:
            blocking_runtime.wait(operation)
        except CloseError as error:
            _logging.logger.warning("%s", error)
        finally:
            membership.end()


def _forget_parent() -> None:
    _native.after_fork()
    _open.clear()
    _finalizers.clear()
    _exit_hooks.clear()
    _logging.forget_parent()
    asyncio_runtime.forget_parent()
    blocking_runtime.forget_parent()


atexit.register(close_all)
if sys.platform != "win32":
    os.register_at_fork(after_in_child=_forget_parent)
