"""What a handler holds."""

from __future__ import annotations

import datetime
from typing import Any, Awaitable, Literal, Mapping

from ._batch_status import BatchStatus, parse_status
from ._errors import Refused, Unavailable, Uncertain, seconds
from ._handout import Handout
from ._hold import Holding, ThreadHolding
from ._hold_requests import Request
from ._inbox import blocking
from ._item import Item
from ._requests import body, duration, identifier, job_params, order, query, stored_json, timestamp
from ._window import Notice

RESULT_BYTES_MAX = 1 << 20
PROGRESS_BYTES_MAX = 4096


class BaseDelivery(Item, Holding):
    _grant: Handout

    def __init__(self, handout: Handout, item: Notice) -> None:
        super().__init__(item)
        self.attempt: int = handout.attempt
        """Counts from 1."""
        self.last_error: str | None = item.get("last_error")
        self.batch: BatchStatus | None = parse_status(item["batch"]) if "batch" in item else None
        """The batch that has ended. Only a follow-up has it."""
        self._grant = handout

    def set_result(self, value: object) -> None:
        """Sets the job's result, as JSON of at most 1 MiB. It is stored with the completion, if the job has keep_result."""
        self._check_unless_collected()
        if not self._grant.is_job:
            raise Refused("a message has no result; only a job has one")
        self._grant.result = stored_json("result", value, RESULT_BYTES_MAX)

    def set_progress(self, value: object) -> None:
        """Sets what get and watch show as the job's progress, as JSON of at most 4 KiB. It does not wait."""
        self._check_unless_collected()
        if not self._grant.is_job:
            raise Refused("a message has no progress; only a job has it")
        self._grant.set_progress(stored_json("progress", value, PROGRESS_BYTES_MAX))

    def fail(self, error: Exception) -> None:
        """Ends this job as if the handler had raised error, once the handler has ended. The other jobs of the call go on."""
        if not isinstance(error, Exception):
            raise TypeError(f"error={error!r} must be an exception, such as Discard('why')")
        self._check_handler_runs()
        self._grant.own_error = error

    def repeat(self, *, delay: float | None = None, at: datetime.datetime | None = None, key: str | None = None) -> None:
        """Adds a copy of the job with its completion, which is due after delay or at a time. A second call replaces the first.

        If the handler raises, or the job is canceled or replaced, there is no copy. The copy has a new id, and the job's value
        and options, except until. key gives the copy another unique key. A job with until="start" needs it, or becomes a dead
        letter. If another job has the copy's key, that job continues the series instead. The job's data and its result may
        have 1 MiB together.
        """
        self._check_unless_collected()
        if not self._grant.is_job:
            raise Refused("a message cannot be repeated; enqueue a job instead")
        if self.batch:
            raise Refused("a follow-up cannot be repeated; enqueue a job instead")
        if (delay is None) == (at is None):
            raise TypeError("repeat needs either delay= or at=")
        if key == "":
            raise ValueError("key must not be empty")
        params = {
            "delay": None if delay is None else duration(seconds("delay", delay)),
            "at": timestamp(at),
            "key": identifier("key", key),
        }
        query(params)  # so that the handler gets any error at its own call
        self._grant.repeat = params

    def _check_unless_collected(self) -> None:
        """Accepts a lost job of work_many, because an exception would keep the handler from its other jobs."""
        if self._grant.is_collected:
            self._check_handler_runs()
        else:
            self.check()

    def _check_handler_runs(self) -> None:
        if self._grant.verdict or self._grant.is_inherited():
            self.check()


def enqueue(
    self: BaseDelivery, queue: str, value: object, *, delay: float = 0, group: str | None = None, priority: int | None = None,
    max_length: int | None = None, headers: Mapping[str, str] | None = None, at: datetime.datetime | None = None,
    key: str | None = None, until: Literal["done", "start"] | None = None, replace: bool = False, attempts: float | None = None,
    keep_result: float | None = None, tenant: str | None = None, timeout: float | None = None,
) -> Awaitable[str]:
    """Is Agent.enqueue for a job that exists only if this job's completion is stored. It returns the new job's id.

    With AsyncAgent it starts at the call. The completion waits for it, and an error that is not awaited fails the attempt.
    """
    self.check()
    if not self._grant.is_job:
        raise Refused("a message has no transaction; only a job has one, so use agent.enqueue with an idempotency_key")
    params = job_params(
        delay=delay, at=at, group=group, tenant=tenant, priority=priority, attempts=attempts, keep_result=keep_result,
        timeout=timeout, headers=headers, key=key, until=until, replace=replace, max_length=max_length,
    )
    fields = order("enqueue", queue, {"job": self._grant.receipt, **params}) + body(value)
    return self._grant.requests.start(Request([fields], self._inbox, despite=(Unavailable,), field="id"))


async def progress(self: BaseDelivery) -> Any:
    """Returns the last value of set_progress, also that of an earlier attempt, or None."""
    self.check()
    if not self._grant.is_job:
        raise Refused("a message has no progress; only a job has it")
    fields = order("last-progress", self._grant.receipt, {})
    request = Request([fields], self._inbox, despite=(Unavailable, Uncertain), field="progress")
    request.is_heeded = True  # a read that is canceled does not fail the attempt
    return await self._grant.requests.start(request)


class Delivery(BaseDelivery, ThreadHolding):
    """A job, a follow-up or a group's message, which is held while its handler runs."""

    enqueue = blocking(enqueue)
    progress = blocking(progress)
