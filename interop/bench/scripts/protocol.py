"""How the benchmark and its scripts communicate. node.mjs does the same.

    SCRIPT LIBRARY URL TASK CONCURRENCY

The task "work" runs handlers. The tasks "enqueue", "bulk" and "lock" run callers, and read lines "FROM TO PAUSE_MS" from the
standard input. For each line, the callers divide the operations with the ids FROM to TO-1, and pause after each.

A script writes the record "ID BEGAN ENDED" to file descriptor 3 for each job that it has handled, each bulk call that has
returned, and each lock that it has released. The times are microseconds of the machine's monotonic clock. After an error, a
script ends.
"""

from __future__ import annotations

import collections
import os
import threading
import time
from typing import Any, Sized

NAME = "bench"
Payload = dict[str, Any]

_PADDING = 256 - len('{"id":,"sent":,"padding":""}')
_BULK_JOBS = 1000
_RECORDS_FD = 3
_FLUSH_SECONDS = 0.1
_RECORDS_PER_WRITE = 64  # several processes share the pipe, where a write of up to 4,096 bytes is atomic

_records: collections.deque[str] = collections.deque()


def now() -> int:
    return time.monotonic_ns() // 1000


def parse_command(line: str, callers: int) -> tuple[list[range], float]:
    """Returns the ids of each caller, and the pause in seconds."""
    start, stop, pause_ms = map(int, line.split())
    return [range(start + caller, stop, callers) for caller in range(callers)], pause_ms / 1000


def new_payload(number: int) -> Payload:
    """Returns a value that has 256 bytes as compact JSON."""
    sent = now()
    return {"id": number, "sent": sent, "padding": "x" * (_PADDING - len(f"{number}{sent}"))}


def new_payloads(call: int) -> list[Payload]:
    """Returns the values of a bulk call."""
    return [new_payload(number) for number in range(call * _BULK_JOBS, (call + 1) * _BULK_JOBS)]


def record_bulk(call: int, began: int, added: Sized) -> None:
    """Records a bulk call, which must have returned something for each job."""
    if len(added) != _BULK_JOBS:
        raise RuntimeError(f"call {call} has added {len(added)} of {_BULK_JOBS} jobs")
    record(call, began)


def handle(payload: Payload) -> None:
    record(payload["id"], payload["sent"])


def record(number: int, began: int) -> None:
    """Records an operation that ends now. The write comes later, so that a handler makes no system call."""
    _records.append(f"{number} {began} {now()}\n")


def start_reporting() -> None:
    """Writes the records of this process, and of the children that it will fork."""
    _start_writer()
    os.register_at_fork(after_in_child=_start_writer)


def _start_writer() -> None:
    threading.Thread(target=_write_records, daemon=True).start()


def _write_records() -> None:
    while True:
        time.sleep(_FLUSH_SECONDS)
        waiting = [_records.popleft() for _ in range(len(_records))]
        for start in range(0, len(waiting), _RECORDS_PER_WRITE):
            os.write(_RECORDS_FD, "".join(waiting[start:start + _RECORDS_PER_WRITE]).encode())
