"""The fleet's Python program. It does what worker_test.go does, as far as the agent has routes for it."""

import itertools
import logging
import os
import signal
import threading
import time
from typing import Callable

import latchkey

NAME = os.environ["SOAK_NAME"]
MAX_AGE = 300

agent = latchkey.Agent()
stop = threading.Event()
ledger = os.open("ledger.txt", os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o644)
sent = itertools.count(1)


def now() -> int:
    return time.time_ns() // 1_000_000


def record(verb: str, subject: str, value: object) -> None:
    os.write(ledger, f"{now()} {NAME} {verb} {subject} {value}\n".encode())


def produce() -> None:
    payload = {"id": f"{NAME}-{now()}", "body": "x" * 10000}
    agent.enqueue("mail", payload, delay=10 if next(sent) % 10 == 0 else 0)
    record("sent", "job", payload["id"])
    agent.publish("orders", payload, key=payload["id"], max_age=MAX_AGE)
    record("sent", "message", payload["id"])


def send_mail(job: latchkey.Delivery) -> None:
    if job.attempt == 1 and os.path.exists("mail-server-down"):
        raise RuntimeError("the mail server is down")
    with agent.lock("recipients/" + job.value["id"]):
        record("handled", "job", job.value["id"])


def work() -> None:
    agent.work("mail", send_mail, stop=stop)


def consume() -> None:
    agent.consume("orders", "billing", lambda m: record("handled", "message", m.value["id"]), stop=stop, max_age=MAX_AGE)


def subscribe() -> None:
    for message in agent.subscribe("orders", stop=stop, max_age=MAX_AGE):
        record("saw", "message", message.value["id"])


def lock() -> None:
    with agent.lock("stock") as held:
        record("acquired", "lock", held.token)
        held.lost.wait(0.5)
        record("released", "lock", held.token)


def exit_candidate(*_: object) -> None:
    stop.set()
    raise SystemExit


def lead() -> None:
    """As in the client's README, a candidate exits at once after SIGTERM, and a leader finishes its tick."""
    signal.signal(signal.SIGTERM, exit_candidate)
    with agent.lead("scheduler", NAME) as held:
        signal.signal(signal.SIGTERM, lambda *_: stop.set())
        record("acquired", "leadership", held.token)
        for _ in range(20):
            if held.lost.wait(0.5) or held.stopping.is_set() or stop.is_set():
                break
        record("released", "leadership", held.token)


def repeat(activity: Callable[[], None]) -> None:
    while not stop.is_set():
        try:
            activity()
        except latchkey.LatchkeyError as error:
            logging.error("%s failed: %r", activity.__name__, error)
        time.sleep(2)


logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s", datefmt="%Y/%m/%d %H:%M:%S")
threads = [threading.Thread(target=repeat, args=[activity]) for activity in (produce, work, consume, subscribe, lock)]
for thread in threads:
    thread.start()
try:
    repeat(lead)
finally:
    for thread in threads:
        thread.join()
