"""Celery's prefork pool, whose processes are forked from a member and end with ``os._exit``."""

from __future__ import annotations

import sys

import rgroups
from rgroups.adapters.channels import ChannelLayer

from .processes import APPS, DEADLINE, running, soon

TASKS = 8


async def test_recycled_pool_processes_lose_nothing(store, tmp_path):
    layer = ChannelLayer(store.cluster)
    await layer.new_channel()
    queue = tmp_path / "queue"
    queue.mkdir()
    environment = {"CLUSTER": store.cluster, "QUEUE": str(queue), "TASKS": str(TASKS)}

    # A process that left without closing its channel would cause a gap, which raises.
    topic = rgroups.Channel.of(store).topic("numbers", tuple[int, int])
    async with topic.subscribe() as numbers:
        with running([sys.executable, str(APPS / "celery_app.py")], environment):
            published = [(await numbers.receive(DEADLINE)).value for _ in range(TASKS)]
            sent = [(await soon(layer.receive("numbers")))["number"] for _ in range(TASKS)]

    assert sorted(number for number, _ in published) == list(range(1, TASKS + 1))
    assert len({process for _, process in published}) >= TASKS // 2
    assert sorted(sent) == list(range(1, TASKS + 1))
