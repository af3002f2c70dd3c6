"""A Socket.IO server for asyncio. `socketio_wsgi.py` has the same events."""

import os

import socketio

from rgroups.adapters import asgi
from rgroups.adapters.socketio import AsyncManager

manager = AsyncManager(os.environ["CLUSTER"], subscribe_wait=90)
server = socketio.AsyncServer(async_mode="asgi", client_manager=manager)
application = socketio.ASGIApp(server, on_startup=manager.join, on_shutdown=asgi.shutdown)


@server.event
async def worker(sid):
    return os.getpid()


@server.event
async def say(sid, room, data):
    await server.emit("said", data, to=room)


@server.event
async def invite(sid, guest, room):
    await server.enter_room(guest, room)


@server.event
async def ask(sid, other, data):
    return await server.call("asked", data, to=other)
