"""A loss cancels the body or handler, and surfaces as Lost in the way that asyncio.timeout raises TimeoutError."""

import asyncio
import contextlib
import time

import latchkey
from case import PATIENCE, POLL, Body, Case, ask, hold, main, needs_uncancel, soon


async def lose(name, held):
    ask("break", name, held.token)
    await asyncio.sleep(PATIENCE)
    raise AssertionError("the loss has not canceled the body")


def lose_without_yielding(name, held):
    ask("break", name, held.token)
    block_until_lost(held)


def block_until_lost(held):
    with contextlib.suppress(latchkey.Lost):
        for _ in range(round(PATIENCE / POLL)):
            held.check()
            time.sleep(POLL)
        raise AssertionError("check does not report the loss while the loop is blocked")


class OfALock(Case):
    async def assert_not_canceled(self):
        await asyncio.sleep(0.05)  # receives a cancellation that is still pending
        task = asyncio.current_task()
        if hasattr(task, "cancelling"):
            self.assertEqual(task.cancelling(), 0)

    @contextlib.asynccontextmanager
    async def raising(self, error):
        with self.assertRaises(error):
            yield
        await self.assert_not_canceled()

    async def test_cancels_the_body(self):
        async with self.raising(latchkey.Lost), self.agent.lock(self.name) as held:
            await lose(self.name, held)
        self.assertTrue(held.lost.is_set())
        self.assertRaises(latchkey.Lost, held.check)

    async def test_is_raised_if_the_body_ignores_the_cancellation(self):
        async with self.raising(latchkey.Lost), self.agent.lock(self.name) as held:
            with self.assertRaises(asyncio.CancelledError):
                await lose(self.name, held)

    async def test_yields_to_an_error_of_the_body(self):
        async with self.raising(KeyError), self.agent.lock(self.name) as held:
            with self.assertRaises(asyncio.CancelledError):
                await lose(self.name, held)
            raise KeyError

    async def test_cancels_nothing_after_the_block(self):
        async with self.raising(latchkey.Lost), self.agent.lock(self.name) as held:
            lose_without_yielding(self.name, held)

    async def test_a_release_is_no_loss(self):
        async with self.agent.lock(self.name) as held:
            await held.release()
            await soon(held.lost.wait())
            await self.assert_not_canceled()

    async def test_of_the_inner_lock_keeps_the_outer(self):
        async with self.agent.lock("outer") as outer:
            async with self.raising(latchkey.Lost), self.agent.lock("inner") as inner:
                await lose("inner", inner)
            outer.check()

    async def test_of_the_outer_lock_passes_the_inner_block(self):
        async with self.raising(latchkey.Lost), self.agent.lock("outer") as outer:
            with contextlib.suppress(latchkey.Lost):
                async with self.agent.lock("inner"):
                    await lose("outer", outer)
            self.fail("the outer body continues without its lock")

    async def test_of_both_locks_ends_both_bodies(self):
        async with self.raising(latchkey.Lost), self.agent.lock("outer") as outer:
            with contextlib.suppress(latchkey.Lost):
                async with self.agent.lock("inner") as inner:
                    lose_without_yielding("outer", outer)
                    lose_without_yielding("inner", inner)
                    await asyncio.sleep(PATIENCE)
            await asyncio.sleep(PATIENCE)
            self.fail("the outer body continues without its lock")

    async def test_of_a_job_and_its_lock_ends_the_handler(self):
        stop = asyncio.Event()

        async def handler(job):
            stop.set()
            with contextlib.suppress(latchkey.Lost):
                async with self.agent.lock(self.name) as held:
                    ask("disconnect")
                    block_until_lost(job)
                    block_until_lost(held)
                    await asyncio.sleep(PATIENCE)
            await asyncio.sleep(PATIENCE)
            self.errors.append("the handler continues without its job")

        await self.enqueue(0)
        await self.work(handler, stop=stop)

    async def test_passes_wait_for(self):
        holding = hold(self.agent.lock(self.name), lambda held: lose(self.name, held))
        async with self.raising(latchkey.Lost):
            await asyncio.wait_for(holding, PATIENCE)

    @needs_uncancel
    async def test_passes_timeouts_inside_and_outside(self):
        async with self.raising(latchkey.Lost), asyncio.timeout(PATIENCE):
            async with self.agent.lock(self.name) as held, asyncio.timeout(PATIENCE):
                await lose(self.name, held)

    @needs_uncancel
    async def test_leaves_a_later_timeout_working(self):
        async with self.raising(TimeoutError), asyncio.timeout(None) as timeout:
            async with self.raising(latchkey.Lost), self.agent.lock(self.name) as held:
                await lose(self.name, held)
            timeout.reschedule(0)
            await asyncio.sleep(PATIENCE)

    @needs_uncancel
    async def test_a_timeout_is_no_loss(self):
        async with self.raising(TimeoutError), asyncio.timeout(None) as timeout, self.agent.lock(self.name):
            timeout.reschedule(0)
            await asyncio.sleep(PATIENCE)

    @needs_uncancel
    async def test_yields_to_an_outside_cancellation(self):
        body = Body()
        task = asyncio.create_task(hold(self.agent.lock(self.name), body.run))
        await soon(body.began.wait())
        ask("break", self.name, body.held.token)
        await soon(body.canceled.wait())
        await self.cancel(task)
        self.assertEqual(task.cancelling(), 1)

    async def test_is_raised_in_the_cleanup_of_a_canceled_task(self):
        async def clean_up():
            asyncio.current_task().cancel()
            with self.assertRaises(asyncio.CancelledError):
                await asyncio.sleep(PATIENCE)
            async with self.agent.lock(self.name) as held:
                await lose(self.name, held)

        with self.assertRaises(latchkey.Lost):
            await soon(clean_up())


class WithASlowFinally(Case):
    """The receipt lets the next holder start, so it must wait for the end of the body or handler."""

    async def assert_receipt_waits(self, body):
        await soon(body.canceled.wait())
        self.assertTrue(body.held.lost.is_set())
        await asyncio.sleep(0.8)
        self.assertEqual(ask("receipts"), 1)
        body.may_end.set()

    async def test_leadership(self):
        body = Body()
        task = asyncio.create_task(hold(self.agent.lead(self.name), body.run))
        await soon(body.began.wait())
        ask("disconnect")
        await self.assert_receipt_waits(body)
        with self.assertRaises(latchkey.Lost):
            await soon(task)

    async def lose_delivery(self, run, cause_loss):
        body = Body()
        stop = asyncio.Event()

        async def handler(delivery):
            if body.began.is_set():
                stop.set()
            else:
                await body.run(delivery)

        worker = asyncio.create_task(run(handler, stop=stop))
        await soon(body.began.wait())
        cause_loss()
        await self.assert_receipt_waits(body)
        await soon(worker)
        self.assertTrue(stop.is_set(), "the worker has not continued")

    async def test_message(self):
        await self.publish(0)
        await self.lose_delivery(self.consume, lambda: ask("disconnect"))

    async def test_timeout_of_a_job(self):
        ask("enqueue-with-timeout", self.name)
        await self.lose_delivery(self.work, lambda: None)


if __name__ == "__main__":
    main()
