"""Bulk enqueues, listing and watching jobs, cron, and tenants."""

import asyncio
import datetime
import unittest

import latchkey
from case import HOUR, Case, listed, soon, until


class Bulk(Case):
    async def test_enqueue_many(self):
        values = [{"n": n} for n in range(2500)] + ["ä\"" * 50_000] * 3
        ids = await self.agent.enqueue_many(self.name, iter(values), idempotency_key="k", headers={"a": "b"})
        self.assertEqual(await self.agent.enqueue_many(self.name, values, idempotency_key="k", headers={"a": "b"}), ids)
        jobs = {job.id: job async for job in self.agent.items(self.name)}
        self.assertEqual((len(jobs), [jobs[id].value for id in ids]), (len(values), values))
        self.assertEqual(jobs[ids[-1]].headers, {"a": "b"})
        self.assertEqual(len(await self.values(self.name, limit=1001)), 1001)

        other = await self.refuses(latchkey.Refused, "", self.agent.enqueue_many(
            self.name, values[:2048] + ["other"], idempotency_key="k", headers={"a": "b"}))
        self.assertEqual((other.ids, other.idempotency_key), (ids[:2048], "k"))

    async def test_group_keeps_its_order(self):
        await self.agent.enqueue_many(self.name, [bytes([n]) * 600_000 for n in (255, 254, 253)], group="g")
        jobs = await self.handle(*[lambda _: None] * 3)
        self.assertEqual([job.data[0] for job in jobs], [255, 254, 253])

    async def test_bad_values_add_nothing(self):
        self.assertEqual(await self.agent.enqueue_many(self.name, []), [])
        for values in ("ab", b"ab", {"a": 1}, [1, object()]):
            await self.refuses(TypeError, "", self.agent.enqueue_many(self.name, values))
        await self.refuses(latchkey.Refused, "value 1 has", self.agent.enqueue_many(self.name, [1, b"x" * (2 << 20)]))
        await self.refuses(latchkey.Refused, "empty", self.agent.enqueue_many(self.name, [1], idempotency_key=""))
        await self.refuses(latchkey.Refused, "", self.agent.enqueue_many(self.name, [1], group="g", tenant="t"))
        self.assertEqual(await self.values(self.name), [])


class Reading(Case):
    async def test_items_and_get(self):
        await self.agent.enqueue(self.name, "a", tenant="a")
        await self.agent.enqueue(self.name, "g", group="g")
        keyed = await self.agent.enqueue(self.name, "k", key="k", delay=HOUR)
        self.assertEqual(await self.values(self.name, tenant="a"), ["a"])
        self.assertEqual(await self.values(self.name, group="g"), ["g"])
        self.assertEqual(await self.values(self.name, key="k"), ["k"])
        self.assertEqual(await self.values(self.name, state="delayed"), ["k"])
        tomorrow = datetime.datetime.now(datetime.timezone.utc) + datetime.timedelta(days=1)
        self.assertEqual(await self.values(self.name, since=tomorrow), [])
        info = await self.agent.get(self.name, key="k")
        self.assertEqual((info.id, info.key), (keyed, "k"))
        await self.refuses(latchkey.NotFound, "", self.agent.get(self.name, key="other"))
        await self.refuses(TypeError, "either", self.agent.get(self.name, keyed, key="k"))

    async def test_bad_filters(self):
        for name in ("tenant", "key", "group"):
            self.assertRaisesRegex(TypeError, name + "=None", self.agent.items, self.name, **{name: None})
            await self.refuses(latchkey.Refused, "", self.values(self.name, **{name: ""}))
        self.assertRaisesRegex(ValueError, "since=", self.agent.items, self.name, since=datetime.datetime(2030, 1, 1))
        self.assertRaisesRegex(ValueError, "limit=0", self.agent.items, self.name, limit=0)
        await self.refuses(latchkey.Refused, "lazy", self.values(self.name, state="lazy"))

    async def test_watch(self):
        id = await self.agent.enqueue(self.name, 1, keep_result=HOUR)
        changes = self.agent.watch(self.name, id)
        self.assertEqual((await soon(changes.__anext__())).state, "ready")

        async def handler(job):
            job.set_progress(50)
            async for info in changes:
                if info.progress == 50:
                    break
            job.set_result("ok")

        await self.handle(handler)
        last = (await soon(listed(changes)))[-1]
        self.assertEqual((last.state, last.result), ("done", "ok"))

    async def test_watch_ends(self):
        id = await self.agent.enqueue(self.name, 1)
        stop = asyncio.Event()
        changes = self.agent.watch(self.name, id, stop=stop)
        await soon(changes.__anext__())
        asyncio.get_running_loop().call_later(0.05, stop.set)
        self.assertEqual(await soon(listed(changes)), [])

        await self.agent.cancel(self.name, id)
        await self.refuses(latchkey.NotFound, "", listed(self.agent.watch(self.name, id)))
        self.assertRaisesRegex(TypeError, "id=7", self.agent.watch, self.name, 7)


class Cron(Case):
    async def test_cron(self):
        async with self.running(self.agent.cron, self.name, "sync", "@every 1s", {"n": 1}, tenant="t"):
            await until("a tick", lambda: self.values(self.name))
        job = (await listed(self.agent.items(self.name)))[0]
        self.assertEqual((job.value, job.tenant, job.headers["cron"]), ({"n": 1}, "t", "sync"))
        await self.agent.forget_cron(self.name, "sync")
        self.assertEqual(self.warnings, [])

    async def test_bad_cron(self):
        await self.refuses(latchkey.Refused, "61", self.agent.cron(self.name, "e", "61 * * * *", 1))
        await self.refuses(TypeError, "entry=None", self.agent.cron(self.name, None, "@daily", 1))
        await self.refuses(TypeError, "catch_up=True", self.agent.cron(self.name, "e", "@daily", 1, catch_up=True))

    async def test_next_tick(self):
        since = datetime.datetime(2030, 1, 1, 12, 1, tzinfo=datetime.timezone.utc)
        self.assertEqual(await self.agent.next_tick("*/15 * * * *", since=since), since.replace(minute=15))
        self.assertGreater(await self.agent.next_tick("@yearly"), datetime.datetime.now(datetime.timezone.utc))
        await self.refuses(latchkey.Refused, "often", self.agent.next_tick("often"))


class Tenants(Case):
    async def test_tenants(self):
        await self.agent.enqueue(self.name, 1, tenant="a")
        await self.agent.set_tenant_limits(self.name, tenant="a", running=2, per_second=0.5, burst=3)
        await self.agent.pause_tenant(self.name, "a")
        (tenant,) = await self.agent.tenants(self.name)
        self.assertEqual((tenant.name, tenant.ready, tenant.paused, tenant.own_limits), ("a", 1, True, True))
        self.assertEqual(tenant.limits, latchkey.TenantLimits(running=2, per_second=0.5, burst=3))

        await self.agent.resume_tenant(self.name, "a")
        await self.agent.reset_tenant_limits(self.name, "a")
        (tenant,) = await self.agent.tenants(self.name)
        self.assertEqual((tenant.paused, tenant.own_limits, tenant.limits), (False, False, latchkey.TenantLimits()))
        await self.refuses(TypeError, "tenant=None", self.agent.pause_tenant(self.name, None))
        await self.refuses(latchkey.Refused, "", self.agent.pause_tenant(self.name + "-missing", "a"))


unittest.main()
