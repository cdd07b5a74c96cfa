// What a handler can do with its jobs, and the calls that add, list and watch jobs.
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { Discard, Duplicate, Lost, NotFound, Refused, Retry, Snooze } from "../src/index.js";
import {
  HOUR, agent, collect, expectRefusals, expectReports, latch, name, runScenario, serve, take, until, untilDelivered,
} from "./scenario.mjs";

const never = () => assert.fail("the handler has run");
const next = `${name}-next`;
const range = (length) => Array.from({ length }, (_, i) => i);
const valuesOf = (jobs) => jobs.map(({ value }) => value);
const listed = async (queue, options) => valuesOf(await collect(agent.items(queue, options))).sort((a, b) => a - b);
const takeMany = (options, ...handlers) => serve((signal, handler) => agent.workMany(name, { ...options, signal }, handler), ...handlers);

await runScenario({
  async snoozing() {
    await agent.enqueue(name, 1, { attempts: 1 });
    await take(name, () => Promise.reject(new Snooze(1)), ({ attempt }) => assert.equal(attempt, 1));
    await agent.publish(name, 1, { maxAge: HOUR });
    const consume = (signal, handler) => agent.consume(name, "g", { signal, timeout: HOUR }, handler);
    await serve(consume, () => Promise.reject(new Snooze(1)), async (message) => {
      assert.equal(message.attempt, 1);
      await assert.rejects(message.enqueue(next, 1), Refused);
      assert.throws(() => message.setProgress(1), Refused);
    });
    assert.throws(() => new Snooze(), RangeError);
  },

  async timeouts() {
    const returning = (job) => once(job.signal, "abort");
    const throwing = (job) => returning(job).then(job.check);
    for (const [ofJob, ofWorker, hang] of [[2000, undefined, returning], [undefined, 2000, throwing]]) {
      const id = await agent.enqueue(name, 1, { timeout: ofJob, attempts: 1 });
      await serve((signal, handler) => agent.work(name, { signal, timeout: ofWorker }, handler), hang);
      assert.equal((await agent.get(name, id)).state, "dead");
      expectReports(/still running/);
    }
  },

  async canceled() {
    for (const remove of [() => agent.cancel(name, { key: "k" }), () => agent.enqueue(name, 2, { key: "k", replace: true, delay: HOUR })]) {
      await agent.enqueue(name, 1, { key: "k" });
      await take(name, async (job) => {
        await Promise.all([once(job.signal, "abort"), remove()]);
        void job.enqueue(next, 1);
        assert.throws(() => job.setProgress(1), Lost);
        throw new Error("stopped", { cause: job.signal.reason });
      });
    }
    assert.deepEqual(await listed(next), []);
  },

  async chaining() {
    await agent.enqueue(next, 0, { key: "taken", delay: HOUR });
    await agent.enqueue(name, "first");
    let last;
    await take(name, async (job) => {
      await job.enqueue(next, -1);
      throw new Retry(1);
    }, async (job) => {
      await assert.rejects(agent.get(next, await job.enqueue(next, 1)), NotFound);
      await assert.rejects(job.enqueue(next, -2, { key: "taken" }), Duplicate);
      await expectRefusals([() => job.enqueue(next, -3, { idempotencyKey: "k" }), TypeError, /unknown option "idempotencyKey"/]);
      void job.enqueue(next, 2).then(() => void job.enqueue(next, 3));
      for (const i of range(20)) void job.enqueue(`${name}-ordered`, i, { group: "g" });
      last = job;
    });
    expectReports(/attempt 1 .* Retry/);
    assert.deepEqual(await listed(next), [0, 1, 2, 3]);
    await take(`${name}-ordered`, ...range(20).map((i) => (job) => assert.equal(job.value, i)));

    await assert.rejects(last.enqueue(next, -4), Lost);
    void last.enqueue(next, -5);
    await agent.nextTick("@daily");
    expectReports(/adds nothing/);

    for (const [options, error] of [[{ key: "taken" }, /Duplicate/], [{ keep_result: 1 }, /unknown option "keep_result"/]]) {
      const id = await agent.enqueue(name, "careless", { attempts: 1 });
      await take(name, (job) => {
        void job.enqueue(next, -6);
        void job.enqueue(next, -7, options);
      });
      assert.match((await agent.get(name, id)).lastError, error);
      expectReports(error);
    }
    assert.deepEqual(await listed(next), [0, 1, 2, 3]);
  },

  async progress() {
    const id = await agent.enqueue(name, 1, { key: "k", keepResult: HOUR });
    const changes = agent.watch(name, id);
    assert.equal((await changes.next()).value.state, "ready");
    await take(name, async (job) => {
      assert.equal(await job.progress(), undefined);
      assert.throws(() => job.setProgress("<".repeat(700)), /4202 bytes .* 4096/);
      assert.throws(() => job.setProgress(undefined), TypeError);
      for (const i of range(100_000)) job.setProgress(i);
      assert.equal(await job.progress(), 99_999);
      throw new Snooze(1);
    }, async (job) => {
      assert.equal(await job.progress(), 99_999);
      job.setProgress("nearly");
      job.setProgress({ done: true });
      await until(async () => (await changes.next()).value.progress?.done);
      const { key, progress } = await agent.get(name, { key: "k" });
      assert.deepEqual([key, progress], ["k", { done: true }]);
      job.setResult(7);
    });
    const { state, result } = (await collect(changes)).at(-1);
    assert.deepEqual([state, result], ["done", 7]);
    await assert.rejects(agent.get(name, { key: "other" }), NotFound);
  },

  async watching() {
    const id = await agent.enqueue(name, 1, { delay: HOUR });
    assert.deepEqual(await collect(agent.watch(name, id, { signal: AbortSignal.abort() })), []);
    const stop = new AbortController();
    const [waiting, abandoned, left] = [stop, stop, {}].map(({ signal }) => agent.watch(name, id, { signal }));
    for (const changes of [waiting, abandoned, left]) assert.equal((await changes.next()).value.state, "delayed");
    await left.return();
    const reading = waiting.next();
    stop.abort();
    assert((await reading).done);
    await agent.cancel(name, id);
    await assert.rejects(collect(agent.watch(name, id)), NotFound);
    assert.throws(() => agent.watch(name, 7), TypeError);
    assert.throws(() => agent.watch(name, id, { stop }), /unknown option "stop"/);
  },

  async collecting() {
    const ids = await agent.enqueueMany(name, range(4), { attempts: 2, keepResult: HOUR });
    await takeMany({ size: 4, wait: HOUR }, (jobs) => {
      const byValue = [...jobs].sort((a, b) => a.value - b.value);
      byValue[0].fail(new Discard("bad row"));
      byValue[1].fail(new Snooze(HOUR));
      byValue[2].fail(new Retry(HOUR));
      byValue[3].setResult("stored");
    });
    const infos = await Promise.all(ids.map((id) => agent.get(name, id)));
    assert.deepEqual(infos.map(({ state, attempts }) => `${state} ${attempts}`), ["dead 1", "delayed 0", "delayed 1", "done 0"]);
    expectReports(/Discard|Retry/, /Discard|Retry/);

    await agent.enqueueMany(name, [10, 11], { attempts: 1 });
    await takeMany({ size: 2, wait: HOUR }, () => Promise.reject(new Error("no database")));
    assert.deepEqual(await listed(name, { state: "dead", error: "no database" }), [10, 11]);
    expectReports(/with 1 more, failed: Error: no database/);

    // The wait, or half of a job's time, ends the collection.
    for (const options of [{ wait: 100 }, { wait: HOUR, timeout: 4000 }]) {
      await agent.enqueue(name, 20);
      await takeMany({ size: 5, ...options }, (jobs) => assert.deepEqual(valuesOf(jobs), [20]));
    }

    const single = await agent.enqueue(name, 30);
    await take(name, (job) => job.fail(new Discard("alone")));
    assert.equal((await agent.get(name, single)).state, "dead");
    expectReports(/alone/);
    await expectRefusals(
      [() => agent.workMany(name, never), RangeError, /size: undefined/],
      [() => agent.workMany(name, { size: 4096, concurrency: 2 }, never), RangeError, /4096 times concurrency 2/],
      [() => agent.workMany(name, { size: 2, wait: -1 }, never), RangeError, /wait: -1/],
      [() => agent.workMany(name, { size: 2, batchSize: 2 }, never), TypeError, /unknown option "batchSize"/],
    );
  },

  async replacing() {
    await expectRefusals([() => agent.enqueue(name, 1, { key: "k", replace: "false" }), TypeError, /replace: 'false' must be/]);
    await agent.enqueue(name, 1, { key: "k" });
    for (const replace of [false, undefined, null]) await assert.rejects(agent.enqueue(name, 2, { key: "k", replace }), Duplicate);
  },

  async collectingLostJobs() {
    // A job that is canceled while it is collected is left out, and frees its slot.
    const isRunning = async (id) => (await agent.get(name, id)).state === "running";
    await agent.enqueue(name, 1);
    await takeMany({ size: 2, wait: 0 }, async () => {
      const canceled = await agent.enqueue(name, 2);
      await until(() => isRunning(canceled));
      await agent.cancel(name, canceled);
      const successor = await agent.enqueue(name, 3);
      await until(() => isRunning(successor));
    }, (jobs) => assert.deepEqual(valuesOf(jobs), [3]));

    // The stop ends the collection.
    await agent.enqueue(name, 4);
    const stop = new AbortController();
    const calls = [];
    const working = agent.workMany(name, { size: 4, wait: HOUR, signal: stop.signal }, (jobs) => calls.push(valuesOf(jobs)));
    await untilDelivered();
    stop.abort();
    await working;
    assert.deepEqual(calls, [[4]]);

    await agent.enqueueMany(name, [6, 7]);
    await takeMany({ size: 2, wait: HOUR }, async ([lost, kept]) => {
      await Promise.all([once(lost.signal, "abort"), agent.cancel(name, lost.id)]);
      assert.throws(lost.check, Lost);
      kept.check();
    });
    assert.deepEqual(await listed(name), []);
  },

  async collectingOutcomesOfLostJobs() {
    await agent.enqueueMany(name, [1, 2], { attempts: 1, keepResult: HOUR });
    let kept;
    await takeMany({ size: 2, wait: HOUR }, async (jobs) => {
      kept = jobs[1];
      await Promise.all([once(jobs[0].signal, "abort"), agent.cancel(name, jobs[0].id)]);
      for (const job of jobs) {
        job.setProgress(1);
        job.setResult("ok");
        job.repeat({ delay: HOUR });
      }
    });
    assert.equal(await agent.wait(name, kept.id), "ok");
    assert.deepEqual(await listed(name, { state: "delayed" }), [kept.value]);
    assert.throws(() => kept.setResult("late"), Lost);
  },

  async collectingUntilLost() {
    const afterLoss = (meetLoss) => async (job) => {
      await until(() => job.signal.aborted);
      await meetLoss(job);
    };
    const outcomesAfter = async (queue, meetLoss) => {
      await agent.enqueueMany(queue, range(3), { attempts: 1 });
      let others;
      await serve((signal, handler) => agent.workMany(queue, { size: 3, wait: HOUR, signal }, handler), async ([lost, ...rest]) => {
        others = rest;
        others[0].fail(new Snooze(HOUR));
        await agent.cancel(queue, lost.id);
        await meetLoss(lost);
      });
      const infos = await Promise.all(others.map(({ id }) => agent.get(queue, id)));
      return infos.map(({ state, attempts }) => `${state} ${attempts}`);
    };
    for (const [way, meetLoss] of Object.entries({
      check: afterLoss((job) => job.check()),
      progress: afterLoss((job) => job.progress()),
      signal: (job) => sleep(HOUR, undefined, { signal: job.signal }),
      async enqueue(job) {
        for (;;) await job.enqueue(next, 1); // the agent's refusal can precede the notice of the loss
      },
    })) {
      assert.deepEqual(await outcomesAfter(`${name}-${way}`, meetLoss), ["delayed 0", "ready 0"], way);
    }
    expectReports();

    const checkReleasedLock = async () => (await agent.lock(name, ({ check }) => check))();
    assert.deepEqual(await outcomesAfter(name, afterLoss(checkReleasedLock)), ["delayed 0", "dead 1"]);
    expectReports(/failed: Lost: lock/);
  },

  async collectingUntilBatchIsLost() {
    await agent.enqueueMany(name, [1, 2], { attempts: 1 });
    let kept;
    await takeMany({ size: 2, wait: HOUR }, ([job, other]) => agent.batch(name, "b", { job }, async ({ signal, check }) => {
      kept = other;
      await Promise.all([once(signal, "abort"), once(job.signal, "abort"), agent.cancel(name, job.id)]);
      check();
    }));
    assert.deepEqual(await listed(name, { state: "ready" }), [kept.value]);
  },

  async collectingBehindAHungCall() {
    await agent.enqueue(name, 1);
    await takeMany({ size: 2, wait: 0 }, async () => {
      const id = await agent.enqueue(name, 2);
      await until(async () => (await agent.get(name, id)).state === "running");
      await until(async () => (await agent.get(name, id)).state === "ready");
      await take(name, (job) => assert.deepEqual([job.value, job.attempt], [2, 1]));
      await agent.enqueue(name, 3);
    }, (jobs) => assert.deepEqual(valuesOf(jobs), [3]));
  },

  async collectingWhileBusy() {
    await agent.enqueue(name, 1);
    await takeMany({ size: 2, wait: 0 }, async () => {
      const id = await agent.enqueue(name, 2, { timeout: 4000 });
      await until(async () => (await agent.get(name, id)).state === "running");
      await agent.enqueue(next, "the timeout has passed", { delay: 4500 });
      await take(next, () => {});
    }, ([job]) => assert.deepEqual([job.value, job.attempt], [2, 1]));
  },

  async collectingConcurrently() {
    await agent.enqueueMany(name, range(500));
    const stop = new AbortController();
    const together = latch();
    const seen = [];
    let running = 0;
    await agent.workMany(name, { size: 20, wait: 5, concurrency: 3, signal: stop.signal }, async (jobs) => {
      running++;
      if (running === 3) together.open();
      assert(running <= 3 && jobs.length <= 20);
      await together;
      if (seen.push(...valuesOf(jobs)) === 500) stop.abort();
      running--;
    });
    assert.deepEqual(seen.sort((a, b) => a - b), range(500));
  },

  async bulk() {
    const values = range(5000);
    const ids = await agent.enqueueMany(name, values, { tenant: "a", idempotencyKey: "k" });
    assert.deepEqual(await agent.enqueueMany(name, values.values(), { tenant: "a", idempotencyKey: "k" }), ids);
    const byID = new Map((await collect(agent.items(name))).map(({ id, value }) => [id, value]));
    assert.deepEqual([byID.size, ids.map((id) => byID.get(id))], [5000, values]);
    const error = await agent.enqueueMany(name, [...values.slice(0, -1), -1], { tenant: "a", idempotencyKey: "k" }).catch((e) => e);
    assert(error instanceof Refused, error);
    assert.deepEqual([error.idempotencyKey, error.ids.slice(0, 4096)], ["k", ids.slice(0, 4096)]);

    const large = [Buffer.alloc(600_000, 255), Buffer.alloc(0), "ä".repeat(300_000)];
    await agent.enqueueMany(next, large, { group: "g" });
    await take(next, ...large.map((value) => (job) => assert.deepEqual(typeof value === "string" ? job.value : job.data, value)));
    assert.deepEqual(await agent.enqueueMany(next, []), []);
    await expectRefusals(
      ...["ab", Buffer.of(1), { a: 1 }, new Map(), null].map((bad) => [() => agent.enqueueMany(next, bad), TypeError, /must be an array/]),
      [() => agent.enqueueMany(next, [...values, NaN]), TypeError, /values\[5000\]: the value is NaN/],
      [() => agent.enqueueMany(next, [...values, "x".repeat(1 << 20)]), Refused, /values\[5000\] has 1048578 bytes/],
      [() => agent.enqueue(next, 1, 5000), TypeError, /5000 must be options, such as { delay }/],
      [() => agent.publish(next, 1, HOUR), TypeError, /3600000 must be options/],
      [() => agent.enqueueMany(next, [1], { key: "k" }), TypeError, /unknown option "key"/],
      [() => agent.enqueueMany(next, [1], { group: "g", tenant: "t" }), Refused, /tenant/],
    );
    assert.deepEqual(await listed(next), []);
  },

  async listing() {
    assert.deepEqual(await listed(name), []);
    await agent.enqueue(name, 1, { tenant: "a", key: "k" });
    await agent.enqueue(name, 2, { tenant: "b", delay: HOUR });
    await agent.enqueue(name, 3, { group: "g" });
    const later = new Date(Date.now() + HOUR);
    const selections = [
      [{ tenant: "b" }, [2]], [{ key: "k" }, [1]], [{ group: "g" }, [3]], [{ state: "delayed" }, [2]], [{ state: "finished" }, []],
      [{ since: later }, []], [{ until: later }, [1, 2, 3]],
    ];
    for (const [options, values] of selections) assert.deepEqual(await listed(name, options), values, JSON.stringify(options));
    assert.equal((await listed(name, { limit: 2 })).length, 2);
    const mistakes = [{ tenant: undefined }, { key: null }, { group: undefined }, { since: "today" }, { status: "dead" }, "dead"];
    mistakes.push(Promise.resolve({ tenant: "a" }), new URLSearchParams("tenant=a"));
    mistakes.forEach((options) => assert.throws(() => agent.items(name, options), TypeError));
    for (const options of [{ tenant: "" }, { state: "failed" }]) await assert.rejects(listed(name, options), Refused);
  },

  async tenants() {
    await agent.enqueue(name, 1, { tenant: "a" });
    await agent.setTenantLimits(name, { tenant: "a", running: 2, perSecond: 0.5, burst: 3 });
    await agent.pauseTenant(name, "a");
    const [{ oldest, ...paused }] = await agent.tenants(name);
    const limits = { running: 2, perSecond: 0.5, burst: 3 };
    assert.deepEqual(paused, { name: "a", ready: 1, delayed: 0, running: 0, limits, ownLimits: true, paused: true });
    assert(oldest instanceof Date);
    await agent.resumeTenant(name, "a");
    await agent.resetTenantLimits(name, "a");
    const [resumed] = await agent.tenants(name);
    assert.deepEqual([resumed.paused, resumed.ownLimits], [false, false]);
    await expectRefusals(
      [() => agent.pauseTenant(name), TypeError, /tenant: undefined/],
      [() => agent.resetTenantLimits(name), TypeError, /tenant: undefined/],
      [() => agent.tenants(next), Refused, /next/],
    );
  },

  async cron() {
    const stop = new AbortController();
    const options = { signal: stop.signal, tenant: "a", catchUp: HOUR, skipIfUnfinished: true };
    const firing = agent.cron(name, "often", "@every 1s", { n: 1 }, options);
    await take(name, ({ value, tenant, headers }) => assert.deepEqual([value, tenant, headers.cron], [{ n: 1 }, "a", "often"]));
    stop.abort();
    await firing;
    await agent.cron(name, "often", "@every 1s", 1, options);
    await agent.forgetCron(name, "often");
    const since = new Date("2027-01-31T12:00:00Z");
    assert.deepEqual(await agent.nextTick("CRON_TZ=Europe/Berlin 0 9 * * *", { since }), new Date("2027-02-01T08:00:00Z"));
    await expectRefusals(
      [() => agent.cron(name, "bad", "often", 1), Refused, /often/],
      [() => agent.cron(name, "bad", "@daily"), TypeError, /no JSON/],
      [() => agent.cron(name, "bad", "@daily", 1, { delay: 1 }), TypeError, /unknown option "delay"/],
      [() => agent.cron(name, "bad", "@daily", 1, { skipIfUnfinished: "no" }), TypeError, /skipIfUnfinished: 'no'/],
      [() => agent.nextTick("often"), Refused, /often/],
      [() => agent.nextTick("@daily", since), TypeError, /must be options/],
    );
  },
});
