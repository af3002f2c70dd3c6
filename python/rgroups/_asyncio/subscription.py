"""Reading a topic, and deciding when a message counts as consumed."""

from __future__ import annotations

import types
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping
from typing import Any, Generic, TypeVar

from .. import _native
from .._errors import ClosedError, GapError
from .._types import CutOff, DropOldest, Gap, Message
from .._values import Converter, Mismatch
from .runtime import Deadline, call, current_task_id, must_yield, wait, yield_now

T = TypeVar("T")

GapHandler = Callable[[Gap], object]

_NO_HEADERS: Mapping[str, str] = types.MappingProxyType({})


class Subscription(Generic[T]):
    """The messages of a topic. Created by `Topic.subscribe`.

    ::

        async with topic.subscribe() as messages:
            async for message in messages:
                handle(message.value)

    Entering the context subscribes, and waits until the publishers know that. Leaving it closes
    the subscription. Iteration ends when the channel is closed. One task reads at a time.

    A publisher learns whether each message was consumed or has failed:

    - The same iterator's next step, `ack`, and leaving the context normally consume the current
      message.
    - Leaving by an exception, starting another loop, and `fail` fail it. So do the unread
      messages of a closed subscription.

    An exception that is caught inside the loop is invisible here, so call `fail` for it. A
    cancelled read takes no message, and the next read repeats an interrupted ``on_gap``.
    """

    def __init__(
        self,
        channel: _native.Channel,
        name: str,
        is_prefix: bool,
        converter: Converter,
        on_gap: GapHandler | None,
        overflow: DropOldest | CutOff | None,
    ) -> None:
        if not isinstance(overflow, (DropOldest, CutOff, types.NoneType)):
            raise TypeError(f"overflow is {overflow!r}: expected DropOldest, CutOff or None")
        if on_gap is not None and not callable(on_gap):
            raise TypeError(f"on_gap is {on_gap!r}: expected a function or None")
        self._channel = channel
        self._name = name
        self._is_prefix = is_prefix
        self._converter = converter
        self._on_gap = on_gap
        self._overflow = overflow
        self._native: _native.Subscription | None = None
        # The iterator that returned the current message, or this object for `receive`.
        self._reader: object = None
        # A gap whose handler has not returned, and that a cancelled read must not lose.
        self._unhandled_gap: Gap | None = None

    async def __aenter__(self) -> Subscription[T]:
        if self._native is not None:
            raise RuntimeError(f"the subscription to {self._name!r} was already entered")
        capacity = self._overflow.capacity if isinstance(self._overflow, DropOldest) else None
        cut_off = self._overflow.timeout if isinstance(self._overflow, CutOff) else None
        subscribing = self._channel.subscribe(self._name, self._is_prefix, capacity, cut_off)
        self._native = await wait(subscribing)
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if self._native is None or self._channel.is_inherited():
            return
        if error is None and self._reader is not None:
            self._native.ack()
        self._native.close()

    def __aiter__(self) -> AsyncIterator[Message[T]]:
        self.fail()
        return _Messages(self)

    async def receive(self, timeout: float | None = None) -> Message[T]:
        """Consumes the message of the previous call, and returns the next one.

        Raises:
            WaitTimeoutError: No message arrived within `timeout`.
            GapError: Messages may be missing, and there is no ``on_gap``. Reading can continue.
            ClosedError: The subscription or its channel is closed.
        """
        try:
            return await self._next(self, None if timeout is None else Deadline(timeout))
        except StopAsyncIteration:
            raise ClosedError(f"the subscription to {self._name!r} is closed", "RG0411") from None

    def ack(self) -> None:
        """Consumes the current message now."""
        self._entered().ack()

    def fail(self) -> None:
        """Reports that the current message was not processed. It is not delivered again."""
        self._entered().fail()

    def _entered(self) -> _native.Subscription:
        if self._native is None:
            raise RuntimeError(
                f"the subscription to {self._name!r} was not entered: "
                "use `async with topic.subscribe() as messages`"
            )
        return self._native

    async def _next(self, reader: object, deadline: Deadline | None) -> Message[T]:
        native = self._native or self._entered()
        if self._reader is not reader:
            native.fail()
        while True:
            # If this step is interrupted after it has taken a message, the next one fails that.
            self._reader = None
            if self._unhandled_gap is not None:
                await self._handle_gap(self._unhandled_gap)
            task = current_task_id()
            if must_yield(task):
                native.ack()
                await yield_now()
                # Another task may have read meanwhile.
                native.fail()
            item = native.try_next(task)
            if item is None:
                timeout = None if deadline is None else deadline.remaining()
                try:
                    item = await wait(native.next(), timeout, task)
                except ClosedError:
                    item = None
                if item is None:
                    raise StopAsyncIteration

            source, plain, headers, topic = item
            if source is None:
                self._unhandled_gap = Gap(*plain)
                continue
            converter = self._converter
            value: Any
            try:
                value = (
                    plain if type(plain) is converter.plain_type else converter.from_plain(plain)
                )
            except Mismatch as mismatch:
                native.fail()
                self._unhandled_gap = self._undecodable(source, mismatch)
                continue
            message = Message(source, value, headers or _NO_HEADERS, topic or self._name)
            self._reader = reader
            return message

    async def _handle_gap(self, gap: Gap) -> None:
        try:
            if self._on_gap is None:
                raise GapError(gap)
            await call(self._on_gap, gap)
        except Exception:
            self._unhandled_gap = None
            raise
        self._unhandled_gap = None

    def _undecodable(self, source: _native.Address, mismatch: Mismatch) -> Gap:
        name = self._channel.name_of(source) or str(source)
        message = f"failed to decode a message of {name!r}: {mismatch}"
        return Gap("decode", message, "RG0439", source, 1)

    def __repr__(self) -> str:
        return f"<rgroups.Subscription to {self._name!r}>"


class _Messages(Generic[T]):
    """One iteration over a subscription."""

    def __init__(self, subscription: Subscription[T]) -> None:
        self._subscription = subscription

    def __aiter__(self) -> _Messages[T]:
        # A new loop over this iterator may follow one that an exception has ended.
        self._subscription.fail()
        return self

    def __anext__(self) -> Coroutine[Any, Any, Message[T]]:
        # Awaiting it here would add a frame to the path of every message.
        return self._subscription._next(self, None)
