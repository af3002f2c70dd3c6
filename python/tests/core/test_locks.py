"""Locks and elections, also with holders that hang."""

from __future__ import annotations

import asyncio
import itertools
import threading
from typing import Any

import pytest

import rgroups
import rgroups.blocking

from .support import PATIENCE, Cluster, block_until, until


async def test_lock_excludes_and_its_tokens_fence(cluster: Cluster) -> None:
    a, b = await cluster.join(**cluster.voter), await cluster.join(store_client=True)
    async with a.lock("till").acquire() as first:
        assert first.valid_for() > 0
        assert not await first.wait_lost(0.01)
        with pytest.raises(rgroups.LockHeldError):
            await b.lock("till").acquire(timeout=0)
        (holder,) = (await b.lock("till").status()).holders
        assert (holder.member, holder.token) == (a.address, first.token)
        await a.map("cash", str, int).fenced(first.token).put("total", 1)
    assert first.is_lost
    await first.release()

    async def job(guard: rgroups.LockGuard) -> int:
        return guard.token

    assert await b.lock("till").run(job) > first.token
    with pytest.raises(rgroups.LockLostError):
        await a.map("cash", str, int).fenced(first.token).put("total", 2)

    pool = a.semaphore("pool", 2)
    async with pool.acquire(), pool.acquire():
        with pytest.raises(rgroups.LockHeldError):
            await pool.acquire(timeout=0)


async def test_cancelled_acquisitions_leak_no_lock(cluster: Cluster) -> None:
    lock = (await cluster.join(**cluster.voter, stall_timeout=None)).lock("till")
    await (await lock.acquire()).release()
    # The exceptions keep their frames alive, so the garbage collector cannot help.
    cancellations = []
    for attempt in range(300):
        acquiring = asyncio.create_task(lock.acquire())
        await asyncio.sleep(attempt % 10 * 0.0005)
        acquiring.cancel()
        try:
            await (await acquiring).release()
        except asyncio.CancelledError as error:
            cancellations.append(error)
    assert cancellations
    await (await lock.acquire(timeout=PATIENCE)).release()


async def test_lock_is_kept_until_a_cancelled_job_has_ended(cluster: Cluster) -> None:
    lock = (await cluster.join(**cluster.voter)).lock("till")
    started, cleaning, proceed = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def job(guard: rgroups.LockGuard) -> None:
        try:
            started.set()
            await asyncio.Event().wait()
        finally:
            cleaning.set()
            await proceed.wait()

    running = asyncio.create_task(lock.run(job))
    await started.wait()
    running.cancel()
    await cleaning.wait()
    with pytest.raises(rgroups.LockHeldError):
        await lock.acquire(timeout=0)
    proceed.set()
    with pytest.raises(asyncio.CancelledError):
        await running

    # A job that loses its lock is cancelled in the same way.
    with pytest.raises(rgroups.LockLostError, match="max_hold"):
        await lock.run(job, max_hold=0.2)


async def test_job_of_a_stalled_loop_loses_its_lock_and_does_not_resume(cluster: Cluster) -> None:
    other = cluster.join_blocking(**cluster.voter)
    channel = await cluster.join(store_client=True, stall_timeout=2)
    steps = []

    async def job(guard: rgroups.LockGuard) -> None:
        # The heartbeats of a running loop keep the lock beyond the timeout.
        await asyncio.sleep(3)
        steps.append("stalls")
        # This blocks the loop until the other member has the lock.
        with other.lock("till").acquire(timeout=PATIENCE):
            assert guard.is_lost
        await asyncio.sleep(0)
        steps.append("resumes")

    with pytest.raises(rgroups.LockLostError, match="stall_timeout"):
        await channel.lock("till").run(job)
    assert steps == ["stalls"]


async def test_grant_to_a_stalled_loop_is_given_up_and_requested_again(cluster: Cluster) -> None:
    other = cluster.join_blocking(**cluster.voter).lock("till")
    channel = await cluster.join(store_client=True, stall_timeout=2)
    first = other.acquire()
    acquiring = asyncio.create_task(channel.lock("till").acquire())
    await until(lambda: other.status().waiting == 1)

    first.release()
    with other.acquire(timeout=PATIENCE) as second:
        pass
    async with await acquiring as third:
        assert third.token > second.token


def test_hung_interpreter_gives_up_a_blocking_guard_after_max_hold(cluster: Cluster) -> None:
    lock = cluster.join_blocking(**cluster.voter).lock("till")
    holder = cluster.script("""
        import ctypes
        channel = rgroups.blocking.join(CLUSTER, **OPTIONS, store_client=True)
        guard = channel.lock("till").acquire(max_hold=2)
        say("holding")
        # This keeps the GIL until there is input.
        ctypes.PyDLL(None).getchar()
        try:
            guard.release()
        except rgroups.LockLostError as error:
            say(error)
    """)
    holder.expect("holding")
    lock.acquire(timeout=PATIENCE).release()
    holder.proceed()
    assert "max_hold" in holder.line()


async def test_leadership_passes_on_only_after_the_job_has_ended(cluster: Cluster) -> None:
    observer = await cluster.join(**cluster.voter)
    history: list[str] = []

    async def campaign(name: str) -> tuple[rgroups.Channel, rgroups.Campaign]:
        async def job(guard: rgroups.LockGuard) -> None:
            history.append(f"{name} starts")
            try:
                await asyncio.Event().wait()
            finally:
                await asyncio.sleep(0.3)
                history.append(f"{name} ends")

        channel = await cluster.join(store_client=True)
        return channel, channel.election("cron").while_leader(job)

    a, at_a = await campaign("a")
    await until(lambda: at_a.is_leader)
    b, at_b = await campaign("b")
    leader = await observer.election("cron").leader()
    assert leader is not None and leader.member == a.address

    await at_a.resign(PATIENCE)
    await until(lambda: at_b.is_leader)
    c, at_c = await campaign("c")
    await b.close(PATIENCE)
    await until(lambda: "c starts" in history)
    assert history == ["a starts", "a ends", "b starts", "b ends", "c starts"]

    async with observer.election("cron").leaders() as leaders:
        while (leader := await leaders.receive(PATIENCE)) is None:
            pass
    assert leader.member == c.address
    await at_b.resign(PATIENCE)
    await at_c.resign(PATIENCE)


async def test_job_that_leaks_a_cancellation_does_not_end_its_campaign(
    cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    terms = []

    async def job(guard: rgroups.LockGuard) -> None:
        terms.append(guard.token)
        helper = asyncio.create_task(asyncio.sleep(PATIENCE))
        helper.cancel()
        await helper

    campaign = (await cluster.join(**cluster.voter)).election("cron").while_leader(job)
    await until(lambda: len(terms) >= 2)
    await campaign.resign(PATIENCE)
    assert "the job raised CancelledError" in caplog.text


def test_blocking_job_is_repeated_after_a_failure_and_a_loss(
    cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    election = cluster.join_blocking(**cluster.voter).election("cron")
    terms: list[int] = []
    ended = threading.Event()

    def job(guard: rgroups.blocking.LockGuard) -> None:
        terms.append(guard.token)
        if len(terms) == 1:
            raise KeyError("the first term fails")
        assert guard.wait_lost(PATIENCE)
        if len(terms) > 2:
            ended.set()

    campaign = election.while_leader(job, max_hold=1)
    block_until(lambda: len(terms) >= 3)
    campaign.resign(PATIENCE)
    assert ended.is_set() and not campaign.is_leader
    assert all(earlier < later for earlier, later in itertools.pairwise(terms))
    assert "the first term fails" in caplog.text
    election.campaign().release()


async def test_job_of_the_wrong_kind_ends_its_campaign(
    cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    channel = await cluster.join(**cluster.voter)
    terms: list[int] = []
    plain: Any = lambda guard: terms.append(guard.token)  # noqa: E731
    campaign = channel.election("cron").while_leader(plain)
    await until(lambda: "election 'cron' has ended" in caplog.text or len(terms) > 1)
    await campaign.resign(PATIENCE)
    assert len(terms) == 1 and "expected an `async def` function" in caplog.text

    election = rgroups.blocking.Channel.of(channel).election("threads")
    election.while_leader(lambda guard: asyncio.sleep(0))
    await until(lambda: "election 'threads' has ended" in caplog.text)
