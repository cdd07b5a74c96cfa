"""A canceled task leaves nothing held and no request open, and counts no attempt."""

import asyncio
import os
import random
import time

import latchkey
from case import PATIENCE, Body, Case, ask, forever, hold, main, soon, until, until_clean, until_open

ROUNDS = int(os.environ["ROUNDS"])
SEED = os.environ.get("LATCHKEY_TEST_SEED") or "1"
LONGER_THAN_CLEANUP = 0.8  # seconds; a canceled task waits for its cleanup for 0.5 s


async def yield_once(_):
    await asyncio.sleep(0)


class AtAnyPoint(Case):
    """The seed chooses the points. Threads and the agent add their own timing, so a failure may need several runs."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.random = random.Random(SEED + self.name)
        asyncio.get_running_loop().set_debug(False)  # it makes each step longer than most pauses

    async def pause(self):
        """Lets the loop run, or only the threads, whose results are then ready but not yet received."""
        seconds = 10 ** self.random.uniform(-5, -2)
        if self.random.random() < 0.5:
            await asyncio.sleep(seconds)
        else:
            time.sleep(seconds)
        for _ in range(self.random.randrange(4)):
            await asyncio.sleep(0)

    async def cancel_somewhere(self, call, events):
        """Cancels a call once or repeatedly, shortly after its start or after the agent has counted one of the events."""
        task = asyncio.create_task(call())
        event = self.random.choice([None, *events])
        if event:
            before = ask(event)
            await until(f"more {event}", lambda: task.done() or ask(event) > before, poll=0.001)
        await self.pause()
        repetitions = self.random.choice([0, 0, 1, 4])
        was_running = task.cancel()
        for _ in range(repetitions):
            await self.pause()
            task.cancel()
        if was_running:
            await self.assert_canceled(task)
        else:
            task.result()

    async def sweep(self, call, events=("requests", "grants", "verdicts"), tasks=1):
        for _ in range(ROUNDS):
            await asyncio.gather(*(self.cancel_somewhere(call, events) for _ in range(tasks)))
        await until_clean()

    async def test_lock(self):
        await self.sweep(lambda: hold(self.agent.lock(self.name), yield_once))

    async def test_contended_lock(self):
        await self.sweep(lambda: hold(self.agent.lock(self.name), yield_once), tasks=3)

    async def test_early_release(self):
        await self.sweep(lambda: hold(self.agent.lock(self.name), lambda held: held.release()))

    async def test_lead(self):
        await self.sweep(lambda: hold(self.agent.lead(self.name), yield_once))

    async def sweep_worker(self, add, run):
        await add(0)
        await self.sweep(lambda: run(forever, concurrency=2), ["requests", "grants"])
        delivery = await self.complete_one(run)
        self.assertEqual(delivery.attempt, 1, delivery.last_error)

    async def test_work(self):
        await self.sweep_worker(self.enqueue, self.work)

    async def test_consume(self):
        await self.sweep_worker(self.publish, self.consume)

    async def test_work_completes_each_job_whose_handler_has_returned(self):
        done = []

        async def handler(job):
            await asyncio.sleep(0)
            done.append((job.value, job.attempt))

        for value in range(ROUNDS):
            await self.enqueue(value)
            await self.cancel_somewhere(lambda: self.work(handler), ["grants", "verdicts"])
        worker = asyncio.create_task(self.work(handler))
        await until("the queue is empty", lambda: ask("jobs", self.name) == 0, poll=0.05)
        await self.cancel(worker)
        self.assertEqual(sorted(done), [(value, 1) for value in range(ROUNDS)])

    async def test_subscribe(self):
        async def follow():
            async for _ in self.subscribe():
                pass

        await self.sweep(follow, ["requests"])

    async def test_next_message_is_not_lost(self):
        messages = await self.subscribe()
        values = []

        async def receive():
            message = await messages.__anext__()
            values.append(message.value)

        for value in range(ROUNDS):
            await self.publish(value)
            await self.cancel_somewhere(receive, ["requests"])
        await self.publish(ROUNDS)
        while ROUNDS not in values:
            await soon(receive())
        await messages.aclose()
        self.assertEqual(values, list(range(ROUNDS + 1)))

    async def test_read_after_an_error_tries_again(self):
        messages = self.agent.subscribe(self.name, earliest=True)
        with self.assertRaises(latchkey.Refused):
            await messages.__anext__()
        await self.publish(7)  # creates the topic
        message = await soon(messages.__anext__())
        await messages.aclose()
        self.assertEqual(message.value, 7)

    async def test_reads_shorter_than_a_round_trip_make_progress(self):
        messages = await self.subscribe()
        await self.publish(0)
        values = []

        async def receive():
            message = await messages.__anext__()
            values.append(message.value)

        async def poll():
            while not values:
                read = asyncio.create_task(receive())
                await asyncio.sleep(0)
                read.cancel()
                await asyncio.wait([read])
                await asyncio.sleep(0.01)

        await soon(poll())
        await messages.aclose()
        self.assertEqual(values, [0])

    async def test_enqueue(self):
        ids = [await self.enqueue(0)]

        async def enqueue():
            ids.append(await self.enqueue(0))

        await self.sweep(enqueue, ["requests"])
        self.assertIn(ask("jobs", self.name), range(len(ids), ROUNDS + 2))


class WhileWaiting(Case):
    async def cancel_waiter(self, acquire):
        async with acquire(self.name):
            waiter = asyncio.create_task(hold(acquire(self.name)))
            await until_open(2)
            await self.cancel(waiter)
            await until_open(1)

    async def test_lock(self):
        await self.cancel_waiter(self.agent.lock)

    async def test_lead(self):
        await self.cancel_waiter(self.agent.lead)

    async def test_enqueue_is_not_repeated(self):
        ask("freeze")
        before = ask("requests")
        task = asyncio.create_task(self.enqueue(0))
        await until("the request has arrived", lambda: ask("requests") > before)
        await self.cancel(task)
        ask("disconnect")
        await asyncio.sleep(LONGER_THAN_CLEANUP)
        self.assertEqual(ask("requests"), before + 1)


class WithAGrantOnItsWay(Case):
    async def cancel_before_the_grant_arrives(self, call):
        ask("delay-grants")
        task = asyncio.create_task(call)
        await until("the agent has granted it", lambda: ask("receipts") == 1)
        await self.cancel(task)
        await until_clean()
        ask("resume")

    async def must_not_run(self, held):
        self.errors.append("a canceled call has run its body or handler")

    async def test_lock(self):
        await self.cancel_before_the_grant_arrives(hold(self.agent.lock(self.name), self.must_not_run))

    async def test_lead(self):
        await self.cancel_before_the_grant_arrives(hold(self.agent.lead(self.name), self.must_not_run))

    async def cancel_worker(self, add, run):
        await add(0)
        await self.cancel_before_the_grant_arrives(run(self.must_not_run))
        delivery = await self.complete_one(run)
        self.assertEqual(delivery.attempt, 1, delivery.last_error)

    async def test_work(self):
        await self.cancel_worker(self.enqueue, self.work)

    async def test_consume(self):
        await self.cancel_worker(self.publish, self.consume)


class WithASlowFinally(Case):
    async def assert_held_through_finally(self, task, body):
        await soon(body.began.wait())
        task.cancel()
        await soon(body.canceled.wait())
        await asyncio.sleep(LONGER_THAN_CLEANUP)
        body.held.check()
        self.assertEqual(ask("receipts"), 1)
        self.assertFalse(task.done())

    async def test_lock(self):
        body = Body()
        task = asyncio.create_task(hold(self.agent.lock(self.name), body.run))
        await self.assert_held_through_finally(task, body)
        with self.assertRaises(latchkey.Held):
            await hold(self.agent.lock(self.name, wait=0), yield_once)
        body.may_end.set()
        await self.assert_canceled(task)
        await hold(self.agent.lock(self.name, wait=PATIENCE), yield_once)

    async def test_work(self):
        await self.enqueue(0)
        body = Body()
        task = asyncio.create_task(self.work(body.run))
        await self.assert_held_through_finally(task, body)
        body.may_end.set()
        await self.assert_canceled(task)
        job = await self.complete_one(self.work)
        self.assertEqual(job.attempt, 1, job.last_error)


if __name__ == "__main__":
    main()
