"""Reading a batch, and waiting for its end."""

from __future__ import annotations

import dataclasses
import datetime
from typing import Any

from ._base import BaseAgent
from ._errors import Failed, Pending
from ._exchange import read, read_until
from ._info import parse_time
from ._requests import order, required


@dataclasses.dataclass(frozen=True)
class BatchStatus:
    """A batch. pending, succeeded and failed count its jobs."""

    id: str
    pending: int
    succeeded: int
    failed: int
    sealed: bool
    canceled: bool
    abandoned: bool
    retryable: bool
    started: datetime.datetime
    ended: datetime.datetime | None = None
    error: str | None = None
    """Why it has ended without success."""


async def batch_status(self: BaseAgent, set: str, id: str) -> BatchStatus:
    """Returns a batch's status, or raises NotFound."""
    fields = order("batch-status", set, {"id": required("id", id)})
    return parse_status(await read(self, f"get a batch of {set!r}", fields))


async def wait_batch(self: BaseAgent, set: str, id: str, *, timeout: float | None = None) -> BatchStatus:
    """Waits for a batch's success, through any outage. It raises Failed or NotFound, or Pending after timeout."""
    what = f"wait for a batch of {set!r}"
    found = await read_until(self, what, "batch-status", set, required("id", id), timeout, lambda fields: "ended" in fields)
    status = parse_status(found)
    if not status.ended:
        raise Pending(f"batch {id!r} of set {set!r} has not ended within timeout={timeout}")
    if status.error:
        failure = Failed(f"batch {id!r} of set {set!r}: {status.error}")
        failure.status = status
        raise failure
    return status


def parse_status(fields: dict[str, Any]) -> BatchStatus:
    return BatchStatus(
        id=fields["id"],
        pending=fields["pending"],
        succeeded=fields["succeeded"],
        failed=fields["failed"],
        sealed=fields["sealed"],
        canceled=fields["canceled"],
        abandoned=fields["abandoned"],
        retryable=fields["retryable"],
        started=parse_time(fields["started"]),
        ended=parse_time(fields["ended"]) if "ended" in fields else None,
        error=fields.get("error"),
    )
