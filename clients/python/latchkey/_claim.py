"""Waiting for a hold that has a with block."""

from __future__ import annotations

import math
import threading
import time

from ._base import BaseAgent
from ._drain import may_serve_handler
from ._endpoint import SILENCE
from ._errors import Refused, Unavailable, Uncertain, seconds
from ._futures import running_loop
from ._grant import Grant, entered
from ._inbox import TRANSIENT, Inbox, log, persist
from ._requests import Params, body, duration, integer, order, text

# The kinds of holds of the same name that a kind waits for. A read lock waits for another if a writer comes between.
_RIVALS = {
    "lock": ["lock"],
    "leadership": ["leadership"],
    "read lock": ["read lock", "write lock"],
    "write lock": ["read lock", "write lock"],
}


class Claim:
    """One call of lock, lead or the like."""

    grant: Grant  # of the latest attempt
    _grant_type = Grant
    _despite = TRANSIENT

    def __init__(
        self, agent: BaseAgent, kind: str, route: str, name: str, wait: float | None, ttl: float | None, params: Params,
        part: str = "",
    ) -> None:
        self.what = f"{kind} {name!r}"
        self.rivals = [] if wait == 0 else [f"{rival} {name!r}" for rival in _RIVALS.get(kind, ())]
        self.location = agent._link.endpoint.location
        self._agent = agent
        self._link = agent._link.with_ttl(ttl)
        self._route = route
        self._name = name
        self._wait = None if wait is None else seconds("wait", wait)
        self._params = params
        self._part = part

    async def acquire(self) -> None:
        deadline = self._deadline()
        inbox = self._agent._inbox()

        async def attempt() -> None:
            self.grant = self._new_grant(inbox, deadline)
            await self._link.exchange(self.grant)

        try:
            await persist(self.what, attempt, inbox, deadline, self._despite)
        except Uncertain as error:  # what the agent may have granted ends by itself
            raise Unavailable(f"{self.what}: {error}") from error
        self.grant.is_running = True

    def _deadline(self) -> float:
        return math.inf if self._wait is None else time.monotonic() + self._wait

    def _new_grant(self, inbox: Inbox, deadline: float) -> Grant:
        left = self._wait and max(deadline - time.monotonic(), 0.001)
        fields = order(self._route, self._name, {"wait": duration(left), **self._params}) + self._part
        if self._route == "lock" and not may_serve_handler():  # a handler may have begun since the last attempt
            fields += ',"handler":false'
        grant = self._grant_type(self._link, self.what, fields, inbox, self._agent._timeout)
        grant.patience = math.inf if left is None else left + SILENCE
        return grant

    def withdraw(self) -> None:
        """Leaves nothing held, wherever the call was interrupted."""
        if hasattr(self, "grant"):
            self.grant.withdraw()

    def enter(self) -> None:
        entered[self.grant] = threading.get_ident()

    def check_reentry(self) -> None:
        """Reports a wait for a hold whose block this thread has entered, and raises Refused if it would block their loop."""
        own = [grant for grant, thread in entered.copy().items() if thread == threading.get_ident() and grant.what in self.rivals]
        if all(grant.is_inherited() or grant.link.endpoint.location != self.location for grant in own):
            return
        if running_loop():
            raise Refused(f"{self.what} is held in this event loop, which a wait would block; use AsyncAgent")
        # A thread pool may enter a block in one thread, and leave it in another.
        log.warning("latchkey: this thread waits for %s inside its own with block; it is not reentrant", self.what)


def lock(
    self: BaseAgent, name: str, *, wait: float | None = None, owner: str | None = None, info: str | None = None,
    ttl: float | None = None,
) -> Claim:
    """Holds the lock during a with block. After wait it raises Held, or Unavailable in an outage; 0 tries once.

    Operators see the holder's host and process, or else owner, and info as a note. ttl replaces the agent's TTL, which is
    how long a hold can outlast an outage.
    """
    return Claim(self, "lock", "lock", name, wait, ttl, _holder(owner, info))


def read_lock(
    self: BaseAgent, name: str, *, wait: float | None = None, owner: str | None = None, info: str | None = None,
    ttl: float | None = None,
) -> Claim:
    """Is lock for the shared side of a read-write lock."""
    return Claim(self, "read lock", "lock", name, wait, ttl, {"mode": "read", **_holder(owner, info)})


def write_lock(
    self: BaseAgent, name: str, *, wait: float | None = None, owner: str | None = None, info: str | None = None,
    ttl: float | None = None,
) -> Claim:
    """Is lock for the exclusive side of a read-write lock."""
    return Claim(self, "write lock", "lock", name, wait, ttl, {"mode": "write", **_holder(owner, info)})


def semaphore(
    self: BaseAgent, name: str, limit: int, *, permits: int = 1, wait: float | None = None, owner: str | None = None,
    info: str | None = None, ttl: float | None = None,
) -> Claim:
    """Is lock for some of a semaphore's permits, of which there are limit. All callers must pass the same limit."""
    params = {"limit": integer("limit", limit), "permits": integer("permits", permits)}
    return Claim(self, "semaphore", "lock", name, wait, ttl, {**params, **_holder(owner, info)})


def lead(self: BaseAgent, name: str, value: object = "", *, wait: float | None = None, ttl: float | None = None) -> Claim:
    """Is lock for a leadership. As in Go, a value that is str or bytes is stored unchanged, and others as JSON."""
    return Claim(self, "leadership", "campaign", name, wait, ttl, {}, body(value.encode() if isinstance(value, str) else value))


def _holder(owner: str | None, info: str | None) -> Params:
    params = {"owner": owner, "info": info}
    for param, value in params.items():
        if value is not None:
            text(param, value)
    return params
