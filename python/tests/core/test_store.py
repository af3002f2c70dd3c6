"""Counters and maps, and the data directory that workers share."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass

import pytest

import rgroups

from .support import PATIENCE, Cluster


async def test_store_needs_voters_or_store_client(cluster: Cluster) -> None:
    channel = await cluster.join()
    with pytest.raises(rgroups.StoreError, match="store_client=True"):
        await channel.counter("orders").get()
    with pytest.raises(rgroups.StoreError, match="store_client=True"):
        channel.election("cron").while_leader(lambda guard: asyncio.sleep(0))


async def test_operation_without_voters_times_out_unapplied(cluster: Cluster) -> None:
    channel = await cluster.join(voters=3, data_dir=cluster.directory / "store")
    with pytest.raises(rgroups.StoreTimeoutError) as raised:
        await channel.counter("orders", timeout=0.2).increment()
    assert not raised.value.may_have_applied
    assert isinstance(raised.value, TimeoutError)


async def test_advice_names_python_arguments(cluster: Cluster) -> None:
    channel = await cluster.join(store_client=True)
    with pytest.raises(rgroups.StoreTimeoutError, match="voters and data_dir"):
        await channel.counter("orders", timeout=0.2).get()


async def test_store_id_selects_the_store(cluster: Cluster) -> None:
    voter = await cluster.join(**cluster.voter)
    await voter.counter("orders", timeout=PATIENCE).increment()
    assert voter.store_id is not None
    client = await cluster.join(store_id=voter.store_id)
    assert await client.counter("orders", timeout=PATIENCE).get() == 1


async def test_pinned_replica_founds_no_store(cluster: Cluster) -> None:
    channel = await cluster.join(**cluster.voter, store_id="6640f1c2a9b3e-5f0c21d7")
    with pytest.raises(rgroups.StoreTimeoutError):
        await channel.counter("orders", timeout=1).increment()


async def test_invalid_store_id_is_rejected(cluster: Cluster) -> None:
    with pytest.raises(rgroups.ConfigError, match='store_id is "shop": expected a store id'):
        await cluster.join(store_id="shop")


async def test_counter_operations(cluster: Cluster) -> None:
    counter = (await cluster.join(**cluster.voter)).counter("orders", initial=10, timeout=PATIENCE)
    values = await asyncio.gather(*(counter.increment() for _ in range(100)))
    assert sorted(values) == [*range(11, 111)]
    assert await counter.add(-10) == 100
    assert await counter.compare_and_swap(100, 1) == 100
    await counter.create()
    assert await counter.get() == 1
    await counter.set(5)
    assert await counter.compare_and_swap(4, 0) == 5
    await counter.delete()
    assert await counter.get() == 10


def test_counter_survives_the_recycling_of_all_workers(cluster: Cluster) -> None:
    values = []
    for _ in range(2):
        workers = [cluster.join_blocking(**cluster.voter) for _ in range(3)]
        while workers:
            values += [worker.counter("ids", timeout=PATIENCE).increment() for worker in workers]
            workers.pop(0).close(PATIENCE)
    assert values == [*range(1, 13)]


def test_relative_directory_survives_a_change_of_the_working_directory(cluster: Cluster) -> None:
    holder = cluster.join_blocking(**cluster.voter)
    assert holder.counter("ids", timeout=PATIENCE).increment() == 1
    (cluster.directory / "elsewhere").mkdir()
    successor = cluster.script(f"""
        os.chdir({str(cluster.directory)!r})
        channel = rgroups.blocking.join(CLUSTER, voters=1, data_dir="store", **OPTIONS)
        os.chdir("elsewhere")
        say("joined")
        input()
        say(channel.counter("ids", timeout={PATIENCE}).increment())
    """)
    successor.expect("joined")
    holder.close(PATIENCE)
    successor.proceed()
    successor.expect("2")
    successor.finish()


async def test_map_operations(cluster: Cluster) -> None:
    stock = (await cluster.join(**cluster.voter)).map("stock", str, int, timeout=PATIENCE)
    assert await stock.replace("tea", 1) == rgroups.WriteOutcome(is_written=False, before=None)
    assert await stock.put_if_absent("tea", 2) == rgroups.WriteOutcome(is_written=True, before=None)
    assert await stock.put_if_absent("tea", 3) == rgroups.WriteOutcome(is_written=False, before=2)
    assert await stock.put("tea", 4) == 2

    entry = await stock.get_versioned("tea")
    assert entry is not None and entry.value == 4
    assert await stock.replace_if("tea", entry.version, 0)
    assert not await stock.remove_if("tea", entry.version)
    await asyncio.gather(*(stock.update("tea", lambda count: count + 1) for _ in range(10)))
    assert await stock.update("absent", lambda count: count + 1) is None

    await stock.put_all({"fruit/apple": 1, "fruit/pear": 2})
    fruit = stock.with_prefix("fruit/")
    assert list((await fruit.list()).entries) == ["fruit/apple", "fruit/pear"]
    assert (await stock.size(), await fruit.size()) == (3, 2)
    await fruit.clear()
    assert await stock.remove("tea") == 10
    assert await stock.size() == 0


async def test_changes_include_expiries_releases_and_other_types(cluster: Cluster) -> None:
    channel = await cluster.join(**cluster.voter)
    online = channel.map("online", tuple[str, int], str, timeout=PATIENCE)
    changes = online.changes_after((await online.list()).revision)

    async def expect_set_and_removal(key: tuple[str, int]) -> None:
        first, second = await changes.receive(PATIENCE), await changes.receive(PATIENCE)
        assert isinstance(first, rgroups.EntrySet) and (first.key, first.value) == (key, "here")
        assert isinstance(second, rgroups.EntryRemoved) and second.key == key

    await online.with_ttl(0.1).put(("ada", 1), "here")
    await expect_set_and_removal(("ada", 1))
    async with online.hold(("bob", 2), "here"):
        assert await online.get(("bob", 2)) == "here"
    await expect_set_and_removal(("bob", 2))
    async with await cluster.join(store_client=True) as client:
        await client.map("online", tuple[str, int], str).ephemeral().put(("eve", 3), "here")
    await expect_set_and_removal(("eve", 3))

    await channel.map("online", tuple[str, int], int).put(("dan", 4), 7)
    gap = await changes.receive(PATIENCE)
    assert isinstance(gap, rgroups.MapGap) and "expected str, found int 7" in gap.message
    with pytest.raises(rgroups.DecodeError, match="key \\('dan', 4\\) in map 'online'"):
        await online.list()


@dataclass
class OldProfile:
    visits: int


async def test_update_keeps_fields_that_the_type_lacks(cluster: Cluster) -> None:
    channel = await cluster.join(**cluster.voter)
    new = channel.map("profiles", str, timeout=PATIENCE)
    await new.put("ada", {"visits": 1, "email": "ada@example.org"})
    await channel.map("profiles", str, OldProfile).update("ada", lambda p: OldProfile(p.visits + 1))
    assert await new.get("ada") == {"visits": 2, "email": "ada@example.org"}

    await new.put("all", [{"visits": 1, "email": "ada@example.org"}])
    with pytest.raises(rgroups.StoreError, match="unknown fields"):
        await channel.map("profiles", str, list[OldProfile]).update("all", lambda old: old * 2)


@pytest.mark.parametrize("key_type", [float, dict, tuple, tuple[str, float], OldProfile, object])
async def test_key_type_must_have_one_encoding(cluster: Cluster, key_type: type) -> None:
    with pytest.raises(TypeError, match="expected str, bytes, int or a tuple"):
        (await cluster.join()).map("prices", key_type)


async def test_conditional_write_tells_a_stored_none_from_an_absent_key(cluster: Cluster) -> None:
    claims = (await cluster.join(**cluster.voter)).map("claims", str, timeout=PATIENCE)
    assert not await claims.replace("job", None)
    assert await claims.put_if_absent("job", None)
    assert not await claims.put_if_absent("job", None)
    assert await claims.replace("job", None)
