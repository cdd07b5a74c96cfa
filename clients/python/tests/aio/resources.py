"""What AsyncAgent needs of the loop, the process and the agent, and what it does at their limits."""

import asyncio
import gc
import os
import resource
import threading
from unittest import mock

import latchkey
from case import Body, Case, ask, count_sockets, forever, hold, main, soon, until, until_clean, until_open

MAX_REQUESTS = int(os.environ["MAX_REQUESTS"])
COMBINED_MAX = 64


async def until_threads_end():
    await until("the client's threads have ended", lambda: threading.active_count() == 1, poll=0.05)


class LeakCase(Case):
    """Also fails a test that leaves a thread or a socket for longer than an idle stream lasts."""

    def setUp(self):
        patch = mock.patch("latchkey._stream.IDLE_MAX", 0.2)
        patch.start()
        self.addCleanup(patch.stop)

    async def asyncTearDown(self):
        def count_after_collection():
            gc.collect()  # PyPy needs several collections for a chain of finalizers
            return count_sockets()

        await super().asyncTearDown()
        await until_threads_end()
        await until("only the loop's pair of sockets is open", lambda: count_after_collection() == 2, poll=0.2)


class Calls(LeakCase):
    def start_waiting_calls(self):
        async def follow():
            async for _ in self.subscribe():
                pass

        calls = [
            hold(self.agent.lock("lock")), hold(self.agent.lead("leader")), self.work(forever), self.consume(forever), follow(),
        ]
        return [asyncio.create_task(call) for call in calls]

    async def test_can_be_canceled_while_the_agent_is_frozen(self):
        """Only this task resumes the agent, so a call that blocks the loop or waits for its cleanup never ends."""
        body = Body()
        body.may_end.set()
        holder = asyncio.create_task(hold(self.agent.lock(self.name), body.run))
        await soon(body.began.wait())
        ask("freeze")
        tasks = self.start_waiting_calls()
        tasks.append(asyncio.create_task(self.agent.enqueue("other", 0)))
        tasks.append(holder)
        await until_open(len(tasks))
        await asyncio.gather(*map(self.cancel, tasks))
        self.assertEqual(ask("receipts"), 1)  # its release continues in the background

    async def test_leave_no_thread_or_socket(self):
        await self.enqueue(0)
        tasks = self.start_waiting_calls()
        await until("the lock, leadership and job are held", lambda: ask("receipts") == 3)
        await until_open(len(tasks))
        await asyncio.gather(*map(self.cancel, tasks))

    async def test_subscription_ends_when_its_loop_is_left(self):
        def is_closed():
            gc.collect()
            return ask("open") == 0

        await self.publish(0)
        async for _ in self.agent.subscribe(self.name, earliest=True):
            break
        await until("the subscription is closed", is_closed, poll=0.2)


class Bursts(LeakCase):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        asyncio.get_running_loop().set_debug(False)  # it records a stack for each callback

    def start_waiters(self, count):
        async def use_a_file(held):
            with open(os.devnull):
                await asyncio.sleep(0)

        return asyncio.gather(*(hold(self.agent.lock(self.name), use_a_file) for _ in range(count)))

    async def test_of_waiters_need_no_requests_threads_or_files(self):
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (64, limits[1]))
        self.addCleanup(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
        async with self.agent.lock(self.name):
            waiters = self.start_waiters(MAX_REQUESTS)
            await until_open(MAX_REQUESTS + 1)
            await hold(self.agent.lock("other", wait=0), lambda _: asyncio.sleep(0))
            self.assertEqual(threading.active_count(), 2)
        await soon(waiters)

    async def test_of_jobs_wait_in_the_client(self):
        jobs = MAX_REQUESTS + 10
        await self.enqueue(0)
        ask("freeze")
        tasks = [asyncio.create_task(self.enqueue(0)) for _ in range(jobs)]
        await until_open(1)
        await self.cancel(tasks.pop())
        self.assertEqual(ask("open"), 1)
        ask("resume")
        await soon(asyncio.gather(*tasks))
        await until_clean()
        self.assertEqual(ask("jobs", self.name), 1 + len(tasks))

    async def test_of_jobs_time_out_in_the_client(self):
        self.agent = latchkey.AsyncAgent(timeout=0.5)
        ask("freeze")
        errors = await soon(asyncio.gather(*(self.enqueue(0) for _ in range(4 * COMBINED_MAX)), return_exceptions=True))
        self.assertEqual({type(error) for error in errors}, {latchkey.Uncertain, latchkey.Unavailable})
        ask("resume")
        await until_clean()
        self.agent = latchkey.AsyncAgent()
        keys = [error.idempotency_key for error in errors if isinstance(error, latchkey.Uncertain)]
        await soon(asyncio.gather(*(self.agent.enqueue(self.name, 0, idempotency_key=key) for key in keys)))
        self.assertEqual(ask("jobs", self.name), len(keys))


if __name__ == "__main__":
    main()
