"""Celery tasks that use a counter, a lock and the channel layer. The broker is a directory."""

import os

from asgiref.sync import async_to_sync
from celery import Celery

import rgroups.blocking
from rgroups.adapters.channels import ChannelLayer

CLUSTER = os.environ["CLUSTER"]
QUEUE = os.environ["QUEUE"]

app = Celery(broker="filesystem://")
app.conf.broker_transport_options = {
    "data_folder_in": QUEUE,
    "data_folder_out": QUEUE,
    "control_folder": f"{QUEUE}.control",
}
app.conf.worker_enable_remote_control = False
app.conf.worker_proc_alive_timeout = 90

layer = ChannelLayer(CLUSTER)
_channel = None


def channel():
    global _channel
    if _channel is None or not _channel.is_open:
        _channel = rgroups.blocking.join(CLUSTER, store_client=True)
    return _channel


@app.task(name="count")
def count():
    with channel().lock("count").acquire():
        number = channel().counter("tasks").increment()
    channel().topic("numbers", tuple[int, int]).publish((number, os.getpid()))
    async_to_sync(layer.send)("numbers", {"number": number})


if __name__ == "__main__":
    # The pool's processes are forked from a parent that has joined.
    channel()
    async_to_sync(layer.new_channel)()
    for _ in range(int(os.environ["TASKS"])):
        count.delay()
    options = ["--pool=prefork", "--concurrency=2", "--max-tasks-per-child=2"]
    options += ["--prefetch-multiplier=16", "--without-gossip", "--without-mingle"]
    app.worker_main(["worker", *options])
