"""The unread messages of this process, by channel."""

from __future__ import annotations

import asyncio
import contextlib
import heapq
import logging
import threading
import time
from collections import Counter, deque
from collections.abc import Callable
from typing import NamedTuple

_logger = logging.getLogger(__package__)

_LETTER_BYTES = 200
"""The memory that a queued message needs besides its body."""

_WARNING_INTERVAL = 60.0


def owner_of(channel: str) -> str | None:
    """Returns the address in the name of a channel, or None for a named channel."""
    prefix, separator, _ = channel.partition("!")
    return prefix.rpartition(".")[2] if separator else None


class Letter(NamedTuple):
    """An encoded message, and the time on this process's monotonic clock at which it expires."""

    body: bytes
    expires: float

    def remaining(self) -> float:
        return self.expires - time.monotonic()


class _Usage:
    """The memory of the queued messages. The channels of a group share one body."""

    def __init__(self) -> None:
        self.bytes = 0
        # The number of letters with each body, by the body's id.
        self._letters: Counter[int] = Counter()

    def cost_of(self, body: bytes) -> int:
        return _LETTER_BYTES if id(body) in self._letters else _LETTER_BYTES + len(body)

    def add(self, body: bytes) -> None:
        self.bytes += self.cost_of(body)
        self._letters[id(body)] += 1

    def remove(self, body: bytes) -> None:
        self._letters[id(body)] -= 1
        if not self._letters[id(body)]:
            del self._letters[id(body)]
        self.bytes -= self.cost_of(body)


class Mailboxes:
    """Bounded queues that any thread may fill, and any event loop may read."""

    def __init__(self, capacity_of: Callable[[str], int], max_bytes: int) -> None:
        self._capacity_of = capacity_of
        self._max_bytes = max_bytes
        self._mutex = threading.Lock()
        # An empty queue or list is removed.
        self._queues: dict[str, deque[Letter]] = {}
        self._readers: dict[str, list[asyncio.Future[None]]] = {}
        # The named channels among the queues.
        self._named: set[str] = set()
        self._usage = _Usage()
        # A heap of the times at which to look for expired messages, and the channels in it.
        self._checks: list[tuple[float, str]] = []
        self._checked: set[str] = set()
        self._next_warning = 0.0

    def put(self, channel: str, body: bytes, lifetime: float, *, force: bool = False) -> bool:
        """Queues a message. Returns False if there is no room for it, unless `force` is set."""
        with self._mutex:
            self._expire(channel)
            if not force and not self._has_room(channel, body):
                return False
            letter = Letter(body, time.monotonic() + lifetime)
            self._queues.setdefault(channel, deque()).append(letter)
            self._usage.add(body)
            if owner_of(channel) is None:
                self._named.add(channel)
            self._schedule_check(channel)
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
        """Discards the expired messages, and returns the named channels that have others."""
        with self._mutex:
            self._expire_all()
            return list(self._named)

    def clear(self) -> None:
        with self._mutex:
            self._queues.clear()
            self._named.clear()
            self._usage = _Usage()

    def _has_room(self, channel: str, body: bytes) -> bool:
        if len(self._queues.get(channel, ())) >= self._capacity_of(channel):
            return False
        # Channels that nobody reads must not starve one whose reader waits.
        if channel in self._readers:
            return True
        self._expire_all()
        if self._usage.bytes + self._usage.cost_of(body) <= self._max_bytes:
            return True
        if time.monotonic() >= self._next_warning:
            self._next_warning = time.monotonic() + _WARNING_INTERVAL
            _logger.warning(
                "refusing messages: the unread ones would exceed max_bytes (%d)", self._max_bytes
            )
        return False

    def _take(self, channel: str) -> Letter | None:
        self._expire(channel)
        return self._pop(channel) if channel in self._queues else None

    def _pop(self, channel: str) -> Letter:
        queue = self._queues[channel]
        letter = queue.popleft()
        self._usage.remove(letter.body)
        if not queue:
            del self._queues[channel]
            self._named.discard(channel)
        return letter

    def _expire(self, channel: str) -> None:
        while channel in self._queues and self._queues[channel][0].remaining() <= 0:
            self._pop(channel)

    def _expire_all(self) -> None:
        """Visits only the channels whose check is due."""
        now = time.monotonic()
        while self._checks and self._checks[0][0] <= now:
            _, channel = heapq.heappop(self._checks)
            self._checked.remove(channel)
            self._expire(channel)
            self._schedule_check(channel)

    def _schedule_check(self, channel: str) -> None:
        if channel in self._queues and channel not in self._checked:
            self._checked.add(channel)
            heapq.heappush(self._checks, (self._queues[channel][0].expires, channel))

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
