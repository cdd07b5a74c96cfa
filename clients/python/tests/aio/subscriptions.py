"""A subscription starts at the call."""

import asyncio
import concurrent.futures
import gc
import threading

import latchkey
from case import Case, ask, main, soon, until, until_open

ABSENT = "unix://absent.sock"


class Start(Case):
    async def assert_begins_with(self, messages, value):
        await self.publish("later")
        message = await soon(messages.__anext__())
        await messages.aclose()
        self.assertEqual(message.value, value)

    async def test_gets_what_is_published_before_its_first_read(self):
        await self.publish("earlier")
        messages = self.subscribe()
        await self.publish("first")
        await self.assert_begins_with(messages, "first")

    async def test_needs_no_running_loop(self):
        def subscribe_and_publish():
            messages = self.subscribe()
            latchkey.Agent().publish(self.name, "first", max_age=3600)
            return messages

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            messages = await soon(asyncio.wrap_future(pool.submit(subscribe_and_publish)))
        await self.assert_begins_with(messages, "first")

    async def test_keeps_no_request_open_until_it_is_read(self):
        ask("freeze")
        messages = self.subscribe()
        await until_open(1)
        ask("resume")
        await until_open(0)
        await self.publish("first")
        await self.assert_begins_with(messages, "first")

    async def test_refusal_delays_no_message_and_reaches_the_first_read(self):
        messages = self.agent.subscribe(self.name)
        await self.publish("creates the topic")
        with self.assertRaises(latchkey.Refused):
            await soon(messages.__anext__())


def is_held_back(topic):
    """Publishes with another client of the absent agent, and returns whether that has waited for a subscription."""
    try:
        latchkey.Agent(ABSENT, timeout=0.1).publish(topic, 0)
    except latchkey.Unavailable as error:
        return "an earlier subscription" in str(error)
    raise AssertionError("the absent agent has responded")


async def until_not_held_back(topic):
    def has_ended():
        gc.collect()  # PyPy counts no references
        return not is_held_back(topic)

    await until("no subscription holds back a message", has_ended)


class WithoutItsAgent(Case):
    async def test_holds_back_the_messages_of_other_clients_to_its_topic(self):
        messages = latchkey.AsyncAgent(ABSENT).subscribe(self.name)
        with self.assertRaisesRegex(latchkey.Unavailable, "an earlier subscription"):
            await latchkey.AsyncAgent(ABSENT, timeout=0.5).publish(self.name, 0)
        self.assertTrue(is_held_back(self.name))
        self.assertFalse(is_held_back(self.name + "-other"))
        await messages.aclose()
        await until_not_held_back(self.name)

    async def test_pattern_holds_back_every_topic(self):
        messages = latchkey.AsyncAgent(ABSENT).subscribe("another/*", match=True)
        self.assertTrue(is_held_back(self.name))
        await messages.aclose()
        await until_not_held_back(self.name)

    async def test_many_share_a_thread_and_a_warning(self):
        stop = asyncio.Event()
        with self.assertLogs("latchkey") as logged:
            subscriptions = [latchkey.AsyncAgent("unix://crowded.sock").subscribe(f"t{i}", stop=stop) for i in range(200)]
            await until("the outage is logged", lambda: logged.output)
            await until("the threads are few", lambda: threading.active_count() < 10)
            stop.set()
            await soon(asyncio.gather(*subscriptions))
        self.assertEqual(len(logged.output), 1)

    async def test_holds_back_no_message_to_another_agent(self):
        messages = latchkey.AsyncAgent(ABSENT).subscribe(self.name)
        await soon(self.publish(0))
        await messages.aclose()

    async def test_ends_with_its_stop(self):
        stop = asyncio.Event()
        messages = latchkey.AsyncAgent(ABSENT).subscribe(self.name, stop=stop)
        stop.set()
        await until_not_held_back(self.name)
        self.assertEqual([message async for message in messages], [])

    async def test_ends_when_it_is_dropped(self):
        latchkey.AsyncAgent(ABSENT).subscribe(self.name)
        await until_not_held_back(self.name)


if __name__ == "__main__":
    main()
