"""Client managers for python-socketio, which connect the servers of a cluster.

::

    manager = AsyncManager("shop")
    server = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
    application = socketio.ASGIApp(server, on_startup=manager.join, on_shutdown=asgi.shutdown)

All servers share one topic. A server subscribes when its first client connects, so an idle one
receives nothing.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Any

import socketio
from socketio.async_pubsub_manager import AsyncPubSubManager

from .. import Channel, DropOldest, Error, Gap, Topic, blocking
from ._options import check_join_options
from ._per_process import PerProcess

__all__ = ["AsyncManager", "Manager"]

_logger = logging.getLogger(__name__)

_RETRY_DELAY = 1.0
_TIMEOUT = 30.0
"""How long an emit waits for flow control."""


class _Member:
    """The member of one process, as its handles to the servers' topic."""

    def __init__(self, channel: blocking.Channel, name: str) -> None:
        self.blocking_topic = channel.topic(name, echo=False)
        self.topic = Channel.of(channel).topic(name, echo=False)


class _Base:
    """The part of a manager that is the same for asyncio and threads."""

    json: Any
    server: Any
    write_only: bool

    def __init__(
        self,
        cluster: str,
        *,
        channel: str = "socketio",
        write_only: bool = False,
        capacity: int = 10_000,
        subscribe_wait: float = 0.5,
        logger: logging.Logger | None = None,
        json: Any = None,
        **join_options: Any,
    ) -> None:
        check_join_options("the Socket.IO manager", join_options)
        topic = f"socketio/{channel}"
        self._member = PerProcess(lambda: _Member(blocking.join(cluster, **join_options), topic))
        self._subscription: dict[str, Any] = {"on_gap": _log_gap, "overflow": DropOldest(capacity)}
        self._subscribe_wait = subscribe_wait
        # The next class is the manager of python-socketio.
        initialize: Any = super().__init__
        initialize(channel=channel, write_only=write_only, logger=logger, json=json)

    @property
    def host_id(self) -> str:
        # A server ignores messages with its own id, so forked workers must not share one.
        return f"{self._host_id}-{os.getpid()}"

    @host_id.setter
    def host_id(self, value: str) -> None:
        self._host_id = value

    def _encode(self, message: dict[str, Any]) -> object:
        # The arguments of a callback may contain bytes. Other messages may contain whatever the
        # server's JSON module can encode.
        if message["method"] == "callback":
            return message
        return self.json.dumps(message)

    def _must_wait(self, subscribed: asyncio.Event | threading.Event) -> bool:
        """Returns whether a client that connected now would miss events."""
        return not self.write_only and not subscribed.is_set()

    def _has_disconnected(self, eio_sid: str) -> bool:
        return eio_sid not in self.server.environ


def _log_gap(gap: Gap) -> None:
    _logger.warning("clients of this server may have missed events: %s", gap)


class AsyncManager(_Base, AsyncPubSubManager):  # type: ignore[misc]
    """The client manager of a ``socketio.AsyncServer``.

    Args:
        cluster: The name of the cluster.
        channel: A name that separates applications in one cluster.
        write_only: Whether the manager only emits, in a process without a server.
        capacity: How many unread events a slow server keeps, up to 64 MB. It drops older ones
            with a warning, and does not delay the other servers.
        subscribe_wait: The seconds for which a server's first clients wait until it has subscribed.
            After that they connect, but get other servers' events only once it has. The default is
            below the one second after which the Python client gives up.
        logger: As in python-socketio.
        json: As in python-socketio.
        join_options: Further arguments of `rgroups.join`, such as ``key_file``.
    """

    name = "rgroups"

    async def join(self) -> None:
        """Joins now, which takes about 2 s in the cluster's first process, and not on first use."""
        await self._topic()

    def initialize(self) -> None:
        self._subscribed = asyncio.Event()
        super().initialize()

    async def pre_connect(self, eio_sid: str, namespace: str) -> Any:
        if self._must_wait(self._subscribed):
            with contextlib.suppress(asyncio.TimeoutError):
                await asyncio.wait_for(self._subscribed.wait(), self._subscribe_wait)
            if self._has_disconnected(eio_sid):
                return None
        return await super().pre_connect(eio_sid, namespace)

    async def _topic(self) -> Topic[Any]:
        member = self._member.peek() or await asyncio.to_thread(self._member.get)
        return member.topic

    async def _publish(self, data: dict[str, Any]) -> None:
        encoded = self._encode(data)
        topic = await self._topic()
        await topic.publish(encoded, timeout=_TIMEOUT)

    async def _listen(self) -> AsyncIterator[object]:
        try:
            topic = await self._topic()
            async with topic.subscribe(**self._subscription) as messages:
                self._subscribed.set()
                async for message in messages:
                    yield message.value
        except Error:
            # The caller logs the error, and tries again at once.
            await asyncio.sleep(_RETRY_DELAY)
            raise
        # The channel closes when the process exits. Returning would be logged as an error.
        await asyncio.Event().wait()


class Manager(_Base, socketio.PubSubManager):  # type: ignore[misc]
    """The client manager of a ``socketio.Server``. It has the arguments of `AsyncManager`."""

    name = "rgroups"

    def join(self) -> None:
        """Like `AsyncManager.join`. Call it after the fork."""
        self._member.get()

    @property
    def _subscribed(self) -> threading.Event:
        # Created on first use, after gevent has patched `threading`.
        event: threading.Event = self.__dict__.setdefault("_event", threading.Event())
        return event

    def pre_connect(self, eio_sid: str, namespace: str) -> Any:
        if self._must_wait(self._subscribed):
            self._subscribed.wait(self._subscribe_wait)
            if self._has_disconnected(eio_sid):
                return None
        return super().pre_connect(eio_sid, namespace)

    def _publish(self, data: dict[str, Any]) -> None:
        encoded = self._encode(data)
        self._member.get().blocking_topic.publish(encoded, timeout=_TIMEOUT)

    def _listen(self) -> Iterator[object]:
        try:
            topic = self._member.get().blocking_topic
            with topic.subscribe(**self._subscription) as messages:
                self._subscribed.set()
                for message in messages:
                    yield message.value
        except Error:
            self.server.sleep(_RETRY_DELAY)
            raise
        # The channel closes when the process exits. Returning would be logged as an error.
        threading.Event().wait()
