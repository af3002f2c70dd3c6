"""The plain data that operations return."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Generic, Literal, TypeVar

from ._errors import Error, UnacknowledgedError
from ._native import Address

K = TypeVar("K")
T = TypeVar("T")


@dataclass(frozen=True)
class Member:
    """A member of a view.

    Attributes:
        address: Its identity, which differs for every join.
        name: Its logical name, which is for display and need not be unique.
        metadata: What it passed to ``join`` as ``metadata`` and ``role``.
    """

    address: Address
    name: str
    metadata: Mapping[str, str] = field(hash=False)

    @property
    def role(self) -> str | None:
        """The member's role, if it has one."""
        return self.metadata.get("role")


@dataclass(frozen=True)
class View:
    """The membership on which the members have agreed.

    Attributes:
        id: A number that increases with each view.
        members: The members, oldest first.
        is_merge: Whether the view has merged groups that were separated.
    """

    id: int
    members: tuple[Member, ...]
    is_merge: bool

    @property
    def addresses(self) -> tuple[Address, ...]:
        """The addresses of the members, oldest first."""
        return tuple(member.address for member in self.members)

    def __contains__(self, address: Address) -> bool:
        return address in self.addresses


def view_from_native(fields: tuple[Any, ...]) -> View:
    number, members, is_merge = fields
    return View(number, tuple(Member(*member) for member in members), is_merge)


@dataclass(slots=True)
class Message(Generic[T]):
    """A message of a topic.

    Attributes:
        source: The publisher.
        value: The payload.
        headers: The headers that the publisher attached.
        topic: The name of the topic.
    """

    source: Address
    value: T
    headers: Mapping[str, str]
    topic: str


@dataclass(frozen=True)
class Gap:
    """The reason why a subscription may have missed messages at this position.

    Attributes:
        kind: ``"separated"`` after a partition or an exclusion, ``"member_lost"`` if a member did
            not leave gracefully, ``"overflow"`` and ``"cut_off"`` if the subscription was read too
            slowly, ``"decode"`` for a message of another type, and otherwise ``"dropped"``.
        message: A description.
        code: The stable code of the cause.
        member: The member whose messages may be missing, if it is only one.
        count: The number of missed messages, if it is known.
    """

    kind: Literal["separated", "member_lost", "overflow", "cut_off", "decode", "dropped"]
    message: str
    code: str
    member: Address | None
    count: int | None

    def __str__(self) -> str:
        return self.message


@dataclass(frozen=True)
class DropOldest:
    """An overflow policy: keep at most ``capacity`` unread messages, and never delay publishers.

    Older messages are replaced by a gap. So are those beyond the newest 64 MB.
    """

    capacity: int

    def __post_init__(self) -> None:
        if self.capacity < 1:
            raise ValueError(f"the capacity is {self.capacity}: expected at least 1")


@dataclass(frozen=True)
class CutOff:
    """An overflow policy: publishers wait for a slow reader, but not for one that is stuck.

    After ``timeout`` seconds without progress, the unread messages are replaced by a gap.
    """

    timeout: float


@dataclass(frozen=True)
class Outcome:
    """What each member did with a message and with the publisher's earlier ones.

    Attributes:
        acknowledged: The members whose subscriptions have consumed the message.
        not_subscribed: The members without a subscription.
        failed: The members that failed or missed the message or an earlier one.
        left: The members that left before they acknowledged. They may have the message.
        missing: The members that had not responded at the deadline.
        is_success: Whether the message was sent and every subscriber has acknowledged it.
    """

    acknowledged: list[Address]
    not_subscribed: list[Address]
    failed: list[Address]
    left: list[Address]
    missing: list[Address]
    is_success: bool
    _problem: str | None = field(repr=False)

    def require_all(self) -> Outcome:
        """Returns this outcome, or raises `UnacknowledgedError` unless it is a success."""
        if self._problem is not None:
            raise UnacknowledgedError(self._problem, self)
        return self


@dataclass(frozen=True)
class Responses(Generic[T]):
    """The results of a call to several members. Each target is in one of the two mappings.

    Attributes:
        values: The results of the targets that succeeded.
        errors: The errors of the other targets.
    """

    values: dict[Address, T]
    errors: dict[Address, Error]

    def require_all(self) -> dict[Address, T]:
        """Returns the values, or raises the first error."""
        for error in self.errors.values():
            raise error
        return self.values


@dataclass(frozen=True)
class Health:
    """The result of a health check.

    Attributes:
        is_live: False if the process should be restarted.
        is_ready: Whether the member should receive work.
        reasons: Why it is not ready.
    """

    is_live: bool
    is_ready: bool
    reasons: list[str]


@dataclass(frozen=True)
class LockHolder:
    """A holder of a lock.

    Attributes:
        member: The holding member. A failed one is listed until its lease has expired.
        token: The fencing token of the grant.
        held_for: The seconds since the grant.
    """

    member: Address
    token: int
    held_for: float


@dataclass(frozen=True)
class LockStatus:
    """The state of a lock when the voters responded.

    Attributes:
        holders: The holders, oldest first.
        waiting: The number of waiting requests.
    """

    holders: list[LockHolder]
    waiting: int


@dataclass(frozen=True)
class Leader:
    """The leader of an election.

    Attributes:
        member: The leading member.
        term: Its fencing token, which increases with every change of the leader.
    """

    member: Address
    term: int


@dataclass(frozen=True)
class Versioned(Generic[T]):
    """A value of a map, and the revision at which it was written."""

    value: T
    version: int


@dataclass(frozen=True)
class WriteOutcome(Generic[T]):
    """The result of `Map.put_if_absent` and `Map.replace`. It is true if the value was written.

    Attributes:
        is_written: Whether the value was written.
        before: The value that the key had, or None if it was absent.
    """

    is_written: bool
    before: T | None

    def __bool__(self) -> bool:
        return self.is_written


@dataclass(frozen=True)
class Listing(Generic[K, T]):
    """The entries of a map at one revision, in the order of their encoded keys."""

    revision: int
    entries: dict[K, Versioned[T]]


@dataclass(frozen=True)
class EntrySet(Generic[K, T]):
    """A map event: a key was inserted or updated. ``before`` is None for a new key."""

    key: K
    value: T
    before: T | None
    revision: int


@dataclass(frozen=True)
class EntryRemoved(Generic[K, T]):
    """A map event: a key was removed or has expired."""

    key: K
    before: T
    revision: int


@dataclass(frozen=True)
class MapGap:
    """A map event: changes are missing here, so the entries must be read again.

    Attributes:
        kind: ``"missed"`` if the reader lagged, ``"state_lost"`` if another store has replaced
            the previous one, and ``"decode"`` for an entry of another type.
        message: A description.
    """

    kind: Literal["missed", "state_lost", "decode"]
    message: str
