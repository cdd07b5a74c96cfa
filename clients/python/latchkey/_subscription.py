"""Reading a topic's Server-Sent Events."""

from __future__ import annotations

import contextlib
import json
from typing import Generator

from ._errors import Gap, Unavailable, Uncertain, from_problem
from ._hold import Message
from ._http import SILENCE, Request, Response, Transport, persist
from ._stop import Stop, Stopped

RECONNECT_PAUSE = 0.1  # seconds


class Subscription:
    """Reads from a position until stop is set. One thread at a time may use it."""

    def __init__(self, transport: Transport, request: Request, after: str | None, stop: Stop) -> None:
        self.position = after or ""  # of the last event, which may be a comment
        self._transport = transport
        self._request = request
        self._stop = stop

    def start(self) -> None:
        """Gets the first position from the agent, unless the caller has given one."""
        if self.position:
            return
        with contextlib.suppress(Stopped):
            response, self.position = self._open(self._request)
            response.close()

    def messages(self) -> Generator[Message, None, None]:
        with contextlib.suppress(Stopped):
            while True:
                response, _ = self._open(self._request._replace(headers={"Last-Event-ID": self.position}))
                with contextlib.closing(response), contextlib.suppress(Unavailable, Uncertain):
                    yield from self._read(response)
                self._stop.sleep(RECONNECT_PAUSE)

    def _open(self, request: Request) -> tuple[Response, str]:
        """Returns an open stream, and the position at which it starts."""

        def attempt() -> tuple[Response, str]:
            response = self._transport.open(request, SILENCE, self._stop)
            return response, _read_event(response)["id"]

        return persist(f"subscribe to {request.name!r}", attempt, stop=self._stop)

    def _read(self, response: Response) -> Generator[Message, None, None]:
        with self._stop.interrupting(response.socket):
            while not self._stop.is_set():
                event = _read_event(response)
                self.position = event.get("id", self.position)
                message = _message(event)
                if message:
                    yield message


def _read_event(response: Response) -> dict[str, str]:
    """Returns the fields of the next Server-Sent Event, which may be only a comment."""
    fields = {}
    while line := response.line(SILENCE).decode().rstrip("\n"):
        name, _, value = line.partition(": ")
        fields[name] = value
    return fields


def _message(event: dict[str, str]) -> Message | None:
    kind = event.get("event")
    if kind == "error":
        problem = json.loads(event["data"])
        if problem["status"] == 404:  # the next request creates the topic and finds the gap, or is refused
            raise Unavailable(problem["detail"])
        raise from_problem(problem)
    if kind == "gap":
        gap = Gap(json.loads(event["data"])["cause"])
        gap.position = event["id"]
        raise gap
    return Message(json.loads(event["data"]), event["id"]) if kind == "message" else None
