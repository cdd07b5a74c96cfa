"""The ways in which a call that holds nothing is repeated."""

from __future__ import annotations

import math
import time
from typing import Any, Callable

from ._base import BaseAgent
from ._endpoint import SILENCE
from ._errors import Unavailable, Uncertain, seconds
from ._inbox import Errors, persist
from ._link import GRACE
from ._requests import Params, duration, order
from ._stream import Call

OUTAGE: Errors = (Unavailable, Uncertain)
WAIT_MAX = 30.0  # seconds after which a caller that waits asks again, and so learns of an outage


async def read(agent: BaseAgent, what: str, fields: str) -> Any:
    """Repeats a request that is harmless in any number of copies, for the Agent's timeout."""
    try:
        return await _request(agent, what, fields, OUTAGE)
    except Uncertain as error:
        raise Unavailable(f"{what}: {error}") from error


async def write_once(agent: BaseAgent, what: str, fields: str) -> Any:
    """Repeats only a request that had no effect. A second copy could run a job twice, or undo another caller's change."""
    try:
        return await _request(agent, what, fields, (Unavailable,))
    except Uncertain as error:
        raise Uncertain(f"{what} may have been applied: {error}; repeat the call if it is still wanted") from error


async def read_until(
    agent: BaseAgent, what: str, route: str, name: str, id: str, timeout: float | None, has_ended: Callable[[Any], bool],
) -> Any:
    """Asks for a job or batch until it has ended, through any outage. After timeout it returns the last response."""
    deadline = math.inf if timeout is None else time.monotonic() + seconds("timeout", timeout)
    while True:
        found = await _wait(agent, what, route, name, {"id": id}, deadline, lambda left: min(max(left, 0), WAIT_MAX))
        if has_ended(found) or time.monotonic() >= deadline:
            return found


async def wait_for(agent: BaseAgent, what: str, route: str, name: str, params: Params, wait: float | None) -> None:
    """Makes a request that waits at the agent, through any outage. The agent reports the end of wait as a problem."""
    if wait is None:
        await _wait(agent, what, route, name, params, math.inf, lambda _: None)
    else:
        least = 0.001 if wait else 0  # a wait that is nearly over must not turn into a try
        await _wait(agent, what, route, name, params, time.monotonic() + seconds("wait", wait), lambda left: max(left, least))


def patience(deadline: float) -> float:
    return max(deadline - time.monotonic(), GRACE)


async def _request(agent: BaseAgent, what: str, fields: str, despite: Errors) -> Any:
    deadline = time.monotonic() + agent._timeout
    inbox = agent._inbox()
    return await persist(what, lambda: agent._link.exchange(Call(fields, inbox, patience(deadline))), inbox, deadline, despite)


async def _wait(
    agent: BaseAgent, what: str, route: str, name: str, params: Params, deadline: float, wait_of: Callable[[float], float | None],
) -> Any:
    """wait_of turns the seconds until the deadline into an attempt's parameter wait."""
    inbox = agent._inbox()

    async def attempt() -> Any:
        wait = wait_of(deadline - time.monotonic())
        fields = order(route, name, {**params, "wait": duration(wait)})
        return await agent._link.exchange(Wait(fields, inbox, math.inf if wait is None else wait + SILENCE))

    try:
        return await persist(what, attempt, inbox, deadline, OUTAGE)
    except Uncertain as error:
        raise Unavailable(f"{what}: {error}") from error


class Wait(Call):
    """A call that may last without a limit. It is withdrawn if its event loop is closed."""

    def sweep(self) -> None:
        if not self.is_withdrawn and self.inbox.is_orphaned():
            self.withdraw()
        super().sweep()
