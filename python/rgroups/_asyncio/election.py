"""Leader elections, and jobs that run once in the cluster."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable

from .. import _native
from .._errors import ClosedError, FunctionKindError, LockLostError, StoreError
from .._logging import logger
from .._membership import Membership
from .._types import Leader
from .lock import LockGuard, acquire, run_and_release
from .runtime import opening, spawn, wait
from .stream import Stream

_MIN_BACKOFF = 0.5
_MAX_BACKOFF = 30.0


class Election:
    """A leader election. Created by `Channel.election`.

    Candidates lead in the order in which they campaign, and there are never two leaders.

    Attributes:
        name: The name of the election.
    """

    def __init__(self, name: str, membership: Membership) -> None:
        self.name = name
        self._native = membership.native.election(name)
        self._membership = membership

    @opening
    async def campaign(self, *, max_hold: float | None = None) -> LockGuard:
        """Waits until this member leads, which it does until the guard is released or lost.

        See `Lock.acquire` for `max_hold`, errors and cancellation.
        """
        return await acquire(self._native.candidacy(), self._membership, max_hold)

    def while_leader(
        self, job: Callable[[LockGuard], Awaitable[object]], *, max_hold: float | None = None
    ) -> Campaign:
        """Campaigns in the background, and runs `job` with the guard whenever this member leads.

        The guard's token is the term. If the leadership is lost, an asyncio job is cancelled. A
        blocking job runs on a thread, and must return once its guard `is_lost`; it can sleep with
        `LockGuard.wait_lost`. The member then campaigns again.

        If the job raises, the error is logged, the leadership is released, and the member
        campaigns again after 0.5 s. That delay doubles up to 30 s. The campaign ends when the job
        returns while it leads, on `Campaign.resign`, and when the channel closes. It also ends,
        with a logged error, if the job blocks where this API needs a coroutine, or the reverse.

        Raises:
            StoreError: The member does not use the store.
        """
        self._native.leaders().close()
        return Campaign(self, job, max_hold)

    async def leader(self) -> Leader | None:
        """Asks the voters for the leader. The result may be stale when it arrives."""
        return _leader(await wait(self._native.leader()))

    def leaders(self) -> Stream[Leader | None]:
        """Returns a stream of the current leader and each later one, without campaigning.

        The item is None while there is no leader, or this member reaches no quorum.
        """
        return Stream(self._native.leaders(), _leader)

    def __repr__(self) -> str:
        return f"<rgroups.Election {self.name!r}>"


def _leader(fields: tuple[_native.Address, int] | None) -> Leader | None:
    return None if fields is None else Leader(*fields)


class Campaign:
    """The background task of `Election.while_leader`. Dropping the handle does not stop it."""

    def __init__(
        self,
        election: Election,
        job: Callable[[LockGuard], Awaitable[object]],
        max_hold: float | None,
    ) -> None:
        if not callable(job):
            raise TypeError(f"the job is {job!r}: expected a function that takes the guard")
        if max_hold is not None and not max_hold > 0:
            raise ValueError(f"max_hold is {max_hold}: expected a positive number or None")
        self._election = election
        self._job = job
        self._max_hold = max_hold
        self._guard: LockGuard | None = None
        self._resigned = _native.Flag()
        self._ended = _native.Flag()
        spawn(self._run, f"rgroups election {election.name}", self._ended.set)

    @property
    def is_leader(self) -> bool:
        """Whether this member leads now."""
        guard = self._guard
        return guard is not None and not guard.is_lost

    async def resign(self, timeout: float | None = None) -> None:
        """Withdraws the candidacy, and waits until a running job has ended. A job that wants to
        resign returns instead.

        The leadership passes on only after the job has ended.

        Raises:
            WaitTimeoutError: The job was still running after `timeout`.
        """
        self._resigned.set()
        await wait(self._ended.wait(), timeout)

    async def _run(self) -> None:
        name, membership = self._election.name, self._election._membership
        candidacy = self._election._native.candidacy()
        backoff = _MIN_BACKOFF
        while True:
            try:
                guard = await acquire(
                    candidacy, membership, self._max_hold, is_job=True, stop=self._resigned
                )
            except ClosedError:
                return
            except StoreError as error:
                logger.error("the campaign in election %r has ended: %s", name, error)
                return

            logger.info("leading election %r in term %d", name, guard.token)
            self._guard = guard
            began = time.monotonic()
            try:
                await run_and_release(guard, self._job)
                return
            except FunctionKindError as error:
                logger.error("the campaign in election %r has ended: %s", name, error)
                return
            except Exception as error:
                if isinstance(error, LockLostError) and guard._native.was_lost():
                    if not guard._native.was_stopped():
                        logger.warning("%s", error)
                    continue
                if time.monotonic() - began >= _MAX_BACKOFF:
                    backoff = _MIN_BACKOFF
                logger.exception(
                    "the job of election %r failed in term %d; campaigning again in %g s [RG0916]",
                    name,
                    guard.token,
                    backoff,
                )
            try:
                await wait(self._resigned.wait(), backoff)
            except TimeoutError:
                backoff = min(2 * backoff, _MAX_BACKOFF)
