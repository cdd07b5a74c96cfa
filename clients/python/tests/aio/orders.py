"""A loss alone surfaces as Lost, and a cancellation from outside as CancelledError, in any order and any body."""

import asyncio
import concurrent.futures
import contextlib
import itertools
import sys
import threading
import unittest

import latchkey
from case import PATIENCE, Case, ask, forever, main, needs_uncancel, soon
from losses import lose, lose_without_yielding

HAS_GROUPS = sys.version_info >= (3, 11)


async def fail():
    raise KeyError


async def no_failure():
    pass


async def failure_at_the_groups_end():
    """Python 3.11 and 3.12 leave the task's count of cancellations raised."""
    with contextlib.suppress(Exception):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())


async def failures_of_every_kind():
    await failure_at_the_groups_end()
    with contextlib.suppress(Exception):
        async with asyncio.TaskGroup() as group:
            group.create_task(fail())
            await forever()
    with contextlib.suppress(Exception):
        async with asyncio.TaskGroup() as group:
            group.create_task(forever())
            group.create_task(fail())


async def settle():
    """Lets a cancellation reach the innermost task of a body."""
    for _ in range(10):
        await asyncio.sleep(0)


class Bodies:
    """The body of each in_ method sets began. Unless it only sleeps, it outlasts one cancellation until end is called."""

    def __init__(self, agent, name):
        self.agent = agent
        self.name = name
        self.held = None
        self.began = asyncio.Event()
        self.may_end = asyncio.Event()
        self.thread_may_end = threading.Event()

    def end(self):
        self.may_end.set()
        self.thread_may_end.set()

    async def in_sleep(self):
        self.began.set()
        await asyncio.sleep(PATIENCE)

    async def in_finally(self):
        try:
            await self.in_sleep()
        finally:
            await self.may_end.wait()

    async def in_except(self):
        try:
            await self.in_sleep()
        except asyncio.CancelledError:
            await self.may_end.wait()
            raise

    async def in_cleanup_before_a_later_raise(self):
        try:
            await self.in_sleep()
        except asyncio.CancelledError as error:
            cancellation = error
        await self.may_end.wait()
        raise cancellation

    async def in_handling_of_an_error(self):
        try:
            raise KeyError
        except KeyError:
            await self.in_finally()

    async def in_child_task(self):
        await asyncio.create_task(self.in_cleanup_before_a_later_raise())

    async def in_gather(self):
        await asyncio.gather(self.in_finally(), self.in_except())

    async def in_gather_of_exceptions(self):
        await asyncio.gather(forever(), self.in_finally(), return_exceptions=True)

    async def in_wait_for(self):
        await asyncio.wait_for(self.in_finally(), PATIENCE)

    async def in_inner_block(self):
        async with self.agent.lock(self.name + "-inner"):
            await self.in_finally()

    async def in_to_thread(self):
        loop = asyncio.get_running_loop()

        def block():
            loop.call_soon_threadsafe(self.began.set)
            self.thread_may_end.wait(PATIENCE)

        await self.held.to_thread(block)

    if HAS_GROUPS:
        async def in_timeout(self):
            async with asyncio.timeout(PATIENCE):
                await self.in_finally()

        async def in_open_group(self):
            async with asyncio.TaskGroup() as group:
                group.create_task(self.in_finally())
                await forever()

        async def in_end_of_group(self):
            async with asyncio.TaskGroup() as group:
                group.create_task(self.in_finally())

        async def in_cleanup_with_a_failure(self):
            try:
                await self.in_sleep()
            finally:
                await failure_at_the_groups_end()
                with contextlib.suppress(asyncio.CancelledError):  # from 3.13, a group that fails cancels a canceled task again
                    await asyncio.sleep(0)
                await self.may_end.wait()


BODIES = [name for name in vars(Bodies) if name.startswith("in_")]
SLOW_BODIES = [name for name in BODIES if name != "in_sleep"]
FAILURES = [no_failure, failure_at_the_groups_end, failures_of_every_kind] if HAS_GROUPS else [no_failure]


class InATask(Case):
    """An order gets the cancel method of the block's task, and the hold."""

    failures = FAILURES

    async def asyncSetUp(self):
        await super().asyncSetUp()
        loop = asyncio.get_running_loop()
        loop.set_debug(False)  # it records a stack for each callback
        loop.set_default_executor(concurrent.futures.ThreadPoolExecutor())

    async def surround(self, block):
        await block()

    async def outcome(self, failure, body, order):
        bodies = Bodies(self.agent, self.name)
        cancels = []
        errors = []

        async def block():
            cancels.append(asyncio.current_task().cancel)  # as a signal handler has it
            try:
                async with self.agent.lock(self.name) as bodies.held:
                    await failure()
                    await getattr(bodies, body)()
            except (latchkey.Lost, asyncio.CancelledError) as error:
                errors.append(type(error))

        task = asyncio.create_task(self.surround(block))
        try:
            await soon(bodies.began.wait())
            await order(cancels[0], bodies.held)
        finally:
            bodies.end()
        await soon(task)
        return errors[0]

    async def assert_outcomes(self, expected, order, bodies):
        wrong = []
        for failure, body in itertools.product(self.failures, bodies):
            if await self.outcome(failure, body, order) is not expected:
                wrong.append(f"{failure.__name__} {body}")
        self.assertEqual(wrong, [])

    async def lose(self, held):
        ask("break", self.name, held.token)
        await soon(held.lost.wait())

    async def test_loss(self):
        await self.assert_outcomes(latchkey.Lost, lambda _, held: self.lose(held), BODIES)

    async def test_cancellation(self):
        async def order(cancel, _):
            cancel()

        await self.assert_outcomes(asyncio.CancelledError, order, BODIES)

    @needs_uncancel
    async def test_cancellation_before_the_loss(self):
        async def order(cancel, held):
            cancel()
            await settle()
            await self.lose(held)

        await self.assert_outcomes(asyncio.CancelledError, order, SLOW_BODIES)

    @needs_uncancel
    async def test_cancellation_just_before_the_loss(self):
        async def order(cancel, held):
            lose_without_yielding(self.name, held)
            cancel()

        await self.assert_outcomes(asyncio.CancelledError, order, BODIES)

    @needs_uncancel
    async def test_cancellation_just_after_the_loss(self):
        async def order(cancel, held):
            lose_without_yielding(self.name, held)
            asyncio.get_running_loop().call_soon(cancel)

        await self.assert_outcomes(asyncio.CancelledError, order, BODIES)

    @needs_uncancel
    async def test_cancellation_after_the_loss(self):
        async def order(cancel, held):
            await self.lose(held)
            await settle()
            cancel()

        await self.assert_outcomes(asyncio.CancelledError, order, SLOW_BODIES)


class InAnOuterBlock(InATask):
    failures = FAILURES[-1:]

    async def surround(self, block):
        async with self.agent.lock(self.name + "-outer"):
            await self.failures[0]()
            await block()


class InAHandler(InATask):
    failures = FAILURES[-1:]

    async def surround(self, block):
        stop = asyncio.Event()

        async def handler(_):
            stop.set()
            await self.failures[0]()
            await block()

        await self.enqueue(0)
        await self.work(handler, stop=stop)


@unittest.skipUnless(HAS_GROUPS, "TaskGroup exists since Python 3.11")
class WithTaskGroups(Case):
    async def test_failure_in_an_inner_block_that_has_ended(self):
        with self.assertRaises(latchkey.Lost):
            async with self.agent.lock(self.name) as held:
                async with self.agent.lock("inner"):
                    await failure_at_the_groups_end()
                await failure_at_the_groups_end()
                await lose(self.name, held)

    async def test_failure_in_a_block_that_outlasts_an_earlier_one(self):
        earlier = contextlib.AsyncExitStack()
        await earlier.enter_async_context(self.agent.lock("earlier"))
        with self.assertRaises(latchkey.Lost):
            async with self.agent.lock(self.name) as held:
                await earlier.aclose()
                await failure_at_the_groups_end()
                await lose(self.name, held)

    async def test_the_task_is_unchanged_after_the_block(self):
        task = asyncio.current_task()
        cancel = task.cancel
        async with self.agent.lock(self.name), self.agent.lock("inner"):
            await failure_at_the_groups_end()
        self.assertEqual(task.cancel, cancel)
        self.assertEqual(task.cancelling(), 0)

    async def test_a_cancellation_keeps_its_message(self):
        with self.assertRaisesRegex(asyncio.CancelledError, "why"):
            async with self.agent.lock(self.name):
                asyncio.current_task().cancel(msg="why")
                await forever()
        self.assertEqual(asyncio.current_task().uncancel(), 0)

    async def assert_group_cancels(self, start):
        """A group around the block cancels it, and a loss follows."""
        canceled = []

        async def block(group):
            with self.assertRaises(asyncio.CancelledError):
                async with self.agent.lock(self.name) as held:
                    await failure_at_the_groups_end()
                    group.create_task(fail())
                    try:
                        await forever()
                    finally:
                        await lose(self.name, held)
            canceled.append(True)

        with self.assertRaisesRegex(Exception, "TaskGroup"):
            async with asyncio.TaskGroup() as group:
                await start(group, block(group))
        self.assertTrue(canceled)

    async def test_a_group_cancels_a_block_in_its_body(self):
        await self.assert_group_cancels(lambda _, block: block)

    async def test_a_group_cancels_a_block_in_its_child(self):
        async def start(group, block):
            group.create_task(block)

        await self.assert_group_cancels(start)


if __name__ == "__main__":
    main()
