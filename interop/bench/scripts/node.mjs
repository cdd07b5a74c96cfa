// The benchmark's client for Node. protocol.py describes its arguments; LIBRARY is the path of the client's module.
import { writeFileSync } from "node:fs";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";

const NAME = "bench";
const PADDING = 256 - '{"id":,"sent":,"padding":""}'.length;
const BULK_JOBS = 1000;
const RECORDS_FD = 3;
const FLUSH_MS = 100;

const records = [];

function now() {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1e6 + Math.floor(nanoseconds / 1e3);
}

// Records an operation that ends now. The write comes later, so that a handler makes no system call.
function record(id, began) {
  records.push(`${id} ${began} ${now()}\n`);
}

// Only one process of a run has records, so a write may have any size.
function writeRecords() {
  if (records.length > 0) writeFileSync(RECORDS_FD, records.splice(0).join(""));
}

// Returns a value that has 256 bytes as JSON.
function newPayload(id) {
  const sent = now();
  return { id, sent, padding: "x".repeat(PADDING - `${id}${sent}`.length) };
}

function enqueue(agent, id) {
  return agent.enqueue(NAME, newPayload(id));
}

async function bulk(agent, call) {
  const began = now();
  const values = Array.from({ length: BULK_JOBS }, (_, index) => newPayload(call * BULK_JOBS + index));
  const ids = await agent.enqueueMany(NAME, values);
  if (ids.length !== BULK_JOBS) throw new Error(`call ${call} has added ${ids.length} of ${BULK_JOBS} jobs`);
  record(call, began);
}

async function lock(agent, id) {
  const began = now();
  await agent.lock(NAME, () => {});
  record(id, began);
}

async function runCallers(agent, operation, callers) {
  for await (const line of createInterface({ input: process.stdin })) {
    const [from, to, pause] = line.split(" ").map(Number);
    const call = async (caller) => {
      for (let id = from + caller; id < to; id += callers) {
        await operation(agent, id);
        if (pause > 0) await sleep(pause);
      }
    };
    await Promise.all(Array.from({ length: callers }, (_, caller) => call(caller)));
  }
}

async function main(library, url, task, concurrency) {
  const { Agent } = await import(pathToFileURL(library));
  const agent = new Agent({ url });
  setInterval(writeRecords, FLUSH_MS).unref();
  if (task === "work") {
    await agent.work(NAME, { concurrency: Number(concurrency) }, ({ value }) => record(value.id, value.sent));
  } else {
    await runCallers(agent, { enqueue, bulk, lock }[task], Number(concurrency));
  }
}

main(...process.argv.slice(2));
