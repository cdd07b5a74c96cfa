// A holder whose clocks interop/agent/steps_test.go sets: steps.mjs SCENARIO NAME.
// clients/python/tests/steps.py is its twin, and lists the commands.
import { EventEmitter, on, once } from "node:events";
import { appendFileSync, writeSync } from "node:fs";
import { createInterface } from "node:readline";

import { Agent, Lost } from "../src/index.js";

const [scenario, name] = process.argv.slice(2);
const trueTime = Date.now;
const trueMonotonic = performance.now.bind(performance);
const shifts = { wall: 0, monotonic: 0 };
const input = new EventEmitter();
const commands = on(input, "command");
const agent = new Agent({ onError: ({ message }) => appendFileSync(`${name}.errors`, `${message}\n`) });

const say = (text) => writeSync(1, `${text}\n`);

function shift([wall, monotonic]) {
  shifts.wall += 1000 * wall;
  shifts.monotonic += 1000 * monotonic;
}

function readCommand(line) {
  const [command, ...seconds] = line.split(" ");
  if (command === "shift") {
    shift(seconds);
    say("ok");
  } else {
    input.emit("command", command, seconds);
  }
}

function sayWhetherHeld(hold) {
  try {
    hold.check();
    say("held");
  } catch (error) {
    if (!(error instanceof Lost)) throw error;
    say("lost");
  }
}

async function obey(hold) {
  // Reading signal.aborted would look at the clock.
  const told = once(hold.signal, "abort");
  say("begun");
  for await (const [command, seconds] of commands) {
    shift(seconds);
    if (command === "finish") return;
    if (command === "check") {
      sayWhetherHeld(hold);
    } else {
      await told;
      say("ok");
    }
  }
}

const scenarios = {
  lock: () => agent.lock(name, obey),
  async aborted() {
    const stopper = new AbortController();
    input.on("command", () => stopper.abort());
    await agent.work(name, { signal: stopper.signal }, obey);
  },
  job() {
    const done = new AbortController();
    return agent.work(name, { signal: done.signal }, (job) => obey(job).then(() => done.abort()));
  },
};

Date.now = () => trueTime() + shifts.wall;
Object.defineProperty(performance, "now", { value: () => trueMonotonic() + shifts.monotonic }); // read-only in Node 18
createInterface(process.stdin).on("line", readCommand);
try {
  await scenarios[scenario]();
  say("finished");
} catch (error) {
  if (!(error instanceof Lost)) throw error;
  say("lost");
}
process.exit(); // the input is still open
