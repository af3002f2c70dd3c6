"""The three systems behind one interface. Each is used as its documentation recommends."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import subprocess
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import NamedTuple

import nats
import redis.asyncio

import rgroups

Handler = Callable[[bytes], Awaitable[None]]

PIPELINE_LENGTH = 100


class Server(NamedTuple):
    """What a client needs to connect, and the server's process if there is one."""

    address: str
    pid: int | None


@contextlib.contextmanager
def run_server(command: list[str]) -> Iterator[Server]:
    """Runs a command, whose last argument is completed with a free port."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    quiet = subprocess.DEVNULL
    with subprocess.Popen([*command, str(port)], stdout=quiet, stderr=quiet) as process:
        try:
            _wait_for_port(port)
            yield Server(f"127.0.0.1:{port}", process.pid)
        finally:
            process.kill()


def _wait_for_port(port: int) -> None:
    for _ in range(300):
        with contextlib.suppress(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", port)).close()
            return
        time.sleep(0.1)
    raise TimeoutError(f"no server listens on port {port}")


@rgroups.method("echo")
async def echo(caller: rgroups.Caller, payload: bytes) -> bytes:
    return payload


class Rgroups:
    def __init__(self, channel: rgroups.Channel, stack: contextlib.AsyncExitStack) -> None:
        self._channel = channel
        self._stack = stack

    @staticmethod
    def server() -> contextlib.AbstractContextManager[Server]:
        return contextlib.nullcontext(Server(f"benchmark-{uuid.uuid4().hex[:12]}", None))

    @classmethod
    @contextlib.asynccontextmanager
    async def connect(cls, address: str, processes: int) -> AsyncIterator[Rgroups]:
        async with contextlib.AsyncExitStack() as stack:
            channel = await stack.enter_async_context(rgroups.join(address, serve=[echo]))
            async for view in channel.views():
                if len(view.members) == processes:
                    break
            yield cls(channel, stack)

    async def subscribe(self, topic: str, handle: Handler) -> None:
        subscription = self._channel.topic(topic, bytes).subscribe()
        messages = await self._stack.enter_async_context(subscription)

        async def read() -> None:
            async for message in messages:
                await handle(message.value)

        self._stack.callback(asyncio.create_task(read()).cancel)

    def publisher(self, topic: str) -> Handler:
        return self._channel.topic(topic, bytes).publish

    async def stream(self, topic: str, payload: bytes, count: int) -> None:
        publish = self.publisher(topic)
        for _ in range(count):
            await publish(payload)

    async def serve_echo(self) -> None:
        """Does nothing, because a member serves its methods from its join."""

    def echo_caller(self) -> Callable[[bytes], Awaitable[object]]:
        channel = self._channel
        (peer,) = set(channel.view().addresses) - {channel.address}
        return lambda payload: channel.call(peer, echo, payload)


class Nats:
    def __init__(self, client: nats.NATS) -> None:
        self._client = client

    @staticmethod
    def server() -> contextlib.AbstractContextManager[Server]:
        return run_server(["nats-server", "--addr", "127.0.0.1", "--port"])

    @classmethod
    @contextlib.asynccontextmanager
    async def connect(cls, address: str, processes: int) -> AsyncIterator[Nats]:
        client = await nats.connect(f"nats://{address}")
        yield cls(client)
        await client.close()

    async def subscribe(self, topic: str, handle: Handler) -> None:
        async def on_message(message) -> None:
            await handle(message.data)

        await self._client.subscribe(topic, cb=on_message)
        await self._client.flush()

    def publisher(self, topic: str) -> Handler:
        return lambda payload: self._client.publish(topic, payload)

    async def stream(self, topic: str, payload: bytes, count: int) -> None:
        for _ in range(count):
            await self._client.publish(topic, payload)

    async def serve_echo(self) -> None:
        async def on_request(request) -> None:
            await request.respond(request.data)

        await self._client.subscribe("echo", cb=on_request)
        await self._client.flush()

    def echo_caller(self) -> Callable[[bytes], Awaitable[object]]:
        return lambda payload: self._client.request("echo", payload, timeout=10)


class Redis:
    def __init__(self, client: redis.asyncio.Redis, stack: contextlib.AsyncExitStack) -> None:
        self._client = client
        self._stack = stack

    @staticmethod
    def server() -> contextlib.AbstractContextManager[Server]:
        command = ["redis-server", "--bind", "127.0.0.1", "--save", ""]
        return run_server([*command, "--client-output-buffer-limit", "pubsub 0 0 0", "--port"])

    @classmethod
    @contextlib.asynccontextmanager
    async def connect(cls, address: str, processes: int) -> AsyncIterator[Redis]:
        async with contextlib.AsyncExitStack() as stack:
            client = await stack.enter_async_context(redis.asyncio.from_url(f"redis://{address}"))
            yield cls(client, stack)

    async def subscribe(self, topic: str, handle: Handler) -> None:
        subscription = await self._stack.enter_async_context(self._client.pubsub())
        await subscription.subscribe(topic)
        # The first message confirms the subscription.
        await subscription.get_message(timeout=None)

        async def read() -> None:
            async for message in subscription.listen():
                await handle(message["data"])

        self._stack.callback(asyncio.create_task(read()).cancel)

    def publisher(self, topic: str) -> Handler:
        return lambda payload: self._client.publish(topic, payload)

    async def stream(self, topic: str, payload: bytes, count: int) -> None:
        pipeline = self._client.pipeline(transaction=False)
        for number in range(1, count + 1):
            pipeline.publish(topic, payload)
            if number % PIPELINE_LENGTH == 0 or number == count:
                await pipeline.execute()


SYSTEMS = {"rgroups": Rgroups, "NATS": Nats, "Redis": Redis}
