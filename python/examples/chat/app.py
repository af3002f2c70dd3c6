"""A chat whose clients are spread over worker processes, with a job that runs once in the cluster.

Start it with `python/run-example`. CHAT_CLUSTER, CHAT_VOTERS and CHAT_DATA_DIR configure it.
"""

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from fastapi import FastAPI, Request, WebSocket, WebSocketDisconnect
from fastapi.responses import FileResponse, JSONResponse

import rgroups

ANNOUNCEMENT_INTERVAL = 5.0


@dataclass
class Line:
    worker: int
    text: str


async def announce(channel: rgroups.Channel) -> None:
    """The job. It is cancelled if this worker loses the leadership."""
    while True:
        number = await channel.counter("announcements").increment()
        await channel.topic("chat", Line).publish(Line(os.getpid(), f"announcement {number}"))
        await asyncio.sleep(ANNOUNCEMENT_INTERVAL)


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    # This runs in each worker, after gunicorn has forked it.
    async with rgroups.join(
        os.environ.get("CHAT_CLUSTER", "chat"),
        voters=int(os.environ.get("CHAT_VOTERS", "1")),
        data_dir=os.environ.get("CHAT_DATA_DIR", "chat.data"),
    ) as channel:
        channel.election("announcer").while_leader(lambda guard: announce(channel))
        app.state.channel = channel
        yield


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("index.html"))


@app.get("/ready")
async def ready(request: Request) -> JSONResponse:
    channel: rgroups.Channel = request.app.state.channel
    health = await channel.health()
    return JSONResponse(asdict(health), status_code=200 if health.is_ready else 503)


@app.websocket("/chat")
async def chat(socket: WebSocket) -> None:
    channel: rgroups.Channel = socket.app.state.channel
    topic = channel.topic("chat", Line)

    async def notify(text: str) -> None:
        await socket.send_json(asdict(Line(os.getpid(), text)))

    async def forward(lines: rgroups.Subscription[Line]) -> None:
        with suppress(WebSocketDisconnect):
            async for line in lines:
                await socket.send_json(asdict(line.value))

    # With DropOldest, a slow browser misses lines instead of delaying everybody else.
    async with topic.subscribe(
        overflow=rgroups.DropOldest(1000),
        on_gap=lambda gap: notify("some lines may be missing"),
    ) as lines:
        await socket.accept()
        await notify("welcome")
        forwarding = asyncio.create_task(forward(lines))
        try:
            async for text in socket.iter_text():
                await topic.publish(Line(os.getpid(), text))
        finally:
            forwarding.cancel()
