// Calls while their agent goes away. The test stops it when the script has said "ready".
import assert from "node:assert/strict";

import { Agent, Unavailable, Uncertain } from "../src/index.js";
import { HOUR, agent, collect, endOfInput, name, reported, runScenario, take, until, untilDelivered } from "./scenario.mjs";

const values = Array.from({ length: 10_000 }, (_, i) => i);

/** Expects that each of those calls has met the outage, and that nothing else was reported. */
function expectRetries(...calls) {
  const messages = reported.splice(0);
  for (const message of messages) assert.match(message, /retrying$/);
  for (const call of calls) assert(messages.some((message) => message.startsWith(call)), `${call} in ${messages}`);
}

await runScenario({
  async lasting() {
    const stop = new AbortController();
    const ticks = `${name}-ticks`;
    const firing = agent.cron(ticks, "often", "@every 1s", 1, { signal: stop.signal });
    const id = await agent.enqueue(name, 1, { keepResult: HOUR });
    const changes = agent.watch(name, id);
    await changes.next();
    const watching = collect(changes);
    await agent.batch(name, "b", (batch) => batch.add(`${name}-jobs`, "a", 1));
    const waiting = agent.waitBatch(name, "b");
    await agent.limit(name, "a", 0.25, 1);
    const permitted = agent.limit(name, "a", 0.25, 1);
    console.log("ready");
    await endOfInput();

    const restarted = new Date();
    await until(async () => (await collect(agent.items(ticks, { since: restarted }))).length > 0);
    await take(name, (job) => job.setResult(2));
    await take(`${name}-jobs`, () => {});
    const states = (await watching).map(({ state }) => state);
    assert.deepEqual(states.filter((state) => state !== "running"), ["done"]);
    stop.abort();
    await Promise.all([firing, waiting, permitted]);
    expectRetries("cron entry", "watch", "wait for batch", "rate");
  },

  async bulk() {
    const ids = await agent.enqueueMany(name, values);
    console.log("ready");
    while (reported.length === 0) ids.push(...await agent.enqueueMany(name, values));
    assert.equal(new Set(ids).size, ids.length);
    expectRetries("enqueue");
    console.log(ids.length);
  },

  async bulkGivingUp() {
    const impatient = new Agent({ timeout: 1, onError() {} });
    let calls = 0;
    let error;
    while (!error) {
      error = await impatient.enqueueMany(name, values).then(() => undefined, (caught) => caught);
      calls++;
      if (calls === 1) console.log("ready");
    }
    assert(error instanceof Uncertain || error instanceof Unavailable, error);
    console.log("failed");
    const ids = await agent.enqueueMany(name, values, { idempotencyKey: error.idempotencyKey });
    assert.deepEqual(ids.slice(0, error.ids.length), error.ids);
    expectRetries();
    console.log(calls * values.length);
  },

  async draining() {
    await agent.enqueue(name, 1);
    const stop = new AbortController();
    const working = agent.workMany(name, { size: 3, wait: HOUR, ttl: 40_000, signal: stop.signal }, async (jobs) => {
      stop.abort();
      await agent.lock(name, { ttl: 50_000 }, () => jobs[0].enqueue(name, 3));
      console.log(`handled ${jobs.length}`);
    });
    await untilDelivered();
    console.log("ready");
    await working;
    expectRetries();
  },
});
