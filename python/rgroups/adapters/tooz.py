"""A tooz driver, with groups, locks and leader election.

::

    coordinator = tooz.coordination.get_coordinator("rgroups:///shop", b"worker-1")

The URL is ``rgroups://[HOST:PORT,...]/CLUSTER[?OPTION=VALUE&...]``. The addresses are seeds, and
without them the members use IP multicast. The process is a client of the store, unless the options
include ``voters`` and ``data_dir``. ``timeout`` limits each operation (default: 10 s), and the
other options are arguments of `rgroups.join`.

Operations complete before they return their result object. Shared locks and breaking a lock are
not supported.
"""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any, TypeVar
from urllib.parse import quote, unquote

import tooz
from tooz import coordination, locking, utils

from .. import Error, JoinError, LockHeldError, LockLostError, blocking
from ._per_process import PerProcess

__all__ = ["Driver", "Lock"]

T = TypeVar("T")

Result = coordination.CoordAsyncResult

_JOIN_OPTIONS: dict[str, Callable[[Any], object]] = {
    "bind_addr": str,
    "bind_port": int,
    "config": str,
    "data_dir": str,
    "discovery": str,
    "failure_timeout": float,
    "host_id": str,
    "key_file": str,
    "lease": float,
    "name": str,
    "store_id": str,
    "voters": int,
    "zone": str,
}

_members: dict[str, PerProcess[blocking.Channel]] = {}
"""The coordinators of a process that have the same cluster and options share one member."""


@contextlib.contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except Error as error:
        if isinstance(error, TimeoutError):
            raise coordination.OperationTimedOut(str(error)) from error
        if isinstance(error, JoinError):
            raise coordination.ToozConnectionError(str(error)) from error
        raise tooz.ToozError(str(error)) from error


def _run(operation: Callable[..., T], *arguments: object) -> Result[T]:
    """Runs an operation now, and returns its value or error in the form of tooz."""
    future: Future[T] = Future()
    try:
        with _translate_errors():
            future.set_result(operation(*arguments))
    except tooz.ToozError as error:
        future.set_exception(error)
    return coordination.CoordinatorResult(future)


def _binary(name: str | bytes) -> bytes:
    return utils.to_binary(name, "utf-8")


def _parse_option(name: str, value: object, parse: Callable[[Any], T]) -> T:
    try:
        return parse(value)
    except ValueError:
        raise tooz.ToozError(f"the rgroups option {name} is {value!r}: expected a number") from None


def _join_options(seeds: str, options: dict[str, Any]) -> dict[str, Any]:
    parsed: dict[str, Any] = {}
    for name, value in options.items():
        if name not in _JOIN_OPTIONS:
            known = ", ".join([*_JOIN_OPTIONS, "timeout"])
            raise tooz.ToozError(f"rgroups has no option {name!r}: expected one of {known}")
        parsed[name] = _parse_option(name, value, _JOIN_OPTIONS[name])
    if seeds:
        parsed["seeds"] = seeds.split(",")
    parsed["store_client"] = "voters" not in parsed
    return parsed


class Lock(locking.Lock):
    """A lock from `Driver.get_lock`. It is not reentrant, and threads may share it."""

    def __init__(self, driver: Driver, name: bytes, kind: str = "lock") -> None:
        super().__init__(name)
        self._driver = driver
        self._store_name = f"tooz/{kind}/{quote(name)}"

    @property
    def token(self) -> int | None:
        """The fencing token, while this object holds the lock."""
        guard = self._driver._guards.get(self)
        return None if guard is None else guard.token

    def acquire(
        self, blocking: bool | float = True, shared: bool = False, timeout: float | None = None
    ) -> bool:
        if shared:
            raise tooz.NotImplemented("rgroups has no shared locks")
        blocking, timeout = utils.convert_blocking(blocking, timeout)
        with _translate_errors():
            try:
                guard = self._lock().acquire(timeout=timeout if blocking else 0)
            except LockHeldError:
                return False
        self._driver._guards[self] = guard
        return True

    def release(self) -> bool:
        guard = self._driver._guards.pop(self, None)
        if guard is None:
            return False
        with _translate_errors():
            try:
                guard.release()
            except LockLostError:
                return False
        return True

    def is_still_owner(self) -> bool:
        guard = self._driver._guards.get(self)
        with _translate_errors():
            return guard is not None and not guard.is_lost

    def _lock(self) -> blocking.Lock:
        return self._driver._member.get().lock(self._store_name)


class Driver(coordination.CoordinationDriverCachedRunWatchers):
    """The driver of ``rgroups://`` URLs.

    A process renews its leases in the background, so the coordinator needs no heartbeats. If the
    process dies, it loses its groups, locks and leaderships after the lease.
    """

    CHARACTERISTICS = (
        coordination.Characteristics.DISTRIBUTED_ACROSS_THREADS,
        coordination.Characteristics.DISTRIBUTED_ACROSS_PROCESSES,
        coordination.Characteristics.DISTRIBUTED_ACROSS_HOSTS,
        # As with ZooKeeper's sessions, the application need not call `heartbeat`.
        coordination.Characteristics.NON_TIMEOUT_BASED,
        coordination.Characteristics.LINEARIZABLE,
    )

    def __init__(self, member_id: bytes, parsed_url: Any, options: dict[str, Any]) -> None:
        super().__init__(_binary(member_id), parsed_url, options)
        cluster = unquote(parsed_url.path.strip("/"))
        if not cluster:
            raise tooz.ToozError("the rgroups URL names no cluster: expected rgroups:///CLUSTER")
        options = utils.collapse(options)
        self._timeout = _parse_option("timeout", options.pop("timeout", 10), float)
        join_options = _join_options(parsed_url.netloc, options)
        self._member = _members.setdefault(
            repr((cluster, sorted(join_options.items()))),
            PerProcess(lambda: blocking.join(cluster, **join_options)),
        )
        self._guards: dict[Lock, blocking.LockGuard] = {}
        self._leader_locks: dict[bytes, Lock] = {}
        self._entries: dict[bytes, blocking.EntryGuard] = {}
        self._election_mutex = threading.RLock()

    def _start(self) -> None:
        try:
            self._groups().size()
        except Error as error:
            raise coordination.ToozConnectionError(f"failed to reach the store: {error}") from error

    def _stop(self) -> None:
        for lock in list(self._guards):
            # A release that is not confirmed still takes effect.
            with contextlib.suppress(tooz.ToozError):
                lock.release()

    def _groups(self) -> blocking.Map[bytes, bool]:
        return self._member.get().map("tooz/groups", bytes, bool, timeout=self._timeout)

    def _group(self, group_id: bytes) -> blocking.Map[bytes, bytes]:
        """Returns the map from the members of a group to their encoded capabilities."""
        name = f"tooz/members/{quote(group_id)}"
        return self._member.get().map(name, bytes, bytes, timeout=self._timeout)

    def _leaders(self) -> blocking.Map[bytes, tuple[bytes, int]]:
        """Returns the map from groups to their last leaders and the tokens of their locks."""
        channel = self._member.get()
        return channel.map("tooz/leaders", bytes, tuple[bytes, int], timeout=self._timeout)

    def _require_group(self, group_id: bytes) -> int:
        """Returns the version of the group's entry, which changes with each join."""
        entry = self._groups().get_versioned(group_id)
        if entry is None:
            raise coordination.GroupNotCreated(group_id)
        return entry.version

    def create_group(self, group_id: bytes) -> Result[None]:
        return _run(self._create_group, _binary(group_id))

    def _create_group(self, group_id: bytes) -> None:
        if not self._groups().put_if_absent(group_id, True):
            raise coordination.GroupAlreadyExist(group_id)

    def get_groups(self) -> Result[list[bytes]]:
        return _run(lambda: list(self._groups().list().entries))

    def delete_group(self, group_id: bytes) -> Result[None]:
        return _run(self._delete_group, _binary(group_id))

    def _delete_group(self, group_id: bytes) -> None:
        version = self._require_group(group_id)
        if self._group(group_id).size() > 0:
            raise coordination.GroupNotEmpty(group_id)
        if not self._groups().remove_if(group_id, version):
            # Someone has deleted or joined the group meanwhile.
            self._require_group(group_id)
            raise coordination.GroupNotEmpty(group_id)

    def join_group(self, group_id: bytes, capabilities: Any = None) -> Result[None]:
        return _run(self._join_group, _binary(group_id), capabilities)

    def _join_group(self, group_id: bytes, capabilities: Any) -> None:
        encoded = utils.dumps(capabilities)
        self._require_group(group_id)
        group = self._group(group_id)
        if not group.ephemeral().put_if_absent(self._member_id, encoded):
            raise coordination.MemberAlreadyExist(group_id, self._member_id)
        # A concurrent deletion either sees the new member, or fails because of this write, or has
        # already succeeded.
        if not self._groups().replace(group_id, True):
            group.remove(self._member_id)
            raise coordination.GroupNotCreated(group_id)
        self._hold_membership(group_id, encoded)
        self._joined_groups.add(group_id)

    def _hold_membership(self, group_id: bytes, capabilities: bytes) -> None:
        """Writes this member's entry so that it returns after a loss of the session."""
        previous = self._entries.get(group_id)
        self._entries[group_id] = self._group(group_id).hold(self._member_id, capabilities)
        if previous is not None:
            previous.release()

    def leave_group(self, group_id: bytes) -> Result[None]:
        return _run(self._leave_group, _binary(group_id))

    def _leave_group(self, group_id: bytes) -> None:
        entry = self._entries.pop(group_id, None)
        self._joined_groups.discard(group_id)
        try:
            capabilities = self._group(group_id).remove(self._member_id)
        finally:
            if entry is not None:
                entry.release()
        if capabilities is None:
            self._require_group(group_id)
            raise coordination.MemberNotJoined(group_id, self._member_id)

    def get_members(self, group_id: bytes) -> Result[set[bytes]]:
        return _run(lambda: set(self._list_members(_binary(group_id))))

    def get_members_with_capabilities(self, group_id: bytes) -> Result[dict[bytes, Any]]:
        def read() -> dict[bytes, Any]:
            members = self._list_members(_binary(group_id))
            return {member: utils.loads(encoded) for member, encoded in members.items()}

        return _run(read)

    def _list_members(self, group_id: bytes) -> dict[bytes, bytes]:
        self._require_group(group_id)
        entries = self._group(group_id).list().entries
        return {member: entry.value for member, entry in entries.items()}

    def get_member_capabilities(self, group_id: bytes, member_id: bytes) -> Result[Any]:
        return _run(self._capabilities, _binary(group_id), _binary(member_id))

    def get_member_info(self, group_id: bytes, member_id: bytes) -> Result[dict[str, Any]]:
        def read() -> dict[str, Any]:
            return {"capabilities": self._capabilities(_binary(group_id), _binary(member_id))}

        return _run(read)

    def _capabilities(self, group_id: bytes, member_id: bytes) -> Any:
        encoded = self._group(group_id).get(member_id)
        if encoded is None:
            self._require_group(group_id)
            raise coordination.MemberNotJoined(group_id, member_id)
        return utils.loads(encoded)

    def update_capabilities(self, group_id: bytes, capabilities: Any) -> Result[None]:
        return _run(self._update_capabilities, _binary(group_id), capabilities)

    def _update_capabilities(self, group_id: bytes, capabilities: Any) -> None:
        # This raises the right error if the group or the member is missing.
        self._capabilities(group_id, self._member_id)
        self._hold_membership(group_id, utils.dumps(capabilities))

    def get_lock(self, name: bytes) -> Lock:
        return Lock(self, _binary(name))

    def _leader_lock(self, group_id: bytes) -> Lock:
        group_id = _binary(group_id)
        return self._leader_locks.setdefault(group_id, Lock(self, group_id, "leader"))

    def run_watchers(self, timeout: float | None = None) -> list[Any]:
        results = super().run_watchers(timeout)
        self.run_elect_coordinator()
        return results

    def run_elect_coordinator(self) -> None:
        with self._election_mutex:
            for group_id, hooks in list(self._hooks_elected_leader.items()):
                lock = self._leader_lock(group_id)
                if not lock.is_still_owner() and self._try_to_lead(_binary(group_id), lock):
                    hooks.run(coordination.LeaderElected(group_id, self._member_id))

    def _try_to_lead(self, group_id: bytes, lock: Lock) -> bool:
        if not lock.acquire(blocking=False):
            return False
        token = self._guards[lock].token
        with _translate_errors():
            try:
                self._leaders().fenced(token).ephemeral().put(group_id, (self._member_id, token))
            except Error:
                lock.release()
                raise
        return True

    def stand_down_group_leader(self, group_id: bytes) -> bool:
        return self._leader_lock(group_id).release()

    def get_leader(self, group_id: bytes) -> Result[Any]:
        return _run(self._get_leader, _binary(group_id))

    def _get_leader(self, group_id: bytes) -> bytes | None:
        entry = self._leaders().get(group_id)
        if entry is None:
            return None
        member_id, token = entry
        holders = self._leader_lock(group_id)._lock().status(self._timeout).holders
        if any(holder.token == token for holder in holders):
            return member_id
        return None
