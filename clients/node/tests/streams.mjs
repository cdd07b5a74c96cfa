// Scenarios for the stream and the network below it: streams.mjs SCENARIO NAME. clients/python/tests/streams.py is its twin.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { once } from "node:events";
import { appendFileSync, readSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

import { Agent, Held, Refused, Retry, Uncertain } from "../src/index.js";

const CALLERS = 16;
const NESTERS = 1500;
const LARGE_JOB = 1023 * 1024; // bytes
const HOUR = 3_600_000;
const ODD_NAMES = ["/{}", "{}/", "{}//", "{}/./b", "{}/../b", "../../{}", "{}/%2F?#+;'\u00e4\u{1f511} "];

const [scenario, name] = process.argv.slice(2);
const agent = new Agent({ timeout: 300_000, onError: (error) => console.error(error.message) });
const stopper = new AbortController();
const stop = stopper.signal;
const stopped = once(stop, "abort");
process.on("SIGTERM", () => stopper.abort());

const say = (text) => writeSync(1, `${text}\n`);
const append = (file, ...words) => appendFileSync(`${name}.${file}`, `${words.join(" ")}\n`);
const together = (count, call) => Promise.all(Array.from({ length: count }, (_, i) => call(i)));

/** Returns a function whose promises are resolved when it has been called that often. */
function barrier(parties) {
  let open;
  const full = new Promise((resolve) => {
    open = resolve;
  });
  return () => {
    parties--;
    if (parties === 0) open();
    return full;
  };
}

async function keepUntilStopped(job) {
  append("started", job.id, job.attempt, job.data.length);
  await stopped;
  job.check();
}

async function addOnce(value) {
  let idempotencyKey;
  for (;;) {
    try {
      return await agent.enqueue(name, value, { idempotencyKey });
    } catch (error) {
      if (!(error instanceof Uncertain)) throw error;
      idempotencyKey = error.idempotencyKey;
    }
  }
}

function lockAll([first, ...others], holder) {
  return first === undefined ? holder() : agent.lock(first, { wait: 0 }, () => lockAll(others, holder));
}

function sendInvoice() {
  throw new TypeError("no address");
}

const scenarios = {
  keeping: () => agent.work(name, { concurrency: CALLERS, signal: stop }, keepUntilStopped),

  receiving: () => agent.lock(`${name}-lock`, () => {
    say("held");
    return scenarios.keeping();
  }),

  uploading: () => agent.lock(`${name}-lock`, () => agent.work(name, { signal: stop }, async (job) => {
    await together(CALLERS, () => agent.enqueue(`${name}-uploads`, randomBytes(LARGE_JOB)));
    job.check();
    stopper.abort();
  })),

  blocking() {
    let calls = 0;
    return agent.work(name, { concurrency: 4, signal: stop }, (job) => {
      calls++;
      if (calls === 1) {
        say("blocked");
        readSync(0, Buffer.alloc(1));
      }
      append("started", job.id, job.attempt, job.data.length);
    });
  },

  nesting() {
    const allHoldOne = barrier(NESTERS);
    const allHoldTwo = barrier(NESTERS);
    return together(NESTERS, (i) => agent.lock(`${name}/from${i}`, async () => {
      await allHoldOne();
      await agent.lock(`${name}/to${i}`, allHoldTwo);
    }));
  },

  producing() {
    let values = 0;
    return together(CALLERS, async () => {
      while (!stop.aborted) {
        const value = values++;
        append("added", value, await addOnce(value));
        await sleep(50);
      }
    });
  },

  async refused() {
    const calls = [
      () => agent.lock(name, assert.fail),
      () => agent.enqueue(name, 1),
      () => agent.work(name, assert.fail),
      () => agent.subscribe(name, { maxAge: HOUR }).next(),
    ];
    for (const call of calls) {
      const error = await call().catch((caught) => caught);
      assert(error instanceof Refused, error);
      say(error.message.replace(/\s+/g, " "));
    }
  },

  odd_names: () => lockAll(ODD_NAMES.map((odd) => odd.replace("{}", name)), () => {
    say("held");
    return stopped;
  }),

  async visible() {
    const work = async () => {
      const error = await agent.lock(`${name}-plain`, { wait: 0 }, assert.fail).catch((caught) => caught);
      assert(error instanceof Held, error);
      say(error.message);
      await agent.work(name, { concurrency: 3, signal: stop }, sendInvoice);
    };
    const lead = () => agent.lead(`${name}-leader`, "address", work);
    await agent.lock(`${name}-plain`, () => agent.lock(`${name}-owned`, { owner: "billing" }, lead));
  },

  async traceback() {
    const info = await agent.get(name, process.env.JOB);
    say(info.lastError);
    say(`${info.history[0].worker} ${info.history[0].error}`);
    say(info.traceback);
  },

  consuming: () => agent.consume(name, "g", { signal: stop }, ({ key, value }) => {
    append("started", key, value);
    if (key === "bad") throw new Retry(HOUR);
  }),

  orphaning: () => agent.lock(name, () => {
    spawn("sh", ["-c", "echo forked; cat; echo alive"], { stdio: "inherit" });
    return stopped;
  }),
};

await scenarios[scenario]();
