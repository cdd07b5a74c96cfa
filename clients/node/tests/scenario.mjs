// What the scripts recipes_*.mjs share. Each is run as: SCRIPT SCENARIO NAME.
import assert from "node:assert/strict";
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";

import { mayServeHandler } from "../src/drain.js";
import { Agent } from "../src/index.js";

export const HOUR = 3_600_000;
export const [scenario, name] = process.argv.slice(2);
/** The messages that onError has got. */
export const reported = [];
export const agent = new Agent({ timeout: 120_000, onError: (error) => reported.push(error.message) });

/** Returns a promise that has its own resolve. */
export function latch() {
  let open;
  const opened = new Promise((resolve) => {
    open = resolve;
  });
  return Object.assign(opened, { open });
}

export async function collect(iterable) {
  const items = [];
  for await (const item of iterable) items.push(item);
  return items;
}

/** Asks until there is a result. The test that has started the script limits the time. */
export async function until(ask) {
  for (;;) {
    const result = await ask();
    if (result) return result;
    await sleep(20);
  }
}

/** Returns when this process holds a job, which no handler needs to have seen. */
export function untilDelivered() {
  return until(mayServeHandler);
}

/** Returns when the test has closed the script's input. */
export function endOfInput() {
  return once(process.stdin.resume(), "end");
}

/** Calls each handler once, from the worker that run starts. A handler's failed assertion fails the scenario. */
export async function serve(run, ...handlers) {
  const failures = [];
  const stop = new AbortController();
  await run(stop.signal, async (argument) => {
    const handler = handlers.shift();
    if (handlers.length === 0) stop.abort();
    try {
      await handler(argument);
    } catch (error) {
      if (!(error instanceof assert.AssertionError)) throw error;
      failures.push(error);
    }
  });
  assert.deepEqual(failures, []);
}

export function take(queue, ...handlers) {
  return serve((signal, handler) => agent.work(queue, { signal }, handler), ...handlers);
}

/** Expects each call to fail with that kind of error and message. */
export async function expectRefusals(...cases) {
  for (const [call, Kind, message] of cases) await assert.rejects(async () => call(), { name: Kind.name, message }, String(call));
}

/** Expects one report for each pattern since the last call, and no other. */
export function expectReports(...patterns) {
  const messages = reported.splice(0);
  assert.equal(messages.length, patterns.length, messages.join("\n"));
  patterns.forEach((pattern, i) => assert.match(messages[i], pattern));
}

/** The process must then end by itself, and an unhandled rejection fails it. */
export async function runScenario(scenarios) {
  await scenarios[scenario]();
  expectReports();
}
