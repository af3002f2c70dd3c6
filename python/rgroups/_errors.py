"""The exception hierarchy. The native module finds these classes by name."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._types import Gap, Outcome


_PYTHON_TERMS = {
    "CallOptions::wait": "wait_for",
    "Channel::shutdown": "Channel.close",
    "ChannelBuilder::voters": "voters and data_dir",
    "LockGuard::lost": "LockGuard.wait_lost",
    "Method::limit": "the method's limit",
    "each replica its own writable directory": "each host and cluster its own writable directory",
}


def _in_python_terms(text: str) -> str:
    """Replaces the parts of the library's advice that apply only to Rust."""
    for rust, python in _PYTHON_TERMS.items():
        text = text.replace(rust, python)
    return text


class Error(Exception):
    """The base class of the errors of rgroups. An invalid argument raises a built-in exception.

    Attributes:
        code: The stable code of the cause, such as ``"RG0803"``, if it has one.
        hint: What to do about the error, if that is known.
        may_have_applied: Whether the write or call may have taken effect despite the error. If
            not, it is safe to repeat.
    """

    def __init__(
        self,
        message: str,
        code: str | None = None,
        hint: str | None = None,
        may_have_applied: bool = False,
    ) -> None:
        super().__init__(_in_python_terms(message))
        self.code = code
        self.hint = None if hint is None else _in_python_terms(hint)
        self.may_have_applied = may_have_applied

    def __str__(self) -> str:
        text = str(self.args[0])
        if self.code is not None:
            text += f" [{self.code}]"
        if self.hint is not None:
            text += f" (hint: {self.hint})"
        return text

    def __reduce__(self) -> tuple[Any, ...]:
        # Process pools copy exceptions, and the subclasses have different constructors.
        return (_restore, (type(self), self.args), self.__dict__)


def _restore(kind: type[Error], args: tuple[object, ...]) -> Error:
    error = kind.__new__(kind)
    error.args = args
    return error


class FunctionKindError(TypeError):
    """A ``def`` function was passed in place of an ``async def`` function, or the reverse."""


class ConfigError(Error, ValueError):
    """A setting is invalid."""


class JoinError(Error):
    """The member could not join its cluster."""


class CloseError(Error):
    """The member has left, but not cleanly: work was abandoned, or messages may be lost."""


class ClosedError(Error):
    """The channel, subscription or stream is closed."""


class WaitTimeoutError(Error, TimeoutError):
    """A publish, a read or another local wait did not complete within its ``timeout``."""


class ForkError(Error, RuntimeError):
    """The object was inherited through ``fork``, and works only in the parent process."""


class EncodeError(Error, TypeError):
    """A value does not have its declared type, or cannot be encoded. Nothing was sent."""


class DecodeError(Error, ValueError):
    """A received or stored value does not have its declared type."""


class PublishError(Error):
    """A message was not published."""


class UnacknowledgedError(PublishError):
    """A message was published, but some members have not acknowledged it.

    Attributes:
        outcome: The result for each member.
    """

    def __init__(self, message: str, outcome: Outcome) -> None:
        super().__init__(message, "RG0433", may_have_applied=True)
        self.outcome = outcome


class GapError(Error):
    """A subscription without ``on_gap`` may have missed messages.

    Attributes:
        gap: The reason.
    """

    def __init__(self, gap: Gap) -> None:
        super().__init__(gap.message, gap.code, "pass on_gap to subscribe to continue after gaps")
        self.gap = gap


class RpcError(Error):
    """A call failed."""


class RpcTimeoutError(RpcError, TimeoutError):
    """A call got no response, or found no free worker, before its deadline."""


class NoSuchMethodError(RpcError):
    """The target does not serve the method."""


class RemoteError(RpcError):
    """The handler raised an unexpected exception, or its argument had another type."""


class HandlerError(RpcError):
    """An error that belongs to a method's interface. A handler raises it, and so does its call.

    It corresponds to the ``Err`` of a Rust handler.

    Attributes:
        value: A value of the method's error type.
    """

    def __init__(self, value: Any) -> None:
        super().__init__(f"the RPC handler failed: {value!r}", "RG0807", may_have_applied=True)
        self.value = value


class StoreError(Error):
    """An operation on a lock, election, counter or map failed."""


class StoreTimeoutError(StoreError, TimeoutError):
    """The store did not complete the operation before its deadline."""


class StateLostError(StoreError):
    """A counter may have gone backwards, and must be set before it counts again."""


class LockHeldError(StoreError):
    """The lock was not granted before the timeout."""


class LockLostError(StoreError):
    """The lock was lost before it was released, so another member may have held it meanwhile."""
