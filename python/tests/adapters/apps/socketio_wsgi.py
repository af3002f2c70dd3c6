"""A Socket.IO server for threads. `socketio_asgi.py` has the same events."""

import os

import socketio

from rgroups.adapters.socketio import Manager

server = socketio.Server(async_mode="threading", client_manager=Manager(os.environ["CLUSTER"]))
application = socketio.WSGIApp(server)


@server.event
def worker(sid):
    return os.getpid()


@server.event
def say(sid, room, data):
    server.emit("said", data, to=room)


@server.event
def invite(sid, guest, room):
    server.enter_room(guest, room)


@server.event
def ask(sid, other, data):
    return server.call("asked", data, to=other)
