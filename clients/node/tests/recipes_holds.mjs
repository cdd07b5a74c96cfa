// Locks, rates, gates and barriers.
import assert from "node:assert/strict";
import { once } from "node:events";

import { Broken, Held, Limited, Lost, Refused } from "../src/index.js";
import { agent, endOfInput, expectRefusals, expectReports, latch, name, runScenario, take } from "./scenario.mjs";

const never = () => assert.fail("the callback has run");
const TRY = { wait: 0 };
const TIMED_OUT = { name: "TimeoutError" };

await runScenario({
  async locks() {
    await agent.readLock(name, async () => {
      assert.equal(await agent.readLock(name, TRY, () => "shared"), "shared");
      await assert.rejects(agent.writeLock(name, TRY, never), Held);
      await assert.rejects(agent.semaphore(name, 2, TRY, never), Refused);
    });
    await agent.lock(name, { owner: null, info: null }, () => {});
    const first = await agent.writeLock(name, { owner: "me" }, async ({ token }) => {
      await assert.rejects(agent.readLock(name, TRY, never), Held);
      await assert.rejects(agent.readLock(name, { signal: AbortSignal.timeout(100) }, never), TIMED_OUT);
      expectReports(/not reentrant/);
      return token;
    });
    assert(await agent.writeLock(name, TRY, ({ token }) => token) > first);

    const pool = `${name}-pool`;
    await agent.semaphore(pool, 3, { permits: 2 }, async (permit) => {
      assert(!("token" in permit));
      await agent.semaphore(pool, 3, ({ check }) => check());
      await assert.rejects(agent.semaphore(pool, 3, { permits: 2, wait: 0 }, never), Held);
      await assert.rejects(agent.semaphore(pool, 3, { permits: 2, signal: AbortSignal.timeout(100) }, never), TIMED_OUT);
      await assert.rejects(agent.semaphore(pool, 4, TRY, never), Refused);
    });
    await agent.semaphore(pool, 3, { permits: 3, wait: 0 }, () => {});
    await expectRefusals(
      [() => agent.semaphore(pool, never), TypeError, /must be a function/],
      [() => agent.semaphore(pool, "3", never), TypeError, /limit: '3' must be a number/],
      [() => agent.semaphore(pool, 3, 2, never), TypeError, /2 must be options/],
      [() => agent.semaphore(pool, 0, never), Refused, /limit/],
      [() => agent.semaphore(pool, 3, { permits: 4 }, never), Refused, /4/],
      [() => agent.lock(name, { owner: false }, never), TypeError, /owner false must be a string/],
      [() => agent.readLock(name, { permits: 1 }, never), TypeError, /unknown option "permits"/],
    );
  },

  async ttl() {
    await expectRefusals(
      [() => agent.lock(name, { ttl: 30 }, never), Refused, /30ms/],
      [() => agent.work(name, { ttl: 30 }, never), Refused, /30ms/],
      [() => agent.lead(name, "v", { ttl: "30s" }, never), RangeError, /ttl: '30s'/],
    );
    await agent.enqueue(name, 1);
    const stop = new AbortController();
    await agent.work(name, { ttl: 77_000, signal: stop.signal }, async (job) => {
      stop.abort();
      await agent.lock(name, { ttl: 88_000 }, async () => {
        await assert.rejects(agent.lock(name, TRY, never), Held);
        await job.enqueue(`${name}-next`, 2);
        console.log("holding");
        await endOfInput();
      });
    });
    await take(`${name}-next`, ({ value }) => assert.equal(value, 2));
  },

  async rates() {
    await agent.limit(name, "a", 0.001, 2, { n: 2 });
    await agent.limit(name, "b", 0.001, 2, TRY);
    for (const wait of [0, 100]) {
      await assert.rejects(agent.limit(name, "a", 0.001, 2, { wait }), (error) => error instanceof Limited && error.retryAfter > 900_000);
    }
    await assert.rejects(agent.limit(name, "a", 0.001, 2, { signal: AbortSignal.timeout(100) }), TIMED_OUT);
    await assert.rejects(agent.limit(name, "c", 1, 1, { signal: AbortSignal.abort() }), { name: "AbortError" });
    const began = performance.now();
    for (let i = 0; i < 3; i++) await agent.limit(name, "", 10, 1);
    assert(performance.now() - began > 150);

    const ask = () => agent.limit(name, "a", 0.001, 2, TRY);
    const ids = await agent.enqueueMany(name, [1, 2]);
    await take(name, ask, () => ask().catch((cause) => Promise.reject(new Error("wrapped", { cause }))));
    for (const id of ids) {
      const { state, attempts, due } = await agent.get(name, id);
      assert.deepEqual([state, attempts, due > Date.now() + 800_000], ["delayed", 0, true]);
    }
    await expectRefusals(
      [() => agent.limit(name, undefined, 1, 1), TypeError, /key: undefined/],
      [() => agent.limit(name, "a", 1), TypeError, /burst: undefined/],
      [() => agent.limit(name, "a", 1, 1, 2), TypeError, /must be options/],
      [() => agent.limit(name, "a", 1, 1, { timeout: 1 }), TypeError, /unknown option "timeout"/],
      [() => agent.limit(name, "a", -1, 1), Refused, /-1/],
      [() => agent.limit(name, "a", 1, 1, { n: 2 }), Refused, /burst/],
    );
  },

  async gate() {
    await agent.waitGate(`${name}-open`, TRY);
    for (const wait of [0, 100]) await assert.rejects(agent.waitGate(name, { wait }), Held);
    await assert.rejects(agent.waitGate(name, { signal: AbortSignal.timeout(100) }), TIMED_OUT);
    await expectRefusals([() => agent.waitGate(name, { timeout: 1 }), TypeError, /unknown option "timeout"/]);
    const passing = agent.waitGate(name);
    console.log("waiting");
    await passing;
  },

  async barriers() {
    const events = [];
    const fastHasEnded = latch();
    const enter = (member, work) => agent.barrier(name, 2, { member }, async (party) => {
      await work();
      events.push(`${member} ends`);
      return party;
    }).finally(() => events.push("left"));
    const slowWork = () => fastHasEnded.then(() => agent.nextTick("@daily"));
    const [fast, slow] = await Promise.all([enter("fast", fastHasEnded.open), enter("slow", slowWork)]);
    assert.deepEqual(events, ["fast ends", "slow ends", "left", "left"]);
    assert.deepEqual([fast.index + slow.index, fast.parties, [...fast.members].sort(), fast.token > 0], [1, 2, ["fast", "slow"], true]);

    await assert.rejects(agent.barrier(name, 2, { wait: 100 }, never), Held);
    await assert.rejects(agent.barrier(name, 2, { signal: AbortSignal.timeout(100) }, never), TIMED_OUT);
    await expectRefusals(
      [() => agent.barrier(name, "2", never), TypeError, /parties: '2'/],
      [() => agent.barrier(name, 0, never), Refused, /parties/],
      [() => agent.barrier(name, 2, { members: [] }, never), TypeError, /unknown option "members"/],
    );
  },

  async brokenBarriers() {
    const isBroken = (text) => (error) => error instanceof Broken && error instanceof Lost && error.message.includes(text);
    const working = latch();
    const leaving = latch();
    await Promise.all([
      assert.rejects(agent.barrier(name, 3, () => Promise.all([working, leaving]).then(() => null.disk)), TypeError),
      assert.rejects(agent.barrier(name, 3, leaving.open), isBroken("disk")),
      assert.rejects(agent.barrier(name, 3, ({ signal }) => {
        working.open();
        return once(signal, "abort");
      }), isBroken("disk")),
    ]);
    expectReports(/lost while its callback is still running/);

    // A callback that was told to stop has not finished its share.
    const halfway = new AbortController();
    await Promise.all([
      assert.rejects(agent.barrier(`${name}-2`, 2, () => {}), isBroken("halfway")),
      assert.rejects(agent.barrier(`${name}-2`, 2, { signal: halfway.signal }, async () => {
        await agent.nextTick("@daily");
        halfway.abort(new Error("halfway"));
      }), /halfway/),
    ]);

    // A party that stops waiting for the others has left all the same.
    const impatient = new AbortController();
    const leaver = agent.barrier(`${name}-3`, 2, { signal: impatient.signal }, () => void setImmediate(() => impatient.abort()));
    await agent.barrier(`${name}-3`, 2, () => assert.rejects(leaver, { name: "AbortError" }));
  },
});
