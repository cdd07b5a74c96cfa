// The Node side of interop/agent/tls_test.go: tls.mjs SCENARIO NAME. clients/python/tests/tls.py is its twin.
// The variable CACERT_OPTION is the option cacert, and CACERT_BYTES is the same as a Buffer.
import { appendFileSync, writeSync } from "node:fs";

import { Agent } from "../src/index.js";

const [scenario, name] = process.argv.slice(2);
const options = {
  timeout: 300_000,
  cacert: process.env.CACERT_BYTES ? Buffer.from(process.env.CACERT_BYTES) : process.env.CACERT_OPTION,
  onError: (error) => appendFileSync(`${name}.errors`, `${error.message}\n`),
};
const stopper = new AbortController();

const say = (text) => writeSync(1, `${text}\n`);

const scenarios = {
  /** Prints the constructor's error, or the outcome of each call. */
  async outcomes() {
    let agent;
    try {
      agent = new Agent(options);
    } catch (error) {
      say(`constructor: ${error.message}`);
      return;
    }
    const calls = [
      () => agent.enqueue(name, 1),
      () => agent.lock(name, () => {}),
      () => agent.work(name, { signal: stopper.signal }, () => stopper.abort()),
    ];
    for (const call of calls) {
      try {
        await call();
        say("ok");
      } catch (error) {
        say(`${error.constructor.name}: ${error.message}`);
      }
    }
  },

  async worker() {
    process.on("SIGTERM", () => stopper.abort());
    await new Agent(options).work(name, { concurrency: 2, signal: stopper.signal }, (job) => {
      say(`job ${job.value} attempt ${job.attempt}`);
    });
  },
};

await scenarios[scenario]();
