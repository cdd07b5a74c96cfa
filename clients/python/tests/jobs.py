"""Jobs after their enqueue: jobs.py SCENARIO NAME. With ASYNCIO=1 it uses AsyncAgent. clients/node/tests/jobs.mjs is its twin."""

import asyncio
import datetime
import logging
import math
import os
import threading
import time

import latchkey
from common import expect, name, say, scenario

HOUR = 3600


class Blocking:
    """Gives an AsyncAgent the interface of Agent."""

    def __init__(self):
        self.agent = latchkey.AsyncAgent(timeout=300)

    def __getattr__(self, call):
        return lambda *args, **options: asyncio.run(getattr(self.agent, call)(*args, **options))

    def work(self, queue, handler, stop):
        asyncio.run(self._run(self.agent.work, [queue], handler, stop))

    def consume(self, topic, group, handler, stop):
        asyncio.run(self._run(self.agent.consume, [topic, group], handler, stop))

    async def _run(self, call, names, handler, stop):
        stopping = asyncio.Event()

        async def handle(job):
            try:
                return handler(job)
            finally:
                if stop.is_set():
                    stopping.set()

        await call(*names, handle, stop=stopping)


is_async = "ASYNCIO" in os.environ
agent = Blocking() if is_async else latchkey.Agent(timeout=300)
agent_in_handler = latchkey.Agent(timeout=300)  # the handlers are plain functions for both clients


def take(*handlers):
    """Gives one delivery to each handler, and returns the deliveries. A handler's failed assertion fails the scenario."""
    jobs = []
    failures = []
    stop = threading.Event()

    def handle(job):
        jobs.append(job)
        if len(jobs) == len(handlers):
            stop.set()
        try:
            return handlers[len(jobs) - 1](job)
        except AssertionError as failure:
            failures.append(failure)

    agent.work(name, handle, stop=stop)
    expect.assertEqual(failures, [])
    return jobs


def in_an_hour():
    zone = datetime.timezone(datetime.timedelta(hours=-5))
    return datetime.datetime.now(zone).replace(microsecond=0) + datetime.timedelta(hours=1)


def holder(key):
    with expect.assertRaises(latchkey.Duplicate) as caught:
        agent.enqueue(name, "refused", key=key)
    return caught.exception.id


def following():
    expect.assertRaises(latchkey.NotFound, agent.get, name, "7")
    due = in_an_hour()
    first = agent.enqueue(name, {"n": 1}, key="k", at=due, keep_result=HOUR, headers={"a": "b"})
    info = agent.get(name, first)
    expect.assertEqual((info.id, info.state, info.due, info.value, info.headers), (first, "delayed", due, {"n": 1}, {"a": "b"}))
    expect.assertEqual(holder("k"), first)
    for timeout in (0, 0.6):
        began = time.monotonic()
        expect.assertRaises(latchkey.Pending, agent.wait, name, first, timeout=timeout)
        expect.assertGreaterEqual(time.monotonic() - began, timeout)

    second = agent.enqueue(name, {"n": 2}, key="k", replace=True, keep_result=HOUR)
    expect.assertRaises(latchkey.NotFound, agent.wait, name, first)
    take(lambda job: job.set_result({"state": agent_in_handler.get(name, job.id).state}))
    expect.assertEqual(agent.wait(name, second, timeout=0), {"state": "running"})
    info = agent.get(name, second)
    expect.assertEqual((info.state, info.result, info.value), ("done", {"state": "running"}, None))

    returning = agent.enqueue(name, 3, keep_result=HOUR)
    take(lambda job: "ignored")
    expect.assertIsNone(agent.wait(name, returning))

    failing = agent.enqueue(name, b"\xff", attempts=1)
    take(lambda job: 1 / 0)
    expect.assertRaisesRegex(latchkey.Dead, "ZeroDivisionError", agent.wait, name, failing)
    info = agent.get(name, failing)
    expect.assertEqual((info.state, info.attempts, info.data), ("dead", 1, b"\xff"))
    expect.assertTrue(agent.cancel(name, failing))
    expect.assertFalse(agent.cancel(name, failing))
    expect.assertFalse(agent.cancel(name, key="k"))


def repeating():
    def fail(job):
        job.repeat(delay=0, key="other")
        raise latchkey.Retry(0)

    def repeat_now(job):
        job.set_result(job.attempt)
        job.repeat(delay=HOUR)
        job.repeat(key="k", delay=0)

    due = in_an_hour()
    agent.enqueue(name, "digest", key="k", attempts=math.inf, keep_result=HOUR, group="g", headers={"a": "b"})
    _, first, second = take(fail, repeat_now, lambda job: job.repeat(at=due))
    expect.assertEqual((second.value, second.attempt, second.key, second.headers), ("digest", 1, "g", {"a": "b"}))
    expect.assertEqual([agent.wait(name, first.id), agent.wait(name, second.id)], [2, None])
    expect.assertEqual(agent.get(name, holder("k")).due, due)
    expect.assertEqual([agent.cancel(name, key="other"), agent.cancel(name, key="k")], [False, True])
    expect.assertRaises(latchkey.Lost, second.repeat, delay=0)


def debounced():
    def edit(version, delay):
        debounce = {"key": "k", "until": "start", "replace": True, "group": "k"}
        return agent_in_handler.enqueue(name, version, delay=delay, keep_result=HOUR, **debounce)

    def edit_meanwhile(job):
        edit(3, HOUR)
        edit(4, 0)

    edit(1, HOUR)
    running = edit(2, 0)
    expect.assertEqual([job.value for job in take(edit_meanwhile, lambda job: None)], [2, 4])
    expect.assertEqual(agent.get(name, running).state, "done")


def canceled():
    """The handler runs until the cancel reaches it. That is no failure of the attempt."""
    stop = threading.Event()

    def begin(job):
        job.repeat(delay=0)
        expect.assertTrue(agent_in_handler.cancel(name, key="k"))

    def handle(job):
        begin(job)
        job.lost.wait()
        stop.set()
        job.check()

    async def work_async():
        stopping = asyncio.Event()

        async def handle_async(job):
            with expect.assertRaises(TypeError):
                await job.to_thread(asyncio.sleep, 0)
            begin(job)
            try:
                await asyncio.Event().wait()
            finally:
                stopping.set()

        await agent.agent.work(name, handle_async, stop=stopping)

    job = agent.enqueue(name, 1, key="k", keep_result=HOUR)
    with expect.assertLogs("latchkey") as logs:
        logging.getLogger("latchkey").warning("the worker starts")  # assertLogs needs a line
        if is_async:
            asyncio.run(work_async())
        else:
            agent.work(name, handle, stop=stop)
    expect.assertNotRegex(str(logs.output), "failed|again")
    expect.assertRaises(latchkey.NotFound, agent.wait, name, job)
    expect.assertFalse(agent.cancel(name, key="k"))


def mistaken():
    for error, options in [
        (ValueError, {"at": datetime.datetime.now()}),
        (TypeError, {"at": time.time()}),
        (TypeError, {"keep_result": True}),
        (TypeError, {"key": ("user", 7)}),
        (TypeError, {"delay": datetime.timedelta(hours=1)}),
        (ValueError, {"key": "k", "idempotency_key": "7"}),
        (latchkey.Refused, {"at": in_an_hour(), "delay": 1}),
        (latchkey.Refused, {"replace": True}),
        (latchkey.Refused, {"key": ""}),
        (latchkey.Refused, {"key": "k", "until": "end"}),
        (latchkey.Refused, {"attempts": 0}),
    ]:
        with expect.assertRaises(error, msg=options):
            agent.enqueue(name, "refused", **options)
    expect.assertRaises(TypeError, agent.cancel, name)
    expect.assertRaises(TypeError, agent.cancel, name, "7", key="k")
    expect.assertRaises(TypeError, agent.cancel, name, key=object())
    expect.assertRaises(TypeError, agent.get, name, None)
    with expect.assertLogs("latchkey") as logs:
        expect.assertFalse(agent.cancel(name, "2027-01-04-digest"))
    expect.assertIn("pass key=", logs.output[-1])
    result = "\u20ac" * 2**18 + "\ud800"  # too large if each character is escaped

    def misuse(job):
        expect.assertRaises(TypeError, job.repeat)
        expect.assertRaises(TypeError, job.repeat, delay=1, at=in_an_hour())
        expect.assertRaises(ValueError, job.repeat, delay=-1)
        expect.assertRaises(TypeError, job.set_result, b"bytes")
        expect.assertRaises(ValueError, job.set_result, "x" * 2**20)
        expect.assertRaises(ValueError, job.set_result, "<" * 2**18)
        expect.assertRaises(TypeError, job.repeat, delay=1, key=[])
        job.set_result(result)

    job = agent.enqueue(name, "accepted", keep_result=HOUR)
    expect.assertEqual(take(misuse)[0].id, job)
    expect.assertTrue(agent.wait(name, job) == result)

    stop = threading.Event()

    def handle(message):
        expect.assertRaises(latchkey.Refused, message.repeat, delay=1)
        expect.assertRaises(latchkey.Refused, message.set_result, 1)
        stop.set()

    agent.publish(name, 1, max_age=HOUR)
    agent.consume(name, "g", handle, stop=stop)


def asking():
    say(agent.wait(name, agent.enqueue(name, 20, keep_result=HOUR), timeout=300)["sum"])


def responding():
    take(lambda job: job.set_result({"sum": job.value + 1}))


def uncertain():
    """The agent is unavailable once for each call, and then gives no response."""
    for call in (lambda: agent.enqueue(name, 1, key="k"), lambda: agent.cancel(name, key="k"), lambda: agent.cancel(name, "7")):
        with expect.assertRaises(latchkey.Uncertain) as caught:
            call()
        expect.assertIsNone(caught.exception.idempotency_key)


def recorded():
    """The queue keeps finished jobs. The job with the key "k" waits, and has progress."""
    first = holder("k")
    expect.assertEqual(agent.get(name, first).state, "delayed")
    second = agent.enqueue(name, 2, key="k", replace=True, keep_result=3600)
    agent.cancel(name, second)
    for id, state, value in ((first, "replaced", 1), (second, "canceled", 2)):
        info = agent.get(name, id)
        expect.assertEqual((info.state, info.value), (state, value))
        for timeout in (None, 0):
            with expect.assertRaises(latchkey.NotFound):
                agent.wait(name, id, timeout=timeout)


def tenants():
    """Its caller checks the limits that remain."""
    agent.set_tenant_limits(name, running=3)
    agent.set_tenant_limits(name, tenant="a b&ä", per_second=0.5, burst=2)
    for error, tenant in ((TypeError, None), (TypeError, []), (latchkey.Refused, "")):
        with expect.assertRaises(error):
            agent.set_tenant_limits(name, tenant=tenant, running=9)
    for error, tenant, group in ((TypeError, [], None), (latchkey.Refused, "", None), (latchkey.Refused, "a", "g")):
        with expect.assertRaises(error):
            agent.enqueue(name, 1, tenant=tenant, group=group)

    id = agent.enqueue(name, 1, tenant="a b&ä")
    expect.assertEqual(agent.get(name, id).tenant, "a b&ä")
    [job] = take(lambda job: None)
    expect.assertEqual((job.id, job.tenant, job.key), (id, "a b&ä", None))


if __name__ == "__main__":
    globals()[scenario]()
