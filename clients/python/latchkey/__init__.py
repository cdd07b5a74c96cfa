"""Locks, elections, queues and topics through "latchkey agent". Start with Agent, or with AsyncAgent for asyncio."""

import importlib
from typing import TYPE_CHECKING

from ._agent import Agent
from ._errors import (
    Dead, Discard, Duplicate, Full, Gap, Held, LatchkeyError, Lost, NotFound, Pending, Refused, Retry, Unavailable, Uncertain,
)
from ._hold import Delivery, Hold
from ._info import JobInfo
from ._item import Message

__all__ = [
    "Agent", "Delivery", "Hold", "JobInfo", "Message",
    "AsyncAgent", "AsyncDelivery", "AsyncHold", "AsyncSubscription",
    "LatchkeyError", "Full", "Gap", "Held", "Lost", "Refused", "Unavailable", "Uncertain",
    "Dead", "Duplicate", "NotFound", "Pending",
    "Discard", "Retry",
]

if TYPE_CHECKING:
    from ._async_agent import AsyncAgent
    from ._async_hold import AsyncHold
    from ._async_subscription import AsyncSubscription
    from ._async_work import AsyncDelivery
else:
    _ASYNC_MODULES = {
        "AsyncAgent": "._async_agent",
        "AsyncDelivery": "._async_work",
        "AsyncHold": "._async_hold",
        "AsyncSubscription": "._async_subscription",
    }

    def __getattr__(name: str) -> type:
        """Loads asyncio only for programs that use it, because that is slow."""
        if name not in _ASYNC_MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(_ASYNC_MODULES[name], __name__), name)

    def __dir__() -> list[str]:
        return [*globals(), *_ASYNC_MODULES]
