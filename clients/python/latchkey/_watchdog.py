"""One thread that compares the holds of a process with the wall clock. A timeout does not count a suspension."""

from __future__ import annotations

import contextlib
import logging
import threading
import time
from typing import Callable

from ._clock import Instant
from ._process import Process, current_process

Look = Callable[[Instant], "str | None"]  # must not block, and may return a warning

INTERVAL = 0.1  # seconds between two looks at a hold

log = logging.getLogger("latchkey")


class Watchdog:
    """Invariant: its thread runs while it has a function to call."""

    def __init__(self) -> None:
        self._mutex = threading.Lock()  # protects _is_running, and additions to _looks
        self._looks: set[Look] = set()
        self._is_running = False

    def add(self, look: Look) -> None:
        """Calls look every INTERVAL. It raises RuntimeError at the limit on threads."""
        with self._mutex:
            if not self._is_running:
                threading.Thread(target=self._run, name="latchkey watchdog", daemon=True).start()
                self._is_running = True
            self._looks.add(look)

    def discard(self, look: Look) -> None:
        self._looks.discard(look)

    def _run(self) -> None:
        while self._goes_on():
            time.sleep(INTERVAL)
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
