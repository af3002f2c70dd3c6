"""The interface that Django Channels calls."""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from typing import Any

import msgpack
from channels.exceptions import ChannelFull
from channels.layers import BaseChannelLayer

from .._options import check_join_options
from .._per_process import PerProcess
from ._background import Background
from ._mailboxes import Mailboxes, owner_of
from ._member import Member, Settings


class ChannelLayer(BaseChannelLayer):  # type: ignore[misc]
    """A channel layer whose messages go directly from one process to another.

    It joins on first use, and works from any thread and event loop. Messages are encoded with
    MessagePack, and delivered at most once. Those of one sender arrive in order if they are sent
    to the same channel or the same group.

    Args:
        cluster: The name of the cluster.
        expiry: The seconds for which an unread message is kept.
        group_expiry: The seconds after which a channel leaves a group, unless it is added again.
        capacity: How many unread messages a channel holds.
        channel_capacity: The capacities of the channels that match a glob or a regular expression.
        max_bytes: How many bytes of unread messages all channels of a process hold together.
            Beyond that, a channel counts as full unless its reader is waiting.
        timeout: The seconds for which an operation waits for another process.
        join_options: Further arguments of `rgroups.join`, such as ``key_file``.
    """

    extensions = ("groups", "flush")

    def __init__(
        self,
        cluster: str,
        *,
        expiry: float = 60,
        group_expiry: float = 86_400,
        capacity: int = 100,
        channel_capacity: Mapping[Any, int] | None = None,
        max_bytes: int = 256_000_000,
        timeout: float = 10.0,
        **join_options: Any,
    ) -> None:
        check_join_options("the channel layer", join_options)
        super().__init__(expiry=expiry, capacity=capacity)
        self.channel_capacity = self.compile_capacities(channel_capacity or {})
        self.group_expiry = group_expiry
        settings = Settings(cluster, join_options, expiry, group_expiry, timeout)
        self._background = PerProcess(
            lambda: Background(settings, Mailboxes(self.get_capacity, max_bytes))
        )

    async def new_channel(self, prefix: str = "specific") -> str:
        """Returns the name of a new channel, which only this process can read."""
        address = await self._background.get().address()
        name = f"{prefix}.{address}!{secrets.token_hex(8)}"
        self.require_valid_channel_name(name)
        return name

    async def send(self, channel: str, message: object) -> None:
        """Sends a message to a channel. If the channel's process is gone, the message is dropped.

        Raises:
            ChannelFull: The channel holds as many messages as its capacity, or its process holds
                ``max_bytes``.
        """
        self.require_valid_channel_name(channel)
        body = msgpack.packb(message)
        if not await self._background.get().run(Member.send, channel, body):
            raise ChannelFull(f"channel {channel!r} is full")

    async def receive(self, channel: str) -> Any:
        """Waits for the next message of a channel. A cancelled call takes no message.

        Raises:
            ValueError: The channel is from another process's `new_channel`.
        """
        self.require_valid_channel_name(channel)
        background = self._background.get()
        owner = owner_of(channel)
        if owner is None:
            request_message = await background.run(Member.start_reading, channel)
            body = await background.mailboxes.receive(channel, request_message)
        elif owner == await background.address():
            body = await background.mailboxes.receive(channel)
        else:
            raise ValueError(f"failed to receive from {channel!r}: another process has created it")
        return msgpack.unpackb(body, strict_map_key=False)

    async def group_add(self, group: str, channel: str) -> None:
        """Adds a channel to a group. It receives each message that is sent after this returns."""
        self.require_valid_group_name(group)
        self.require_valid_channel_name(channel)
        await self._background.get().run(Member.group_add, group, channel)

    async def group_discard(self, group: str, channel: str) -> None:
        """Removes a channel from a group, if it is in it."""
        self.require_valid_group_name(group)
        self.require_valid_channel_name(channel)
        await self._background.get().run(Member.group_discard, group, channel)

    async def group_send(self, group: str, message: object) -> None:
        """Sends a message to each channel of a group that is not full."""
        self.require_valid_group_name(group)
        await self._background.get().run(Member.group_send, group, msgpack.packb(message))

    async def flush(self) -> None:
        """Discards the messages and groups of all processes."""
        await self._background.get().run(Member.flush)

    def close(self) -> None:
        """Leaves the cluster, and blocks until then. This happens by itself at exit."""
        background = self._background.peek()
        if background is not None:
            background.close()
