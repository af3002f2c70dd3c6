"""The application of the test with three hosts. Each worker records what it sees in a file."""

from __future__ import annotations

import asyncio
import itertools
import json
import logging
import os
import time
from contextlib import asynccontextmanager
from pathlib import Path

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

import rgroups

logging.basicConfig(level=logging.WARNING, format="%(asctime)s [%(process)d] %(message)s")


class Worker:
    def __init__(self, channel: rgroups.Channel) -> None:
        self.channel = channel
        self.topic = channel.topic("events", int)
        self._numbers = itertools.count(1)
        self._publishing = asyncio.Lock()
        path = Path(os.environ["RECORDS"]) / f"{channel.address.hex}.jsonl"
        # Without a buffer, a killed worker loses no record.
        self._file = path.open("ab", buffering=0)

    def record(self, event: str, **fields: object) -> None:
        # All network namespaces share the monotonic clock.
        line = json.dumps({"event": event, "time": time.monotonic(), **fields})
        self._file.write(line.encode() + b"\n")

    async def job(self, guard: rgroups.LockGuard) -> None:
        while True:
            self.record("job", term=guard.token, host=os.environ["HOST"])
            await asyncio.sleep(0.05)

    async def publish(self) -> None:
        async with self._publishing:
            number, began = next(self._numbers), time.monotonic()
            await self.topic.publish(number)
            self.record("published", number=number, began=began)

    def record_gap(self, gap: rgroups.Gap) -> None:
        self.record("gap", kind=gap.kind, member=None if gap.member is None else gap.member.hex)

    async def read(self, messages: rgroups.Subscription[int]) -> None:
        async for message in messages:
            self.record("received", member=message.source.hex, number=message.value)


@asynccontextmanager
async def lifespan(app: FastAPI):
    async with rgroups.join(
        "three-hosts", role="worker", voters=3, data_dir=os.environ["DATA_DIR"]
    ) as channel:
        worker = app.state.worker = Worker(channel)
        channel.election("job").while_leader(worker.job)
        async with worker.topic.subscribe(on_gap=worker.record_gap) as messages:
            worker.record("subscribed", host=os.environ["HOST"])
            reading = asyncio.create_task(worker.read(messages))
            yield
            reading.cancel()
            worker.record("unsubscribed")


app = FastAPI(lifespan=lifespan)


@app.post("/next")
async def next_number(request: Request) -> JSONResponse:
    worker: Worker = request.app.state.worker
    await worker.publish()
    try:
        return JSONResponse(await worker.channel.counter("numbers").increment())
    except rgroups.StoreError as error:
        return JSONResponse(str(error), status_code=503)


@app.get("/workers")
async def workers(request: Request) -> list[str]:
    members = request.app.state.worker.channel.view().members
    return [member.address.hex for member in members if member.role == "worker"]
