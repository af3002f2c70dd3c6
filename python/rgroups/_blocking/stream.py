# Generated from _asyncio/stream.py by generate_blocking.py. Do not edit.
"""Streams of views, leaders and map events."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, TypeVar

from .. import _native
from .._errors import ClosedError
from .runtime import wait

T = TypeVar("T")


class Stream(Generic[T]):
    """An iterator that ends when its channel is closed.

    It never delays other members. A cancelled read takes no item. Leaving it as a context manager
    closes it, and so does the garbage collector.
    """

    def __init__(self, native: _native.Stream, convert: Callable[[Any], T]) -> None:
        self._native = native
        self._convert = convert

    def receive(self, timeout: float | None = None) -> T:
        """Returns the next item.

        Raises:
            WaitTimeoutError: There was none within `timeout`.
            ClosedError: The stream or its channel is closed.
        """
        return self._convert(wait(self._native.next(), timeout))

    def close(self) -> None:
        """Ends the stream, also for a reader that waits."""
        self._native.close()

    def __iter__(self) -> Stream[T]:
        return self

    def __next__(self) -> T:
        try:
            return self.receive()
        except ClosedError:
            raise StopIteration from None

    def __enter__(self) -> Stream[T]:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self.close()
