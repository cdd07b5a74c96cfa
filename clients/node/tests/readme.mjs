// Runs an excerpt of the README with the names that it leaves to the reader: readme.mjs FILE NAME.
import { once } from "node:events";

import { Agent, Uncertain } from "../src/index.js";

async function handle() {
  const terminated = once(process, "SIGTERM");
  console.log("started");
  await terminated;
}

Object.assign(global, {
  agent: new Agent(),
  Uncertain,
  handle,
  url: "unused",
  fetch: (url, { method, headers }) => console.log(method, headers["fencing-token"] > 0 ? "with a token" : "without a token"),
  mailboxIsFull: () => false,
  send: (to) => console.log("sent to", to),
  bill: (order) => console.log("billed", order.id),
  renderSync: (value) => value.to,
  upload: (pdf) => console.log("sent to", pdf),
});
await import(process.argv[2]);
