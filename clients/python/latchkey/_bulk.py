"""Adding many jobs in few requests."""

from __future__ import annotations

import collections
import datetime
import os
import time
from typing import Any, Iterable, Mapping, Sequence

from ._base import BaseAgent
from ._errors import LatchkeyError, Refused, Uncertain
from ._exchange import OUTAGE, patience
from ._inbox import persist
from ._payloads import encode, split
from ._requests import job_params, order, text
from ._stream import Call

IN_FLIGHT_MAX = 4


async def enqueue_many(
    self: BaseAgent, queue: str, values: Iterable[object], *, delay: float = 0, group: str | None = None,
    priority: int | None = None, headers: Mapping[str, str] | None = None, idempotency_key: str | None = None,
    at: datetime.datetime | None = None, attempts: float | None = None, keep_result: float | None = None,
    tenant: str | None = None, timeout: float | None = None,
) -> list[str]:
    """Is enqueue for each value, with the same options. It returns the ids in order.

    It is not atomic. An error has ids and idempotency_key, and the same call with that key adds the rest.
    """
    if isinstance(values, (str, bytes, bytearray, memoryview, Mapping)):
        raise TypeError(f"values must be a list of values, not a {type(values).__name__}; for one job, use enqueue")
    key = os.urandom(16).hex() if idempotency_key is None else idempotency_key
    text("idempotency_key", key)
    if not key:
        raise Refused("idempotency_key must not be empty")
    head = order("enqueue-many", queue, job_params(
        delay=delay, at=at, group=group, tenant=tenant, priority=priority, attempts=attempts, keep_result=keep_result,
        timeout=timeout, headers=headers,
    ))
    waiting = collections.deque(
        _Part(self, f'{head},"key":{text("idempotency_key", f"{key}:{k}")}{jobs}') for k, jobs in enumerate(split(encode(values)))
    )
    what = f"enqueue_many to {queue!r}"
    in_flight_max = IN_FLIGHT_MAX if group is None else 1
    in_flight: collections.deque[_Part] = collections.deque()
    ids: list[str] = []
    try:
        while waiting or in_flight:
            while waiting and len(in_flight) < in_flight_max:
                in_flight.append(waiting.popleft())
                in_flight[-1].send()
            ids += await in_flight[0].finish(what)
            in_flight.popleft()
    except LatchkeyError as error:
        failure = error
        if in_flight[0].doubt:
            failure = Uncertain(f"{what} may have been applied in part: {error}; repeat it with idempotency_key={key!r}")
        failure.ids = [*ids, *in_flight[0].known_ids]
        failure.idempotency_key = key
        if failure is error:
            raise
        raise failure from error
    finally:
        for part in in_flight:
            part.withdraw()
    return ids


class _Part:
    """One request, with its repetitions."""

    doubt: Uncertain | None = None  # the error of an attempt that may have been applied
    known_ids: Sequence[str] = ()  # of its leading jobs, from the errors
    _call: Call | None = None  # the attempt in flight

    def __init__(self, agent: BaseAgent, fields: str) -> None:
        self._agent = agent
        self._fields = fields

    def send(self) -> None:
        """Makes the first attempt, without waiting."""
        self._inbox = self._agent._inbox()
        self._deadline = time.monotonic() + self._agent._timeout
        self._submit()

    async def finish(self, what: str) -> list[str]:
        """Repeats it for the Agent's timeout, which does not count the wait for earlier parts."""
        self._deadline = time.monotonic() + self._agent._timeout
        ids: list[str] = (await persist(what, self._attempt, self._inbox, self._deadline, OUTAGE))["ids"]
        return ids

    def withdraw(self) -> None:
        if self._call:
            self._call.withdraw()

    def _submit(self) -> Call:
        self._call = Call(self._fields, self._inbox, patience(self._deadline))
        self._agent._link.submit(self._call)
        return self._call

    async def _attempt(self) -> Any:
        call = self._call or self._submit()
        outcome = await self._inbox.get()
        self._call = None
        call.await_idle_thread()
        if isinstance(outcome, LatchkeyError):
            self.known_ids = max(self.known_ids, outcome.ids or (), key=len)
        if isinstance(outcome, Uncertain):
            self.doubt = outcome
        if isinstance(outcome, Exception):
            raise outcome
        return outcome
