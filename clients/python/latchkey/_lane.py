"""Combining the enqueues for one queue, by invariants 8 and 9 of docs/internals/stream.md."""

from __future__ import annotations

import collections
import os
from typing import Any

from ._inbox import Inbox
from ._stream import Call, Stream

JOBS_MAX = 64
BYTES_MAX = 256 << 10  # of the jobs of a request, unless it has only one
LANES_MAX = 1024  # of a stream; beyond that, those without jobs are forgotten


class _Lane:
    def __init__(self) -> None:
        self.waiting: collections.deque[Job] = collections.deque()
        self.is_busy = False  # a request is queued or in flight
        self.rename()

    def rename(self) -> None:
        """Leaves the last request's outcome under the old name, where a job's idempotency key finds it."""
        self.caller = os.urandom(16).hex()
        self.number = 0


class Job(Call):
    """An enqueue that waits for the next combined request. Its outcome is its id. queue is a JSON string."""

    key = ""  # its idempotency key, once it is sent

    def __init__(self, queue: str, part: str, inbox: Inbox, patience: float) -> None:
        super().__init__(part, inbox, patience)
        self._queue = queue

    def begin(self) -> None:
        self._lane = _lane_of(self.stream, self._queue)
        self._lane.waiting.append(self)
        if not self._lane.is_busy:
            self.stream.open(_Add(self._queue, self._lane, self.inbox))

    def cancel(self) -> None:
        if self.is_sent:
            self._lane.rename()
        else:
            super().cancel()


class _Add(Call):
    """A combined request. It takes its jobs when it is written."""

    def __init__(self, queue: str, lane: _Lane, inbox: Inbox) -> None:
        super().__init__("", inbox)
        self.is_sent = True  # so that it never moves to another stream; its jobs do
        self._queue = queue
        self._lane = lane
        self._jobs: list[Job] = []
        lane.is_busy = True

    def take_fields(self) -> str:
        lane = self._lane
        size = 0
        while lane.waiting and len(self._jobs) < JOBS_MAX and (not size or size + len(lane.waiting[0].fields) <= BYTES_MAX):
            job = lane.waiting.popleft()
            if not job.is_ended:
                job.is_sent = True
                job.key = f"latchkey:{lane.caller}:{lane.number + 1}:{len(self._jobs)}"
                self._jobs.append(job)
                size += len(job.fields)
        if not self._jobs:
            self.end({"ids": []})
            return ""
        lane.number += 1
        self.expiry = max([job.expiry for job in self._jobs])
        jobs = "},{".join([job.fields[1:] for job in self._jobs])
        return f'"do":"add","name":{self._queue},"caller":"{lane.caller}","number":{lane.number},"jobs":[{{{jobs}}}]'

    def break_off(self, error: Exception) -> None:
        """The stream tells each job."""

    def report(self, outcome: Any) -> None:
        has_failed = isinstance(outcome, Exception)
        if has_failed:
            self._lane.rename()
        for i, job in enumerate(self._jobs):
            if not job.is_ended:
                job.end(type(outcome)(str(outcome)) if has_failed else outcome["ids"][i])
        self._lane.is_busy = False
        if self._lane.waiting:
            self.stream.open(_Add(self._queue, self._lane, self.inbox))


def _lane_of(stream: Stream, queue: str) -> _Lane:
    if queue not in stream.lanes:
        if len(stream.lanes) >= LANES_MAX:
            stream.lanes = {name: lane for name, lane in stream.lanes.items() if lane.is_busy}
        stream.lanes[queue] = _Lane()
    lane: _Lane = stream.lanes[queue]
    return lane
