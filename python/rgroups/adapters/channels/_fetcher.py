"""Reading a named channel, whose messages wait at their senders.

A process that has messages publishes an *offer*, and repeats it until they are gone. A reader takes
one message at a time from the processes that have offered, so each goes to one reader.
"""

from __future__ import annotations

import asyncio
import logging

from ... import Address, Channel, DropOldest, Method, RpcError, Topic
from ._mailboxes import Mailboxes

_logger = logging.getLogger(__package__)

TAKE = Method("channels.take", str, tuple[bytes, float] | None)
"""Removes a message from a channel, and returns it with its remaining lifetime."""


def offers(member: Channel, channel: str) -> Topic[bool]:
    return member.topic(f"channels/offers/{channel}", bool, echo=False)


class Fetcher:
    """Moves messages of one named channel into this process while a reader waits here."""

    def __init__(self, member: Channel, mailboxes: Mailboxes, channel: str, timeout: float) -> None:
        self._member = member
        self._mailboxes = mailboxes
        self._channel = channel
        self._timeout = timeout
        # The processes that may have messages, in the order in which they are asked.
        self._senders: dict[Address, None] = {}
        self._has_changed = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._tasks = [asyncio.create_task(self._read_offers()), asyncio.create_task(self._fetch())]

    def request_message(self) -> None:
        """Reports that a reader has begun to wait. Any thread may call this."""
        self._loop.call_soon_threadsafe(self._has_changed.set)

    def stop(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def _read_offers(self) -> None:
        topic = offers(self._member, self._channel)
        # A missed offer is repeated.
        async with topic.subscribe(on_gap=lambda gap: None, overflow=DropOldest(1000)) as offered:
            for address in self._member.view().addresses:
                self._add_sender(address)
            async for offer in offered:
                self._add_sender(offer.source)

    def _add_sender(self, address: Address) -> None:
        if address != self._member.address:
            self._senders[address] = None
            self._has_changed.set()

    async def _fetch(self) -> None:
        while True:
            await self._has_changed.wait()
            self._has_changed.clear()
            while self._senders and self._mailboxes.is_awaited(self._channel):
                sender = next(iter(self._senders))
                del self._senders[sender]
                await self._fetch_from(sender)

    async def _fetch_from(self, sender: Address) -> None:
        try:
            taken = await self._member.call(sender, TAKE, self._channel, timeout=self._timeout)
        except RpcError as error:
            if error.may_have_applied:
                _logger.warning("channel %r may have lost a message: %s", self._channel, error)
            return
        if taken is not None:
            body, lifetime = taken
            self._mailboxes.put(self._channel, body, lifetime, force=True)
            self._add_sender(sender)
