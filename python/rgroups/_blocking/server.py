"""Runs ``def`` handlers on threads."""

from __future__ import annotations

import threading
from typing import Any

from .. import _native
from .._errors import ConfigError, ForkError
from .._membership import Membership
from .._method import Caller, Method
from .._serving import REJECTED, read_argument, send_error, send_result
from .runtime import wait

_MAX_IDLE_THREADS = 4


def check_handlers(methods: list[Method[Any, Any]]) -> None:
    for method in methods:
        if not isinstance(method, Method) or method._handler is None:
            raise ConfigError(
                f"cannot serve {method!r}: expected a method with a handler",
                hint="use @rgroups.method or Method.with_handler",
            )


def prepare(methods: list[Method[Any, Any]]) -> list[ThreadServer]:
    """Returns the servers of these methods."""
    check_handlers(methods)
    for method in methods:
        if method._is_asynchronous():
            raise ConfigError(f"rgroups.blocking cannot serve {method!r}: it is an `async def`")
    return [ThreadServer(methods)] if methods else []


class ThreadServer:
    """A pool in which one thread always waits for a request. The methods' limits bound its size.

    A `ThreadPoolExecutor` would delay the interpreter's exit for as long as a handler hangs.
    """

    def __init__(self, methods: list[Method[Any, Any]]) -> None:
        self.requests = _native.Requests([method._native for method in methods], False)
        self._methods = methods
        self._lock = threading.Lock()
        self._idle_threads = 0

    def start(self, membership: Membership) -> None:
        """Adds a thread."""
        thread = threading.Thread(
            target=self._work, args=(membership,), name="rgroups handler", daemon=True
        )
        thread.start()

    def _work(self, membership: Membership) -> None:
        while True:
            with self._lock:
                if self._idle_threads >= _MAX_IDLE_THREADS:
                    return
                self._idle_threads += 1
            try:
                event = wait(self.requests.next())
            except ForkError:
                # A greenlet survives a fork, unlike a thread.
                return
            if not isinstance(event, tuple):
                return
            with self._lock:
                self._idle_threads -= 1
                was_last = self._idle_threads == 0

            _, index, request, plain = event
            method = self._methods[index]
            handler: Any = method._handler
            try:
                if was_last:
                    self.start(membership)
                argument = read_argument(method, request, plain)
                if argument is not REJECTED:
                    send_result(method, request, handler(Caller(request, membership), argument))
            except BaseException as error:
                send_error(method, request, error)
