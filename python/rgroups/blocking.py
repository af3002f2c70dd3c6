"""The API of `rgroups` for threads and greenlets.

::

    with rgroups.blocking.join("shop", store_client=True) as channel:
        with channel.lock("migrate").acquire():
            migrate()

Every object may be used from any thread. Ctrl-C interrupts every wait, and cancels its operation.
"""

from ._blocking.channel import Channel, join
from ._blocking.counter import Counter
from ._blocking.election import Campaign, Election
from ._blocking.lock import Lock, LockGuard
from ._blocking.map import EntryGuard, Map
from ._blocking.stream import Stream
from ._blocking.subscription import Subscription
from ._blocking.topic import Topic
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
