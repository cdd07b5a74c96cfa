// A caller whose clock is $CLOCK_OFFSET seconds ahead: clocks.mjs SCENARIO NAME. clients/python/tests/clocks.py is its twin.
import { once } from "node:events";

import { Agent, Lost } from "../src/index.js";

const [scenario, name] = process.argv.slice(2);
const trueTime = Date.now;
Date.now = () => trueTime() + 1000 * process.env.CLOCK_OFFSET;
const agent = new Agent({ timeout: 300_000 });

const scenarios = {
  async job() {
    const done = new AbortController();
    await agent.work(name, { signal: done.signal }, ({ attempt }) => {
      console.log(`attempt ${attempt}`);
      done.abort();
    });
  },

  async lock() {
    try {
      await agent.lock(name, async () => {
        console.log("held");
        await once(process.stdin.resume(), "end");
      });
      console.log("released");
    } catch (error) {
      if (!(error instanceof Lost)) throw error;
      console.log("lost");
    }
  },

  // Each turn of the event loop takes longer than the time between two pings.
  async busy() {
    const cell = new Int32Array(new SharedArrayBuffer(4));
    const blocking = setInterval(() => Atomics.wait(cell, 0, 0, 2100), 1);
    const url = process.env.LATCHKEY_AGENT_URL.replace("127.0.0.1", "localhost"); // the lookup takes another turn
    await new Agent({ url }).lock(name, () => clearInterval(blocking));
  },
};

await scenarios[scenario]();
