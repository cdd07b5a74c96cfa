"""Arguments of a wrong type, which must not get another meaning."""

import unittest

import latchkey
from case import Case, ignore, listed


class Arguments(Case):
    async def test_true_is_no_concurrency(self):
        await self.refuses(TypeError, "concurrency=True", self.agent.work(self.name, ignore, concurrency=True))

    async def test_true_is_no_duration(self):
        await self.refuses(TypeError, "wait=True", self.agent.limit(self.name, "", 1, 1, wait=True))
        await self.refuses(TypeError, "delay=True", self.agent.enqueue_many(self.name, [1], delay=True))
        self.assertRaisesRegex(TypeError, "after=True", latchkey.Snooze, True)
        await self.enter(self.agent.lock(self.name, wait=False))

    async def test_text_is_no_switch(self):
        await self.refuses(TypeError, "replace='false'", self.agent.enqueue(self.name, 1, key="k", replace="false"))
        with self.assertRaisesRegex(TypeError, "allow_retry='no'"):
            await self.enter(self.agent.batch(self.name, "b", allow_retry="no"))

    async def test_bool_is_no_name(self):
        await self.refuses(TypeError, "key=False", self.agent.limit(self.name, False, 1, 1))
        with self.assertRaisesRegex(TypeError, "tenant=False"):
            await listed(self.agent.items(self.name, tenant=False))

    async def test_empty_list_is_not_left_out(self):
        await self.refuses(TypeError, r"group=\[\]", self.agent.enqueue_many(self.name, [1], group=[]))
        await self.refuses(TypeError, r"max-length=\(\)", self.agent.enqueue(self.name, 1, max_length=()))

    async def test_messages_name_the_argument(self):
        await self.refuses(TypeError, "attempts='3'", self.agent.enqueue_many(self.name, [1], attempts="3"))
        await self.refuses(TypeError, "headers='a:b'", self.agent.enqueue_many(self.name, [1], headers="a:b"))
        await self.refuses(TypeError, "stop=True", self.agent.work_many(self.name, ignore, size=1, stop=True))
        await self.refuses(TypeError, "stop=True", self.agent.cron(self.name, "e", "@daily", 1, stop=True))


unittest.main()
