"""Workers that publish, call, lock and elect without a server.

Each process joins a cluster as a member::

    async with rgroups.join("shop") as channel:
        topic = channel.topic("invalidate", str)
        async with topic.subscribe() as keys:
            await topic.publish("apple")
            async for message in keys:
                print(message.value)

This module is for asyncio. `rgroups.blocking` has the same names for threads and greenlets.
Durations are in seconds. Log records go to the logger ``rgroups``.
"""

from ._asyncio.channel import Channel, join
from ._asyncio.counter import Counter
from ._asyncio.election import Campaign, Election
from ._asyncio.lock import Lock, LockGuard
from ._asyncio.map import EntryGuard, Map
from ._asyncio.stream import Stream
from ._asyncio.subscription import Subscription
from ._asyncio.topic import Topic
from ._errors import (
    ClosedError,
    CloseError,
    ConfigError,
    DecodeError,
    EncodeError,
    Error,
    ForkError,
    GapError,
    HandlerError,
    JoinError,
    LockHeldError,
    LockLostError,
    NoSuchMethodError,
    PublishError,
    RemoteError,
    RpcError,
    RpcTimeoutError,
    StateLostError,
    StoreError,
    StoreTimeoutError,
    UnacknowledgedError,
    WaitTimeoutError,
)
from ._membership import close_all
from ._method import Caller, Method, method
from ._native import Address
from ._native import __version__ as __version__
from ._types import (
    CutOff,
    DropOldest,
    EntryRemoved,
    EntrySet,
    Gap,
    Health,
    Leader,
    Listing,
    LockHolder,
    LockStatus,
    MapGap,
    Member,
    Message,
    Outcome,
    Responses,
    Versioned,
    View,
    WriteOutcome,
)

__all__ = [
    "Address",
    "Caller",
    "Campaign",
    "Channel",
    "CloseError",
    "ClosedError",
    "ConfigError",
    "Counter",
    "CutOff",
    "DecodeError",
    "DropOldest",
    "Election",
    "EncodeError",
    "EntryGuard",
    "EntryRemoved",
    "EntrySet",
    "Error",
    "ForkError",
    "Gap",
    "GapError",
    "HandlerError",
    "Health",
    "JoinError",
    "Leader",
    "Listing",
    "Lock",
    "LockGuard",
    "LockHeldError",
    "LockHolder",
    "LockLostError",
    "LockStatus",
    "Map",
    "MapGap",
    "Member",
    "Message",
    "Method",
    "NoSuchMethodError",
    "Outcome",
    "PublishError",
    "RemoteError",
    "Responses",
    "RpcError",
    "RpcTimeoutError",
    "StateLostError",
    "StoreError",
    "StoreTimeoutError",
    "Stream",
    "Subscription",
    "Topic",
    "UnacknowledgedError",
    "Versioned",
    "View",
    "WaitTimeoutError",
    "WriteOutcome",
    "close_all",
    "join",
    "method",
]
