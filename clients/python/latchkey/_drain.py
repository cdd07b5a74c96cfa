"""Whether a handler may need a lock that this process asks for. A draining agent grants no other locks.

A handler can pass its work to any thread or child, and can wait for the holder of another lock. So the process is judged
as a whole, and says nothing if it cannot tell. The Node client has the same rule and variable.
"""

from __future__ import annotations

import multiprocessing
import os

from ._grant import holds_anything
from ._process import current_process

WORKER_VARIABLE = "LATCHKEY_AGENT_WORKER"

_started_by_worker = WORKER_VARIABLE in os.environ
_importer = current_process()


def mark_children() -> None:
    """Tells the programs that this process starts from now on that they may work for a handler."""
    os.environ.setdefault(WORKER_VARIABLE, "1")


def may_serve_handler() -> bool:
    is_forked = current_process() is not _importer
    may_be_in_pool = is_forked or multiprocessing.parent_process() is not None  # a pool may be older than the mark
    return holds_anything() or _started_by_worker or may_be_in_pool
