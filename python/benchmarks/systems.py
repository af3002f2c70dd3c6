"""The three systems behind one interface. Each is used as its documentation recommends.

Either all are encrypted, rgroups with a cluster key and the brokers with TLS, or none is.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import NamedTuple

import nats
import redis.asyncio

import rgroups

Handler = Callable[[bytes], Awaitable[None]]

PIPELINE_LENGTH = 100


class Secrets(NamedTuple):
    """The paths of a cluster key, and of the brokers' self-signed certificate and its key."""

    cluster_key: str
    certificate: str
    private_key: str


@contextlib.contextmanager
def new_secrets() -> Iterator[Secrets]:
    with tempfile.TemporaryDirectory() as directory:
        secrets = Secrets(*(f"{directory}/{name}" for name in Secrets._fields))
        keygen = [sys.executable, "-m", "rgroups", "keygen", secrets.cluster_key]
        openssl = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "1"]
        openssl += ["-subj", "/CN=benchmark", "-addext", "subjectAltName=IP:127.0.0.1"]
        openssl += ["-out", secrets.certificate, "-keyout", secrets.private_key]
        for command in [keygen, openssl]:
            subprocess.run(command, check=True, capture_output=True)
        yield secrets


class Server(NamedTuple):
    """What a client needs to connect, and the server's process if there is one."""

    address: str
    pid: int | None
    secrets: Secrets | None


@contextlib.contextmanager
def run_server(command: list[str], secrets: Secrets | None) -> Iterator[Server]:
    """Runs a command, whose last argument is completed with a free port."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    quiet = subprocess.DEVNULL
    with subprocess.Popen([*command, str(port)], stdout=quiet, stderr=quiet) as process:
        try:
            _wait_for_port(port)
            yield Server(f"127.0.0.1:{port}", process.pid, secrets)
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
    def server(secrets: Secrets | None) -> contextlib.AbstractContextManager[Server]:
        return contextlib.nullcontext(Server(f"benchmark-{uuid.uuid4().hex[:12]}", None, secrets))

    @classmethod
    @contextlib.asynccontextmanager
    async def connect(cls, server: Server, processes: int) -> AsyncIterator[Rgroups]:
        async with contextlib.AsyncExitStack() as stack:
            key = None if server.secrets is None else server.secrets.cluster_key
            joining = rgroups.join(
                server.address, serve=[echo], key_file=key, bind_addr="127.0.0.1"
            )
            channel = await stack.enter_async_context(joining)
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
    def server(secrets: Secrets | None) -> contextlib.AbstractContextManager[Server]:
        command = ["nats-server", "--addr", "127.0.0.1"]
        if secrets is not None:
            command += ["--tls", "--tlscert", secrets.certificate, "--tlskey", secrets.private_key]
        return run_server([*command, "--port"], secrets)

    @classmethod
    @contextlib.asynccontextmanager
    async def connect(cls, server: Server, processes: int) -> AsyncIterator[Nats]:
        if server.secrets is None:
            client = await nats.connect(f"nats://{server.address}")
        else:
            context = ssl.create_default_context(cafile=server.secrets.certificate)
            client = await nats.connect(f"tls://{server.address}", tls=context)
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
    def server(secrets: Secrets | None) -> contextlib.AbstractContextManager[Server]:
        command = ["redis-server", "--bind", "127.0.0.1", "--save", ""]
        command += ["--client-output-buffer-limit", "pubsub 0 0 0"]
        if secrets is None:
            return run_server([*command, "--port"], secrets)
        command += ["--tls-cert-file", secrets.certificate, "--tls-key-file", secrets.private_key]
        command += ["--tls-auth-clients", "no", "--port", "0"]
        return run_server([*command, "--tls-port"], secrets)

    @classmethod
    @contextlib.asynccontextmanager
    async def connect(cls, server: Server, processes: int) -> AsyncIterator[Redis]:
        async with contextlib.AsyncExitStack() as stack:
            if server.secrets is None:
                client = redis.asyncio.from_url(f"redis://{server.address}")
            else:
                url = f"rediss://{server.address}"
                client = redis.asyncio.from_url(url, ssl_ca_certs=server.secrets.certificate)
            yield cls(await stack.enter_async_context(client), stack)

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
