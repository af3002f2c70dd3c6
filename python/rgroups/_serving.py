"""The steps before and after a handler, which are the same on an event loop and on a thread."""

from __future__ import annotations

from typing import Any

from . import _native
from ._errors import EncodeError, HandlerError
from ._logging import logger
from ._method import Method
from ._values import Mismatch

REJECTED: Any = object()
"""Stands for an argument of another type, whose request has been answered."""


def read_argument(method: Method[Any, Any], request: _native.Request, plain: object) -> Any:
    try:
        return method._argument.from_plain(plain)
    except Mismatch as mismatch:
        request.reject(str(mismatch))
        return REJECTED


def send_result(method: Method[Any, Any], request: _native.Request, result: object) -> None:
    """Raises `EncodeError` if the result does not have its declared type."""
    request.succeed(method._result.encode(result, "the result"))


def send_error(method: Method[Any, Any], request: _native.Request, error: BaseException) -> None:
    if isinstance(error, HandlerError):
        try:
            request.fail(method._error.encode(error.value, "the value of a HandlerError"))
            return
        except EncodeError as unencodable:
            error = unencodable
    logger.error("the handler of method %r failed", method.name, exc_info=error)
    request.abort(f"{type(error).__name__}: {error}")
