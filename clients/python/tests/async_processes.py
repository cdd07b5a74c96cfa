"""The tests of processes.py with AsyncAgent. The scenario "processes" of async_caller.py runs them.

Each call has its own event loop, as it must in a forked child.
"""

import asyncio
import copy
import multiprocessing.reduction
import pickle

import latchkey
import processes

UNPICKLABLE = (TypeError, AttributeError, pickle.PicklingError)  # depends on the field, and on the version of Python


def enqueue_in_new_loop(agent, queue, value):
    return asyncio.run(agent.enqueue(queue, value))


class Case(processes.Case):
    def new_agent(self):
        return self.client.AsyncAgent(timeout=300)

    def enqueue(self, agent, value):
        enqueue_in_new_loop(agent, self.name, value)

    def in_loop(self, call):
        """Runs call in a new loop, whose own sockets do not count as connections."""
        before = self.connections()

        async def main():
            self.unrelated.update(dict.fromkeys(self.connections() - before))
            await call()

        asyncio.run(main())


class Copies(Case, processes.Copies):
    def test_hold_cannot_be_pickled(self):
        async def main():
            async with self.agent.lock(self.name) as held:
                self.assertRaises(UNPICKLABLE, multiprocessing.reduction.ForkingPickler.dumps, held)

        self.in_loop(main)

    def test_copy_of_a_job_ends_with_it(self):
        copies = []

        async def main():
            done = asyncio.Event()

            async def handle(job):
                done.set()
                copied = copy.copy(job)
                copied.check()
                copies.append(copied)

            await self.agent.work(self.name, handle, stop=done)

        self.in_loop(main)
        self.assertEqual(copies[0].value, 0)
        self.assertRaises(latchkey.Lost, copies[0].check)


class Forks(Case):
    def test_use_before_and_after(self):
        self.in_child(self.use_own_connection)  # the child does not have the stream's thread
        self.enqueue(self.agent, 2)

    def test_pools(self):
        for method in ("fork", "spawn"):
            with self.subTest(method), multiprocessing.get_context(method).Pool(1) as pool:
                added = pool.apply_async(enqueue_in_new_loop, (self.agent, self.name, 1))
                self.assertTrue(added.get(120))

    def test_fork_during_a_burst(self):
        async def main():
            burst = asyncio.gather(*[self.agent.enqueue(self.name, n) for n in range(80)])  # more than one request takes
            await asyncio.sleep(0)
            self.in_child(lambda: self.enqueue(self.agent, "child"))
            await burst
            await self.agent.enqueue(self.name, "last", max_length=83)  # none was added twice

        self.in_child(lambda: self.in_loop(main))  # so that its connections end with the test


class ForksWithoutHooks(Case, processes.ForksWithoutHooks):
    def test_hold_stays_with_the_parent(self):
        async def parent():
            async def child():
                self.assertRaises(self.client.Lost, held.check)
                await held.release()
                self.assertFalse(self.connections())

            async with self.agent.lock(self.name) as held:
                self.in_child(lambda: self.in_loop(child))
                with self.assertRaises(self.client.Held):
                    async with self.agent.lock(self.name, wait=0):
                        pass

        self.in_loop(parent)

    def test_subscription_continues_in_both(self):
        async def parent():
            async def expect_message(value):
                message = await messages.__anext__()
                self.assertEqual(message.value, value)

            async def child():
                await expect_message(2)
                self.assertFalse(self.connections() & inherited)

            messages = await self.agent.subscribe(self.name, max_age=3600)
            await self.agent.publish(self.name, 1)
            await expect_message(1)
            await self.agent.publish(self.name, 2)
            inherited = self.connections()
            self.in_child(lambda: self.in_loop(child))
            await expect_message(2)
            await messages.aclose()

        self.in_loop(parent)
