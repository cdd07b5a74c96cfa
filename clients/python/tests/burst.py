"""The scenarios of interop/agent/burst_test.go for Agent, which also explains the names that end in /busy and the like."""

import concurrent.futures
import os
import threading
import time

import latchkey
from common import expect, name, scenario

LIMIT = 4  # of the agent
LARGE = 100  # callers of a large burst
TIMEOUT = 0.5
PROGRESS_TIMEOUT = 2  # longer than a loaded machine takes to read a refusal
ADVICE = f"{LIMIT} requests .* limit.* fewer .*--max-requests"

agent = latchkey.Agent(timeout=PROGRESS_TIMEOUT if scenario in ("gaining", "releasing") else TIMEOUT)
pool = concurrent.futures.ThreadPoolExecutor(LIMIT + 1)


def lock(suffix, **options):
    return agent.lock(f"{name}/{suffix}", **options)


def take(suffix, seconds=0, **options):
    with lock(suffix, **options):
        time.sleep(seconds)


def nest(suffix, **options):
    with lock("outer"):
        take(suffix, **options)


def release_all(holds):
    for hold in holds:
        hold.release()


def deadlock():
    entered = []
    full = threading.Event()

    def transfer(i):
        with lock(f"from{i}"):
            entered.append(i)
            if len(entered) == LIMIT:
                full.set()
            full.wait()
            take(f"to{i}")

    transfers = [pool.submit(transfer, i) for i in range(LIMIT + 1)]
    errors = [t.exception() for t in transfers if t.exception()]
    expect.assertTrue(errors)
    for error in errors:
        expect.assertIs(type(error), latchkey.Unavailable)
        expect.assertRegex(str(error), ADVICE)


def large():
    all_hold = threading.Barrier(LARGE)

    def transfer(i):
        with lock(f"from{i}"):
            all_hold.wait()
            began = time.monotonic()
            expect.assertRaisesRegex(latchkey.Unavailable, ADVICE, take, "full")
            return time.monotonic() - began

    with concurrent.futures.ThreadPoolExecutor(LARGE) as threads:
        expect.assertLess(max(threads.map(transfer, range(LARGE))), LARGE * TIMEOUT / 2)


def without_block():
    hold = lock("outer")
    expect.assertRaisesRegex(latchkey.Unavailable, ADVICE, take, "busy")
    hold.release()


def passed_on():
    with pool.submit(lock, "outer").result():
        expect.assertRaisesRegex(latchkey.Unavailable, ADVICE, take, "busy")


def single():
    list(pool.map(lambda i: take(i, 2 if i < LIMIT else 0), range(LIMIT + 1)))


def gaining():
    nested = pool.submit(nest, "paced")
    holds = []
    while not nested.done():
        holds.append(lock(len(holds), wait=60))
        time.sleep(0.1)
    release_all(holds)
    nested.result()


def releasing():
    holds = [lock(i) for i in range(40)]
    nested = pool.submit(nest, "paced")
    while holds and not nested.done():
        holds.pop().release()
        time.sleep(0.15)
    release_all(holds)
    nested.result()


def bystander():
    with lock("outer"):
        pool.submit(take, "busy").result()


def ended():
    hold = lock("outer")
    hold.release()
    take("busy")


def lost():
    hold = lock("cut")
    hold.lost.wait()
    take("busy")
    expect.assertRaises(latchkey.Lost, hold.release)


def forked():
    with lock("outer"):
        child = os.fork()
        if child == 0:
            take("busy")
            os._exit(0)
        expect.assertEqual(os.waitpid(child, 0)[1], 0)


def outage():
    nest("outage")


def flapping():
    nest("flapping")


def contended():
    with lock("inner"):
        nested = pool.submit(nest, "inner")
        time.sleep(4 * TIMEOUT)
    nested.result()


def with_wait():
    nest("busy", wait=60)


def leading():
    with lock("outer"), agent.lead(f"{name}/busy"):
        pass


def leader():
    with agent.lead(f"{name}/outer"):
        take("busy")


globals()[scenario]()
