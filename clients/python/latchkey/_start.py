"""Starting a subscription in the background, and making this process's later messages wait for that.

A message waits only if it goes to the same topic at the same agent. Another agent may serve another cluster.
"""

from __future__ import annotations

import math
import threading
import time

from ._errors import Unavailable
from ._http import Request, Transport
from ._process import current_process
from ._stop import Cancellation, Stop
from ._subscription import Subscription

POLL = 0.05  # seconds between two looks at a waiter's stop and deadline

_unfinished: set[Start] = set()  # those of every AsyncAgent


class Start:
    """Gets the first position of a subscription, through any outage, until stop is set. Pass it to Threads.submit."""

    def __init__(self, transport: Transport, request: Request, stop: Cancellation) -> None:
        self.source = (transport.location, request.name)
        self.stop = stop
        self._subscription = Subscription(transport, request, None, stop)
        self._process = current_process()
        self._error: Exception | None = None
        self._ended = threading.Event()
        _unfinished.add(self)

    def run(self) -> None:
        try:
            self._subscription.start()
        except Exception as error:
            self._error = error
        finally:
            self._end()

    def refuse(self, error: Exception) -> None:
        self._error = error
        self._end()

    def position(self, stop: Stop) -> str:
        """Waits for the position, or raises why there is none. It returns "" after a stop or a fork that came first."""
        self.wait(math.inf, stop)
        if self._error:
            raise self._error
        return self._subscription.position

    def wait(self, deadline: float, stop: Stop) -> bool:
        """Returns False if the deadline comes before the start's end and before a stop."""
        if self._process is not current_process():  # a forked child lacks the thread
            return True
        while not self._ended.wait(POLL) and not stop.is_set():
            if time.monotonic() >= deadline:
                return False
        return True

    def _end(self) -> None:
        _unfinished.discard(self)
        self._ended.set()


def wait_for_subscriptions(transport: Transport, topic: str, deadline: float, stop: Stop) -> None:
    """Returns when this process's earlier subscriptions to an agent's topic would get a new message, or after a stop."""
    for start in _unfinished.copy():
        if start.source == (transport.location, topic) and not start.wait(deadline, stop):
            raise Unavailable(f"publish to {topic!r} was not sent, because an earlier subscription of this process has not "
                              "reached the cluster and would miss the message; check the agent, or close that subscription")
