# Generated from _asyncio/lock.py by generate_blocking.py. Do not edit.
"""Locks and semaphores with fencing tokens."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from .. import _native
from .._errors import StoreError
from .._logging import logger
from .._membership import Membership
from .._types import LockHolder, LockStatus
from .runtime import current_task_id, keep_alive, run_while_held, wait

T = TypeVar("T")


class LockGuard:
    """A held lock, permit or leadership. Leaving it as a context manager releases it, and so
    does the garbage collector.

    A lock can be lost while its holder runs: in a partition, after its ``max_hold``, or if the
    event loop that acquired it stalls for the channel's ``stall_timeout``. The holder may not
    notice in time, so pass `token` to the protected resource.

    Attributes:
        token: The fencing token, which increases with every grant. A resource that rejects tokens
            below the highest that it has seen is safe from a former holder.
    """

    def __init__(self, native: _native.Guard) -> None:
        self.token: int = native.token()
        self._native = native

    @property
    def is_lost(self) -> bool:
        """Whether the lock was lost or released, or its job has been asked to stop."""
        return self._native.is_lost()

    def valid_for(self) -> float:
        """Returns the seconds for which the lock is certain to remain held."""
        return self._native.valid_for()

    def check(self) -> None:
        """Raises `LockLostError` if the lock `is_lost`."""
        self._native.check()

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Waits until the lock `is_lost`. Returns False if it is still held after `timeout`."""
        try:
            wait(self._native.lost(), timeout)
        except TimeoutError:
            return self.is_lost
        return True

    def release(self) -> None:
        """Releases the lock, and waits up to 10 s until the voters have confirmed that.

        A second call does nothing. After a cancellation or a timeout, the lock is still released.

        Raises:
            LockLostError: The lock had been lost.
            StoreError: The release was not confirmed.
        """
        wait(self._native.release())

    def __enter__(self) -> LockGuard:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if self._native.is_inherited():
            return
        if error is None:
            self.release()
        else:
            self._native.release().cancel()

    def __repr__(self) -> str:
        return f"<rgroups.blocking.LockGuard with token {self.token}>"


def acquire(
    lock: _native.Lock,
    membership: Membership,
    max_hold: float | None,
    *,
    timeout: float | None = None,
    is_job: bool = False,
    stop: _native.Flag | None = None,
) -> LockGuard:
    task, stall_timeout = current_task_id(), membership.stall_timeout
    while True:
        native = wait(lock.acquire(task, is_job, timeout, stall_timeout, max_hold, stop))
        # A grant is given up if this task has stalled before it could take it.
        if native.claim():
            keep_alive(native, stall_timeout)
            return LockGuard(native)


def run_and_release(guard: LockGuard, job: Callable[[LockGuard], T]) -> T:
    try:
        result = run_while_held(guard._native, lambda: job(guard))
        guard.check()
    finally:
        releasing = guard._native.release()
    try:
        wait(releasing)
    except StoreError as error:
        # The job has ended under a valid lease, so this does not affect its result.
        logger.debug("%s", error)
    return result


class Lock:
    """A distributed lock or semaphore. Created by `Channel.lock` and `Channel.semaphore`.

    ::

        with channel.lock("migrate").acquire() as guard:
            migrate(guard.token)

    Requests are granted in FIFO order. The lock is not reentrant.

    Attributes:
        name: The name of the lock.
    """

    def __init__(self, native: _native.Lock, name: str, membership: Membership) -> None:
        self.name = name
        self._native = native
        self._membership = membership

    def acquire(
        self, *, timeout: float | None = None, max_hold: float | None = None
    ) -> LockGuard:
        """Waits until the lock is granted. Cancellation withdraws the request.

        Args:
            timeout: How long to wait. With 0, the lock is acquired only if it is free. Default: no
                limit, also while the store is unavailable.
            max_hold: After this time, the guard is marked as lost and the lock is released, even
                if the interpreter hangs. Default: no limit.

        Raises:
            LockHeldError: The lock was not granted in time.
            StoreError: The store was unavailable until the timeout, or the member does not use it.
        """
        return acquire(self._native, self._membership, max_hold, timeout=timeout)

    def run(
        self,
        job: Callable[[LockGuard], T],
        *,
        timeout: float | None = None,
        max_hold: float | None = None,
    ) -> T:
        """Acquires the lock, runs `job` with its guard, releases it, and returns the job's result.

        If the lock is lost, an asyncio job is cancelled. A blocking job cannot be, and should
        check its guard. `Channel.close` waits for the job.

        Raises:
            LockLostError: The lock was lost before the job ended. See also `acquire`.
        """
        guard = acquire(
            self._native, self._membership, max_hold, timeout=timeout, is_job=True
        )
        return run_and_release(guard, job)

    def status(self, timeout: float = 10.0) -> LockStatus:
        """Asks the voters for the holders. The result may be stale, so use it only for display."""
        holders, waiting = wait(self._native.status(timeout))
        return LockStatus([LockHolder(*holder) for holder in holders], waiting)

    def __repr__(self) -> str:
        return f"<rgroups.blocking.Lock {self.name!r}>"
