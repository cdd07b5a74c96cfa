"""The benchmark's client for Python with threads. protocol.py describes its arguments.

Each class imports its own library, so that a side runs without the others being installed.
"""

from __future__ import annotations

import multiprocessing
import multiprocessing.connection
import os
import sys
import threading
import time
from typing import Any, Callable, ContextManager, Sized

import protocol
from protocol import NAME, Payload


class Latchkey:
    def __init__(self, url: str) -> None:
        import latchkey

        self._agent = latchkey.Agent(url)

    def enqueue(self, payload: Payload) -> None:
        self._agent.enqueue(NAME, payload)

    def enqueue_many(self, payloads: list[Payload]) -> Sized:
        return self._agent.enqueue_many(NAME, payloads)

    def work(self, handlers: int) -> None:
        self._agent.work(NAME, lambda job: protocol.handle(job.value), concurrency=handlers)

    def lock(self) -> ContextManager[object]:
        return self._agent.lock(NAME)


class RQ:
    def __init__(self, url: str) -> None:
        import redis
        import rq

        self._queue = rq.Queue(NAME, connection=redis.from_url(url))

    def enqueue(self, payload: Payload) -> None:
        # Without a description, RQ formats the arguments to make one.
        self._queue.enqueue(protocol.handle, payload, result_ttl=0, description=NAME)

    def enqueue_many(self, payloads: list[Payload]) -> Sized:
        prepared = [self._queue.prepare_data(protocol.handle, (payload,), result_ttl=0, description=NAME) for payload in payloads]
        jobs: Sized = self._queue.enqueue_many(prepared)
        return jobs

    def work(self, handlers: int) -> None:
        """Runs a process for each handler, because a worker of RQ runs one job at a time. Returns if one ends."""
        workers = [multiprocessing.get_context("fork").Process(target=self._run_worker, daemon=True) for _ in range(handlers)]
        for worker in workers:
            worker.start()
        multiprocessing.connection.wait([worker.sentinel for worker in workers])

    def _run_worker(self) -> None:
        import rq

        # The default worker forks for each job.
        worker = rq.SimpleWorker([self._queue], connection=self._queue.connection, log_job_description=False)
        worker.work(logging_level="WARNING")


class Celery:
    def __init__(self, url: str) -> None:
        import celery

        self._app = celery.Celery(NAME, broker=url)
        self._app.conf.update(
            task_acks_late=True,  # a job is acknowledged after its handler, as in Latchkey
            task_ignore_result=True,
            worker_disable_rate_limits=True,
            worker_prefetch_multiplier=64,  # Celery's advice for short tasks
            broker_pool_limit=1000,  # no caller waits for a connection; they are opened on demand
        )
        self._task = self._app.task(protocol.handle, name=NAME)
        self._app.finalize()

    def enqueue(self, payload: Payload) -> None:
        self._task.delay(payload)

    def work(self, handlers: int) -> None:
        self._app.worker_main([
            "--quiet", "worker", "--pool=prefork", f"--concurrency={handlers}", "--loglevel=WARNING",
            "--without-gossip", "--without-mingle", "--without-heartbeat",
        ])


class Redis:
    def __init__(self, url: str) -> None:
        import redis

        # With a timeout, the lock of a dead holder ends, as in Latchkey.
        self._lock: ContextManager[object] = redis.from_url(url).lock(NAME, timeout=10)

    def lock(self) -> ContextManager[object]:
        return self._lock


LIBRARIES: dict[str, Callable[[str], Any]] = {"latchkey": Latchkey, "rq": RQ, "celery": Celery, "redis": Redis}


def enqueue(library: Any, number: int) -> None:
    library.enqueue(protocol.new_payload(number))


def bulk(library: Any, number: int) -> None:
    began = protocol.now()
    added = library.enqueue_many(protocol.new_payloads(number))
    protocol.record_bulk(number, began, added)


def lock(library: Any, number: int) -> None:
    began = protocol.now()
    with library.lock():
        pass
    protocol.record(number, began)


def run_callers(library: Any, operation: Callable[[Any, int], None], callers: int) -> None:
    def call(ids: range, pause: float) -> None:
        for number in ids:
            operation(library, number)
            if pause:
                time.sleep(pause)

    for line in sys.stdin:
        shares, pause = protocol.parse_command(line, callers)
        threads = [threading.Thread(target=call, args=(ids, pause)) for ids in shares]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()


def exit_after_error(error: threading.ExceptHookArgs) -> None:
    sys.excepthook(error.exc_type, error.exc_value or error.exc_type(), error.exc_traceback)
    os._exit(1)


def main(name: str, url: str, task: str, concurrency: str) -> None:
    threading.excepthook = exit_after_error
    protocol.start_reporting()
    library = LIBRARIES[name](url)
    if task == "work":
        library.work(int(concurrency))
    else:
        run_callers(library, {"enqueue": enqueue, "bulk": bulk, "lock": lock}[task], int(concurrency))


if __name__ == "__main__":
    main(*sys.argv[1:])
