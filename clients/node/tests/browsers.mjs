// The Node side of interop/agent/browsers_test.go: browsers.mjs SCENARIO NAME.
import assert from "node:assert/strict";
import { once } from "node:events";
import { writeSync } from "node:fs";

import { Agent, Gap, Unavailable } from "../src/index.js";

const BROWSERS = 10_000;
const ROUNDS = 4;

const [scenario, name] = process.argv.slice(2);
const reports = [];
const agent = new Agent({ timeout: 300_000, onError: (error) => reports.push(error.message) });
const maxAge = 3_600_000;

async function tellAndWait(text) {
  writeSync(1, `${text}\n`);
  await once(process.stdin.resume(), "end");
}

async function first(messages) {
  for await (const { topic, value } of messages) return [topic, value];
}

const scenarios = {
  async pattern() {
    const messages = agent.subscribe(`${name}/*`, { match: true });
    for (const [topic, value] of [["eu", 1], ["eu/deeper", 0], ["us", 2]]) await agent.publish(`${name}/${topic}`, value, { maxAge });
    assert.deepEqual(await first(messages), [`${name}/eu`, 1]);
    assert.deepEqual(await first(agent.subscribe(`${name}/*`, { match: true, after: messages.position })), [`${name}/us`, 2]);
    await assert.rejects(agent.subscribe(`${name}/*`).started(), /set match/);
    await assert.rejects(agent.subscribe(`${name}*`, { match: true }).started(), /whole segment/);

    const absent = new Agent({ url: "unix://absent.sock", timeout: 100, onError() {} });
    const starting = absent.subscribe("a/*", { match: true });
    await assert.rejects(absent.publish("a/b", 0), /an earlier subscription/);
    await starting.return();
    await assert.rejects(starting.started(), Unavailable);
  },

  async dropped() {
    await agent.publish(name, "earlier", { maxAge });
    const messages = agent.subscribe(name);
    assert.equal(await messages.started(), messages.position);
    await messages.return();
    await agent.publish(name, "meanwhile");
    assert.deepEqual(await first(agent.subscribe(name, { after: messages.position })), [name, "meanwhile"]);
  },

  async trimmed() {
    const after = await agent.subscribe(name).started();
    await agent.publish(name, "lost");
    await agent.publish(name, "kept");
    await tellAndWait("published");
    const messages = agent.subscribe(name, { after });
    await assert.rejects(messages.next(), Gap);
    assert.deepEqual(await first(agent.subscribe(name, { after: messages.position })), [name, "kept"]);
  },

  /** An order that stays open would keep the process alive. */
  async ending() {
    const closed = agent.subscribe(name, { maxAge });
    await agent.publish(name, 1);
    await closed.next();
    const waiting = closed.next();
    await closed.return();
    assert.equal((await waiting).done, true);

    setInterval(global.gc, 10).unref();
    assert.equal((await agent.subscribe(name, { earliest: true }).next()).value.value, 1);
  },

  /** Browser i drops after i % ROUNDS messages, and comes back for the others and for one after the agent's restart. */
  async crowd() {
    const stopper = new AbortController();
    const values = [...Array(ROUNDS).keys()];
    const read = async (messages, expected) => {
      for (const value of expected) assert.equal((await messages.next()).value.value, value);
    };
    const comeBack = async (messages, count) => {
      await read(messages, values.slice(0, count));
      await messages.return();
      const resumed = agent.subscribe(name, { after: messages.position, signal: stopper.signal });
      await read(resumed, values.slice(count));
      return resumed;
    };

    const started = Array.from({ length: BROWSERS }, () => agent.subscribe(name, { maxAge }));
    for (const value of values) await agent.publish(name, value);
    const resumed = await Promise.all(started.map((messages, i) => comeBack(messages, i % ROUNDS)));
    const last = Promise.all(resumed.map((messages) => read(messages, ["last"])));
    await agent.lock(name, { wait: 0 }, () => {});
    assert.deepEqual(reports, []);
    await tellAndWait("serving");
    await agent.publish(name, "last");
    await last;
    assert(reports.length < 10, `${reports.length} reports of one outage`);
    stopper.abort();
    for (const messages of resumed) assert.equal((await messages.next()).done, true);
  },
};

await scenarios[scenario]();
