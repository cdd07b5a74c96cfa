// The Node side of the scenarios in interop/agent: caller.mjs SCENARIO NAME. clients/python/tests/caller.py is its twin.
import assert from "node:assert/strict";
import { execFileSync, fork } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, readFileSync, readSync, symlinkSync, writeFileSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Worker } from "node:worker_threads";

import { Agent, Discard, Full, Gap, Held, Lost, Refused, Retry, Unavailable, Uncertain } from "../src/index.js";
import { fakeAgent } from "./fake.mjs";

const [scenario, name] = process.argv.slice(2);
const agent = new Agent({ timeout: 300_000, onError: (error) => console.error(error.message) });
const maxAge = 3_600_000;
const stopper = new AbortController();
const stop = stopper.signal;
process.on("SIGTERM", () => stopper.abort());

const say = (text) => writeSync(1, `${text}\n`);
const append = (file, ...words) => appendFileSync(`${name}.${file}`, `${words.join(" ")}\n`);
const endOfInput = () => once(process.stdin.resume(), "end");
const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

async function writeWhileHeld(acquire) {
  try {
    await acquire(async ({ token, signal, stopping }) => {
      append("fenced", token);
      say("held");
      while (!stopping.aborted) {
        await sleep(20, undefined, { signal });
        signal.throwIfAborted();
        append("fenced", token);
      }
    });
    say("released");
  } catch (error) {
    assert(error instanceof Lost, error);
    say("lost");
  }
}

/** Returns the next deliveries of a queue. */
async function take(queue, count, handler = () => {}) {
  const jobs = [];
  const done = new AbortController();
  await agent.work(queue, { signal: done.signal }, (job) => {
    if (jobs.push(job) === count) done.abort();
    return handler(job);
  });
  return jobs;
}

async function first(messages) {
  for await (const message of messages) return message;
}

const scenarios = {
  lock: () => writeWhileHeld((holder) => agent.lock(name, holder)),

  lead: () => writeWhileHeld((holder) => agent.lead(name, "address", holder)),

  collected() {
    void agent.lock(name, () => new Promise(() => setTimeout(() => {
      global.gc();
      say("held");
    })));
  },

  async raising() {
    for (let i = 0; i < 20; i++) {
      let held;
      await assert.rejects(agent.lock(name, { wait: 0 }, async (hold) => {
        held = hold;
        await assert.rejects(agent.lock(name, { wait: 0 }, assert.fail), Held);
        throw new EvalError();
      }), EvalError);
      assert.throws(held.check, Lost);
      assert(held.signal.reason instanceof Lost);
    }
  },

  async nested() {
    const reported = new AbortController();
    const own = new Agent({ timeout: 300_000, onError: (error) => reported.abort(error) });
    await own.lock(name, () => assert.rejects(own.lock(name, { wait: 1, signal: reported.signal }, assert.fail), /not reentrant/));
  },

  async hanging() {
    const own = new Agent({ onError: ({ message }) => message.includes("still running") && stopper.abort() });
    await agent.enqueue(name, 1);
    await own.work(name, { signal: stop }, () => {
      say("held");
      return once(stop, "abort");
    });
  },

  // It blocks the event loop beyond the promise that was read.
  busy: () => agent.lock(name, () => block(10_000)),

  async confirming() {
    await agent.enqueue(name, 1);
    await take(name, 1, (job) => agent.lead(`${name}-leader`, "address", (term) => agent.lock(name, async (lock) => {
      block(10_000);
      await Promise.all([job.confirm(), term.confirm(), lock.confirm(), agent.lock(`${name}-inner`, () => {})]);
      for (const { signal } of [job, term, lock]) signal.throwIfAborted();
    })));
    await agent.enqueue(name, 2, { maxLength: 1 }); // the first is completed
  },

  unconfirmed: () => assert.rejects(agent.lock(name, async ({ confirm }) => {
    block(3000);
    await confirm();
    assert.fail("confirmed without a promise");
  }), Lost),

  async halfway() {
    await agent.enqueue(name, 1);
    await take(name, 1, async ({ signal, confirm }) => {
      block(10_000);
      assert(signal.aborted);
      await confirm().catch(() => {});
    });
    assert.match((await take(name, 1))[0].lastError, /await confirm/);
  },

  aborting: () => assert.rejects(agent.lock(name, () => {
    block(10_000);
    AbortSignal.abort().throwIfAborted();
  }), { name: "AbortError" }),

  async blocking() {
    await agent.enqueue(name, 1);
    await take(name, 1, (job) => {
      block(1000 * process.env.BLOCK_SECONDS);
      return process.env.CONFIRM && job.confirm();
    });
    await agent.enqueue(name, 2, { maxLength: 1 }); // the first is completed
  },

  completing: () => take(name, 1),

  async discarding() {
    await take(name, 3, ({ value }) => {
      if (value === "bad") throw new Discard("bad photo");
    });
  },

  drained: () => assert.rejects(agent.lock(name, ({ signal }) => signal.aborted || once(signal, "abort")), /shutting down/),

  helper: () => new Agent().lock(`${name}-helper`, { wait: 30_000 }, () => {}),

  async delegating() {
    const script = process.argv[1];
    const argv = ["helper", name];
    const env = { ...process.env }; // as in a pool that is older than the worker
    const asked = new AbortController();
    const outsideContext = once(asked.signal, "abort").then(scenarios.helper);
    await agent.enqueue(name, 1);
    await take(name, 1, async ({ stopping }) => {
      say("held");
      await once(stopping, "abort");
      await scenarios.helper();
      asked.abort();
      await outsideContext;
      assert.deepEqual(await once(new Worker(script, { argv, env, execArgv: [] }), "exit"), [0]);
      assert.deepEqual(await once(fork(script, argv, { env }), "exit"), [0, null]);
      execFileSync(process.execPath, [script, ...argv]);
      await agent.lock(`${name}-outer`, { wait: 30_000 }, () => {});
      say("served");
      await endOfInput();
    });
  },

  nesting: () => agent.lock(`${name}-outer`, async ({ stopping }) => {
    say("held");
    await once(stopping, "abort");
    await scenarios.helper();
  }),

  async unrelated() {
    await agent.enqueue(`${name}-earlier`, 1);
    await take(`${name}-earlier`, 1, scenarios.helper);
    say("idle");
    await endOfInput();
    await assert.rejects(agent.lock(name, { wait: 0 }, assert.fail), Unavailable);
    say("refused");
    await agent.lock(name, ({ stopping }) => assert(!stopping.aborted));
  },

  async early() {
    const socket = `${name}-early.sock`;
    const retrying = new AbortController();
    const early = new Agent({ url: `unix://${socket}`, timeout: 300_000, onError: () => retrying.abort() });
    const messages = early.subscribe(name, { maxAge });
    const published = early.publish(name, "early", { maxAge });
    await once(retrying.signal, "abort");
    await assert.rejects(new Agent({ url: `unix://${socket}`, timeout: 100 }).publish(name, 0), /an earlier subscription/);
    await agent.publish(name, "to another address, without waiting", { maxAge });
    symlinkSync(process.env.LATCHKEY_AGENT_URL.slice("unix://".length), socket);
    const id = await published;
    assert.equal((await first(messages)).id, id);

    const missing = agent.subscribe(`${name}-new`);
    await agent.publish(`${name}-new`, 1, { maxAge });
    await assert.rejects(first(missing), Refused);
  },

  async blocked() {
    await assert.rejects(agent.lock(name, ({ token, signal, check }) => {
      append("fenced", token);
      say("held");
      readSync(0, Buffer.alloc(1));
      assert(signal.aborted);
      assert.throws(check, Lost);
      assert.throws(check, /let the loop run/);
      append("fenced", token); // in spite of that
    }), Lost);
  },

  async count() {
    for (let i = 0; i < 30; i++) {
      await agent.lock(name, async ({ token }) => {
        const n = Number(readFileSync(`${name}.count`, "utf8"));
        await sleep(2);
        writeFileSync(`${name}.count`, String(n + 1));
        append("fenced", token);
      });
    }
  },

  async produce() {
    for (let n = 0; !stop.aborted; n++) {
      for (const key of ["node-0", "node-1", "node-2", "node-3"]) {
        await agent.enqueue(name, { key, n }, { group: key });
        await agent.publish(name, { key, n }, { key, maxAge });
        append("added", "node", key, n);
      }
      await sleep(200);
    }
  },

  async work() {
    const handler = (file) => ({ value, attempt, check }) => {
      if (value.n % 10 === 3 && attempt === 1) throw new Retry(10);
      check();
      append(file, "node", value.key, value.n);
    };
    await Promise.all([
      agent.work(name, { concurrency: 2, signal: stop }, handler("jobs")),
      agent.consume(name, "g", { concurrency: 2, signal: stop, maxAge }, handler("messages")),
    ]);
  },

  async subscribe() {
    for await (const { value } of agent.subscribe(name, { earliest: true, signal: stop, maxAge })) {
      append("events", "node", value.key, value.n);
    }
  },

  async trimmed() {
    const messages = agent.subscribe(name);
    await agent.publish(name, 1);
    await messages.next();
    say("subscribed");
    assert.equal((await first(messages)).value, 2);
  },

  async deleted() {
    const messages = agent.subscribe(name, { maxAge });
    await agent.publish(name, 1);
    await messages.next();
    say("subscribed");
    await assert.rejects(messages.next(), Gap);
  },

  async values() {
    const queue = `${name}/a`;
    for (const value of [{ to: "\u00e4\u2028\n\u{1f511}" }, "text", null, [2 ** 60, 0.1 + 0.2, '"9007199254740993']]) {
      const id = await agent.enqueue(queue, value, { group: "a b&c", headers: { kind: "x:y" } });
      const [job] = await take(queue, 1);
      assert.deepEqual([job.id, job.value, job.key, job.headers], [id, value, "a b&c", { kind: "x:y" }]);
      assert.equal(job.value, job.value, "each read decodes another object");
      assert(Math.abs(Date.now() - job.time) < maxAge);
    }
    for (const data of [Buffer.alloc(0), Buffer.from([255, 0]), Buffer.alloc(500_000, "x")]) {
      await agent.enqueue(queue, data);
      assert.deepEqual((await take(queue, 1))[0].data, data);
    }
    const marked = '\ufeff"Jos\u00e9"\r\n';
    for (const data of [Buffer.from(marked), Buffer.from(marked, "utf16le"), Buffer.from(marked, "utf16le").swap16()]) {
      const id = await agent.enqueue(queue, data);
      assert.equal((await agent.get(queue, id)).value, "Jos\u00e9");
      assert.equal((await take(queue, 1))[0].value, "Jos\u00e9");
    }
    const invalid = await agent.enqueue(queue, Buffer.from('"Jos\u00e9"', "latin1"));
    await take(queue, 1, (job) => job.value);
    assert.match((await agent.get(queue, invalid)).lastError, /save it as UTF-8/);

    await assert.rejects(agent.publish(name, 1, { headers: { "a:b": "v" } }), /"a:b" must have no colon/);
    await assert.rejects(agent.publish(name, 1, { headers: { "a\ud800": "v" } }), /must have no lone surrogate/);
    await assert.rejects(agent.publish(name, 1, { headers: [["a", "v"]] }), /must be an object/);
    await agent.enqueue(queue, 1, { headers: { "\u{1f511}": "a\0b" } });
    assert.deepEqual((await take(queue, 1))[0].headers, { "\u{1f511}": "a\0b" });

    await agent.enqueue(queue, Buffer.from('{"id":-9007199254740993}'));
    const [large] = await take(queue, 1);
    assert.throws(() => large.value, RangeError);

    const messages = agent.subscribe(name, { maxAge });
    const added = [];
    for (const n of [0, 0, 1]) added.push(await agent.publish(name, n, { key: "k", idempotencyKey: `\u20ac ${n}` }));
    const { id, uid, position } = await first(messages);
    assert.deepEqual(added.slice(0, 2), [id, id]);
    assert.equal((await first(agent.subscribe(name, { after: position }))).value, 1);
    const gap = await first(agent.subscribe(name, { after: "another-1.0" })).catch((error) => error);
    assert(gap instanceof Gap);
    assert.equal((await first(agent.subscribe(name, { after: gap.position }))).uid, uid);
  },

  async slashed() {
    const lead = () => agent.lead(`${name}//`, "address", () => {});
    await agent.lock(name, () => agent.lock(`${name}/`, { wait: 0 }, lead));
  },

  async failures() {
    await agent.enqueue(`${name}/never`, 1);
    await take(`${name}/never`, 1, () => Promise.reject(new Retry(Number.MAX_SAFE_INTEGER)));
    const unfinished = {
      "Error: nested": async () => ({ then: (resolve) => resolve(Promise.reject(new Error("nested"))) }),
      "TypeError: the handler has returned a generator": () => (async function* () { yield; })(),
    };
    for (const [reason, handler] of Object.entries(unfinished)) {
      const id = await agent.enqueue(`${name}/unfinished`, 1, { attempts: 1 });
      await take(`${name}/unfinished`, 1, handler);
      const { lastError } = await agent.get(`${name}/unfinished`, id);
      assert(lastError.startsWith(reason), lastError);
    }
    await agent.lock(name, { wait: Number.MAX_SAFE_INTEGER }, () => {});
    await agent.enqueue(name, 1);
    const attempts = await take(name, 3, ({ attempt }) => {
      throw [new TypeError("to"), new Retry(0), new Discard("for good")][attempt - 1];
    });
    assert.equal(attempts[1].lastError, "TypeError: to");
    await agent.enqueue(name, Buffer.from("not JSON"));
    await take(name, 1, (job) => job.value);
    await agent.enqueue(name, "last");
    await assert.rejects(agent.enqueue(name, 2, { maxLength: 1 }), Full);

    await assert.rejects(agent.lock(name, async function* () { yield; }), TypeError);
    await assert.rejects(agent.work(name, { concurency: 2 }, assert.fail), TypeError);
    for (const value of [undefined, NaN, Promise.resolve(1), { user: Promise.resolve(1) }, new Map(), new Set(), new ArrayBuffer(1)]) {
      await assert.rejects(agent.enqueue(name, value), TypeError);
    }
    await assert.rejects(agent.lock(name, { wait: -1 }, assert.fail), RangeError);
    await assert.rejects(agent.work("a//b", { concurrency: 3 }, assert.fail), Refused);
    await assert.rejects(first(agent.subscribe(`${name}-missing`)), Refused);
    await assert.rejects(new Agent({ token: "wrong" }).lock(name, assert.fail), Refused);
    await agent.lock(name, () => assert.rejects(agent.lock(name, { signal: AbortSignal.timeout(100) }, assert.fail), DOMException));
    assert.equal((await take(name, 1))[0].value, "last");

    const silent = new Agent({ url: `unix://${name}.sock`, timeout: 200, onError: () => assert.fail("on purpose") });
    await assert.rejects(silent.enqueue(name, 1), Unavailable);
    await assert.rejects(silent.lock(name, { wait: 200 }, assert.fail), Unavailable);
    silent.subscribe(name, { signal: stop });
    await assert.rejects(silent.publish(name, 1), Unavailable);
    stopper.abort();
    const listener = fakeAgent(() => {}).listen(`${name}.sock`);
    const patient = new Agent({ url: `unix://${name}.sock`, timeout: 3000 }); // it must connect within that time
    await assert.rejects(patient.enqueue(name, 1), (error) => error instanceof Uncertain && error.idempotencyKey !== undefined);
    listener.close();
  },
};

await scenarios[scenario]();
