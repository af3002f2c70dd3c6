# Generated from _asyncio/topic.py by generate_blocking.py. Do not edit.
"""Publishing to a topic."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Generic, TypeVar

from .. import _native
from .._types import CutOff, DropOldest, Outcome
from .._values import Converter
from .runtime import wait
from .subscription import GapHandler, Subscription

T = TypeVar("T")


class Topic(Generic[T]):
    """A handle to a topic. Created by `Channel.topic`.

    Every subscription receives a publisher's messages once and in order, or gets a gap. Messages
    are not stored.

    Attributes:
        name: The name of the topic.
    """

    def __init__(
        self, channel: _native.Channel, name: str, converter: Converter, echo: bool
    ) -> None:
        self.name = name
        self._channel = channel
        self._native = channel.topic(name, echo)
        self._converter = converter
        self._plain_type = converter.plain_type
        self._what = f"a message of topic {name!r}"

    def publish(
        self, value: T, *, headers: Mapping[str, str] | None = None, timeout: float | None = None
    ) -> None:
        """Publishes a message, and waits while the slowest subscriber is too far behind.

        Success means that the message is accepted, not that it has arrived. After a cancellation
        or a timeout, it is either not sent or sent in full.

        Raises:
            EncodeError: The value has another type.
            PublishError: The message was refused.
            ClosedError: The channel is closed.
            WaitTimeoutError: The subscribers did not catch up within `timeout`.
        """
        plain = (
            value if type(value) is self._plain_type else self._converter.encode(value, self._what)
        )
        wait(self._native.publish(plain, dict(headers) if headers else None), timeout)

    def try_publish(self, value: T, *, headers: Mapping[str, str] | None = None) -> bool:
        """Like `publish`, but returns False and sends nothing if it would have to wait."""
        plain = self._converter.encode(value, self._what)
        return self._native.try_publish(plain, dict(headers) if headers else None)

    def publish_and_wait(
        self, value: T, *, headers: Mapping[str, str] | None = None, timeout: float = 10.0
    ) -> Outcome:
        """Publishes a message, and waits until all subscriptions have consumed it and this
        member's earlier messages on the topic.

        That includes this member's own subscriptions, so another task must read them. A missing
        acknowledgement is reported in the outcome, and `Outcome.require_all` makes it an error.
        The errors are those of `publish`.
        """
        plain = self._converter.encode(value, self._what)
        copied = dict(headers) if headers else None
        return Outcome(*wait(self._native.publish_and_wait(plain, copied, timeout)))

    def subscribe(
        self, *, on_gap: GapHandler | None = None, overflow: DropOldest | CutOff | None = None
    ) -> Subscription[T]:
        """Returns a subscription, which begins when it is entered as a context manager.

        Args:
            on_gap: Called wherever messages may be missing. Default: the read raises `GapError`.
            overflow: What happens if the subscription is read too slowly. Default: the publishers
                wait.
        """
        return Subscription(self._channel, self.name, False, self._converter, on_gap, overflow)

    def subscribers(self) -> list[_native.Address]:
        """Returns the members that subscribe to this topic, in view order."""
        return wait(self._native.subscribers())

    def __repr__(self) -> str:
        return f"<rgroups.blocking.Topic {self.name!r} of {self._converter.name}>"
