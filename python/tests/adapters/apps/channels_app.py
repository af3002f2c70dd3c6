"""A Channels application whose clients ask their consumers to use the layer."""

import os

import django
from channels.generic.websocket import AsyncJsonWebsocketConsumer
from channels.layers import get_channel_layer
from channels.routing import ProtocolTypeRouter
from django.conf import settings

from rgroups.adapters import asgi

settings.configure(
    CHANNEL_LAYERS={
        "default": {
            "BACKEND": "rgroups.adapters.channels.ChannelLayer",
            "CONFIG": {"cluster": os.environ["CLUSTER"]},
        }
    }
)
django.setup()
# The workers inherit this layer.
get_channel_layer()


class Consumer(AsyncJsonWebsocketConsumer):
    groups = ["everyone"]

    async def connect(self):
        await self.accept()
        await self.send_json({"worker": os.getpid(), "channel": self.channel_name})

    async def receive_json(self, content):
        await getattr(self.channel_layer, content["call"])(*content["arguments"])

    async def say(self, event):
        await self.send_json(event["text"])


application = ProtocolTypeRouter({"websocket": Consumer.as_asgi(), "lifespan": asgi.lifespan})
