"""Groups. Each is a topic, to which a process subscribes while it has a channel in the group."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from ... import Channel, DropOldest, Gap, Topic

_logger = logging.getLogger(__package__)

_BACKLOG = DropOldest(10_000)
"""A process that falls further behind, or by 64 MB, loses messages: sending must not block."""


@dataclass
class _Group:
    reading: asyncio.Task[None]
    is_ready: asyncio.Event
    # The time at which each channel was last added.
    channels: dict[str, float] = field(default_factory=dict)


class Groups:
    """The groups of the channels whose messages this process queues."""

    def __init__(self, member: Channel, deliver: Callable[[str, bytes], bool]) -> None:
        self._member = member
        self._deliver = deliver
        self._groups: dict[str, _Group] = {}

    async def add(self, name: str, channel: str) -> None:
        group = self._groups.get(name)
        if group is None:
            is_ready = asyncio.Event()
            group = _Group(asyncio.create_task(self._read(name, is_ready)), is_ready)
            group.reading.add_done_callback(lambda _: is_ready.set())
            self._groups[name] = group
        group.channels[channel] = time.monotonic()
        await group.is_ready.wait()
        if group.reading.done() and not group.reading.cancelled():
            # This raises the error of a subscription that has failed.
            group.reading.result()

    def discard(self, name: str, channel: str) -> None:
        group = self._groups.get(name)
        if group is None:
            return
        group.channels.pop(channel, None)
        if not group.channels:
            group.reading.cancel()
            del self._groups[name]

    async def send(self, name: str, body: bytes, timeout: float) -> None:
        self._deliver_to_group(name, body)
        try:
            await self._topic(name).publish(body, timeout=timeout)
        except TimeoutError:
            _logger.warning("dropped a message to group %r: a subscriber does not respond", name)

    def memberships(self, added_before: float = float("inf")) -> list[tuple[str, str]]:
        """Returns pairs of a group and one of its channels."""
        return [
            (name, channel)
            for name, group in self._groups.items()
            for channel, added in group.channels.items()
            if added < added_before
        ]

    def _topic(self, name: str) -> Topic[bytes]:
        return self._member.topic(f"channels/group/{name}", bytes, echo=False)

    async def _read(self, name: str, is_ready: asyncio.Event) -> None:
        def log_gap(gap: Gap) -> None:
            _logger.warning("group %r may have missed messages: %s", name, gap)

        async with self._topic(name).subscribe(on_gap=log_gap, overflow=_BACKLOG) as messages:
            is_ready.set()
            async for message in messages:
                self._deliver_to_group(name, message.value)

    def _deliver_to_group(self, name: str, body: bytes) -> None:
        group = self._groups.get(name)
        if group is None:
            return
        full = [channel for channel in group.channels if not self._deliver(channel, body)]
        if full:
            _logger.info("%d full channels have missed a message to group %r", len(full), name)
