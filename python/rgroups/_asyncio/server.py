"""Runs ``async def`` handlers as tasks of the event loop that has joined."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

from .. import _native
from .._blocking.server import ThreadServer, check_handlers
from .._logging import logger
from .._membership import Membership
from .._method import Caller, Method
from .._serving import REJECTED, read_argument, send_error, send_result
from .runtime import spawn, wait


def prepare(methods: list[Method[Any, Any]]) -> list[TaskServer | ThreadServer]:
    """Returns the servers of these methods."""
    check_handlers(methods)
    servers: list[TaskServer | ThreadServer] = []
    if on_loop := [method for method in methods if method._is_asynchronous()]:
        servers.append(TaskServer(on_loop))
    if on_threads := [method for method in methods if not method._is_asynchronous()]:
        servers.append(ThreadServer(on_threads))
    return servers


class TaskServer:
    """Serves on the loop that has joined. If the channel outlives that, a private loop takes over,
    because a member cannot stop offering a method."""

    def __init__(self, methods: list[Method[Any, Any]]) -> None:
        self.requests = _native.Requests([method._native for method in methods], True)
        self._methods = methods
        self._running: dict[int, asyncio.Task[None]] = {}
        self._has_warned = False

    def start(self, membership: Membership) -> None:
        loop = asyncio.get_running_loop()
        spawn(
            lambda: self._serve(membership, loop),
            "rgroups server",
            lambda: self._move_to_thread(membership, loop),
        )

    def _move_to_thread(self, membership: Membership, first: asyncio.AbstractEventLoop) -> None:
        if not membership.is_serving():
            return
        thread = threading.Thread(
            target=lambda: asyncio.run(self._serve(membership, first)),
            name="rgroups event loop",
            daemon=True,
        )
        try:
            thread.start()
        except RuntimeError:
            # The interpreter is exiting.
            self.requests.close()

    async def _serve(self, membership: Membership, first: asyncio.AbstractEventLoop) -> None:
        loop = asyncio.get_running_loop()
        while (event := await wait(self.requests.next())) is not None:
            if isinstance(event, int):
                if event in self._running:
                    self._running.pop(event).cancel()
                continue
            number, index, request, plain = event
            if loop is not first:
                if not first.is_closed():
                    # The handler might share data with the last tasks of that loop.
                    request.abort("the event loop that serves this method is ending")
                    continue
                self._warn_once()
            task = loop.create_task(self._handle(membership, number, index, request, plain))
            # An eager task factory may have run the whole handler.
            if not task.done():
                self._running[number] = task
        for task in list(self._running.values()):
            task.cancel()

    def _warn_once(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            logger.warning(
                "the event loop that joined has ended, so `async def` handlers now run on a "
                "private loop; join in a loop that lives as long as the channel"
            )

    async def _handle(
        self,
        membership: Membership,
        number: int,
        index: int,
        request: _native.Request,
        plain: object,
    ) -> None:
        method = self._methods[index]
        handler: Any = method._handler
        try:
            argument = read_argument(method, request, plain)
            if argument is not REJECTED:
                send_result(method, request, await handler(Caller(request, membership), argument))
        except Exception as error:
            send_error(method, request, error)
        except BaseException:
            request.abort("the handler was cancelled")
            raise
        finally:
            self._running.pop(number, None)
