"""The channel layer between processes, which the tests of channels-redis do not cover."""

from __future__ import annotations

import asyncio
import contextlib
import json
import subprocess
import sys

import pytest
import websockets
from channels.exceptions import ChannelFull

import rgroups
from rgroups.adapters.channels import ChannelLayer

from .processes import APPS, DEADLINE, UVICORN, gunicorn, on_two_workers, soon


@pytest.fixture
def new_layer(cluster):
    """Creates layers. Each is a member of its own, like the layer of another process."""
    with contextlib.ExitStack() as layers:

        def create(**options):
            layer = ChannelLayer(cluster, timeout=DEADLINE, **options)
            layers.callback(layer.close)
            return layer

        yield create


async def test_websocket_clients_of_different_workers_reach_each_other(cluster, new_layer):
    arguments = [*UVICORN, "channels_app:application"]
    async with contextlib.AsyncExitStack() as stack:
        address = stack.enter_context(gunicorn(APPS, arguments, {"CLUSTER": cluster}))

        async def connect():
            connecting = websockets.connect(
                f"ws://{address}", open_timeout=DEADLINE, proxy=None, max_queue=None
            )
            client = await stack.enter_async_context(connecting)
            greeting = json.loads(await soon(client.recv()))
            return greeting["worker"], (client, greeting["channel"])

        (alice, _), (bob, bobs_channel) = (await on_two_workers(connect)).values()

        async def alice_calls(method, *arguments):
            await alice.send(json.dumps({"call": method, "arguments": arguments}))

        for number in range(20):
            await alice_calls("group_send", "everyone", {"type": "say", "text": number})
        for client in (alice, bob):
            assert [json.loads(await soon(client.recv())) for _ in range(20)] == list(range(20))

        await alice_calls("send", bobs_channel, {"type": "say", "text": "direct"})
        assert json.loads(await soon(bob.recv())) == "direct"

        await alice_calls("group_add", "room", bobs_channel)
        await alice_calls("group_send", "room", {"type": "say", "text": "in the room"})
        assert json.loads(await soon(bob.recv())) == "in the room"

        await alice_calls("send", "jobs", {"type": "job"})
        await alice_calls("group_send", "room", {"type": "say", "text": "the job is queued"})
        await soon(bob.recv())
        reader = new_layer()
        await reader.new_channel()

    # The worker has handed the message over while gunicorn stopped.
    assert await soon(reader.receive("jobs")) == {"type": "job"}


async def test_another_process_can_discard_a_channel(new_layer):
    owner, other = new_layer(), new_layer()
    leaving, staying = await owner.new_channel(), await owner.new_channel()
    await owner.group_add("room", leaving)
    await owner.group_add("room", staying)

    await other.group_discard("room", leaving)
    await other.group_send("room", {"type": "group"})
    assert await soon(owner.receive(staying)) == {"type": "group"}
    await other.send(leaving, {"type": "direct"})
    assert await soon(owner.receive(leaving)) == {"type": "direct"}


async def test_a_full_channel_of_another_process_raises(new_layer):
    owner, other = new_layer(capacity=2), new_layer()
    channel = await owner.new_channel()
    await other.send(channel, {"data": b"\x00"})
    await other.send(channel, {"data": b"\x01"})
    with pytest.raises(ChannelFull):
        await other.send(channel, {"data": b"\x02"})
    assert await soon(owner.receive(channel)) == {"data": b"\x00"}


async def test_all_channels_together_hold_at_most_max_bytes(new_layer):
    layer = new_layer(max_bytes=250_000)
    first, second, third = [await layer.new_channel() for _ in range(3)]
    await layer.send(first, bytes(100_000))
    await layer.send(second, bytes(100_000))
    with pytest.raises(ChannelFull):
        await layer.send(third, bytes(100_000))

    # Channels that nobody reads do not starve one whose reader waits.
    reading = asyncio.ensure_future(layer.receive(third))
    await asyncio.sleep(0)
    await layer.send(third, bytes(100_000))
    assert await soon(reading) == bytes(100_000)

    await layer.receive(first)
    await layer.send(third, bytes(100_000))


async def test_a_message_to_a_group_counts_once(new_layer):
    layer = new_layer(max_bytes=250_000)
    channels = [await layer.new_channel() for _ in range(10)]
    for channel in channels:
        await layer.group_add("room", channel)
    await layer.group_send("room", bytes(100_000))
    for channel in channels:
        assert await soon(layer.receive(channel)) == bytes(100_000)


async def test_expired_messages_of_an_abandoned_channel_free_their_bytes(new_layer):
    layer = new_layer(max_bytes=150_000, expiry=0.2)
    abandoned, other = await layer.new_channel(), await layer.new_channel()
    await layer.send(abandoned, bytes(100_000))
    await asyncio.sleep(0.2)
    await layer.send(other, bytes(100_000))


async def test_a_channel_of_another_process_cannot_be_read(new_layer):
    channel = await new_layer().new_channel()
    with pytest.raises(ValueError, match="another process"):
        await soon(new_layer().receive(channel))


async def test_sending_to_a_process_that_has_left_succeeds(new_layer):
    owner = new_layer()
    channel = await owner.new_channel()
    owner.close()
    await soon(new_layer().send(channel, {"type": "late"}))


async def test_each_message_of_a_named_channel_has_one_reader(new_layer):
    sender, first, second = new_layer(), new_layer(), new_layer()
    for number in range(40):
        await sender.send("jobs", {"number": number})

    async def read(layer):
        return [(await layer.receive("jobs"))["number"] for _ in range(20)]

    firsts, seconds = await soon(asyncio.gather(read(first), read(second)))
    assert sorted(firsts + seconds) == list(range(40))
    assert firsts == sorted(firsts)


async def test_a_cancelled_receive_loses_no_message(new_layer):
    sender, reader = new_layer(), new_layer()
    for number in range(50):
        await sender.send("jobs", {"number": number})

    async def read_impatiently():
        numbers = []
        attempt = 0
        while len(numbers) < 50:
            attempt += 1
            receiving = asyncio.ensure_future(reader.receive("jobs"))
            await asyncio.wait([receiving], timeout=0.0005 * (attempt % 20))
            if not receiving.cancel():
                numbers.append(receiving.result()["number"])
        return numbers

    assert await soon(read_impatiently()) == list(range(50))


async def test_a_named_channel_outlives_a_process_that_exits(cluster, new_layer):
    reader = new_layer()
    await reader.new_channel()
    script = f"""
from asgiref.sync import async_to_sync
from rgroups.adapters.channels import ChannelLayer

layer = ChannelLayer({cluster!r})
async_to_sync(layer.group_add)("workers", "jobs")
async_to_sync(layer.send)("jobs", "before the exit")
"""
    subprocess.run([sys.executable, "-c", script], check=True, timeout=DEADLINE)

    await reader.group_send("workers", "after the exit")
    assert await soon(reader.receive("jobs")) == "before the exit"
    assert await soon(reader.receive("jobs")) == "after the exit"


async def test_a_named_channel_is_in_a_group_once(new_layer):
    first, second = new_layer(), new_layer()
    await first.group_add("workers", "jobs")
    await second.group_add("workers", "jobs")
    await first.group_send("workers", "to the group")
    assert await soon(second.receive("jobs")) == "to the group"

    # A second copy would be ahead of this message.
    await first.send("jobs", "direct")
    assert await soon(first.receive("jobs")) == "direct"


def test_a_misspelt_option_is_rejected():
    with pytest.raises(rgroups.ConfigError, match="no option 'hosts'"):
        ChannelLayer("shop", hosts=["redis"])
