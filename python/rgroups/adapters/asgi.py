"""Leaves the cluster when an ASGI server stops.

uvicorn ends its process with the signal that has stopped it, which skips ``atexit``. Without one of
these handlers, the other members would treat an adapter's member as crashed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from .. import close_all

__all__ = ["lifespan", "shutdown"]


async def shutdown() -> None:
    """Closes all channels of this process, like `rgroups.close_all`, while the event loop runs."""
    await asyncio.to_thread(close_all)


async def lifespan(
    scope: object, receive: Callable[[], Awaitable[Any]], send: Callable[[Any], Awaitable[None]]
) -> None:
    """An ASGI application for the lifespan protocol, which calls `shutdown`."""
    await receive()
    await send({"type": "lifespan.startup.complete"})
    await receive()
    await shutdown()
    await send({"type": "lifespan.shutdown.complete"})
