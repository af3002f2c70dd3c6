"""What the processes of a benchmark do.

A workload's function prepares one process, and returns the step that is measured. A step gets the
number of operations, and returns when its process has sent and received its share.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any

PAYLOAD = bytes(100)

Step = Callable[[int], Awaitable[list[float] | None]]
"""It returns the duration of each operation in seconds, if it can measure that."""


class Arrivals:
    """Counts messages."""

    def __init__(self) -> None:
        self._balance = 0
        self._done: asyncio.Future[None] | None = None

    async def add(self, payload: bytes) -> None:
        self._balance += 1
        if self._balance == 0:
            self._done.set_result(None)

    async def expect(self, count: int) -> None:
        self._balance -= count
        if self._balance < 0:
            self._done = asyncio.get_running_loop().create_future()
            await self._done


def timed(operation: Callable[[], Awaitable[object]]) -> Step:
    async def step(count: int) -> list[float]:
        durations = []
        for _ in range(count):
            began = time.perf_counter()
            await operation()
            durations.append(time.perf_counter() - began)
        return durations

    return step


async def idle(count: int) -> None:
    pass


async def receive_all(client: Any, topic: str) -> Step:
    arrivals = Arrivals()
    await client.subscribe(topic, arrivals.add)
    return arrivals.expect


async def publish_paced(client: Any, topic: str, count: int, interval: float) -> None:
    publish = client.publisher(topic)
    for _ in range(count):
        await publish(PAYLOAD)
        await asyncio.sleep(interval)


async def round_trip(client: Any, index: int, processes: int) -> Step:
    if index == 1:
        await client.subscribe("ping", client.publisher("pong"))
        return idle
    publish = client.publisher("ping")
    expect = await receive_all(client, "pong")

    async def ping() -> None:
        await publish(PAYLOAD)
        await expect(1)

    return timed(ping)


async def stream(client: Any, index: int, processes: int) -> Step:
    if index == 1:
        return await receive_all(client, "stream")
    return lambda count: client.stream("stream", PAYLOAD, count)


async def paced(client: Any, index: int, processes: int) -> Step:
    if index == 1:
        return await receive_all(client, "paced")
    return lambda count: publish_paced(client, "paced", count, 0.002)


async def rpc(client: Any, index: int, processes: int) -> Step:
    if index == 1:
        await client.serve_echo()
        return idle
    call = client.echo_caller()
    return timed(lambda: call(PAYLOAD))


async def many_workers(client: Any, index: int, processes: int) -> Step:
    """Each process publishes on its own topic, to which its two successors subscribe."""
    interval = 0.04
    arrivals = Arrivals()
    for distance in (1, 2):
        await client.subscribe(f"worker{(index - distance) % processes}", arrivals.add)

    async def step(count: int) -> None:
        share = count // processes
        # The processes take turns, so that a server cannot batch their messages.
        await asyncio.sleep(interval * index / processes)
        await publish_paced(client, f"worker{index}", share, interval)
        await arrivals.expect(2 * share)

    return step


@dataclass(frozen=True)
class Workload:
    """A row of the result. `limits` has the highest accepted ratio of CPU time to each system.

    The limits of a *goal* are reported, but do not fail the benchmark.
    """

    title: str
    prepare: Callable[[Any, int, int], Awaitable[Step]]
    processes: int
    operations: int
    limits: dict[str, float]
    is_goal: bool = False


WORKLOADS = {
    "round-trip": Workload("topic round trip", round_trip, 2, 2000, {"NATS": 0.8, "Redis": 0.6}),
    "stream": Workload("streamed message", stream, 2, 50_000, {"NATS": 1.0, "Redis": 0.4}),
    "paced": Workload("message every 2 ms", paced, 2, 500, {"NATS": 1.0, "Redis": 0.8}),
    "rpc": Workload("RPC", rpc, 2, 2000, {"NATS": 0.9}),
    "workers": Workload(
        "32 workers, two subscribers each", many_workers, 32, 1920, {"NATS": 1.0}, is_goal=True
    ),
}
