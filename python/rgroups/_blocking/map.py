# Generated from _asyncio/map.py by generate_blocking.py. Do not edit.
"""Replicated, typed maps."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any, Generic, TypeVar

from .. import _native
from .._errors import DecodeError, StoreError, StoreTimeoutError
from .._types import EntryRemoved, EntrySet, Listing, MapGap, Versioned, WriteOutcome
from .._values import Converter, Mismatch, keep_unknown_fields
from .runtime import wait
from .stream import Stream

K = TypeVar("K")
V = TypeVar("V")


class EntryGuard:
    """An entry that exists until it is released. Created by `Map.hold`.

    Leaving it as a context manager releases it, and so does the garbage collector.
    """

    def __init__(self, native: _native.EntryGuard) -> None:
        self._native = native

    def release(self) -> None:
        """Removes the entry in the background, unless someone else has overwritten it."""
        self._native.release()

    def __enter__(self) -> EntryGuard:
        return self

    def __exit__(self, kind: object, error: object, traceback: object) -> None:
        self.release()


class Map(Generic[K, V]):
    """A map that all members share. Created by `Channel.map`.

    Its operations are linearizable, and raise `StoreError`, whose ``may_have_applied`` tells
    whether they are safe to repeat. A cancelled write may still be applied. A key or value of
    another type raises `EncodeError` or `DecodeError`.

    Attributes:
        name: The name of the map.
    """

    def __init__(
        self, native: _native.Map, name: str, keys: Converter, values: Converter, timeout: float
    ) -> None:
        self.name = name
        self._native = native
        self._keys = keys
        self._values = values
        self._timeout = timeout

    def with_ttl(self, ttl: float) -> Map[K, V]:
        """Returns a handle whose writes expire after `ttl`."""
        return self._with(self._native.with_ttl(ttl))

    def ephemeral(self) -> Map[K, V]:
        """Returns a handle whose writes end when this member leaves or loses its session."""
        return self._with(self._native.ephemeral())

    def fenced(self, token: int) -> Map[K, V]:
        """Returns a handle whose writes raise `LockLostError` once the grant with this fencing
        token has ended."""
        return self._with(self._native.fenced(token))

    def with_prefix(self, prefix: str) -> Map[K, V]:
        """Returns a handle whose `size`, `list`, `changes_after` and `clear` cover only the string
        keys that start with `prefix`."""
        if self._keys.name != "str":
            raise TypeError(f"a prefix needs str keys, but map {self.name!r} has {self._keys.name}")
        return self._with(self._native.with_prefix(prefix))

    def get(self, key: K) -> V | None:
        """Returns the value of `key`, or None if it is absent.

        If None is a valid value, only `get_versioned` tells it from an absent one.
        """
        entry = self.get_versioned(key)
        return None if entry is None else entry.value

    def get_versioned(self, key: K) -> Versioned[V] | None:
        """Like `get`, and also returns the version for `replace_if` and `remove_if`."""
        entry = wait(self._native.get(self._key(key)))
        return None if entry is None else Versioned(self._decode(key, entry[0]), entry[1])

    def put(self, key: K, value: V) -> V | None:
        """Sets the value of `key`. Returns the previous value."""
        return self._previous(key, wait(self._native.put(self._key(key), self._value(value))))

    def put_if_absent(self, key: K, value: V) -> WriteOutcome[V]:
        """Sets the value of `key` if it is absent. The result is true if it did, and otherwise has
        the existing value."""
        before = wait(self._native.put_if_absent(self._key(key), self._value(value)))
        return WriteOutcome(before is None, self._previous(key, before))

    def put_all(self, entries: Mapping[K, V]) -> None:
        """Sets all the entries in one atomic write of at most 1 MB."""
        plain = [(self._key(key), self._value(value)) for key, value in entries.items()]
        wait(self._native.put_all(plain))

    def replace(self, key: K, value: V) -> WriteOutcome[V]:
        """Sets the value of `key` if it is present. The result is true if it did, and then has the
        previous value."""
        before = wait(self._native.replace(self._key(key), self._value(value)))
        return WriteOutcome(before is not None, self._previous(key, before))

    def replace_if(self, key: K, version: int, value: V) -> bool:
        """Sets the value of `key` if its entry has this version. Returns whether it did."""
        return wait(self._native.replace_if(self._key(key), version, self._value(value)))

    def remove(self, key: K) -> V | None:
        """Removes `key`. Returns its previous value."""
        return self._previous(key, wait(self._native.remove(self._key(key))))

    def remove_if(self, key: K, version: int) -> bool:
        """Removes `key` if its entry has this version. Returns whether it did."""
        return wait(self._native.remove_if(self._key(key), version))

    def update(self, key: K, change: Callable[[V], V]) -> V | None:
        """Replaces the value of `key` by ``change(value)`` atomically. Returns the new value, or
        None if the key is absent.

        If another write comes first, `change` runs again, until the handle's timeout. Fields of
        the stored value that its declared type lacks are kept.
        """
        plain_key = self._key(key)
        deadline = time.monotonic() + self._timeout
        while (entry := wait(self._native.get(plain_key))) is not None:
            stored, version = entry
            value = self._decode(key, stored)
            known = self._value(value)
            value = change(value)
            try:
                plain = keep_unknown_fields(stored, known, self._value(value))
            except Mismatch as mismatch:
                message = f"failed to update map {self.name!r}: {mismatch}"
                raise StoreError(message, "RG1003") from None
            if wait(self._native.replace_if(plain_key, version, plain)):
                return value
            if time.monotonic() >= deadline:
                message = f"failed to update map {self.name!r}: others kept changing key {key!r}"
                raise StoreTimeoutError(message, "RG0925")
        return None

    def hold(self, key: K, value: V) -> EntryGuard:
        """Sets the value of `key` for as long as the result and this member live.

        The entry disappears while this member is cut off from the store, and is then written again.
        """
        return EntryGuard(wait(self._native.hold(self._key(key), self._value(value))))

    def size(self) -> int:
        """Returns the number of entries."""
        return wait(self._native.size())

    def list(self) -> Listing[K, V]:
        """Returns all entries at one revision."""
        revision, stored = wait(self._native.list())
        entries = {}
        for plain_key, plain, version in stored:
            key = self._decode_key(plain_key)
            entries[key] = Versioned(self._decode(key, plain), version)
        return Listing(revision, entries)

    def changes_after(self, revision: int) -> Stream[EntrySet[K, V] | EntryRemoved[K, V] | MapGap]:
        """Returns a stream of the changes after `revision`, which comes from `list` or an event."""
        return Stream(self._native.changes_after(revision), self._event)

    def clear(self) -> None:
        """Removes all entries."""
        wait(self._native.clear())

    def _with(self, native: _native.Map) -> Map[K, V]:
        return Map(native, self.name, self._keys, self._values, self._timeout)

    def _key(self, key: K) -> Any:
        return self._keys.encode(key, f"a key of map {self.name!r}")

    def _value(self, value: V) -> Any:
        return self._values.encode(value, f"a value of map {self.name!r}")

    def _decode_key(self, plain: object) -> K:
        key: K = self._keys.decode(plain, f"a key of map {self.name!r}")
        return key

    def _decode(self, key: K, plain: object, may_have_applied: bool = False) -> V:
        what = f"the value of key {key!r} in map {self.name!r}"
        value: V = self._values.decode(plain, what, may_have_applied)
        return value

    def _previous(self, key: K, previous: tuple[Any] | None) -> V | None:
        return None if previous is None else self._decode(key, previous[0], may_have_applied=True)

    def _event(self, fields: tuple[Any, ...]) -> EntrySet[K, V] | EntryRemoved[K, V] | MapGap:
        if len(fields) == 2:
            return MapGap(*fields)
        plain_key, after, before, revision = fields
        try:
            key = self._decode_key(plain_key)
            if after is None:
                return EntryRemoved(key, self._decode(key, before[0]), revision)
            return EntrySet(key, self._decode(key, after[0]), self._previous(key, before), revision)
        except DecodeError as error:
            return MapGap("decode", str(error))

    def __repr__(self) -> str:
        return f"<rgroups.blocking.Map {self.name!r} from {self._keys.name} to {self._values.name}>"
