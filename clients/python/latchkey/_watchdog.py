"""One thread that compares the holds of a process with the wall clock. A timeout does not count a suspension."""

from __future__ import annotations

import contextlib
import logging
import queue
import threading
from typing import Callable

from ._clock import Instant
from ._process import Process, current_process

Look = Callable[[Instant], "str | None"]  # must not block, and may return a warning

INTERVAL = 0.1  # seconds between two looks at a hold

log = logging.getLogger("latchkey")


class Watchdog:
    """Invariant: its thread runs while it has a function to call."""

    def __init__(self) -> None:
        self._mutex = threading.RLock()  # protects _is_running, and additions to _looks; a signal handler may take a lock
        self._looks: set[Look] = set()
        self._is_running = False
        self._emptied: queue.SimpleQueue[None] = queue.SimpleQueue()  # unlike Event.set, put is reentrant

    def add(self, look: Look) -> None:
        """Calls look every INTERVAL. It raises RuntimeError at the limit on threads."""
        with self._mutex:
            self._looks.add(look)
            if self._is_running:
                return
            self._is_running = True
            try:
                threading.Thread(target=self._run, name="latchkey watchdog", daemon=True).start()
            except BaseException:  # also that of a signal handler
                self._looks.discard(look)
                self._is_running = False
                raise

    def discard(self, look: Look) -> None:
        self._looks.discard(look)
        if self._is_running and not self._looks:
            self._emptied.put(None)

    def _run(self) -> None:
        while self._goes_on():
            if self._sleep():
                with contextlib.suppress(Exception):  # a test's mock of the clock may raise, and the holds need this thread
                    self._look_at_all()

    def _sleep(self) -> bool:
        """Returns True after INTERVAL, or False as soon as the last hold has ended."""
        try:
            self._emptied.get(timeout=INTERVAL)
        except queue.Empty:
            return True
        return False

    def _look_at_all(self) -> None:
        now = Instant.now()
        warnings = [look(now) for look in self._looks.copy()]  # first, because a log handler may block
        for warning in filter(None, warnings):
            with contextlib.suppress(Exception):  # a faulty log handler must not end the thread
                log.warning("latchkey: %s", warning)

    def _goes_on(self) -> bool:
        with self._mutex:
            self._is_running = bool(self._looks)
            return self._is_running


_watchdogs: dict[Process, Watchdog] = {}


def watchdog() -> Watchdog:
    """Returns that of the running process. A forked child has no thread of its parent."""
    process = current_process()
    return _watchdogs.get(process) or _watchdogs.setdefault(process, Watchdog())
