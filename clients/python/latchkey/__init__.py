"""Locks, elections, queues and topics through "latchkey agent". Start with Agent, or with AsyncAgent for asyncio."""

import importlib
from typing import TYPE_CHECKING

from ._agent import Agent
from ._barrier import Party
from ._batch import Batch, JobBatch
from ._batch_status import BatchStatus
from ._delivery import Delivery
from ._errors import (
    Broken, Dead, Discard, Duplicate, Exists, Failed, Full, Gap, Held, LatchkeyError, Limited, Lost, NotFound, Pending, Refused,
    Retry, Snooze, Unavailable, Uncertain,
)
from ._hold import Hold, Permit
from ._info import FailedAttempt, JobInfo
from ._item import Message
from ._subscription import Subscription
from ._tenants import TenantInfo, TenantLimits

__all__ = [
    "Agent", "Batch", "Delivery", "Hold", "JobBatch", "Party", "Permit", "Subscription",
    "BatchStatus", "FailedAttempt", "JobInfo", "Message", "TenantInfo", "TenantLimits",
    "AsyncAgent", "AsyncBatch", "AsyncDelivery", "AsyncHold", "AsyncJobBatch", "AsyncParty", "AsyncPermit", "AsyncSubscription",
    "LatchkeyError", "Broken", "Full", "Gap", "Held", "Limited", "Lost", "Refused", "Unavailable", "Uncertain",
    "Dead", "Duplicate", "Exists", "Failed", "NotFound", "Pending",
    "Discard", "Retry", "Snooze",
]

if TYPE_CHECKING:
    from ._async_agent import AsyncAgent
    from ._async_barrier import AsyncParty
    from ._async_batch import AsyncBatch, AsyncJobBatch
    from ._async_hold import AsyncHold, AsyncPermit
    from ._async_subscription import AsyncSubscription
    from ._async_work import AsyncDelivery
else:
    _ASYNC_MODULES = {
        "AsyncAgent": "._async_agent",
        "AsyncBatch": "._async_batch",
        "AsyncDelivery": "._async_work",
        "AsyncHold": "._async_hold",
        "AsyncJobBatch": "._async_batch",
        "AsyncParty": "._async_barrier",
        "AsyncPermit": "._async_hold",
        "AsyncSubscription": "._async_subscription",
    }

    def __getattr__(name: str) -> type:
        """Loads asyncio only for programs that use it, because that is slow."""
        if name not in _ASYNC_MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(importlib.import_module(_ASYNC_MODULES[name], __name__), name)

    def __dir__() -> list[str]:
        return [*globals(), *_ASYNC_MODULES]
