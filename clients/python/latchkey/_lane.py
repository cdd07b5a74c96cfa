"""Combining the enqueues for one queue, by invariants 8 and 9 of docs/internals/stream.md."""

from __future__ import annotations

import collections
import os
import time
from typing import Any

from ._inbox import Inbox
from ._stream import Call, Stream

JOBS_MAX = 64
BYTES_MAX = 256 << 10  # of the jobs of a request, unless it has only one
LANES_MAX = 1024  # of a stream; beyond that, those without jobs are forgotten
WAKE_TIME = 0.005  # seconds for which a request waits at most for the callers of the last one


class _Lane:
    """Has one request in flight. The next one waits until the callers of the last have woken up, so that it also gets their
    next jobs. Otherwise the first of them would have a request to itself.
    """

    def __init__(self, stream: Stream, queue: str) -> None:
        self.waiting: collections.deque[Job] = collections.deque()
        self.sleepers: set[Job] = set()  # their callers remove them, from any thread
        self.is_busy = False  # a request is queued or in flight
        self._stream = stream
        self._queue = queue
        self._woken_by = 0.0  # a monotonic time
        self.rename()

    def expect(self, sleepers: list[Job]) -> None:
        """Takes the jobs that are about to get their outcomes."""
        self.sleepers = set(sleepers)
        self._woken_by = time.monotonic() + WAKE_TIME

    def send(self) -> None:
        """Opens a request for the waiting jobs, now or soon. A stream that has ended has passed them on."""
        if self.is_busy or not self.waiting or self._stream.error:
            return
        if self.sleepers and len(self.waiting) < JOBS_MAX and time.monotonic() < self._woken_by:
            self._stream.alarms[self._stop_waiting] = self._woken_by
        else:
            self._stream.alarms.pop(self._stop_waiting, None)
            self._stream.open(_Add(self._queue, self, self.waiting[0].inbox))

    def _stop_waiting(self) -> None:
        self.sleepers = set()
        self.send()

    def rename(self) -> None:
        """Leaves the last request's outcome under the old name, where a job's idempotency key finds it."""
        self.caller = os.urandom(16).hex()
        self.number = 0


class Job(Call):
    """An enqueue that waits for the next combined request. Its outcome is its id. queue is a JSON string."""

    key = ""  # its idempotency key, once it is sent
    _lane: _Lane | None = None

    def __init__(self, queue: str, part: str, inbox: Inbox, patience: float) -> None:
        super().__init__(part, inbox, patience)
        self._queue = queue

    def begin(self) -> None:
        self._lane = _lane_of(self.stream, self._queue)
        self._lane.waiting.append(self)
        self._lane.send()

    def note_woken(self) -> None:
        """Is called by the job's caller when that has the outcome."""
        lane = self._lane
        if lane and self in lane.sleepers and not self.is_inherited():
            lane.sleepers.discard(self)
            if not lane.sleepers and lane.waiting:
                self.stream.post(lane.send)

    def cancel(self) -> None:
        if self._lane and self.is_sent:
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
        else:
            self._lane.expect([job for job in self._jobs if not job.is_ended])
        for i, job in enumerate(self._jobs):
            if not job.is_ended:
                job.end(type(outcome)(str(outcome)) if has_failed else outcome["ids"][i])
        self._lane.is_busy = False
        self._lane.send()


def _lane_of(stream: Stream, queue: str) -> _Lane:
    if queue not in stream.lanes:
        if len(stream.lanes) >= LANES_MAX:
            stream.lanes = {name: lane for name, lane in stream.lanes.items() if lane.is_busy or lane.waiting}
        stream.lanes[queue] = _Lane(stream, queue)
    lane: _Lane = stream.lanes[queue]
    return lane
