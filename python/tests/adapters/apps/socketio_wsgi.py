"""A Socket.IO server for threads. `socketio_asgi.py` has the same events."""

import os

import socketio

from rgroups.adapters.socketio import Manager

manager = Manager(os.environ["CLUSTER"], subscribe_wait=90)
server = socketio.Server(async_mode="threading", client_manager=manager)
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
