"""The handle to a member."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping
from typing import Any, Literal, Protocol, TypeVar, overload

from .. import _logging, _native
from .._errors import CloseError, ConfigError, DecodeError, Error, HandlerError
from .._membership import Membership, register
from .._method import Method
from .._native import Address
from .._types import CutOff, DropOldest, Health, Responses, View, view_from_native
from .._values import converter, key_converter
from . import server
from .counter import Counter
from .election import Election
from .lock import Lock
from .map import Map
from .runtime import current_task_id, opening, wait
from .stream import Stream
from .subscription import GapHandler, Subscription
from .topic import Topic

A = TypeVar("A")
K = TypeVar("K")
T = TypeVar("T")


@opening
async def join(
    cluster: str,
    *,
    name: str | None = None,
    role: str | None = None,
    metadata: Mapping[str, str] | None = None,
    serve: Iterable[Method[Any, Any]] = (),
    key_file: str | os.PathLike[str] | None = None,
    cluster_key: str | None = None,
    insecure: bool = False,
    seeds: Iterable[str] | None = None,
    discovery: str | None = None,
    bind_addr: str | None = None,
    bind_port: int | None = None,
    config: str | os.PathLike[str] | None = None,
    settings: Mapping[str, str | int] | None = None,
    failure_timeout: float | None = None,
    interests: Iterable[str] = (),
    broadcast: Iterable[str] = (),
    store_client: bool = False,
    store_id: str | None = None,
    voters: int | None = None,
    data_dir: str | os.PathLike[str] | None = None,
    zone: str | None = None,
    host_id: str | None = None,
    lease: float | None = None,
    stall_timeout: float | None = 30.0,
    stuck_reader_timeout: float | None = 60.0,
) -> Channel:
    """Joins a cluster, or founds it if no other member is found.

    Use the result as a context manager, or call `Channel.close`. Join after the process has
    forked: a channel works only in the process that created it.

    Args:
        cluster: The name of the cluster.
        name: The member's name for display. Default: the host name and a number.
        role: A label by which calls can select members.
        metadata: Up to 16 entries that every view shows.
        serve: The methods that this member serves, with their handlers.
        key_file: The file with the cluster key, from ``rgroups keygen``. Default:
            ``RGROUPS_KEY_FILE``. Without a key, the member stays on loopback.
        cluster_key: The key itself, in place of ``key_file``.
        insecure: Whether to use the network without a key, so that anybody can join.
        seeds: ``host:port`` addresses at which to look for members, and at the 63 ports above
            each. Default: discovery by IP multicast.
        discovery: The URL of a discovery source, such as ``file:///shared/members`` or
            ``dns://shop.svc``, in place of ``seeds``.
        bind_addr: The local IP address. Default: ``RGROUPS_BIND_ADDR``, or one chosen by route.
        bind_port: The first port to try. Default: 7800.
        config: The name of a preset, such as ``"udp"``, or the path of a stack file.
        settings: Attributes of the stack, such as ``{"TCP.port_range": 10}``.
        failure_timeout: How long a member may be silent before it is suspected. Default: 6.5 s.
        interests: Prefixes, each ending with ``/``, of the topics that this member always
            receives. Subscribing to those takes no round trip.
        broadcast: The topics, or prefixes, that this member publishes as reliable multicasts.
        store_client: Whether to use locks, elections, counters and maps whose voters run elsewhere.
        store_id: The id of the only store that this member may use, from `Channel.store_id` or
            ``rgroups store status``. The member then never founds an empty store. Implies
            ``store_client``. Default: ``RGROUPS_STORE_ID``, or else the store that it finds.
        voters: The number of data directories that vote in the store, normally one per host.
        data_dir: The directory that this host's workers share. One of them at a time runs the
            replica in it. Required with ``voters``.
        zone: The failure domain of the replica.
        host_id: The machine of the replica. Default: its IP address.
        lease: How long this member keeps its locks without reaching the store. Default: 5 s.
        stall_timeout: How long an event loop may stall before its locks and leaderships are given
            up, or None for no limit. It also limits how long a grant waits for its requester.
        stuck_reader_timeout: How long a subscription may block its publishers before the
            liveness check fails, or None for no limit.

    Raises:
        ConfigError: A setting is invalid.
        JoinError: A socket is unavailable, or the group has refused the member.
    """
    if (voters is None) != (data_dir is None):
        raise ConfigError(
            "voters and data_dir must be given together",
            hint="workers restart together, so a store in their memory would be lost",
        )
    if stall_timeout is not None and not stall_timeout > 0:
        raise ConfigError(f"stall_timeout is {stall_timeout}: expected a positive number or None")
    if bind_port is not None and bind_port not in range(65_536):
        raise ConfigError(f"bind_port is {bind_port!r}: expected an int from 0 to 65535")
    options = {
        "name": name,
        "role": role,
        "metadata": dict(metadata or {}),
        "key_file": key_file,
        "cluster_key": cluster_key,
        "insecure": insecure,
        "seeds": None if seeds is None else _strings("seeds", seeds),
        "discovery": discovery,
        "bind_addr": bind_addr,
        "bind_port": bind_port,
        "config": config,
        "settings": [(key, _setting(value)) for key, value in (settings or {}).items()],
        "failure_timeout": failure_timeout,
        "interests": _strings("interests", interests),
        "broadcast": _strings("broadcast", broadcast),
        "store_client": store_client,
        "store_id": store_id,
        "voters": voters,
        "data_dir": data_dir,
        "zone": zone,
        "host_id": host_id,
        "lease": lease,
        "stuck_reader_timeout": stuck_reader_timeout,
    }
    servers = server.prepare(list(serve))
    queues = [each.requests for each in servers]
    _logging.start()
    native = await wait(_native.join(cluster, options, queues))
    membership = Membership(native, stall_timeout, queues)
    register(membership)
    for each in servers:
        each.start(membership)
    return Channel(membership)


def _strings(name: str, values: Iterable[str]) -> list[str]:
    if isinstance(values, str):
        raise ConfigError(f"{name} is the string {values!r}: expected a list of strings")
    return list(values)


def _setting(value: str | int) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


class _AnyChannel(Protocol):
    _membership: Membership


class Channel:
    """A member of a cluster. Created by `join`.

    It belongs to no event loop or thread, and stays in the group until it is closed or the process
    exits. In a forked child, it and all its handles raise `ForkError`.
    """

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        self._native = membership.native

    @classmethod
    def of(cls, channel: _AnyChannel) -> Channel:
        """Returns a channel of this class for the member of an asyncio or a blocking channel."""
        return cls(channel._membership)

    @property
    def address(self) -> Address:
        """This member's identity."""
        return self._native.address()

    @property
    def name(self) -> str:
        """This member's logical name."""
        return self._native.name()

    @property
    def cluster(self) -> str:
        """The name of the cluster."""
        return self._native.cluster()

    @property
    def is_open(self) -> bool:
        """False once the member has left or was evicted, and in a forked child."""
        return self._native.is_open()

    @property
    def store_id(self) -> str | None:
        """The id of the store that this member uses, or None while it knows of none."""
        return self._native.store_id()

    def name_of(self, member: Address) -> str | None:
        """Returns the logical name of a member, if it is known."""
        return self._native.name_of(member)

    def view(self) -> View:
        """Returns the current view."""
        return view_from_native(self._native.view())

    def views(self) -> Stream[View]:
        """Returns a stream of the current view and each later one. A slow reader skips views."""
        return Stream(self._native.views(), view_from_native)

    async def health(self) -> Health:
        """Checks the member's liveness and readiness, within 2 s."""
        return Health(*await wait(self._native.health()))

    async def metrics(self) -> str:
        """Returns the member's metrics in the text format of Prometheus."""
        return await wait(self._native.metrics())

    @overload
    def topic(self, name: str, value_type: type[T], *, echo: bool = ...) -> Topic[T]: ...

    @overload
    def topic(self, name: str, value_type: object = ..., *, echo: bool = ...) -> Topic[Any]: ...

    def topic(self, name: str, value_type: object = Any, *, echo: bool = True) -> Topic[Any]:
        """Returns a handle to a topic. Nothing is sent.

        Args:
            name: Up to 255 bytes.
            value_type: The type of its messages. Default: any plain data.
            echo: Whether this member's own subscriptions receive what the handle publishes.
        """
        return Topic(self._native, name, converter(value_type), echo)

    @overload
    def subscribe_prefix(
        self,
        prefix: str,
        value_type: type[T],
        *,
        on_gap: GapHandler | None = ...,
        overflow: DropOldest | CutOff | None = ...,
    ) -> Subscription[T]: ...

    @overload
    def subscribe_prefix(
        self,
        prefix: str,
        value_type: object = ...,
        *,
        on_gap: GapHandler | None = ...,
        overflow: DropOldest | CutOff | None = ...,
    ) -> Subscription[Any]: ...

    def subscribe_prefix(
        self,
        prefix: str,
        value_type: object = Any,
        *,
        on_gap: GapHandler | None = None,
        overflow: DropOldest | CutOff | None = None,
    ) -> Subscription[Any]:
        """Like `Topic.subscribe`, for all topics whose names start with `prefix`.

        The prefix must be empty or end with ``/``.
        """
        if prefix and not prefix.endswith("/"):
            raise ValueError(f"the prefix is {prefix!r}: expected it to be empty or end with '/'")
        return Subscription(self._native, prefix, True, converter(value_type), on_gap, overflow)

    async def call(
        self,
        member: Address,
        method: Method[A, T],
        argument: A,
        *,
        timeout: float = 10.0,
        headers: Mapping[str, str] | None = None,
    ) -> T:
        """Calls a method on one member, and returns its result. The handler runs at most once.

        Cancellation withdraws the request, unless its handler has started.

        Raises:
            HandlerError: The handler raised it.
            RpcError: The call failed. ``may_have_applied`` tells whether it is safe to repeat.
            EncodeError: The argument has another type.
            DecodeError: The result has another type.
        """
        plain = _argument(method, argument)
        call = self._native.call(member, method._native, plain, timeout, _copy(headers))
        return _result(method, await wait(call))

    async def call_any(
        self,
        method: Method[A, T],
        argument: A,
        *,
        timeout: float = 10.0,
        headers: Mapping[str, str] | None = None,
    ) -> T:
        """Like `call`, on any member that serves the method and has a free slot.

        If there is none, the call waits for one until the timeout. A request that certainly did
        not run is sent to another member.
        """
        plain = _argument(method, argument)
        call = self._native.call(None, method._native, plain, timeout, _copy(headers))
        return _result(method, await wait(call))

    async def call_all(
        self,
        method: Method[A, T],
        argument: A,
        *,
        members: Iterable[Address] | None = None,
        role: str | None = None,
        wait_for: Literal["all", "majority", "first", "none"] = "all",
        timeout: float = 10.0,
        headers: Mapping[str, str] | None = None,
    ) -> Responses[T]:
        """Calls a method on all members, including this one, and returns a result for each.

        Args:
            members: The members to call, in place of all.
            role: The role of the members to call, in place of all.
            wait_for: The responses to wait for. With ``"none"``, the call is one-way.

        Raises:
            RpcError: The request was not sent. The errors of single targets are in the result.
        """
        plain = _argument(method, argument)
        targets = None if members is None else list(members)
        call = self._native.call_many(
            targets, role, method._native, plain, wait_for, timeout, _copy(headers)
        )
        responses: Responses[T] = Responses({}, {})
        for member, response in await wait(call):
            if isinstance(response, Error):
                responses.errors[member] = response
                continue
            try:
                responses.values[member] = _result(method, response)
            except (HandlerError, DecodeError) as error:
                responses.errors[member] = error
        return responses

    def lock(self, name: str) -> Lock:
        """Returns a handle to a lock. Like all objects of the store, it needs ``voters`` or
        ``store_client``."""
        return Lock(self._native.lock(name), name, self._membership)

    def semaphore(self, name: str, permits: int) -> Lock:
        """Returns a handle to a lock with up to `permits` holders. All members must pass the same
        number."""
        if permits < 1:
            raise ValueError(f"semaphore {name!r} has {permits} permits: expected at least 1")
        return Lock(self._native.semaphore(name, permits), name, self._membership)

    def election(self, name: str) -> Election:
        """Returns a handle to a leader election."""
        return Election(name, self._membership)

    def counter(self, name: str, *, initial: int = 0, timeout: float = 10.0) -> Counter:
        """Returns a handle to a counter.

        Args:
            initial: The value with which the counter is created on its first use.
            timeout: The timeout of each operation.
        """
        return Counter(self._native.counter(name, initial, timeout), name)

    @overload
    def map(
        self, name: str, key_type: type[K], value_type: type[T], *, timeout: float = ...
    ) -> Map[K, T]: ...

    @overload
    def map(
        self, name: str, key_type: type[K], value_type: object = ..., *, timeout: float = ...
    ) -> Map[K, Any]: ...

    def map(
        self, name: str, key_type: type[K], value_type: object = Any, *, timeout: float = 10.0
    ) -> Map[K, Any]:
        """Returns a handle to a map.

        Args:
            key_type: ``str``, ``bytes``, ``int``, or a tuple of them such as ``tuple[str, int]``.
            value_type: The type of its values. Default: any plain data.
            timeout: The timeout of each operation.
        """
        native = self._native.map(name, timeout)
        return Map(native, name, key_converter(key_type), converter(value_type), timeout)

    async def close(self, timeout: float = 10.0) -> None:
        """Leaves the group within `timeout`. Closing a closed channel does nothing.

        Running handlers and the jobs of `Lock.run` may finish, and subscriptions may consume what
        has arrived. Leaders' jobs are stopped, and locks are released. After a cancellation, the
        member still leaves.

        Raises:
            CloseError: The member has left, but work was abandoned or messages may be lost.
        """
        closing = self._native.close(timeout, current_task_id())
        try:
            await wait(closing)
        finally:
            self._membership.end()

    async def __aenter__(self) -> Channel:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if self._native.is_inherited():
            return
        try:
            await self.close()
        except CloseError as failure:
            if error is None:
                raise
            _logging.logger.warning("%s", failure)

    def __repr__(self) -> str:
        if self._native.is_inherited():
            return "<rgroups.Channel of the parent process>"
        return f"<rgroups.Channel {self.name!r} in {self.cluster!r}>"


def _copy(headers: Mapping[str, str] | None) -> dict[str, str] | None:
    return dict(headers) if headers else None


def _argument(method: Method[A, T], argument: A) -> Any:
    if not isinstance(method, Method):
        raise TypeError(f"the method is {method!r}: expected an rgroups.Method")
    return method._argument.encode(argument, "the RPC argument")


def _result(method: Method[A, T], response: tuple[bool, Any]) -> T:
    has_succeeded, plain = response
    if not has_succeeded:
        raise HandlerError(method._error.decode(plain, f"the error of {method.name!r}", True))
    result: T = method._result.decode(plain, f"the result of {method.name!r}", True)
    return result
