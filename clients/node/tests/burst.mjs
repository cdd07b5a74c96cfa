// The scenarios of interop/agent/burst_test.go for Node. clients/python/tests/burst.py is its twin.
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { Agent, Unavailable } from "../src/index.js";

/** The agent's limit. */
const LIMIT = 4;
/** The callers of a large burst. */
const LARGE = 100;
const TIMEOUT = 500;
/** Longer than a loaded machine takes to read a refusal. */
const PROGRESS_TIMEOUT = 2000;
const ADVICE = new RegExp(`^Unavailable: .*${LIMIT} requests .* limit.* fewer .*--max-requests`);

const [scenario, name] = process.argv.slice(2);
const agent = new Agent({ timeout: ["gaining", "releasing"].includes(scenario) ? PROGRESS_TIMEOUT : TIMEOUT });

const lock = (suffix, ...args) => agent.lock(`${name}/${suffix}`, ...args);
const take = (suffix, options = {}) => lock(suffix, options, () => {});
const nest = (suffix, options) => lock("outer", () => take(suffix, options));
const burst = (call) => Array.from({ length: LIMIT + 1 }, (_, i) => call(i));

function event() {
  let set;
  const promise = new Promise((resolve) => (set = resolve));
  return Object.assign(promise, { set });
}

/** Takes a lock, and returns the function that releases it. */
async function keep(suffix) {
  const held = event();
  const done = event();
  const call = lock(suffix, { wait: 60_000 }, () => {
    held.set();
    return done;
  });
  await held;
  return () => {
    done.set();
    return call;
  };
}

const scenarios = {
  async deadlock(room = LIMIT) {
    const full = event();
    let entered = 0;
    const transfer = (i) => lock(`from${i}`, async () => {
      entered++;
      if (entered === room) full.set();
      await full;
      await take(`to${i}`);
    });
    const failures = (await Promise.allSettled(burst(transfer))).filter(({ status }) => status === "rejected");
    assert.ok(failures.length > 0);
    for (const { reason } of failures) {
      assert.ok(reason instanceof Unavailable);
      assert.match(String(reason), ADVICE);
    }
  },

  async large() {
    const allHold = event();
    let entered = 0;
    const transfer = (i) => lock(`from${i}`, async () => {
      entered++;
      if (entered === LARGE) allHold.set();
      await allHold;
      const began = performance.now();
      await assert.rejects(take("full"), ADVICE);
      return performance.now() - began;
    });
    const times = await Promise.all(Array.from({ length: LARGE }, (_, i) => transfer(i)));
    assert.ok(Math.max(...times) < LARGE * TIMEOUT / 2, String(times));
  },

  single: () => Promise.all(burst((i) => lock(i, () => sleep(i < LIMIT ? 2000 : 0)))),

  single_inside_lock: () => lock("outer", scenarios.single),

  waiting_inside_lock: () => lock("outer", () => Promise.all([take("first/busy"), take("second/busy")])),

  deadlock_inside_lock: () => lock("outer", () => scenarios.deadlock(LIMIT - 1)),

  async gaining() {
    let isDone = false;
    const nested = nest("paced").then(() => (isDone = true));
    const releases = [];
    while (!isDone) {
      releases.push(await keep(releases.length));
      await sleep(100);
    }
    await Promise.all([nested, ...releases.map((release) => release())]);
  },

  async releasing() {
    const releases = await Promise.all(Array.from({ length: 40 }, (_, i) => keep(i)));
    let isDone = false;
    const nested = nest("paced").then(() => (isDone = true));
    for (const release of releases) {
      await release();
      if (!isDone) await sleep(150);
    }
    await nested;
  },

  async bystander() {
    const release = await keep("outer");
    await take("busy");
    await release();
  },

  async ended() {
    const released = event();
    let child;
    await lock("outer", () => {
      child = released.then(() => take("busy"));
    });
    released.set();
    await child;
  },

  outage: () => nest("outage"),

  flapping: () => nest("flapping"),

  async contended() {
    const release = await keep("inner");
    await Promise.all([nest("inner"), sleep(4 * TIMEOUT).then(release)]);
  },

  async with_wait() {
    await assert.rejects(take("again/busy", { wait: 0 }), { name: "Unavailable" });
    await nest("busy", { wait: 60_000 });
  },

  leading: () => lock("outer", () => agent.lead(`${name}/busy`, "", () => {})),

  leader: () => agent.lead(`${name}/outer`, "", () => take("busy")),

  async handler() {
    const stopper = new AbortController();
    let isDone = false;
    await new Agent().enqueue(name, 1);
    await lock("outer", async () => {
      await agent.work(name, { signal: stopper.signal }, async () => {
        stopper.abort();
        await take("busy");
        isDone = true;
      });
      assert.ok(isDone);
      await assert.rejects(take("again/busy"), ADVICE);
    });
  },
};

await scenarios[scenario]();
