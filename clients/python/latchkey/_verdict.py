"""The orders that end a hold."""

from __future__ import annotations

import traceback
from typing import Iterator, NamedTuple

from ._errors import Discard, Limited, Retry, Snooze
from ._requests import duration, query, text

TRACEBACK_MAX = 3072  # characters of a traceback's end that are sent; the agent keeps 4 KiB of it and the message together
REASON_MAX = 4096
ENTRY_MAX = 500  # characters of one entry of a traceback, so that a long message does not displace the failing line
CAUSES_MAX = 100  # a chain of causes can be a cycle


class Verdict(NamedTuple):
    route: str
    part: str = ""  # the query and the body


RELEASE = Verdict("release")
COMPLETE = Verdict("complete")
SEAL = Verdict("seal")
LEAVE = Verdict("leave")


def failure(reason: str) -> Verdict:
    return Verdict("fail", _field("data", reason[:REASON_MAX]))


def causes_of(error: BaseException) -> Iterator[BaseException]:
    """Yields an error and those that it was raised from, up to a Discard or Retry, which is the handler's own choice."""
    cause: BaseException | None = error
    for _ in range(CAUSES_MAX):
        if cause is None or isinstance(cause, (Discard, Retry)):
            return
        yield cause
        cause = cause.__cause__


def snooze_by(error: BaseException) -> Verdict | None:
    """Returns the verdict for an error that is, or was raised from, a Snooze or Limited. The outermost request counts."""
    for cause in causes_of(error):
        if isinstance(cause, Snooze):
            return Verdict("snooze", query({"delay": duration(cause.after)}))
        if isinstance(cause, Limited) and cause._snooze is not None:
            return Verdict("snooze", query({"delay": duration(cause._snooze)}))
    return None


def failure_by(error: BaseException) -> Verdict:
    part = failure(repr(error)).part
    if isinstance(error, Discard):
        part += query({"dead": "true"})
    elif isinstance(error, Retry):
        part += query({"delay": duration(error.after)})
    has_cause = error.__cause__ is not None or error.__context__ is not None and not error.__suppress_context__
    if has_cause or not isinstance(error, (Discard, Retry)):
        entries = traceback.format_exception(type(error), error, error.__traceback__)
        shortened = "".join([entry if len(entry) <= ENTRY_MAX else entry[:ENTRY_MAX] + "...\n" for entry in entries])
        part += _field("traceback", shortened[-TRACEBACK_MAX:])
    return Verdict("fail", part)


def _field(name: str, message: str) -> str:
    return f',"{name}":{text(name, message.encode(errors="replace").decode())}'
