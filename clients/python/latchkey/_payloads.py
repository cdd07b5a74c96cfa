"""Encoding the values of many jobs, and splitting them into requests."""

from __future__ import annotations

import base64
from typing import Iterable, Iterator

from ._errors import Refused
from ._requests import to_json

JOBS_MAX = 2048  # of a request
BYTES_MAX = 1 << 20  # of a request's payloads

Payload = tuple[int, str]  # what a job counts against BYTES_MAX, and its fields


def encode(values: Iterable[object]) -> Iterator[Payload]:
    """Encodes each value as body does. It is the inner loop of a bulk call."""
    for index, value in enumerate(values):
        if isinstance(value, (bytes, bytearray, memoryview)):
            raw = bytes(value)
            size = len(raw)
            fields = f'"data_base64":"{base64.b64encode(raw).decode()}"'
        else:
            data = to_json(value)
            size = len(data)
            fields = '"data":' + to_json(data)
        if size > BYTES_MAX:
            raise Refused(f"value {index} has {size} bytes; the limit is {BYTES_MAX}, and nothing was added")
        yield size, fields


def split(payloads: Iterable[Payload]) -> list[str]:
    """Returns the field jobs of each request. The same payloads give the same requests, so an idempotency key fits again."""
    requests = []
    jobs: list[str] = []
    total = 0
    for size, fields in payloads:
        if jobs and (len(jobs) == JOBS_MAX or total + size > BYTES_MAX):
            requests.append(_join(jobs))
            jobs = []
            total = 0
        jobs.append(fields)
        total += size
    if jobs:
        requests.append(_join(jobs))
    return requests


def _join(jobs: list[str]) -> str:
    return ',"jobs":[{' + "},{".join(jobs) + "}]"
