"""Scenarios for the stream and the network below it: streams.py SCENARIO NAME.

async_streams.py and clients/node/tests/streams.mjs are its twins.
"""

import concurrent.futures
import itertools
import os
import signal
import threading
import time

import latchkey
from common import append, name, say, scenario
from streams_common import CALLERS, HOUR, LARGE_JOB, NESTERS, ODD_NAMES, block, outlive_parent

agent = latchkey.Agent(timeout=300)
stop = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop.set())


def in_threads(count, call):
    with concurrent.futures.ThreadPoolExecutor(count) as pool:
        list(pool.map(call, range(count)))


def keep_until_stopped(job):
    append("started", job.id, job.attempt, len(job.data))
    stop.wait()
    job.check()


def keeping():
    agent.work(name, keep_until_stopped, concurrency=CALLERS, stop=stop)


def receiving():
    with agent.lock(name + "-lock"):
        say("held")
        keeping()


def uploading():
    def upload(job):
        in_threads(CALLERS, lambda _: agent.enqueue(name + "-uploads", os.urandom(LARGE_JOB)))
        job.check()
        stop.set()

    with agent.lock(name + "-lock"):
        agent.work(name, upload, stop=stop)


def blocking():
    calls = itertools.count()

    def handle(job):
        if next(calls) == 0:
            block()
        append("started", job.id, job.attempt, len(job.data))

    agent.work(name, handle, concurrency=4, stop=stop)


def nesting():
    all_hold = threading.Barrier(NESTERS)

    def transfer(i):
        with agent.lock(f"{name}/from{i}"):
            all_hold.wait()
            with agent.lock(f"{name}/to{i}"):
                all_hold.wait()

    in_threads(NESTERS, transfer)


def add_once(value):
    key = None
    while True:
        try:
            return agent.enqueue(name, value, idempotency_key=key)
        except latchkey.Uncertain as error:
            key = error.idempotency_key


def producing():
    values = itertools.count()

    def produce(_):
        while not stop.is_set():
            value = next(values)
            append("added", value, add_once(value))
            time.sleep(0.05)

    in_threads(CALLERS, produce)


def refused():
    calls = (
        lambda: agent.lock(name),
        lambda: agent.enqueue(name, 1),
        lambda: agent.work(name, print),
        lambda: agent.subscribe(name, max_age=HOUR),
    )
    for call in calls:
        try:
            call()
        except latchkey.Refused as error:
            say(*str(error).split())


def odd_names():
    holds = [agent.lock(odd.format(name), wait=0) for odd in ODD_NAMES]
    say("held")
    stop.wait()
    for hold in holds:
        hold.release()


def send_invoice(job):
    raise KeyError("no address")


def visible():
    with agent.lock(name + "-plain"), agent.lock(name + "-owned", owner="billing"), agent.lead(name + "-leader", "address"):
        try:
            agent.lock(name + "-plain", wait=0)
        except latchkey.Held as error:
            say(error)
        agent.work(name, send_invoice, concurrency=3, stop=stop)


def traceback():
    info = agent.get(name, os.environ["JOB"])
    say(info.last_error)
    say(info.history[0].worker, info.history[0].error)
    say(info.traceback)


def consuming():
    def handle(message):
        append("started", message.key, message.value)
        if message.key == "bad":
            raise latchkey.Retry(HOUR)

    agent.consume(name, "g", handle, stop=stop)


def orphaning():
    with agent.lock(name):
        if os.fork() == 0:
            outlive_parent()
        stop.wait()


if __name__ == "__main__":
    globals()[scenario]()
