"""The definition of an RPC method, which its callers and its handler share."""

from __future__ import annotations

import copy
import functools
import inspect
import typing
from collections.abc import Awaitable, Callable, Mapping
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeVar, overload

from . import _native
from ._values import converter

if TYPE_CHECKING:
    from ._asyncio.channel import Channel
    from ._blocking.channel import Channel as BlockingChannel
    from ._membership import Membership

A = TypeVar("A")
T = TypeVar("T")

DEFAULT_LIMIT = 1024


class Caller:
    """The context of a request, which is the first argument of its handler.

    Attributes:
        source: The calling member.
        headers: The headers of the call.
    """

    __slots__ = ("_membership", "_request", "headers", "source")

    def __init__(self, request: _native.Request, membership: Membership) -> None:
        self.source: _native.Address = request.source
        self.headers: Mapping[str, str] = request.headers
        self._request = request
        self._membership = membership

    def remaining(self) -> float:
        """Returns the seconds until the caller's deadline, or 10 if it has sent none."""
        return self._request.remaining()

    @property
    def channel(self) -> Channel:
        """The channel that received the request, for an ``async def`` handler."""
        from ._asyncio.channel import Channel

        return Channel(self._membership)

    @property
    def blocking_channel(self) -> BlockingChannel:
        """The channel that received the request, for a ``def`` handler."""
        from ._blocking.channel import Channel

        return Channel(self._membership)


class Method(Generic[A, T]):
    """A method that takes one value of type ``A``, and returns a ``T``.

    The decorator `method` creates one from a handler. A member that only calls needs no handler::

        PRICE = rgroups.Method("price", str, int)

    Args:
        name: The name, which must be unique on a channel.
        argument: The type of the argument. Use a dataclass or a tuple for several values.
        result: The type of the result.
        error: The type of the value of a `HandlerError`.
        limit: How many handlers of this method a member runs at once. Further requests wait.
        idempotent: Whether ``call_any`` may repeat a request whose worker has left, at most twice.
        run_to_completion: Whether an ``async def`` handler may continue after the caller's
            deadline, instead of being cancelled. A ``def`` handler always does.
    """

    @overload
    def __init__(
        self,
        name: str,
        argument: type[A],
        result: type[T],
        *,
        error: object = ...,
        limit: int = ...,
        idempotent: bool = ...,
        run_to_completion: bool = ...,
    ) -> None: ...

    @overload
    def __init__(
        self: Method[Any, Any],
        name: str,
        argument: object = ...,
        result: object = ...,
        *,
        error: object = ...,
        limit: int = ...,
        idempotent: bool = ...,
        run_to_completion: bool = ...,
    ) -> None: ...

    def __init__(
        self,
        name: str,
        argument: object = Any,
        result: object = Any,
        *,
        error: object = str,
        limit: int = DEFAULT_LIMIT,
        idempotent: bool = False,
        run_to_completion: bool = False,
    ) -> None:
        if limit < 1:
            raise ValueError(f"the limit of method {name!r} is {limit}: expected at least 1")
        self.name = name
        self._argument = converter(argument)
        self._result = converter(result)
        self._error = converter(error)
        self._native = _native.Method(name, limit, idempotent, run_to_completion)
        self._handler: Callable[[Caller, A], Any] | None = None

    def with_handler(self, handler: Callable[[Caller, A], Awaitable[T] | T]) -> Method[A, T]:
        """Returns this method with a handler, to be passed to ``join`` in ``serve``.

        An ``async def`` handler runs as a task on the event loop that has joined, and on a private
        one once that is closed. A ``def`` handler runs on a thread.
        """
        served = copy.copy(self)
        served._handler = handler
        return served

    def _is_asynchronous(self) -> bool:
        handler: Any = self._handler
        while isinstance(handler, functools.partial):
            handler = handler.func
        return any(map(inspect.iscoroutinefunction, (handler, type(handler).__call__)))

    def __repr__(self) -> str:
        return f"<rgroups.Method {self.name}({self._argument.name}) -> {self._result.name}>"


class MethodDecorator(Protocol):
    """The result of `method`."""

    @overload
    def __call__(self, handler: Callable[[Caller, A], Awaitable[T]], /) -> Method[A, T]: ...

    @overload
    def __call__(self, handler: Callable[[Caller, A], T], /) -> Method[A, T]: ...


def method(
    name: str,
    *,
    error: object = str,
    limit: int = DEFAULT_LIMIT,
    idempotent: bool = False,
    run_to_completion: bool = False,
) -> MethodDecorator:
    """Turns a handler into a `Method`, whose types are the handler's annotations.

    ::

        @rgroups.method("take", limit=64)
        async def take(caller: rgroups.Caller, order: Order) -> int: ...

    A handler reports an expected failure by raising `HandlerError`. Any other exception is logged,
    and reaches the caller as `RemoteError`. See `Method` for the arguments.
    """
    if not isinstance(name, str):
        raise TypeError('the method needs a name, as in @rgroups.method("take")')

    def decorate(handler: Callable[[Caller, Any], Any], /) -> Method[Any, Any]:
        parameters = list(inspect.signature(handler).parameters)
        if len(parameters) != 2:
            raise TypeError(
                f"the handler of method {name!r} has {len(parameters)} parameters: expected two, "
                "the caller and one value"
            )
        hints = typing.get_type_hints(handler)
        declared: Method[Any, Any] = Method(
            name,
            hints.get(parameters[1], Any),
            hints.get("return", Any),
            error=error,
            limit=limit,
            idempotent=idempotent,
            run_to_completion=run_to_completion,
        )
        return declared.with_handler(handler)

    return decorate
