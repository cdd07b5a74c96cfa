"""The Python side of the scenarios in interop/agent: caller.py SCENARIO NAME. clients/node/tests/caller.mjs is its twin."""

import concurrent.futures
import copy
import ctypes
import datetime
import enum
import gc
import itertools
import logging
import multiprocessing
import os
import signal
import socket
import subprocess
import sys
import threading
import time
import unittest

import latchkey
from common import append, expect, name, open_sockets, say, scenario

agent = latchkey.Agent(timeout=300)
stop = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stop.set())


def together(*calls):
    with concurrent.futures.ThreadPoolExecutor(len(calls)) as pool:
        done, _ = concurrent.futures.wait(map(pool.submit, calls), return_when=concurrent.futures.FIRST_EXCEPTION)
        stop.set()
        for future in done:
            future.result()


def write_while_held(acquire):
    try:
        with acquire() as held:
            append("fenced", held.token)
            say("held")
            while not held.lost.wait(0.02) and not held.stopping.is_set():
                held.check()
                append("fenced", held.token)
        say("released")
    except latchkey.Lost:
        say("lost")


def lock():
    write_while_held(lambda: agent.lock(name))


def lead():
    write_while_held(lambda: agent.lead(name, "address"))


def collected():
    with expect.assertLogs("latchkey") as logs:
        agent.lock(name).__enter__()
        gc.collect()
    expect.assertIn("dropped without a release", logs.output[-1])
    say("held")
    stop.wait()


def raising():
    for _ in range(20):
        with expect.assertRaises(KeyError), agent.lock(name, wait=0) as held:
            expect.assertRaises(latchkey.Held, agent.lock, name, wait=0)
            raise KeyError
        expect.assertRaises(latchkey.Lost, held.check)
        expect.assertTrue(held.lost.is_set())


def nested():
    import asyncio  # it would slow the start of every scenario

    async def request():
        with agent.lock(name, wait=60):
            await asyncio.sleep(0)

    async def two_requests():
        return await asyncio.gather(request(), request(), return_exceptions=True)

    first, second = asyncio.run(two_requests())
    expect.assertIsNone(first)
    expect.assertIsInstance(second, latchkey.Refused)
    with agent.lock(name), expect.assertLogs("latchkey") as logs:
        expect.assertRaises(latchkey.LatchkeyError, agent.lock, name, wait=0.01)
    expect.assertIn("not reentrant", logs.output[0])


def entered():
    for acquire in (agent.lock, agent.lead):
        held = acquire(f"{name}-{acquire.__name__}")
        copied = copy.copy(held)
        with held:
            for enter in (held.__enter__, copied.__enter__, lambda: together(held.__enter__)):
                expect.assertRaisesRegex(latchkey.Refused, "for each block", enter)
            held.check()
        expect.assertRaises(latchkey.Lost, held.__enter__)


def entered_after_loss():
    held = agent.lock(name).__enter__()  # the block never ends
    held.lost.wait()
    expect.assertRaises(latchkey.Lost, held.__enter__)


def hanging():
    logging.getLogger("latchkey").addFilter(lambda record: "still running" in record.getMessage() and stop.set())
    agent.enqueue(name, 1)
    agent.work(name, lambda job: (say("held"), stop.wait()), stop=stop)


def forking():
    inherited = open_sockets()

    def fork(held):
        if os.fork() == 0:
            expect.assertRaises(latchkey.Lost, held.check)
            expect.assertFalse(held.lost.is_set())  # a child may work for its parent
            expect.assertEqual(open_sockets(), inherited)
            agent.lock(name + "-child").release()
            sys.exit()  # leaves the block or handler
        expect.assertEqual(os.wait()[1], 0)

    with agent.lock(name) as held:
        fork(held)
        expect.assertRaises(latchkey.Held, agent.lock, name, wait=0)
    agent.enqueue(name + "/fork", 1)
    take(name + "/fork", 1, fork)
    agent.enqueue(name + "/fork", 2, max_length=1)  # the first is completed


def processes():
    unittest.main("processes", argv=[scenario])


def parts():
    unittest.main("parts", argv=[scenario])


def interrupts():
    unittest.main("interrupts", argv=[scenario])


def busy():
    with agent.lock(name):
        ctypes.PyDLL(None).sleep(10)  # keeps the GIL beyond the promise that was read


def blocking():
    def block(job):
        ctypes.PyDLL(None).sleep(int(os.environ["BLOCK_SECONDS"]))
        job.check()

    agent.enqueue(name, 1)
    take(name, 1, block)
    agent.enqueue(name, 2, max_length=1)  # the first is completed


def completing():
    take(name, 1)


def discarding():
    def handle(job):
        if job.value == "bad":
            raise latchkey.Discard("bad photo")

    take(name, 3, handle)


def drained():
    with expect.assertRaisesRegex(latchkey.Lost, "shutting down"), agent.lock(name) as held:
        held.lost.wait()


def helper():
    latchkey.Agent().lock(name + "-helper", wait=30).release()


def delegating():
    def handle(job):
        say("held")
        job.stopping.wait()
        helper()
        together(helper)
        for pool in pools:
            pool.apply(helper)
        subprocess.run([sys.executable, "-B", __file__, "helper", name], check=True)
        agent.lock(name + "-outer", wait=30).release()
        say("served")
        sys.stdin.read()

    pools = [multiprocessing.get_context(method).Pool(1) for method in ("fork", "spawn")]
    agent.enqueue(name, 1)
    take(name, 1, handle)
    for pool in pools:
        pool.close()
        pool.join()


def nesting():
    with agent.lock(name + "-outer") as held:
        say("held")
        held.stopping.wait()
        helper()


def unrelated():
    agent.enqueue(name + "-earlier", 1)
    take(name + "-earlier", 1, lambda job: helper())
    say("idle")
    sys.stdin.read()
    expect.assertRaises(latchkey.Unavailable, agent.lock, name, wait=0)
    say("refused")
    with agent.lock(name) as held:
        expect.assertFalse(held.stopping.is_set())


def blocked():
    with expect.assertRaises(latchkey.Lost), agent.lock(name) as held:
        append("fenced", held.token)
        say("held")
        ctypes.PyDLL(None).read(0, ctypes.create_string_buffer(1), 1)  # keeps the GIL, so that no thread runs
        expect.assertRaises(latchkey.Lost, held.check)
        expect.assertTrue(held.lost.is_set())
        append("fenced", held.token)  # in spite of that


def count():
    for _ in range(30):
        with agent.lock(name) as held, open(name + ".count", "r+") as f:
            n = int(f.read())
            time.sleep(0.002)
            f.seek(0)
            f.write(str(n + 1))
            append("fenced", held.token)


def produce():
    for n in itertools.count():
        for key in (f"python-{i}" for i in range(4)):
            agent.enqueue(name, {"key": key, "n": n}, group=key)
            agent.publish(name, {"key": key, "n": n}, key=key, max_age=3600)
            append("added", "python", key, n)
        if stop.wait(0.2):
            return


def work():
    def handler(file):
        def handle(delivery):
            if delivery.value["n"] % 10 == 3 and delivery.attempt == 1:
                raise latchkey.Retry(0.01)
            delivery.check()
            append(file, "python", delivery.value["key"], delivery.value["n"])
        return handle

    together(
        lambda: agent.work(name, handler("jobs"), concurrency=2, stop=stop),
        lambda: agent.consume(name, "g", handler("messages"), concurrency=2, stop=stop, max_age=3600),
    )


def subscribe():
    for message in agent.subscribe(name, earliest=True, stop=stop, max_age=3600):
        append("events", "python", message.value["key"], message.value["n"])


def trimmed():
    messages = agent.subscribe(name)
    agent.publish(name, 1)
    next(messages)
    say("subscribed")
    expect.assertEqual(next(messages).value, 2)


def deleted():
    messages = agent.subscribe(name, max_age=3600)
    agent.publish(name, 1)
    next(messages)
    say("subscribed")
    expect.assertRaises(latchkey.Gap, next, messages)


def take(queue, count, handler=lambda job: None):
    """Returns the next deliveries of a queue."""
    jobs, done = [], threading.Event()

    def handle(job):
        jobs.append(job)
        if len(jobs) == count:
            done.set()
        return handler(job)

    agent.work(queue, handle, stop=done)
    return jobs


def values():
    queue = name + "/a"
    for value in ({"to": "\u00e4\u2028\n\U0001f511"}, "text", None):
        added = agent.enqueue(queue, value, group="a b&c", headers={"kind": "x:y"})
        [job] = take(queue, 1)
        expect.assertEqual((job.id, job.value, job.key, job.headers), (added, value, "a b&c", {"kind": "x:y"}))
        expect.assertIs(job.value, job.value)
        expect.assertLess(abs(datetime.datetime.now(datetime.timezone.utc) - job.time), datetime.timedelta(hours=1))
    for data in (b"", b"\xff\x00", b"x" * 500_000):
        agent.enqueue(queue, data)
        expect.assertEqual(take(queue, 1)[0].data, data)
    for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
        added = agent.enqueue(queue, '\ufeff"Jos\u00e9"\r\n'.encode(encoding))
        expect.assertEqual(agent.get(queue, added).value, "Jos\u00e9")
        expect.assertEqual(take(queue, 1)[0].value, "Jos\u00e9")
    for data in (b'"Jos\xe9"', b'"\xed\xa0\x80"'):
        added = agent.enqueue(queue, data)
        take(queue, 1, lambda job: job.value)
        expect.assertIn("save it as UTF-8", agent.get(queue, added).last_error)

    for refused, rule in (("a:b", "colon"), ("a\ud800", "surrogate")):
        with expect.assertRaisesRegex(ValueError, f"header .* must have no {rule}"):
            agent.publish(name, 1, headers={refused: "v"})
    expect.assertRaisesRegex(TypeError, "must be a string", agent.enqueue, queue, 1, headers={("a",): "v"})
    agent.enqueue(queue, 1, headers={enum.Enum("Name", {"KIND": "kind"}, type=str).KIND: "a\0b", "\U0001f511": ""})
    expect.assertEqual(take(queue, 1)[0].headers, {"kind": "a\0b", "\U0001f511": ""})

    messages = agent.subscribe(name, max_age=3600)
    added = [agent.publish(name, n, key="k", idempotency_key=f"\u20ac {n}") for n in (0, 0, 1)]
    first = next(messages)
    expect.assertEqual(added[:2], [first.id, first.id])
    expect.assertEqual(next(agent.subscribe(name, after=first.position)).value, 1)
    with expect.assertRaises(latchkey.Gap) as raised:
        next(agent.subscribe(name, after="another-1.0"))
    expect.assertEqual(next(agent.subscribe(name, after=raised.exception.position)).uid, first.uid)


def slashed():
    with agent.lock(name), agent.lock(name + "/", wait=0):
        agent.lead(name + "//", "address").release()


def failures():
    def fail(job):
        raise [KeyError("to"), latchkey.Retry(0), latchkey.Discard("for good")][job.attempt - 1]

    def postpone(job):
        raise latchkey.Retry(1e12)

    agent.enqueue(name + "/never", 1)
    take(name + "/never", 1, postpone)
    agent.enqueue(name, 1)
    expect.assertEqual(take(name, 3, fail)[1].last_error, "KeyError('to')")
    agent.enqueue(name, b"not JSON")
    take(name, 1, lambda job: job.value)
    agent.enqueue(name, "last")
    expect.assertRaises(latchkey.Full, agent.enqueue, name, 2, max_length=1)

    async def asynchronous(job):
        pass

    async def generating(job):
        yield

    expect.assertRaises(TypeError, agent.work, name, asynchronous)
    expect.assertRaises(TypeError, agent.work, name, generating)
    expect.assertRaises(ValueError, agent.enqueue, name, float("nan"))
    expect.assertRaises(TypeError, agent.enqueue, name, 1, idempotency_key=7)
    expect.assertRaises(latchkey.Refused, agent.enqueue, name, 1, idempotency_key="")
    expect.assertRaises(TypeError, agent.enqueue, 7, 1)
    expect.assertRaises(TypeError, agent.work, name, print, concurrency=1.5)
    expect.assertRaises(ValueError, agent.work, name, print, concurrency=2**70)
    expect.assertRaises(TypeError, agent.consume, name, None, print)
    expect.assertRaises(TypeError, agent.lock, name, owner=7)
    expect.assertRaises(ValueError, agent.lock, name + "\ud800")
    expect.assertRaises(ValueError, agent.enqueue, name, 1, group="\ud800")
    expect.assertRaises(latchkey.Refused, agent.enqueue, name, b"x" * 7_000_000)
    expect.assertRaises(ValueError, agent.lock, name, wait=-1)
    agent.lock(name, wait=sys.maxsize).release()
    agent.publish(name + "-forever", 1, max_age=sys.maxsize)
    expect.assertRaises(latchkey.Refused, agent.work, "a//b", print, concurrency=3)
    expect.assertRaises(latchkey.Refused, agent.subscribe, name + "-missing")
    expect.assertRaises(latchkey.Refused, latchkey.Agent(token="wrong").lock, name)
    expect.assertRaises(latchkey.Refused, latchkey.Agent(token="wrong").enqueue, name, b"x" * 900_000)
    expect.assertEqual(take(name, 1)[0].value, "last")

    silent = latchkey.Agent(f"unix://{name}.sock", timeout=0.2)
    expect.assertRaises(latchkey.Unavailable, silent.enqueue, name, 1)
    expect.assertRaises(latchkey.Unavailable, silent.lock, name, wait=0.2)
    with socket.socket(socket.AF_UNIX) as listener, expect.assertRaises(latchkey.Unavailable):
        listener.bind(name + ".sock")
        listener.listen()
        latchkey.Agent(f"unix://{name}.sock", timeout=0.2).enqueue(name, 1)  # without a stream, nothing is sent


if __name__ == "__main__":
    globals()[scenario]()
