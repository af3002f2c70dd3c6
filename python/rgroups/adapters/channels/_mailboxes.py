"""The unread messages of this process, by channel."""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import NamedTuple


class Letter(NamedTuple):
    """An encoded message, and the time on this process's monotonic clock at which it expires."""

    body: bytes
    expires: float

    def remaining(self) -> float:
        return self.expires - time.monotonic()


class Mailboxes:
    """Bounded queues that any thread may fill, and any event loop may read."""

    def __init__(self, capacity_of: Callable[[str], int]) -> None:
        self._capacity_of = capacity_of
        self._mutex = threading.Lock()
        # An empty queue or list is removed.
        self._queues: dict[str, deque[Letter]] = {}
        self._readers: dict[str, list[asyncio.Future[None]]] = {}

    def put(self, channel: str, body: bytes, lifetime: float, *, force: bool = False) -> bool:
        """Queues a message. Returns False if the channel is full, unless `force` is set."""
        with self._mutex:
            self._expire(channel)
            if not force and len(self._queues.get(channel, ())) >= self._capacity_of(channel):
                return False
            letter = Letter(body, time.monotonic() + lifetime)
            self._queues.setdefault(channel, deque()).append(letter)
            readers = self._readers.pop(channel, [])
        # Readers take messages themselves, so that a cancelled one loses none.
        for reader in readers:
            with contextlib.suppress(RuntimeError):  # Its loop is closed.
                reader.get_loop().call_soon_threadsafe(_wake, reader)
        return True

    def take(self, channel: str) -> Letter | None:
        """Removes and returns the oldest message, if there is one."""
        with self._mutex:
            return self._take(channel)

    async def receive(self, channel: str, on_wait: Callable[[], object] | None = None) -> bytes:
        """Waits for a message. Calls `on_wait` each time that it finds none."""
        while True:
            with self._mutex:
                letter = self._take(channel)
                if letter is not None:
                    return letter.body
                reader = asyncio.get_running_loop().create_future()
                self._readers.setdefault(channel, []).append(reader)
            try:
                if on_wait is not None:
                    on_wait()
                await reader
            except asyncio.CancelledError:
                self._forget(channel, reader)
                raise

    def is_awaited(self, channel: str) -> bool:
        """Returns whether a reader waits for a message."""
        return channel in self._readers

    def sweep(self) -> list[str]:
        """Discards the expired messages, and returns the channels that have others."""
        with self._mutex:
            for channel in list(self._queues):
                self._expire(channel)
            return list(self._queues)

    def clear(self) -> None:
        with self._mutex:
            self._queues.clear()

    def _take(self, channel: str) -> Letter | None:
        self._expire(channel)
        queue = self._queues.get(channel)
        if queue is None:
            return None
        if len(queue) == 1:
            del self._queues[channel]
        return queue.popleft()

    def _expire(self, channel: str) -> None:
        queue = self._queues.get(channel)
        while queue and queue[0].remaining() <= 0:
            queue.popleft()
        if not queue:
            self._queues.pop(channel, None)

    def _forget(self, channel: str, reader: asyncio.Future[None]) -> None:
        with self._mutex:
            readers = self._readers.get(channel, [])
            if reader in readers:
                readers.remove(reader)
            if not readers:
                self._readers.pop(channel, None)


def _wake(reader: asyncio.Future[None]) -> None:
    if not reader.done():
        reader.set_result(None)
