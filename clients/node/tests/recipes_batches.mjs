// Batches and their follow-ups.
import assert from "node:assert/strict";
import { once } from "node:events";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";

import { Discard, Exists, Failed, Lost, NotFound, Pending, Refused, Retry } from "../src/index.js";
import { HOUR, agent, collect, expectRefusals, expectReports, name, runScenario, serve, take } from "./scenario.mjs";

const never = () => assert.fail("the callback has run");
const queue = `${name}-jobs`;

/** Runs one follow-up. The handler also gets the name under which it was called. */
function followUp(handler) {
  const run = (signal, handle) => agent.followUp(name, { signal }, {
    onSuccess: (job) => handle({ job, outcome: "success" }),
    onFailure: (job) => handle({ job, outcome: "failure" }),
  });
  return serve(run, handler);
}

async function expectStatus(id, pending, sealed) {
  const status = await agent.batchStatus(name, id);
  assert.deepEqual([status.pending, status.sealed], [pending, sealed]);
}

await runScenario({
  async succeeding() {
    const batch = await agent.batch(name, "b", { data: { to: "ada" }, keep: HOUR, sealTimeout: HOUR, ttl: 40_000 }, async (filling) => {
      await filling.add(queue, "a", 1);
      void filling.addAll(queue, { a: 1, b: 2 });
      void filling.addAll(queue, [["c", 3]], { attempts: 1 });
      return filling;
    });
    assert.equal(batch.id, "b");
    await assert.rejects(batch.add(queue, "late", 1), Lost);
    await expectStatus("b", 3, true);
    await assert.rejects(agent.batch(name, "b", never), Exists);
    await assert.rejects(agent.waitBatch(name, "b", { timeout: 0 }), Pending);
    await assert.rejects(agent.waitBatch(name, "b", { signal: AbortSignal.timeout(100) }), { name: "TimeoutError" });

    const done = () => {};
    await take(queue, (job) => void agent.batchOf(name, { ...job }).add(queue, "child", 4), done, done, done);
    await followUp(async ({ job, outcome }) => {
      assert.deepEqual([outcome, job.value, job.batch.id, job.batch.succeeded], ["success", { to: "ada" }, "b", 4]);
      assert.throws(() => job.repeat({ delay: 1 }), Refused);
      await job.enqueue(queue, "mail");
    });
    await take(queue, ({ value }) => assert.equal(value, "mail"));
    const status = await agent.waitBatch(name, "b");
    assert.deepEqual([status.ended >= status.started, status.error], [true, undefined]);
  },

  async failing() {
    await agent.batch(name, "b", { allowRetry: true }, (batch) => batch.add(queue, "a", 1));
    await take(queue, () => Promise.reject(new Discard("bad")));
    expectReports(/bad/);
    await followUp(({ job, outcome }) => assert.deepEqual([outcome, job.value, job.batch.retryable], ["failure", null, true]));
    await assert.rejects(agent.waitBatch(name, "b"), (error) => error instanceof Failed && error.status.failed === 1);
    await assert.rejects(agent.batchStatus(name, "other"), NotFound);
    await assert.rejects(agent.waitBatch(name, "other"), NotFound);
  },

  async resuming() {
    const jobs = new Map(Array.from({ length: 2500 }, (_, i) => [`k${i}`, i]));
    await assert.rejects(agent.batch(name, "b", (batch) => {
      void batch.add(queue, "k0", 0);
      throw new Error("crash");
    }), /crash/);
    await expectStatus("b", 1, false);
    await assert.rejects(agent.batch(name, "b", (batch) => void batch.add(queue, "k0", "another value")), Refused);
    const stop = new AbortController();
    await assert.rejects(agent.batch(name, "b", { signal: stop.signal }, () => stop.abort()), { name: "AbortError" });
    await expectStatus("b", 1, false);
    await agent.batch(name, "b", (batch) => batch.addAll(queue, jobs));
    await expectStatus("b", 2500, true);
  },

  async unawaited() {
    // The adds wait for their turn outside the stream, where they delay no other call, and their timeouts do not run.
    const fill = (batch) => {
      for (let i = 0; i < 1000; i++) void batch.add(queue, `k${i}`, i);
    };
    const stop = new AbortController();
    await assert.rejects(agent.batch(name, "many", { signal: stop.signal }, async (batch) => {
      fill(batch);
      await nextTurn();
      stop.abort();
    }), { name: "AbortError" });
    const { pending } = await agent.batchStatus(name, "many");
    assert(pending < 500, `${pending} adds were sent at once`);
    await agent.batch(name, "many", fill);
    await expectStatus("many", 1000, true);

    const values = Array.from({ length: 20 }, (_, i) => i);
    const ordered = `${name}-ordered`;
    await agent.batch(name, "ordered", (batch) => values.forEach((i) => batch.add(ordered, `k${i}`, i, { group: 0 })));
    await take(ordered, ...values.map((i) => (job) => assert.equal(job.value, i)));
  },

  async methods() {
    const stop = new AbortController();
    class Handlers {
      #outcome;

      get outcome() {
        return this.#outcome;
      }

      onSuccess() {
        stop.abort();
        this.#outcome = "success";
      }

      onFailure() {}
    }
    const handlers = new Handlers();
    await agent.batch(name, "b", () => {});
    await agent.followUp(name, { signal: stop.signal }, handlers);
    assert.equal(handlers.outcome, "success");
  },

  async inHandler() {
    await agent.enqueue(name, 1);
    const create = (job) => agent.batch(name, "b", { job }, (batch) => batch.add(queue, "a", job.attempt));
    await take(name, (job) => create(job).then(() => Promise.reject(new Retry(1))), create);
    expectReports(/attempt 1 .* Retry/);
    assert.deepEqual((await collect(agent.items(queue))).map(({ value }) => value), [1]);
  },

  async inCanceledHandler() {
    const id = await agent.enqueue(name, 1);
    await take(name, (job) => agent.batch(name, "b", { job }, async (batch) => {
      await Promise.all([once(job.signal, "abort"), once(batch.signal, "abort"), agent.cancel(name, id)]);
      throw new Error("stopped", { cause: batch.signal.reason });
    }));

    // The cancellations meet a start, an add or a seal, whose response can precede the notice of the loss.
    const ids = await agent.enqueueMany(name, Array.from({ length: 30 }, (_, i) => i));
    await take(name, ...ids.map(() => async (job) => {
      const canceling = sleep(job.value).then(() => agent.cancel(name, job.id));
      try {
        for (let i = 0; ; i++) await agent.batch(name, `${job.value}-${i}`, { job }, (batch) => batch.add(queue, "a", 1));
      } finally {
        await canceling;
      }
    }));
  },

  async mistaken() {
    await expectRefusals(
      [() => agent.batch(name, undefined, never), TypeError, /id: undefined/],
      [() => agent.batch(name, "b", { allow_retry: true }, never), TypeError, /unknown option "allow_retry"/],
      [() => agent.batch(name, NaN, never), TypeError, /id: NaN/],
      [() => agent.batch(name, "b", { allowRetry: "false" }, never), TypeError, /allowRetry: 'false' must be true or false/],
      [() => agent.batch(name, "b", { data: Buffer.of(1) }, never), TypeError, /cannot be bytes/],
      [() => agent.batch(name, "b", { job: "id" }, never), TypeError, /job: 'id'/],
      [() => agent.batchOf(name, { id: "id" }), TypeError, /that a handler has got/],
      [() => agent.followUp(name, { onSuccess: never }), TypeError, /onFailure must be a function/],
      [() => agent.followUp(name, never), TypeError, /onSuccess, onFailure/],
      [() => agent.waitBatch(name, "b", { wait: 1 }), TypeError, /unknown option "wait"/],
    );
    await agent.batch(name, "b", (batch) => expectRefusals(
      [() => batch.add(queue, { n: 1 }), TypeError, /key: { n: 1 }/],
      [() => batch.add(queue, "a", 1, { keepResult: 1 }), TypeError, /unknown option "keepResult"/],
      [() => batch.addAll(queue, ["ab"]), TypeError, /must be a pair/],
      [() => batch.addAll(queue, Promise.resolve({ a: 1 })), TypeError, /must be an object, a Map/],
      [() => batch.addAll(queue, { a: 1, b: undefined }), TypeError, /key "b"/],
    ));
    await expectStatus("b", 0, true);
  },
});
