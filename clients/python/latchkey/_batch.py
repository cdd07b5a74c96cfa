"""Creating a batch, adding its jobs, and choosing its follow-up."""

from __future__ import annotations

import datetime
import time
from typing import Any, Awaitable, Callable, Iterable, Mapping, TypeVar

from ._base import BaseAgent
from ._claim import Claim
from ._delivery import BaseDelivery
from ._exchange import OUTAGE, patience
from ._grant import Grant
from ._hold import Block, Holding
from ._hold_requests import Request
from ._inbox import Inbox, blocking
from ._payloads import encode, split
from ._requests import Params, flag, job_params, order, period, required, text, to_json
from ._verdict import RELEASE, SEAL

D = TypeVar("D", bound=BaseDelivery)

FOLLOW_UP: Params = {"follow-up": "true"}


def batch(
    self: BaseAgent, set: str, id: str, data: object = None, *, allow_retry: bool = False, keep: float | None = None,
    seal_timeout: float | None = None, job: BaseDelivery | None = None, ttl: float | None = None,
) -> Claim:
    """Creates a batch, which a with block fills and the block's end seals. data is the value of its follow-up, as JSON.

    After an exception the batch stays unsealed, and the same call adds the rest. A taken id raises Exists. In a handler,
    pass its job or message as job, so that a second attempt continues the batch.
    """
    origin = None if job is None else _grant_of(job)
    params = {
        "id": required("id", id),
        "allow-retry": flag("allow_retry", allow_retry),
        "keep": period("keep", keep),
        "seal-timeout": period("seal_timeout", seal_timeout),
        "job": origin.receipt if origin else None,
    }
    claim = _BatchClaim(self, f"batch {id!r} of set", "batch", set, None, ttl, params, ',"data":' + to_json(to_json(data)))
    claim.origin = origin
    claim.follows_origin = ttl is None
    return claim


class _BatchGrant(Grant):
    id: str
    _unheeded: Exception | None = None  # the error of an add that has prevented the seal

    def note_exit(self, error: BaseException | None) -> None:
        self._parting = SEAL if error is None else RELEASE

    def _part(self) -> None:
        if self._parting is SEAL:
            self.requests.close(self._seal_unless)
        else:
            super()._part()

    def _seal_unless(self, error: Exception | None) -> None:
        self._unheeded = error
        self.finish(RELEASE if error else SEAL)

    async def released(self) -> None:
        try:
            await super().released()
        finally:
            if self._unheeded and self.is_ended:
                raise self._unheeded


class _BatchClaim(Claim):
    """Unlike the other claims it is no wait, and lasts for the Agent's timeout."""

    origin: Grant | None = None  # the job or message whose handler creates the batch
    follows_origin = False  # it takes the origin's stream, which leads to the agent that knows the receipt
    _grant_type = _BatchGrant
    _despite = OUTAGE

    def _deadline(self) -> float:
        return time.monotonic() + self._agent._timeout

    def _new_grant(self, inbox: Inbox, deadline: float) -> Grant:
        grant = super()._new_grant(inbox, deadline)
        assert isinstance(grant, _BatchGrant)
        grant.id = str(self._params["id"])
        grant.patience = patience(deadline)
        grant.origin = self.origin
        if self.origin:
            self.origin.check()
            grant.home = self.origin.stream if self.follows_origin else None
        return grant


class Filler(Holding):
    """Adds jobs to a batch, by the receipt of the batch's hold or of one of its jobs."""

    _set: str | None = None  # needed with a job's receipt


def add(
    self: Filler, queue: str, key: str, value: object, *, delay: float = 0, group: str | None = None,
    priority: int | None = None, headers: Mapping[str, str] | None = None, at: datetime.datetime | None = None,
    attempts: float | None = None, tenant: str | None = None, timeout: float | None = None,
) -> Awaitable[None]:
    """Adds a job, unless the batch has had one with this queue and key. The options are those of enqueue."""
    return add_all(
        self, queue, [(key, value)], delay=delay, group=group, priority=priority, headers=headers, at=at, attempts=attempts,
        tenant=tenant, timeout=timeout,
    )


def add_all(
    self: Filler, queue: str, jobs: Mapping[str, object] | Iterable[tuple[str, object]], *, delay: float = 0,
    group: str | None = None, priority: int | None = None, headers: Mapping[str, str] | None = None,
    at: datetime.datetime | None = None, attempts: float | None = None, tenant: str | None = None, timeout: float | None = None,
) -> Awaitable[None]:
    """Is add for each key and value, in few requests."""
    self.check()
    params = job_params(
        delay=delay, at=at, group=group, tenant=tenant, priority=priority, attempts=attempts, timeout=timeout, headers=headers,
    )
    head = order("batch-add", queue, {"batch": self._grant.receipt, "set": self._set, **params})
    pairs = _pairs(jobs)
    keys = [text("key", required("key", key)) for key, _ in pairs]
    payloads = encode(value for _, value in pairs)
    parts = split((size + len(key), f'"key":{key},{fields}') for key, (size, fields) in zip(keys, payloads))
    request = Request([head + part for part in parts], self._inbox, despite=OUTAGE, is_ordered=group is not None)
    return self._grant.requests.start(request)


def _pairs(jobs: Mapping[str, object] | Iterable[tuple[str, object]]) -> list[tuple[str, object]]:
    """Refuses other items, because a str or dict of two would pass for a key and a value."""
    pairs: list[Any] = list(jobs.items() if isinstance(jobs, Mapping) else jobs)
    for pair in pairs:
        if not isinstance(pair, (tuple, list)) or len(pair) != 2:
            raise TypeError(f"jobs must be a dict, or pairs of a key and a value, but it has {pair!r}")
    return pairs


class BaseBatch(Filler):
    _grant: _BatchGrant

    @property
    def id(self) -> str:
        return self._grant.id


class Batch(BaseBatch, Block):
    """A batch that is being filled. The end of its with block seals it, and release leaves it unsealed."""

    add = blocking(add)
    add_all = blocking(add_all)


class BaseJobBatch(Filler):
    def __init__(self, set: str, job: BaseDelivery) -> None:
        text("set", set)
        self._set = set
        self._grant = _grant_of(job)
        self._inbox = job._inbox


class JobBatch(BaseJobBatch):
    """The batch of a running job."""

    add = blocking(add)
    add_all = blocking(add_all)


def by_outcome(on_success: Callable[[D], object], on_failure: Callable[[D], object]) -> Callable[[D], object]:
    """Returns the handler for a set's follow-ups."""

    def handler(job: D) -> object:
        assert job.batch
        return on_failure(job) if job.batch.error else on_success(job)

    return handler


def _grant_of(job: BaseDelivery) -> Grant:
    if not isinstance(job, BaseDelivery):
        raise TypeError(f"job={job!r} must be what a handler has received")
    return job._grant
