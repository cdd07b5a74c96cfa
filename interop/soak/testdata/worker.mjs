// The fleet's Node program. It does what worker_test.go does, as far as the agent has routes for it.
import { existsSync, openSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Agent } from "../../../clients/node/src/index.js";

const name = process.env.SOAK_NAME;
const maxAge = 300000;

const agent = new Agent({ onError: warn });
const stop = new AbortController();
const { signal } = stop;
const ledger = openSync("ledger.txt", "a");
let sent = 0;

function warn(error) {
  console.error(`time=${new Date().toISOString()} level=WARN ${error}`);
}

function record(verb, subject, value) {
  writeSync(ledger, `${Date.now()} ${name} ${verb} ${subject} ${value}\n`);
}

async function produce() {
  sent++;
  const payload = { id: `${name}-${Date.now()}`, body: "x".repeat(10000) };
  await agent.enqueue("mail", payload, { delay: sent % 10 === 0 ? 10000 : 0 });
  record("sent", "job", payload.id);
  await agent.publish("orders", payload, { key: payload.id, maxAge });
  record("sent", "message", payload.id);
}

async function work() {
  await agent.work("mail", { signal }, async (job) => {
    if (job.attempt === 1 && existsSync("mail-server-down")) throw new Error("the mail server is down");
    await agent.lock(`recipients/${job.value.id}`, {}, () => record("handled", "job", job.value.id));
  });
}

async function consume() {
  await agent.consume("orders", "billing", { signal, maxAge }, (message) => record("handled", "message", message.value.id));
}

async function subscribe() {
  for await (const message of agent.subscribe("orders", { signal, maxAge })) record("saw", "message", message.value.id);
}

async function lock() {
  await agent.lock("stock", { signal }, async ({ token }) => {
    record("acquired", "lock", token);
    await sleep(500);
    record("released", "lock", token);
  });
}

async function lead() {
  await agent.lead("scheduler", name, { signal }, async (held) => {
    record("acquired", "leadership", held.token);
    for (let tick = 0; tick < 20 && !held.signal.aborted && !held.stopping.aborted; tick++) await sleep(500);
    record("released", "leadership", held.token);
  });
}

async function repeat(activity) {
  while (!signal.aborted) {
    try {
      await activity();
    } catch (error) {
      if (!signal.aborted || error.name !== "AbortError") warn(`${activity.name} failed: ${error}`);
    }
    await sleep(2000);
  }
}

process.once("SIGTERM", () => stop.abort());
for (const activity of [produce, work, consume, subscribe, lock, lead]) repeat(activity);
