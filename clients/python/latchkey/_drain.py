"""Whether a handler may need a lock that this process asks for. A draining agent grants no other locks.

A handler can pass its work to a thread or child, and can wait for the holder of another lock. A caller that cannot tell
says nothing. The Node client has the same variable.
"""

from __future__ import annotations

import multiprocessing
import os
import threading

from ._hold import holding_threads
from ._process import current_process

WORKER_VARIABLE = "LATCHKEY_AGENT_WORKER"

_started_by_worker = WORKER_VARIABLE in os.environ
_importer = current_process()


def mark_children() -> None:
    """Tells the programs that this process starts from now on that they may work for a handler."""
    os.environ.setdefault(WORKER_VARIABLE, "1")


def lock_headers() -> dict[str, str]:
    is_forked = current_process() is not _importer
    may_be_in_pool = is_forked or multiprocessing.parent_process() is not None  # a pool may be older than the mark
    if _may_work_for_a_holder() or _started_by_worker or may_be_in_pool:
        return {}
    return {"Latchkey-Handler": "false"}


def _may_work_for_a_holder() -> bool:
    holders = holding_threads()
    if threading.current_thread() is threading.main_thread():  # the only thread that is in no pool
        return threading.get_ident() in holders
    return bool(holders)
