"""The member of a layer, which routes messages between its mailboxes and other processes.

The name of a channel from ``new_channel`` contains the address of its *owner*, which queues its
messages and keeps its groups. For a *named* channel, each process does that for its own calls.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from ... import Address, Caller, Channel, Method, NoSuchMethodError, RpcError, join
from ._fetcher import TAKE, Fetcher, offers
from ._groups import Groups
from ._mailboxes import Mailboxes, owner_of

_logger = logging.getLogger(__package__)

_OFFER_INTERVAL = 1.0
_GROUP_SWEEP_INTERVAL = 60.0

# The arguments are a channel, a message and its lifetime. The result is False if it was refused.
_DELIVER = Method("channels.deliver", tuple[str, bytes, float], bool)
# The arguments are a group and a channel.
_ADD = Method("channels.add", tuple[str, str], bool)
_DISCARD = Method("channels.discard", tuple[str, str], bool)
_FLUSH = Method("channels.flush", bool, bool)


@dataclass(frozen=True)
class Settings:
    """The arguments of the layer that its member needs."""

    cluster: str
    join_options: dict[str, Any]
    expiry: float
    group_expiry: float
    timeout: float


class Member:
    """All methods run on the layer's background loop."""

    address: str
    _channel: Channel
    _groups: Groups
    _timers: list[asyncio.Task[None]]

    def __init__(self, settings: Settings, mailboxes: Mailboxes) -> None:
        self._settings = settings
        self._mailboxes = mailboxes
        self._fetchers: dict[str, Fetcher] = {}
        self._is_leaving = False

    @classmethod
    async def join(cls, settings: Settings, mailboxes: Mailboxes) -> Member:
        member = cls(settings, mailboxes)
        methods: list[Method[Any, Any]] = [
            _DELIVER.with_handler(member._on_deliver),
            _ADD.with_handler(member._on_add),
            _DISCARD.with_handler(member._on_discard),
            _FLUSH.with_handler(member._on_flush),
            TAKE.with_handler(member._on_take),
        ]
        member._channel = await join(settings.cluster, serve=methods, **settings.join_options)
        member.address = member._channel.address.hex
        member._groups = Groups(member._channel, member._queue)
        member._timers = [
            asyncio.create_task(member._repeat_offers()),
            asyncio.create_task(member._expire_groups()),
        ]
        return member

    async def send(self, channel: str, body: bytes) -> bool:
        """Returns False if the channel is full."""
        if owner_of(channel) in (None, self.address):
            return self._queue(channel, body)
        try:
            return await self._call_owner(channel, _DELIVER, (channel, body, self._settings.expiry))
        except RpcError as error:
            _logger.warning("a message to channel %r may be lost: %s", channel, error)
            return True

    async def start_reading(self, channel: str) -> Callable[[], None]:
        """Returns the function that a reader of a named channel calls when it begins to wait."""
        if channel not in self._fetchers:
            timeout = self._settings.timeout
            self._fetchers[channel] = Fetcher(self._channel, self._mailboxes, channel, timeout)
        return self._fetchers[channel].request_message

    async def group_add(self, group: str, channel: str) -> None:
        owner = owner_of(channel)
        if owner is None:
            # If two processes kept the membership, the channel would get each message twice.
            await self._call_others(_DISCARD, (group, channel))
        if owner in (None, self.address):
            await self._groups.add(group, channel)
        else:
            await self._call_owner(channel, _ADD, (group, channel))

    async def group_discard(self, group: str, channel: str) -> None:
        self._groups.discard(group, channel)
        owner = owner_of(channel)
        if owner is None:
            await self._call_others(_DISCARD, (group, channel))
        elif owner != self.address:
            await self._call_owner(channel, _DISCARD, (group, channel))

    async def group_send(self, group: str, body: bytes) -> None:
        await self._groups.send(group, body, self._settings.timeout)

    async def flush(self) -> None:
        self._clear()
        await self._call_others(_FLUSH, True)

    async def leave(self, timeout: float) -> None:
        """Hands the named channels over, and leaves. Each step takes at most `timeout`."""
        self._is_leaving = True
        for fetcher in self._fetchers.values():
            fetcher.stop()
        for timer in self._timers:
            timer.cancel()
        try:
            await asyncio.wait_for(self._hand_over(), timeout)
        except asyncio.TimeoutError:
            _logger.warning("messages to named channels may be lost: the handover timed out")
        await self._channel.close(timeout)

    def _queue(self, channel: str, body: bytes, lifetime: float | None = None) -> bool:
        if lifetime is None:
            lifetime = self._settings.expiry
        is_queued = self._mailboxes.put(channel, body, lifetime)
        if is_queued:
            self._offer(channel)
        return is_queued

    def _offer(self, channel: str) -> None:
        if owner_of(channel) is None and not self._is_leaving:
            offers(self._channel, channel).try_publish(True)

    def _clear(self) -> None:
        self._mailboxes.clear()
        for group, channel in self._groups.memberships():
            self._groups.discard(group, channel)

    def _others(self) -> list[Address]:
        own = self._channel.address
        return [address for address in self._channel.view().addresses if address != own]

    async def _call_owner(self, channel: str, method: Method[Any, bool], argument: object) -> bool:
        """Returns True if the owner is gone, like a broker whose channel nobody reads."""
        owner = owner_of(channel)
        for address in self._others():
            if address.hex == owner:
                timeout = self._settings.timeout
                return await self._channel.call(address, method, argument, timeout=timeout)
        _logger.info("skipped %s: the process of channel %r is gone", method.name, channel)
        return True

    async def _call_others(self, method: Method[Any, bool], argument: object) -> None:
        responses = await self._channel.call_all(
            method, argument, members=self._others(), timeout=self._settings.timeout
        )
        for error in responses.errors.values():
            # Other members of the cluster need not run a layer.
            if not isinstance(error, NoSuchMethodError):
                _logger.warning("%s", error)

    async def _hand_over(self) -> None:
        """Moves the messages and groups of named channels to other processes."""
        for group, channel in self._groups.memberships():
            self._groups.discard(group, channel)
            if owner_of(channel) is not None:
                continue
            if not await self._call_until_accepted(self._others(), _ADD, (group, channel)):
                _logger.warning("channel %r leaves group %r: no process is left", channel, group)

        for channel in self._mailboxes.sweep():
            # Readers come first, because they are the most likely to stay.
            readers = await offers(self._channel, channel).subscribers()
            heirs = sorted(self._others(), key=lambda address: address not in readers)
            lost = 0
            while (letter := self._mailboxes.take(channel)) is not None:
                argument = (channel, letter.body, letter.remaining())
                if not await self._call_until_accepted(heirs, _DELIVER, argument):
                    lost += 1
            if lost:
                _logger.warning("lost %d messages of %r: no process took them", lost, channel)

    async def _call_until_accepted(
        self, members: list[Address], method: Method[Any, bool], argument: object
    ) -> bool:
        for address in members:
            try:
                if await self._channel.call(address, method, argument):
                    return True
            except RpcError as error:
                # Another attempt could duplicate the message.
                if error.may_have_applied:
                    return False
        return False

    async def _repeat_offers(self) -> None:
        while self._channel.is_open:
            for channel in self._mailboxes.sweep():
                self._offer(channel)
            await asyncio.sleep(_OFFER_INTERVAL)

    async def _expire_groups(self) -> None:
        expiry = self._settings.group_expiry
        while True:
            await asyncio.sleep(min(_GROUP_SWEEP_INTERVAL, expiry / 10))
            for group, channel in self._groups.memberships(time.monotonic() - expiry):
                self._groups.discard(group, channel)

    async def _on_deliver(self, caller: Caller, argument: tuple[str, bytes, float]) -> bool:
        channel, body, lifetime = argument
        if self._is_leaving and owner_of(channel) is None:
            return False
        return self._queue(channel, body, lifetime)

    async def _on_take(self, caller: Caller, channel: str) -> tuple[bytes, float] | None:
        letter = self._mailboxes.take(channel)
        return None if letter is None else (letter.body, letter.remaining())

    async def _on_add(self, caller: Caller, argument: tuple[str, str]) -> bool:
        if self._is_leaving:
            return False
        await self._groups.add(*argument)
        return True

    async def _on_discard(self, caller: Caller, argument: tuple[str, str]) -> bool:
        self._groups.discard(*argument)
        return True

    async def _on_flush(self, caller: Caller, argument: bool) -> bool:
        self._clear()
        return True
