"""The current stream of each process, which all Agents with the same settings share. Each TTL has a Link of its own."""

from __future__ import annotations

import atexit
import contextlib
import math
import sys
import threading
import time
from typing import Any, Callable

from ._endpoint import Endpoint
from ._errors import SECONDS_MAX
from ._inbox import Stopped
from ._process import Process, current_process, is_uwsgi_master
from ._requests import period
from ._stream import Call, Stream

TIMEOUT = 30  # seconds; the default of an Agent
GRACE = 2.0  # seconds that the agent gets at least for a response
CLEANUP_WAIT = 0.5  # seconds for which a caller that gives up waits for the agent
TTL_MIN = 2  # seconds; the agent refuses less, and rounds more up to whole seconds

Settings = tuple[str, str, str]  # the URL, the token and the CA file

_links: dict[Settings, Link] = {}


def link_to(settings: Settings) -> Link:
    return _links.setdefault(settings, Link(settings, Endpoint(*settings)))  # a new Endpoint checks the CA file


class Link:
    def __init__(self, settings: Settings, endpoint: Endpoint) -> None:
        self.endpoint = endpoint
        self._settings = settings
        self._streams: dict[Process, Stream] = {}
        self._by_ttl: dict[str, Link] = {}

    def __reduce__(self) -> tuple[Callable[[Settings], Link], tuple[Settings]]:
        return link_to, (self._settings,)

    def with_ttl(self, ttl: float | None) -> Link:
        """Returns the link for holds with that TTL. Values that mean the same TTL share it."""
        name = period("ttl", ttl)
        if ttl is None or name is None:
            return self
        if ttl >= TTL_MIN:
            name = f"{math.ceil(min(ttl, SECONDS_MAX))}s"
        return self._by_ttl.get(name) or self._by_ttl.setdefault(name, Link(self._settings, self.endpoint.with_ttl(name)))

    async def exchange(self, call: Call) -> Any:
        """Returns the first item of the call's inbox, or raises it. A caller that gives up withdraws the call."""
        try:
            self.submit(call)
            outcome = await call.inbox.get()
        except BaseException as error:
            call.withdraw()
            if not isinstance(error, GeneratorExit):
                await linger(call)
            raise
        call.await_idle_thread()
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def submit(self, call: Call) -> None:
        if sys.is_finalizing():
            self._serve_here(call, RuntimeError("the interpreter is shutting down"))
            return
        stream = call.home if call.home and not call.home.error else self._streams.get(call.process)
        if stream:
            stream.submit(call)
            return
        try:
            threading.Thread(target=self._serve, args=(call,), name="latchkey stream", daemon=True).start()
        except RuntimeError as error:  # the limit on threads, or an atexit function in Python 3.12
            self._serve_here(call, error)

    def _serve(self, call: Call) -> None:
        """The thread registers its own stream, so a caller that is interrupted leaves no stream without a thread."""
        new = Stream(self.endpoint, self.submit, self._forget)
        stream = self._streams.setdefault(call.process, new)
        stream.submit(call)
        if stream is new:
            if is_uwsgi_master():
                stream.is_retired = True
                stream.brief_thread = threading.current_thread()
            stream.run()

    def _serve_here(self, call: Call, why: RuntimeError) -> None:
        """Gives a call a stream of its own in the calling thread, because there is no other."""
        if not call.is_brief:
            call.end(why)
            return
        stream = Stream(self.endpoint, self.submit, self._forget)
        stream.is_retired = True
        stream.submit(call)
        stream.run()

    def _forget(self, stream: Stream) -> None:
        process = current_process()
        if self._streams.get(process) is stream:
            del self._streams[process]


async def linger(call: Call) -> None:
    """Waits briefly for the end of a call, so that a caller which tries again at once meets no remains of it."""
    with contextlib.suppress(Stopped):
        while not call.is_ended and not call.is_inherited() and await call.inbox.get(CLEANUP_WAIT) is not None:
            pass


@atexit.register
def _await_unfinished() -> None:
    """Lets releases reach the agent. Otherwise the next holder would wait for the promised time."""
    for _ in range(round(GRACE / 0.01)):
        if not current_process().unfinished:
            return
        time.sleep(0.01)
