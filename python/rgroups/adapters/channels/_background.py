"""The thread on which a layer's member runs.

Django may create an event loop for each call, but a member must always answer other processes.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import logging
import threading
from collections.abc import Awaitable, Callable
from typing import TypeVar

from ... import ClosedError, Error
from ..._membership import EXIT_TIMEOUT, call_before_exit
from ._mailboxes import Mailboxes
from ._member import Member, Settings

T = TypeVar("T")

_logger = logging.getLogger(__package__)


class Background:
    """An event loop on a daemon thread, and the member that runs on it."""

    def __init__(self, settings: Settings, mailboxes: Mailboxes) -> None:
        self.mailboxes = mailboxes
        self._settings = settings
        self._joining: asyncio.Task[Member] | None = None
        self._member: Member | None = None
        self._is_closed = False
        self._loop = asyncio.new_event_loop()
        threading.Thread(target=self._run_loop, name="rgroups channel layer", daemon=True).start()
        call_before_exit(self.close)

    async def address(self) -> str:
        """Returns the member's address, as it appears in channel names."""
        if self._member is not None:
            return self._member.address
        return await self.run(_address)

    async def run(self, operation: Callable[..., Awaitable[T]], *arguments: object) -> T:
        """Joins if necessary, and runs a method of the member on its loop."""
        if self._is_closed:
            raise ClosedError("the channel layer is closed")

        async def join_and_run() -> T:
            return await operation(self._member or await self._join(), *arguments)

        running = asyncio.run_coroutine_threadsafe(join_and_run(), self._loop)
        return await asyncio.wrap_future(running)

    def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        try:
            asyncio.run_coroutine_threadsafe(self._leave(), self._loop).result(2 * EXIT_TIMEOUT)
        except (Error, concurrent.futures.TimeoutError) as error:
            _logger.warning("failed to close the channel layer: %r", error)
        self._loop.call_soon_threadsafe(self._loop.stop)

    def _run_loop(self) -> None:
        self._loop.run_forever()
        tasks = asyncio.all_tasks(self._loop)
        for task in tasks:
            task.cancel()
        if tasks:
            self._loop.run_until_complete(asyncio.wait(tasks))
        self._loop.close()

    async def _join(self) -> Member:
        if self._joining is None or (self._joining.done() and self._joining.exception()):
            self._joining = asyncio.create_task(Member.join(self._settings, self.mailboxes))
        # Other callers may wait for the same join when this one is cancelled.
        self._member = await asyncio.shield(self._joining)
        return self._member

    async def _leave(self) -> None:
        if self._member is not None:
            await self._member.leave(EXIT_TIMEOUT)


async def _address(member: Member) -> str:
    return member.address
