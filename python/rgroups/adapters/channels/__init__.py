"""A channel layer for Django Channels.

::

    CHANNEL_LAYERS = {
        "default": {
            "BACKEND": "rgroups.adapters.channels.ChannelLayer",
            "CONFIG": {"cluster": "shop"},
        }
    }

In this package, *channel* and *group* have their meanings in Django Channels.
"""

from ._layer import ChannelLayer

__all__ = ["ChannelLayer"]
