"""What a caller of Agent holds."""

from __future__ import annotations

import datetime
import json
import threading
import weakref
from types import TracebackType
from typing import Callable

from ._cached import cached
from ._claim import Claim
from ._errors import LatchkeyError, Lost, Refused, seconds
from ._grant import Grant
from ._inbox import log, run
from ._item import Item
from ._requests import duration, identifier, query, timestamp
from ._window import Notice
from ._worker import Handout

RESULT_BYTES_MAX = 1 << 20
ESCAPE_GROWTH = 5  # bytes that Go's JSON adds for each <, > and &


class Holding:
    """Something that is held."""

    _grant: Grant

    def check(self) -> None:
        """Raises Lost unless it is still held. Call it before each side effect, without await.

        After the process was paused, it blocks for at most 2 s, until the hold is confirmed or lost.
        """
        self._grant.check()


class _ThreadEvents(Holding):
    @cached
    def lost(self) -> threading.Event:
        """Set when the hold is lost or released, or the agent is silent, before another caller can have it."""
        return self._event(self._grant.is_over)

    @cached
    def stopping(self) -> threading.Event:
        """Set when the hold will end soon: the agent is stopping, or the leader was asked to step down."""
        return self._event(self._grant.is_stopping)

    def _event(self, condition: Callable[[], bool]) -> threading.Event:
        event = threading.Event()
        self._grant.observe(lambda: event.set() if condition() and not event.is_set() else None)
        return event


class Hold(_ThreadEvents):
    """A lock or leadership. It has at most one with block, and leaving that releases it.

    Call Agent.lock or Agent.lead for each block. Entering a Hold a second time raises Refused, or Lost if it has ended.
    """

    def __init__(self, claim: Claim) -> None:
        self.token: int = claim.grant.token
        """The fencing token, which is larger than that of every earlier holder."""
        self._claim = claim
        self._grant = claim.grant
        self._entry = threading.Lock()  # taken by the first with block, and never released
        self._exit = threading.Lock()  # the same for the first release
        weakref.finalize(self, _report_dropped, self._grant).atexit = False

    def release(self) -> None:
        """Returns once the release is stored. It raises Lost if the hold ended early. A second call does nothing."""
        try:
            if self._exit.acquire(blocking=False) and not self._grant.is_inherited():
                self._grant.release()
                run(self._grant.released())
        except BaseException:
            self._claim.withdraw()
            raise

    def __enter__(self) -> Hold:
        if not self._entry.acquire(blocking=False):  # it must not release, even after a loss: the first block may still run
            self.check()
            raise Refused(f"{self._grant.what} is already in a with block, and a Hold can be entered only once; "
                          "call agent.lock or agent.lead for each block")
        try:
            self.check()
            self._claim.enter()
            return self
        except BaseException:
            self.release()
            raise

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        try:
            self.release()
        except LatchkeyError as failure:
            report_release(failure, error)
        except BaseException:
            self._claim.withdraw()
            raise


def report_release(failure: LatchkeyError, error: BaseException | None) -> None:
    """Raises the failure of a block's release, unless the block has its own exception."""
    if error is None:
        raise failure
    if not isinstance(error, Lost):
        log.warning("latchkey: %s", failure)


def _report_dropped(grant: Grant) -> None:
    """Does not release the hold, because a program may rely on it without a reference."""
    if not grant.is_inherited() and not grant.is_over():
        log.warning("latchkey: %s was dropped without a release, and stays held until this process exits; "
                    "use a with block, and with asyncio use AsyncAgent", grant.what)


class BaseDelivery(Item, Holding):
    _grant: Handout

    def __init__(self, handout: Handout, item: Notice) -> None:
        super().__init__(item)
        self.attempt: int = handout.attempt
        """Counts from 1."""
        self.last_error: str | None = item.get("last_error")
        self._grant = handout

    def set_result(self, value: object) -> None:
        """Sets the job's result, as JSON of at most 1 MiB. It is stored with the completion, if the job has keep_result."""
        self.check()
        if not self._grant.is_job:
            raise Refused("a message has no result; only a job has one")
        result = json.dumps(value, allow_nan=False, separators=(",", ":"), ensure_ascii=False)
        encoded = result.encode(errors="backslashreplace")  # which writes a surrogate as JSON does
        size = len(encoded) + ESCAPE_GROWTH * sum(map(encoded.count, b"<>&"))
        if size > RESULT_BYTES_MAX:
            raise ValueError(f"the result has {size} bytes as stored; the limit is {RESULT_BYTES_MAX}")
        self._grant.result = encoded.decode()

    def repeat(self, *, delay: float | None = None, at: datetime.datetime | None = None, key: str | None = None) -> None:
        """Adds a copy of the job with its completion, which is due after delay or at a time. A second call replaces the first.

        If the handler raises, or the job is canceled or replaced, there is no copy. The copy has a new id, and the job's value
        and options, except until. key gives the copy another unique key. A job with until="start" needs it, or becomes a dead
        letter. If another job has the copy's key, that job continues the series instead. The job's data and its result may
        have 1 MiB together.
        """
        self.check()
        if not self._grant.is_job:
            raise Refused("a message cannot be repeated; enqueue a job instead")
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


class Delivery(BaseDelivery, _ThreadEvents):
    """A job or a group's message, which is held while its handler runs."""
