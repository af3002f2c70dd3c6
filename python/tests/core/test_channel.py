"""Joining, views, health, logging and leaving."""

from __future__ import annotations

import asyncio
import contextlib
import inspect
import logging
import pickle
import random
import socket
from typing import Any

import pytest

import rgroups
import rgroups.blocking

from .support import PATIENCE, Cluster, until


async def test_views_follow_joins_and_leaves(cluster: Cluster) -> None:
    first = await cluster.join(name="first")
    views = first.views()
    assert (await views.receive(PATIENCE)).addresses == (first.address,)

    async with await cluster.join(name="second", role="web", metadata={"zone": "a"}) as second:
        member = (await views.receive(PATIENCE)).members[1]
        assert (member.address, member.role) == (second.address, "web")
        assert member.metadata["zone"] == "a"
        await until(lambda: first.name_of(second.address) == "second")
    assert second.address not in await views.receive(PATIENCE)

    await first.close()
    assert [view async for view in views] == []


async def test_closed_channel_is_not_live_and_refuses_operations(cluster: Cluster) -> None:
    channel = await cluster.join()
    assert await channel.health() == rgroups.Health(is_live=True, is_ready=True, reasons=[])
    assert "rgroups_" in await channel.metrics()

    await channel.close()
    await channel.close()
    assert not channel.is_open
    assert not (await channel.health()).is_live
    with pytest.raises(rgroups.ClosedError) as closed:
        await channel.topic("news").publish(1)
    assert closed.value.code == "RG0411"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"voters": 3}, "voters and data_dir must be given together"),
        ({"bind_addr": "here"}, "expected an IP address"),
        ({"bind_port": 70_000}, "from 0 to 65535"),
        ({"bind_addr": None}, "pass key_file"),
        ({"seeds": "localhost:7800"}, "expected a list of strings"),
        ({"seeds": ["localhost:7800"]}, "exclude each other"),
        ({"settings": {"TCP.port_rnge": 1}}, "port_range"),
        ({"key_file": "/nonexistent/key"}, "/nonexistent/key"),
        ({"serve": [rgroups.Method("bare")]}, "expected a method with a handler"),
    ],
)
@pytest.mark.usefixtures("without_key")
async def test_invalid_setting_is_explained(
    cluster: Cluster, options: dict[str, Any], message: str
) -> None:
    with pytest.raises(rgroups.ConfigError, match=message):
        await cluster.join(**options)


async def test_member_without_the_key_stays_apart(
    cluster: Cluster, caplog: pytest.LogCaptureFixture, request: pytest.FixtureRequest
) -> None:
    keyed = await cluster.join()
    request.getfixturevalue("without_key")
    joining = asyncio.ensure_future(cluster.join())
    await until(lambda: "[RG05" in caplog.text)
    joining.cancel()
    assert keyed.view().addresses == (keyed.address,)


def occupy_ports(stack: contextlib.ExitStack, count: int) -> list[socket.socket]:
    """Binds consecutive ports without listening."""
    while True:
        first = random.randrange(21_000, 30_000)
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        with contextlib.suppress(OSError):
            for offset, each in enumerate(sockets):
                each.bind(("127.0.0.1", first + offset))
            return sockets
        stack.close()


async def test_sixty_fourth_worker_of_a_host_gets_a_port_and_is_found(cluster: Cluster) -> None:
    with contextlib.ExitStack() as stack:
        sockets = occupy_ports(stack, 64)
        port = sockets[0].getsockname()[1]
        options = {"discovery": None, "seeds": [f"127.0.0.1:{port}"], "bind_port": port}
        sockets[63].close()
        last = await cluster.join(**options)
        with pytest.raises(rgroups.JoinError, match="in use"):
            await cluster.join(**options)
        sockets[0].close()
        first = await cluster.join(**options)
        await until(lambda: last.address in first.view())


async def test_library_logs_through_logging(
    cluster: Cluster, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO, "rgroups")
    await cluster.join(name="chronicler")
    await until(lambda: any("chronicler: " in message for message in caplog.messages))
    record = next(record for record in caplog.records if "chronicler: " in record.getMessage())
    assert record.name.startswith("rgroups.")
    assert record.__dict__["rgroups"]["cluster"] == cluster.name


def test_blocking_module_has_the_same_names_and_parameters() -> None:
    assert rgroups.blocking.__all__ == rgroups.__all__
    for name in rgroups.__all__:
        original, blocking = getattr(rgroups, name), getattr(rgroups.blocking, name)
        assert original.__doc__, f"{name} has no docstring"
        for attribute, function in inspect.getmembers(original, inspect.isfunction):
            if not attribute.startswith("_"):
                twin = getattr(blocking, attribute)
                assert not inspect.iscoroutinefunction(twin)
                parameters = inspect.signature(function).parameters
                assert list(inspect.signature(twin).parameters) == list(parameters)


def test_errors_and_addresses_can_be_copied_between_processes() -> None:
    address = rgroups.Address("0123456789abcdef" * 2)
    gap = rgroups.Gap("member_lost", "contact was lost", "RG0447", address, None)
    timeout = rgroups.RpcTimeoutError("too late", "RG0803", "wait", may_have_applied=True)
    for error in [timeout, rgroups.HandlerError(7), rgroups.GapError(gap)]:
        copy = pickle.loads(pickle.dumps(error))
        assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))
    assert str(timeout) == "too late [RG0803] (hint: wait)"
