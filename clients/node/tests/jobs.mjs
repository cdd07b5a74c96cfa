// Jobs after their enqueue: jobs.mjs SCENARIO NAME. clients/python/tests/jobs.py is its twin.
import assert from "node:assert/strict";
import { once } from "node:events";

import { Agent, Dead, Duplicate, Lost, NotFound, Pending, Refused, Retry, Uncertain } from "../src/index.js";

const [scenario, name] = process.argv.slice(2);
const reported = [];
const agent = new Agent({ timeout: 300_000, onError: (error) => reported.push(error.message) });
const HOUR = 3_600_000;

const inAnHour = () => new Date(Date.now() + HOUR);

/** Gives one delivery to each handler, and returns the deliveries. A handler's failed assertion fails the scenario. */
async function take(...handlers) {
  const jobs = [];
  const failures = [];
  const stop = new AbortController();
  await agent.work(name, { signal: stop.signal }, async (job) => {
    if (jobs.push(job) === handlers.length) stop.abort();
    try {
      return await handlers[jobs.length - 1](job);
    } catch (error) {
      if (!(error instanceof assert.AssertionError)) throw error;
      return failures.push(error);
    }
  });
  assert.deepEqual(failures, []);
  return jobs;
}

async function holder(key) {
  const error = await agent.enqueue(name, "refused", { key }).catch((caught) => caught);
  assert(error instanceof Duplicate, error);
  return error.id;
}

const scenarios = {
  async following() {
    await assert.rejects(agent.get(name, "7"), NotFound);
    const due = inAnHour();
    const first = await agent.enqueue(name, { n: 1 }, { key: "k", at: due, keepResult: HOUR, headers: { a: "b" } });
    let info = await agent.get(name, first);
    assert.deepEqual([info.id, info.state, info.due, info.value, info.headers], [first, "delayed", due, { n: 1 }, { a: "b" }]);
    assert.equal(await holder("k"), first);
    for (const timeout of [0, 600]) {
      const began = performance.now();
      await assert.rejects(agent.wait(name, first, { timeout }), Pending);
      assert(performance.now() - began >= timeout);
    }
    await assert.rejects(agent.wait(name, first, { signal: AbortSignal.timeout(100) }), { name: "TimeoutError" });

    const second = await agent.enqueue(name, { n: 2 }, { key: "k", replace: true, keepResult: HOUR });
    await assert.rejects(agent.wait(name, first), NotFound);
    await take(async (job) => job.setResult({ state: (await agent.get(name, job.id)).state }));
    assert.deepEqual(await agent.wait(name, second, { timeout: 0 }), { state: "running" });
    info = await agent.get(name, second);
    assert.deepEqual([info.state, info.result, info.value], ["done", { state: "running" }, undefined]);

    const returning = await agent.enqueue(name, 3, { keepResult: HOUR });
    await take(() => "ignored");
    assert.equal(await agent.wait(name, returning), undefined);

    const failing = await agent.enqueue(name, Uint8Array.of(255), { attempts: 1 });
    await take(() => Promise.reject(new Error("no paper")));
    await assert.rejects(agent.wait(name, failing), (error) => error instanceof Dead && error.message.includes("no paper"));
    info = await agent.get(name, failing);
    assert.deepEqual([info.state, info.attempts, info.data], ["dead", 1, Buffer.of(255)]);
    assert.match(JSON.stringify(info), /"dead"/);
    assert.equal(await agent.cancel(name, failing), true);
    assert.equal(await agent.cancel(name, failing), false);
    assert.equal(await agent.cancel(name, { key: "k" }), false);
  },

  async repeating() {
    function fail(job) {
      job.repeat({ delay: 0, key: "other" });
      throw new Retry(0);
    }
    function repeatNow(job) {
      job.setResult(job.attempt);
      job.repeat({ delay: HOUR });
      job.repeat({ key: "k", delay: 0 });
    }
    const due = inAnHour();
    await agent.enqueue(name, "digest", { key: "k", attempts: Infinity, keepResult: HOUR, group: "g", headers: { a: "b" } });
    const [, first, second] = await take(fail, repeatNow, (job) => job.repeat({ at: due }));
    assert.deepEqual([second.value, second.attempt, second.key, second.headers], ["digest", 1, "g", { a: "b" }]);
    assert.deepEqual([await agent.wait(name, first.id), await agent.wait(name, second.id)], [2, undefined]);
    assert.deepEqual((await agent.get(name, await holder("k"))).due, due);
    assert.deepEqual([await agent.cancel(name, { key: "other" }), await agent.cancel(name, { key: "k" })], [false, true]);
    assert.throws(() => second.repeat({ delay: 0 }), Lost);
  },

  async debounced() {
    const debounce = { key: "k", until: "start", replace: true, group: "k" };
    const edit = (version, delay) => agent.enqueue(name, version, { ...debounce, delay, keepResult: HOUR });
    async function editMeanwhile() {
      await edit(3, HOUR);
      await edit(4, 0);
    }
    await edit(1, HOUR);
    const running = await edit(2, 0);
    assert.deepEqual((await take(editMeanwhile, () => {})).map((job) => job.value), [2, 4]);
    assert.equal((await agent.get(name, running)).state, "done");
  },

  /** The handler runs until the cancel reaches it. That is no failure of the attempt. */
  async canceled() {
    const id = await agent.enqueue(name, 1, { key: "k", keepResult: HOUR });
    await take(async (job) => {
      const aborted = once(job.signal, "abort");
      job.repeat({ delay: 0 });
      assert.equal(await agent.cancel(name, { key: "k" }), true);
      await aborted;
      job.check();
    });
    assert.doesNotMatch(reported.join(), /failed|no longer held/);
    await assert.rejects(agent.wait(name, id), NotFound);
    assert.equal(await agent.cancel(name, { key: "k" }), false);
  },

  async mistaken() {
    for (const [error, options] of [
      [TypeError, { at: new Date("tomorrow") }],
      [TypeError, { at: Date.now() }],
      [RangeError, { keepResult: true }],
      [TypeError, { key: "k", idempotencyKey: "7" }],
      [TypeError, { key: "k", unique: true }],
      [TypeError, { key: { user: 7 } }],
      [Refused, { at: inAnHour(), delay: 1 }],
      [Refused, { replace: true }],
      [Refused, { key: "" }],
      [Refused, { key: "k", until: "end" }],
      [Refused, { attempts: 0 }],
    ]) {
      await assert.rejects(agent.enqueue(name, "refused", options), error, JSON.stringify(options));
    }
    for (const job of [undefined, 7, {}, { key: "k", id: "7" }, { key: {} }]) await assert.rejects(agent.cancel(name, job), TypeError);
    assert.equal(await agent.cancel(name, "2027-01-04-digest"), false);
    assert.match(reported.at(-1), /pass \{ key \}/);
    await assert.rejects(agent.get(name), TypeError);
    await assert.rejects(agent.wait(name, "7", 1000), TypeError);

    const id = await agent.enqueue(name, "accepted", { keepResult: HOUR });
    const [taken] = await take((job) => {
      assert.throws(() => job.repeat(), TypeError);
      assert.throws(() => job.repeat(1000), TypeError);
      assert.throws(() => job.repeat({ delay: 1, at: inAnHour() }), TypeError);
      assert.throws(() => job.repeat({ delay: -1 }), RangeError);
      assert.throws(() => job.setResult(Buffer.from("bytes")), TypeError);
      assert.throws(() => job.setResult(Promise.resolve(1)), TypeError);
      assert.throws(() => job.setResult("x".repeat(2 ** 20)), RangeError);
      assert.throws(() => job.setResult("<".repeat(2 ** 18)), RangeError);
      assert.throws(() => job.repeat({ delay: 1, key: [] }), TypeError);
    });
    assert.equal(taken.id, id);
    assert.equal(await agent.wait(name, id), undefined);

    const stop = new AbortController();
    await agent.publish(name, 1, { maxAge: HOUR });
    await agent.consume(name, "g", { signal: stop.signal }, (message) => {
      assert.throws(() => message.repeat({ delay: 1 }), Refused);
      assert.throws(() => message.setResult(1), Refused);
      stop.abort();
    });
  },

  async asking() {
    const id = await agent.enqueue(name, 20, { keepResult: HOUR });
    console.log(String((await agent.wait(name, id, { timeout: 300_000 })).sum));
  },

  responding: () => take((job) => job.setResult({ sum: job.value + 1 })),

  /** The worker sets an integer that JavaScript would round. */
  async rounded() {
    const id = await agent.enqueue(name, 2 ** 53, { keepResult: HOUR });
    await assert.rejects(agent.wait(name, id), /9007199254740993, which JavaScript would round/);
  },

  /** The queue keeps finished jobs. The job with the key "k" waits, and has progress that JavaScript would round. */
  async recorded() {
    const first = await holder("k");
    assert.equal((await agent.get(name, first)).state, "delayed");
    const second = await agent.enqueue(name, 2, { key: "k", replace: true, keepResult: HOUR });
    await agent.cancel(name, second);
    for (const [id, state, value] of [[first, "replaced", 1], [second, "canceled", 2]]) {
      const info = await agent.get(name, id);
      assert.deepEqual([info.state, info.value], [state, value]);
      await assert.rejects(agent.wait(name, id), NotFound);
      await assert.rejects(agent.wait(name, id, { timeout: 0 }), NotFound);
    }
  },

  /** Its caller checks the limits that remain. */
  async tenants() {
    await agent.setTenantLimits(name, { running: 3 });
    await agent.setTenantLimits(name, { tenant: "a b&ä", perSecond: 0.5, burst: 2 });
    for (const tenant of [undefined, null, []]) await assert.rejects(agent.setTenantLimits(name, { tenant, running: 9 }), TypeError);
    await assert.rejects(agent.setTenantLimits(name, 9), TypeError);
    await assert.rejects(agent.setTenantLimits(name, { tenant: "", running: 9 }), Refused);
    await assert.rejects(agent.enqueue(name, 1, { tenant: [] }), TypeError);
    await assert.rejects(agent.enqueue(name, 1, { tenant: "" }), Refused);
    await assert.rejects(agent.enqueue(name, 1, { tenant: "a", group: "g" }), Refused);

    const id = await agent.enqueue(name, 1, { tenant: "a b&ä" });
    assert.equal((await agent.get(name, id)).tenant, "a b&ä");
    const [job] = await take(() => {});
    assert.deepEqual([job.id, job.tenant, job.key], [id, "a b&ä", undefined]);
  },

  /** The agent is unavailable once for each call, and then gives no response. */
  async uncertain() {
    const calls = [() => agent.enqueue(name, 1, { key: "k" }), () => agent.cancel(name, { key: "k" }), () => agent.cancel(name, "7")];
    for (const call of calls) {
      await assert.rejects(call, (error) => error instanceof Uncertain && error.idempotencyKey === undefined);
    }
  },
};

await scenarios[scenario]();
