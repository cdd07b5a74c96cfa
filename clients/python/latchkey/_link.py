"""The current stream of each process, which all Agents with the same settings share."""

from __future__ import annotations

import atexit
import contextlib
import sys
import threading
import time
from typing import Any, Callable

from ._endpoint import Endpoint
from ._inbox import Stopped
from ._process import Process, current_process, is_uwsgi_master
from ._stream import Call, Stream

GRACE = 2.0  # seconds that the agent gets at least for a response
CLEANUP_WAIT = 0.5  # seconds for which a caller that gives up waits for the agent

Settings = tuple[str, str, str]  # the URL, the token and the CA file

_links: dict[Settings, Link] = {}


def link_to(settings: Settings) -> Link:
    return _links.setdefault(settings, Link(settings))  # a new Link checks the CA file


class Link:
    def __init__(self, settings: Settings) -> None:
        self.endpoint = Endpoint(*settings)
        self._settings = settings
        self._streams: dict[Process, Stream] = {}

    def __reduce__(self) -> tuple[Callable[[Settings], Link], tuple[Settings]]:
        return link_to, (self._settings,)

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
        stream = self._streams.get(call.process)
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
