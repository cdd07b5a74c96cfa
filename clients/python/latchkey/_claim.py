"""Waiting for a lock or leadership."""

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
from ._inbox import TRANSIENT, log, persist
from ._requests import Params, body, duration, order, text


class Claim:
    """One call of lock or lead."""

    grant: Grant  # of the latest attempt

    def __init__(self, agent: BaseAgent, route: str, name: str, wait: float | None, params: Params, part: str) -> None:
        self.what = f"{'lock' if route == 'lock' else 'leadership'} {name!r}"
        self.waits = wait != 0
        self.location = agent._link.endpoint.location
        self._agent = agent
        self._route = route
        self._name = name
        self._wait = wait
        self._params = params
        self._part = part

    @staticmethod
    def lock(agent: BaseAgent, name: str, wait: float | None, owner: str | None, info: str | None) -> Claim:
        params = {"owner": owner, "info": info}
        for param, value in params.items():
            if value is not None:
                text(param, value)
        return Claim(agent, "lock", name, wait, params, "")

    @staticmethod
    def lead(agent: BaseAgent, name: str, value: object, wait: float | None) -> Claim:
        return Claim(agent, "campaign", name, wait, {}, body(value.encode() if isinstance(value, str) else value))

    async def acquire(self) -> None:
        agent = self._agent
        deadline = math.inf if self._wait is None else time.monotonic() + seconds("wait", self._wait)
        inbox = agent._inbox()

        async def attempt() -> None:
            left = self._wait and max(deadline - time.monotonic(), 0.001)
            fields = order(self._route, self._name, {"wait": duration(left), **self._params}) + self._part
            if self._route == "lock" and not may_serve_handler():  # a handler may have begun since the last attempt
                fields += ',"handler":false'
            self.grant = Grant(agent._link, self.what, fields, inbox)
            self.grant.patience = math.inf if left is None else left + SILENCE
            await agent._link.exchange(self.grant)

        try:
            await persist(self.what, attempt, inbox, deadline, TRANSIENT)
        except Uncertain as error:  # what the agent may have granted ends by itself
            raise Unavailable(f"{self.what}: {error}") from error
        self.grant.is_running = True

    def withdraw(self) -> None:
        """Leaves nothing held, wherever the call was interrupted."""
        if hasattr(self, "grant"):
            self.grant.withdraw()

    def enter(self) -> None:
        entered[self.grant] = threading.get_ident()

    def check_reentry(self) -> None:
        """Reports a wait for a hold whose block this thread has entered, and raises Refused if the wait cannot succeed."""
        own = [grant for grant, thread in entered.copy().items() if thread == threading.get_ident() and grant.what == self.what]
        if not self.waits or all(grant.is_inherited() or grant.link.endpoint.location != self.location for grant in own):
            return
        if running_loop():
            raise Refused(f"{self.what} is held in this event loop, which a wait would block; use AsyncAgent")
        # A thread pool may enter a block in one thread, and leave it in another.
        log.warning("latchkey: this thread waits for %s inside its own with block; it is not reentrant", self.what)
