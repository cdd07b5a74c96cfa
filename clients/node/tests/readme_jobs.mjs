// Uses an example of the README about jobs, which is in the file NAME.example: readme_jobs.mjs SCENARIO NAME.
import assert from "node:assert/strict";
import { EventEmitter, on } from "node:events";
import { readFileSync } from "node:fs";
import { runInThisContext } from "node:vm";

import { Agent, NotFound, Refused } from "../src/index.js";

const [scenario, name] = process.argv.slice(2);
const stop = new AbortController();
const handlers = new EventEmitter();
const handled = on(handlers, "handled");
const routes = {};
let startWorker;

const agent = new Agent({ timeout: 300_000 });
// The example ends at once, so that a scenario can call its functions.
agent.work = (queue, handler) => {
  startWorker = () => Agent.prototype.work.call(agent, queue, { signal: stop.signal }, handler);
};

const report = (value) => handlers.emit("handled", value);
const nextHandled = async () => (await handled.next()).value[0];

/** Calls a route with the part of Express's interface that the example uses. */
async function request(route, params) {
  const res = { code: 200, status: (code) => Object.assign(res, { code }), json: (body) => Object.assign(res, { body }) };
  await routes[route]({ params }, res);
  return res;
}

async function expectNineInTokyo() {
  const due = await global.nextRun("acme", "ada");
  assert.deepEqual([due.getUTCHours(), due.getUTCMinutes()], [0, 0]);
  assert(due > Date.now() - 300_000 && due < Date.now() + 25 * 3_600_000, due);
}

const scenarios = {
  async reports() {
    const started = await request("/reports");
    assert.equal(started.code, 202);
    const poll = (id) => request("/reports/:id", { id });
    assert.equal((await poll(started.body.id)).body.state, "ready");
    void startWorker();
    await agent.wait(name, started.body.id);
    assert.deepEqual((await poll(started.body.id)).body, { state: "done", result: { url: "/2027-01" }, error: undefined });
    assert.equal((await poll("7")).code, 404);
  },

  async reindex() {
    for (let i = 0; i < 3; i++) await global.edited("readme");
    await agent.enqueue(name, "last", { group: "readme", delay: 1000 });
    void startWorker();
    assert.deepEqual([await nextHandled(), await nextHandled()], ["readme", "last"]);
  },

  async digests() {
    const tokyo = { user: "ada", schedule: "CRON_TZ=Asia/Tokyo 0 9 * * *" };
    await global.putSchedule("globex", "ada", "0 7 1 1 *");
    await global.putSchedule("acme", "ada", "CRON_TZ=Europe/London 0 9 * * *");
    await global.putSchedule("acme", "ada", tokyo.schedule);
    await assert.rejects(global.putSchedule("acme", "ada", "at nine"), Refused);
    await expectNineInTokyo();
    assert.deepEqual(await global.listSchedules("acme"), [tokyo]);

    const now = await agent.enqueue(name, tokyo, { key: "acme/ada", tenant: "acme", replace: true, keepResult: 3_600_000 });
    void startWorker();
    await agent.wait(name, now);
    assert.equal(await nextHandled(), "ada");
    await expectNineInTokyo();
    assert.deepEqual(await global.listSchedules("acme"), [tokyo]);

    await global.deleteSchedule("acme", "ada");
    await assert.rejects(global.nextRun("acme", "ada"), NotFound);
  },
};

const addRoute = (path, route) => Object.assign(routes, { [path]: route });
const app = { get: addRoute, post: addRoute };
Object.assign(global, { agent, app, NotFound, render: (month) => `/${month}`, reindex: report, sendDigest: report });
// A script has no top-level await, and its functions become globals.
runInThisContext(readFileSync(`${name}.example`, "utf8").replace(/^await /m, ""));
await scenarios[scenario]();
stop.abort();
