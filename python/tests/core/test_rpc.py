from __future__ import annotations

import asyncio
import threading
from dataclasses import dataclass
from typing import Any

import pytest

import rgroups

from .support import PATIENCE, Cluster, until


@dataclass
class Order:
    item: str
    count: int


@dataclass
class Shortage:
    available: int


@rgroups.method("take", error=Shortage)
async def take(caller: rgroups.Caller, order: Order) -> int:
    if order.count > 10:
        raise rgroups.HandlerError(Shortage(10))
    return 100 // order.count


@rgroups.method("describe")
def describe(caller: rgroups.Caller, _: None) -> tuple[str, rgroups.Address, dict[str, str]]:
    assert threading.current_thread() is not threading.main_thread()
    assert 0 < caller.remaining() <= PATIENCE + 1
    return caller.blocking_channel.name, caller.source, dict(caller.headers)


async def test_call_returns_results_and_each_kind_of_error(
    cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    server, client = await cluster.join(serve=[take]), await cluster.join()
    assert await client.call(server.address, take, Order("tea", 5)) == 20

    with pytest.raises(rgroups.HandlerError) as typed:
        await client.call(server.address, take, Order("tea", 11))
    assert typed.value.value == Shortage(10)

    with pytest.raises(rgroups.RemoteError, match="ZeroDivisionError") as remote:
        await client.call(server.address, take, Order("tea", 0))
    assert remote.value.may_have_applied
    assert "Traceback" in caplog.text

    with pytest.raises(rgroups.NoSuchMethodError) as missing:
        await client.call(client.address, take, Order("tea", 1))
    assert not missing.value.may_have_applied


async def test_wrong_types_say_what_was_expected(cluster: Cluster) -> None:
    wrong: Any = "one"
    liar = rgroups.Method("lie", int, int).with_handler(lambda caller, number: wrong)
    channel = await cluster.join(serve=[take, liar])
    with pytest.raises(rgroups.EncodeError, match="expected int, found str '5' at value.count"):
        await channel.call_any(take, Order("tea", "5"))  # type: ignore[arg-type]
    with pytest.raises(rgroups.RemoteError, match="expected Order, found int 5"):
        await channel.call_any(rgroups.Method("take", int, int), 5)
    with pytest.raises(rgroups.DecodeError, match="expected str, found int 20"):
        await channel.call_any(rgroups.Method("take", Order, str), Order("tea", 5))
    with pytest.raises(rgroups.RemoteError, match="expected int, found str 'one'"):
        await channel.call_any(liar, 1)


async def test_call_all_has_a_result_for_each_target(cluster: Cluster) -> None:
    a = await cluster.join(name="a", serve=[describe], role="worker")
    b = await cluster.join(name="b", serve=[describe])
    client = await cluster.join()
    responses = await client.call_all(describe, None, headers={"k": "v"}, timeout=PATIENCE)
    assert responses.values == {
        a.address: ("a", client.address, {"k": "v"}),
        b.address: ("b", client.address, {"k": "v"}),
    }
    assert isinstance(responses.errors[client.address], rgroups.NoSuchMethodError)
    with pytest.raises(rgroups.NoSuchMethodError):
        responses.require_all()
    workers = await client.call_all(describe, None, role="worker")
    assert list(workers.require_all()) == [a.address]


async def test_call_any_fills_the_slots_of_all_workers_and_no_more(cluster: Cluster) -> None:
    running: list[str] = []
    proceed = asyncio.Event()

    @rgroups.method("work", limit=2)
    async def work(caller: rgroups.Caller, number: int) -> int:
        running.append(caller.channel.name)
        await proceed.wait()
        return number

    await cluster.join(name="a", serve=[work])
    await cluster.join(name="b", serve=[work])
    client = await cluster.join()
    calls = asyncio.gather(*(client.call_any(work, n, timeout=PATIENCE) for n in range(50)))
    await until(lambda: len(running) >= 4)
    await asyncio.sleep(0.2)
    assert sorted(running) == ["a", "a", "b", "b"]
    proceed.set()
    assert await calls == [*range(50)]


async def test_call_any_passes_over_a_worker_with_another_type(cluster: Cluster) -> None:
    old = rgroups.Method("size", int, int).with_handler(lambda caller, number: number)
    new = rgroups.Method("size", str, int).with_handler(lambda caller, text: len(text))
    await cluster.join(serve=[old])
    worker = await cluster.join(serve=[new])
    for _ in range(20):
        assert await worker.call_any(new, "tea", timeout=PATIENCE) == 3


async def test_handler_is_cancelled_at_the_deadline(cluster: Cluster) -> None:
    cancelled = asyncio.Event()

    @rgroups.method("hang")
    async def hang(caller: rgroups.Caller, _: None) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            cancelled.set()

    channel = await cluster.join(serve=[hang])
    with pytest.raises(rgroups.RpcError):
        await channel.call(channel.address, hang, None, timeout=2)
    await asyncio.wait_for(cancelled.wait(), PATIENCE)


async def test_blocking_handlers_run_concurrently(cluster: Cluster) -> None:
    barrier = threading.Barrier(20, timeout=PATIENCE)
    meet = rgroups.Method("meet", int, int).with_handler(lambda caller, _: barrier.wait())
    channel = await cluster.join(serve=[meet])
    calls = [channel.call(channel.address, meet, 0, timeout=PATIENCE) for _ in range(20)]
    assert sorted(await asyncio.gather(*calls)) == [*range(20)]


async def test_close_lets_a_running_handler_finish(cluster: Cluster) -> None:
    started = asyncio.Event()

    @rgroups.method("slow")
    async def slow(caller: rgroups.Caller, _: None) -> str:
        started.set()
        await asyncio.sleep(0.5)
        return "done"

    server, client = await cluster.join(serve=[slow]), await cluster.join()
    call = asyncio.create_task(client.call(server.address, slow, None, timeout=PATIENCE))
    await started.wait()
    await server.close(PATIENCE)
    assert await call == "done"


def test_method_is_still_served_after_the_loop_that_joined_has_ended(
    cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    channel = rgroups.blocking.Channel.of(asyncio.run(cluster.join(serve=[take])))
    assert channel.call_any(take, Order("tea", 1), timeout=PATIENCE) == 100
    assert "private loop" in caplog.text
