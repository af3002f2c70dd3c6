"""Checks a running copy of the chat example."""

from __future__ import annotations

import contextlib
import json
import os
import signal

import websockets

from .processes import DEADLINE, on_two_workers, soon


async def next_line(client, prefix):
    while True:
        line = json.loads(await client.recv())
        if line["text"].startswith(prefix):
            return line["worker"], line["text"].removeprefix(prefix)


async def check_chat(address):
    """Clients of two workers exchange a line, and the job survives the death of its worker."""
    async with contextlib.AsyncExitStack() as stack:

        async def connect():
            connecting = websockets.connect(
                f"ws://{address}/chat", open_timeout=DEADLINE, proxy=None
            )
            client = await stack.enter_async_context(connecting)
            worker, _ = await soon(next_line(client, "welcome"))
            return worker, client

        clients = await on_two_workers(connect)
        (alices_worker, alice), (_, bob) = clients.items()

        # Once both hear the job, their workers are in one group.
        await soon(next_line(alice, "announcement "))
        leader, before = await soon(next_line(bob, "announcement "))
        await alice.send("hello bob")
        assert await soon(next_line(bob, "hello ")) == (alices_worker, "bob")

        os.kill(leader, signal.SIGKILL)
        survivor = bob if leader == alices_worker else alice
        successor = leader
        while successor == leader:
            successor, after = await soon(next_line(survivor, "announcement "))
        assert int(after) > int(before)
