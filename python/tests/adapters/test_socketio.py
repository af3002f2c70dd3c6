"""Real Socket.IO clients, on workers that were forked after the manager was created."""

from __future__ import annotations

import asyncio
import contextlib

import pytest
import socketio

import rgroups
from rgroups.adapters.socketio import AsyncManager, Manager

from .processes import APPS, DEADLINE, UVICORN, gunicorn, on_two_workers, soon

SERVERS = {
    "asyncio": [*UVICORN, "socketio_asgi:application"],
    "threads": ["--threads", "50", "socketio_wsgi:application"],
}


class Client(socketio.AsyncClient):
    def __init__(self):
        super().__init__(reconnection=False, request_timeout=DEADLINE, handle_sigint=False)
        self.heard = asyncio.Queue()
        self.on("said", self.heard.put_nowait)
        self.on("asked", lambda data: data[::-1])


@pytest.mark.parametrize("server", SERVERS)
async def test_clients_of_different_workers_reach_each_other(cluster, server):
    async with contextlib.AsyncExitStack() as stack:
        address = stack.enter_context(gunicorn(APPS, SERVERS[server], {"CLUSTER": cluster}))

        async def connect():
            client = Client()
            await client.connect(f"http://{address}", transports="websocket", wait_timeout=DEADLINE)
            stack.push_async_callback(client.disconnect)
            return await client.call("worker"), client

        alice, bob = (await on_two_workers(connect)).values()

        await alice.call("say", (None, "to everyone"))
        assert await soon(alice.heard.get()) == "to everyone"
        assert await soon(bob.heard.get()) == "to everyone"

        await alice.call("invite", (bob.get_sid(), "room"))
        for number in range(20):
            await alice.call("say", ("room", {"number": number, "data": b"\xff"}))
        for number in range(20):
            assert await soon(bob.heard.get()) == {"number": number, "data": b"\xff"}
        assert alice.heard.empty()

        assert await alice.call("ask", (bob.get_sid(), b"\x01\x02")) == b"\x02\x01"

        Manager(cluster, write_only=True).emit("said", "from a script", to="room")
        assert await soon(bob.heard.get()) == "from a script"

        observer = await rgroups.join(cluster)
        gaps = []
        subscription = observer.topic("socketio/socketio").subscribe(on_gap=gaps.append)
        messages = await subscription.__aenter__()

    # The workers have left gracefully. Only this process's three members remain.
    async for view in observer.views():
        if len(view.members) == 3:
            break
    await observer.topic("socketio/socketio").publish("end")
    while (await messages.receive(DEADLINE)).value != "end":
        pass
    assert gaps == []


async def test_a_server_without_clients_does_not_subscribe(cluster):
    server = socketio.AsyncServer(client_manager=AsyncManager(cluster))
    await server.emit("said", "nobody listens")
    async with rgroups.join(cluster) as channel:
        outcome = await channel.topic("socketio/socketio").publish_and_wait("", timeout=DEADLINE)
        assert len(channel.view().members) == 3
        assert outcome.is_success and not outcome.acknowledged


async def test_the_first_client_does_not_wait_for_a_slow_join(cluster):
    manager = AsyncManager(f"{cluster}-empty", settings={"GMS.join_timeout": 5000})
    server = socketio.AsyncServer(client_manager=manager)
    server.environ["client"] = {}
    manager.initialize()
    assert await manager.pre_connect("client", "/") is not None
    assert not manager._subscribed.is_set()
    await soon(manager._subscribed.wait())
