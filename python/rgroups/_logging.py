"""Forwards the library's log records to the logger ``rgroups``."""

from __future__ import annotations

import contextlib
import logging
import os
import threading

from . import _native
from ._blocking.runtime import wait
from ._errors import ForkError

logger = logging.getLogger("rgroups")

_threads: dict[int, threading.Thread] = {}
"""The forwarding thread, by process id."""


def start() -> None:
    """Starts forwarding, unless this process has done so before."""
    _native.enable_logging(logger.isEnabledFor(logging.DEBUG))
    thread = threading.Thread(target=_forward, name="rgroups logging", daemon=True)
    if _threads.setdefault(os.getpid(), thread) is thread:
        thread.start()


def flush() -> None:
    """Emits the queued records."""
    for name, level, message, fields in _native.take_log_records():
        logging.getLogger(name).log(level, "%s", message, extra={"rgroups": fields})


def forget_parent() -> None:
    _threads.clear()


def _forward() -> None:
    # A greenlet survives a fork, unlike a thread.
    with contextlib.suppress(ForkError):
        while True:
            wait(_native.log_records_ready())
            flush()
