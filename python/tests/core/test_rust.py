"""Python and Rust members in one group with a cluster key. The Rust member is `tests/peer`."""

from __future__ import annotations

import asyncio
import dataclasses
import enum
import os
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from ipaddress import IPv4Address, IPv6Address
from pathlib import Path

import pytest

import rgroups

from .support import PATIENCE, Cluster, until

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).parents[2] / "target"))


class Size(enum.Enum):
    Small = enum.auto()
    Large = enum.auto()


@dataclass
class Cash:
    pass


@dataclass
class Card:
    number: str


@dataclass
class Order:
    item: str
    count: int
    price: float
    note: str | None
    size: Size
    payments: list[Cash | Card]
    photo: bytes
    signature: bytes
    shelf: tuple[str, int]
    extras: dict[int, bool]
    serial: int
    patience: timedelta
    placed: datetime
    client: IPv4Address | IPv6Address
    taken_by: rgroups.Address


@dataclass
class Shortage:
    available: int


ORDER = Order(
    item="tea",
    count=3,
    price=1,
    note=None,
    size=Size.Large,
    payments=[Cash(), Card("4242")],
    photo=b"\x00\xff",
    signature=b"signed",
    shelf=("top", -2),
    extras={7: True},
    serial=2**100,
    patience=timedelta(seconds=1.5),
    placed=datetime(2024, 2, 29, 12, 0, 0, 250, timezone.utc),
    client=IPv4Address("192.0.2.1"),
    taken_by=rgroups.Address("0123456789abcdef" * 2),
)

DOUBLE = rgroups.Method("double", Order, Order, error=Shortage)
CALL_BACK = rgroups.Method("call_back", str | None, str)
RESTOCK = rgroups.Method("restock", tuple[str, int], None)
TRY_LOCK = rgroups.Method("try_lock", None, int | None)


@rgroups.method("greet", error=Shortage)
async def greet(caller: rgroups.Caller, name: str) -> str:
    if not name:
        raise rgroups.HandlerError(Shortage(0))
    return f"hello {name}"


@pytest.fixture
async def channel(cluster: Cluster, key_file: Path) -> rgroups.Channel:
    key = str(key_file)
    channel = await cluster.join(key_file=key, serve=[greet], **cluster.voter)
    peer = str(TARGET / "debug" / "rgroups-python-peer")
    program = cluster.start([peer, cluster.name, cluster.options["discovery"], key])
    await asyncio.to_thread(program.expect, "ready")
    await until(lambda: len(channel.view().members) == 2)
    return channel


async def test_topics_are_shared(channel: rgroups.Channel) -> None:
    async with channel.topic("confirmed", Order).subscribe() as confirmed:
        await channel.topic("orders", Order).publish(ORDER)
        message = await confirmed.receive(PATIENCE)
        assert message.value == ORDER
        assert channel.name_of(message.source) == "rust"

    async with channel.topic("gaps", str).subscribe() as gaps:
        outcome = await channel.topic("orders", int).publish_and_wait(7, timeout=PATIENCE)
        assert outcome.failed == [message.source]
        assert "expected" in (await gaps.receive(PATIENCE)).value

    async with channel.topic("confirmed", Shortage).subscribe() as mistyped:
        await channel.topic("orders", Order).publish(ORDER)
        with pytest.raises(rgroups.GapError, match="'rust': expected Shortage"):
            await mistyped.receive(PATIENCE)


async def test_methods_are_shared(channel: rgroups.Channel) -> None:
    assert await channel.call_any(DOUBLE, ORDER) == dataclasses.replace(ORDER, count=6)
    with pytest.raises(rgroups.HandlerError) as raised:
        await channel.call_any(DOUBLE, dataclasses.replace(ORDER, count=51))
    assert raised.value.value == Shortage(100)
    with pytest.raises(rgroups.RemoteError, match="expected"):
        await channel.call_any(rgroups.Method("double", str, Order), "tea")

    assert await channel.call_any(CALL_BACK, "Ada") == 'Ok("hello Ada")'
    assert "Shortage { available: 0 }" in await channel.call_any(CALL_BACK, "")
    assert "expected str, found None" in await channel.call_any(CALL_BACK, None)


async def test_map_and_lock_are_shared(channel: rgroups.Channel) -> None:
    orders = channel.map("orders", tuple[str, int], Order, timeout=PATIENCE)
    await orders.put(("ada", 1), ORDER)
    await channel.call_any(RESTOCK, ("ada", 1), timeout=PATIENCE)
    assert await orders.get(("ada", 1)) == dataclasses.replace(ORDER, count=4)

    await channel.map("orders", tuple[str, int], str).put(("bob", 2), "tea")
    with pytest.raises(rgroups.HandlerError, match="expected"):
        await channel.call_any(RESTOCK, ("bob", 2), timeout=PATIENCE)

    async with channel.lock("till").acquire() as guard:
        assert await channel.call_any(TRY_LOCK, None, timeout=PATIENCE) is None
    assert await channel.call_any(TRY_LOCK, None, timeout=PATIENCE) > guard.token
