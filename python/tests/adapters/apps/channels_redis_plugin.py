"""A pytest plugin that runs the tests of channels-redis against the layer of rgroups."""

import asyncio
import logging
import uuid
from concurrent.futures import ThreadPoolExecutor

import channels_redis.core
import channels_redis.pubsub
import pytest

import rgroups.blocking
from rgroups.adapters.channels import ChannelLayer

CLUSTER = f"channels-redis-{uuid.uuid4().hex[:12]}"

# These examine attributes and formats of the Redis layers.
INTERNAL = {
    "test_reject_bad_client_prefix",
    "test_random_reset__client_prefix",
    "test_default_group_key_format",
    "test_custom_group_key_format",
    "test_serialize",
    "test_deserialize",
    "test_receive_buffer_respects_capacity",
    "test_loop_instance_channel_layer_reference",
    "test_multi_event_loop_garbage_collection",
    "test_auto_reconnect",
}

layers = []


class Layer(ChannelLayer):
    """The layer, with the constructor of the Redis layers."""

    def __init__(self, hosts=None, **options):
        super().__init__(CLUSTER, **options)
        layers.append(self)
        # The tests' timeouts of one second have no room for a join on a busy machine.
        with ThreadPoolExecutor() as thread:
            thread.submit(asyncio.run, self.new_channel()).result()

    async def close_pools(self):
        """Does nothing, as there are no connection pools."""


channels_redis.core.RedisChannelLayer = Layer
channels_redis.pubsub.RedisPubSubChannelLayer = Layer

# Some tests examine all log records. The library may warn of a busy machine.
logging.getLogger("rgroups").setLevel(logging.ERROR)
logging.getLogger("rgroups.adapters").setLevel(logging.WARNING)


def pytest_collection_modifyitems(items):
    items[:] = [
        item for item in items if item.name not in INTERNAL and not item.get_closest_marker("xfail")
    ]


@pytest.fixture(scope="session", autouse=True)
def founder():
    """Keeps the cluster running, so that each layer joins without a search."""
    with rgroups.blocking.join(CLUSTER):
        yield


@pytest.fixture(autouse=True)
def close_layers():
    yield
    while layers:
        layer = layers.pop()
        asyncio.run(layer.flush())
        layer.close()
