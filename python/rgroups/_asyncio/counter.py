"""Replicated counters."""

from __future__ import annotations

from .. import _native
from .runtime import wait


class Counter:
    """A signed 64-bit counter that all members share. Created by `Channel.counter`.

    Its operations are linearizable, and raise `StoreError`, whose ``may_have_applied`` tells
    whether they are safe to repeat. A cancelled operation may still be applied.

    Attributes:
        name: The name of the counter.
    """

    def __init__(self, native: _native.Counter, name: str) -> None:
        self.name = name
        self._native = native

    async def get(self) -> int:
        """Returns the value."""
        return await wait(self._native.get())

    async def set(self, value: int) -> None:
        """Sets the value."""
        await wait(self._native.set(value))

    async def add(self, delta: int) -> int:
        """Adds `delta`, wrapping on overflow, and returns the new value."""
        return await wait(self._native.add(delta))

    async def increment(self) -> int:
        """Adds 1, and returns the new value."""
        return await self.add(1)

    async def compare_and_swap(self, expected: int, update: int) -> int:
        """Sets the value to `update` if it equals `expected`. Returns the previous value."""
        return await wait(self._native.compare_and_swap(expected, update))

    async def create(self) -> None:
        """Creates the counter unless it exists. Only a restored or recovered store needs this."""
        await wait(self._native.create())

    async def delete(self) -> None:
        """Deletes the counter, so that its next use starts from the initial value."""
        await wait(self._native.delete())

    def __repr__(self) -> str:
        return f"<rgroups.Counter {self.name!r}>"
