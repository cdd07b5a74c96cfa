// Tests of the client that need no agent: node units.mjs. interop/agent runs them.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { once } from "node:events";
import { createServer } from "node:http";
import test from "node:test";

import { failure } from "../src/failure.js";
import { Agent, Discard, Refused, Retry, Unavailable, Uncertain } from "../src/index.js";
import { jobInfo } from "../src/item.js";
import { Lane } from "../src/lane.js";
import { BINARY, MessageReader, PING, TEXT, encodeMessage } from "../src/websocket.js";
import { Inbox, Outbox } from "../src/window.js";
import { fakeAgent, readClientFrame, serverFrame, speak } from "./fake.mjs";

const KIBIBYTE = 1024;
const ITEM = { id: "1", uid: "1", time: "2026-01-01T00:00:00Z", attempt: 1, data: "1" };

const bytesOf = (messages) => messages.reduce((sum, { data }) => sum + data.length, 0);
const framesOf = (messages) => messages.filter(({ opcode }) => opcode === TEXT).flatMap(({ data }) => JSON.parse(data));
const padding = (bytes) => `"data":"${"x".repeat(bytes)}"`;

/** Runs a server while f uses its URL. */
async function serving(server, f) {
  await once(server.listen(0, "127.0.0.1"), "listening");
  try {
    await f(`http://127.0.0.1:${server.address().port}`);
  } finally {
    server.close();
  }
}

test("a message of any length is masked", () => {
  for (const length of [0, 125, 126, 65_535, 65_536]) {
    const data = Buffer.alloc(length, "abc");
    const frame = encodeMessage({ opcode: BINARY, data });
    assert.deepEqual(readClientFrame(frame), { opcode: BINARY, data, size: frame.length });
  }
});

test("messages are read across any split, and around control frames", () => {
  const long = Buffer.alloc(70_000, "abc");
  const input = Buffer.concat([
    serverFrame(TEXT, "a", false), serverFrame(PING, "p"), serverFrame(0, "b".repeat(200), false), serverFrame(0, ""),
    serverFrame(BINARY, long),
  ]);
  for (const step of [1, 3, 1000, input.length]) {
    const reader = new MessageReader();
    const messages = [];
    for (let i = 0; i < input.length; i += step) messages.push(...reader.read(input.subarray(i, i + step)));
    const expected = [[PING, "p"], [TEXT, `a${"b".repeat(200)}`], [BINARY, String(long)]];
    assert.deepEqual(messages.map(({ opcode, data }) => [opcode, String(data)]), expected);
  }
});

test("a full window holds back orders, but no ping", () => {
  const outbox = new Outbox();
  const orders = Array.from({ length: 100 }, (_, n) => outbox.add(n, `"\u00e4":1,${padding(KIBIBYTE)}`));
  const first = outbox.take();
  const count = framesOf(first).length;
  assert(bytesOf(first) >= 64 * KIBIBYTE && bytesOf(first) < 66 * KIBIBYTE);
  assert.deepEqual([orders[count - 1].end, orders[count].end], [bytesOf(first), Infinity]);
  outbox.addUrgent('"do":"ping"');
  assert.deepEqual(framesOf(outbox.take()), [{ do: "ping" }]);
  outbox.acknowledged = bytesOf(first);
  assert.deepEqual(framesOf([...first, ...outbox.take()]).map(({ n }) => n), [...orders.keys()]);
});

test("large frames go in pieces, also after one that was dropped halfway", () => {
  const outbox = new Outbox();
  const dropped = outbox.add(1, padding(200 * KIBIBYTE));
  const messages = outbox.take();
  assert.equal(bytesOf(messages), 64 * KIBIBYTE);
  assert(outbox.remove(dropped));
  const sizes = [100 * KIBIBYTE, 20 * KIBIBYTE, 1];
  for (const size of sizes) outbox.add(2, padding(size));
  for (let window = 0; window < 3; window++) {
    outbox.acknowledged = bytesOf(messages);
    messages.push(...outbox.take());
  }
  assert(messages.every(({ data }) => data.length <= 16 * KIBIBYTE));

  const replies = new Outbox();
  const inbox = new Inbox(replies);
  assert.deepEqual(messages.flatMap((message) => inbox.read(message)).map(({ data }) => data.length), sizes);
  assert(bytesOf(messages) - framesOf(replies.take()).at(-1).bytes < 16 * KIBIBYTE);
});

test("a lane combines jobs, and takes a new name after an error", async () => {
  const errors = [undefined, new Uncertain(), new Refused()];
  const orders = [];
  const lane = new Lane("q", async (members) => {
    const order = JSON.parse(`{${members}}`);
    const error = errors[orders.length];
    orders.push(order);
    if (error) throw error;
    return { body: { ids: order.jobs.map(({ value }) => `id ${value}`) } };
  });
  const late = lane.add('"value":-1', 0);
  const outcomes = await Promise.all(Array.from({ length: 193 }, (_, i) => lane.add(`"value":${i}`, Infinity)));
  assert.deepEqual(await late, {});
  assert.deepEqual(orders.map(({ number, jobs }) => [number, jobs.length]), [[1, 64], [2, 64], [1, 64], [1, 1]]);
  assert.equal(new Set(orders.map(({ caller }) => caller)).size, 3);
  const expected = [{ id: "id 63" }, { keyInDoubt: `latchkey:${orders[0].caller}:2:1` }, {}, { id: "id 192" }];
  assert.deepEqual([63, 65, 128, 192].map((i) => outcomes[i]), expected);
});

test("a failure has the stacks of its causes, and none of their properties", () => {
  const cause = Object.assign(new Error("x".repeat(10_000)), { password: "secret" });
  const error = new Error("outer", { cause });
  cause.cause = error;
  const { data, traceback } = failure(error);
  assert.equal(data, "Error: outer");
  assert.match(traceback, /^Error: outer\n +at .*units\.mjs[^]*\nCaused by: Error: x{1,200}\n +at /);
  assert.doesNotMatch(traceback, /secret/);
  for (const plain of [new Retry(1), new Discard("no"), "text"]) assert.equal(failure(plain).traceback, undefined);
  assert.match(failure(new Discard("no", { cause: new EvalError("why") })).traceback, /Caused by: EvalError: why/);
});

test("only a job's own result is checked for rounded integers", () => {
  const source = '[{"body":{"result":1}},{"body":{"result":[9007199254740993]}}]';
  const [plain, rounded] = JSON.parse(source);
  assert.equal(jobInfo({ ...plain, source }).result, 1);
  assert.throws(() => jobInfo({ ...rounded, source }), /9007199254740993/);
});

test("a response without a stream says what to do", async () => {
  const document = (status, name) => JSON.stringify({ type: `urn:latchkey:${name}`, status, detail: "d" });
  const problem = (status, name) => [status, "application/problem+json", document(status, name)];
  for (const [[status, type, body], Kind, message] of [
    [problem(404, "not-found"), Refused, /older .* upgrade agents first/],
    [problem(426, "upgrade"), Refused, /^d$/],
    [problem(500, "internal"), Unavailable, /^d$/],
    [[200, "text/html", "welcome"], Refused, /proxy_set_header Upgrade \$http_upgrade;/],
    [[501, "text/html", ""], Refused, /proxy_http_version/],
    [[502, "text/html", ""], Unavailable, /502/],
  ]) {
    const server = createServer((_, response) => response.writeHead(status, { "content-type": type }).end(body));
    await serving(server, (url) => assert.rejects(new Agent({ url }).lock("l", { wait: 0 }, assert.fail), { name: Kind.name, message }));
  }
  const forged = createServer().on("upgrade", (_, socket) => {
    socket.end("HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: x\r\n\r\n");
  });
  await serving(forged, (url) => assert.rejects(new Agent({ url }).enqueue("q", 1), /wrong Sec-WebSocket-Accept/));
});

test("bytes that arrive with the handshake are read", async () => {
  const server = fakeAgent((socket) => socket.write(serverFrame(TEXT, '[{"event":"done","n":1,"status":200,"body":{"removed":true}}]')));
  await serving(server, async (url) => assert(await new Agent({ url }).cancel("q", { key: "k" })));
});

test("Agents share a stream, and each call keeps its own context and errors", async () => {
  const context = new AsyncLocalStorage();
  const seen = [];
  const note = (event) => seen.push(`${event} in ${context.getStore()}`);
  const refusal = { status: 410, body: { type: "urn:latchkey:lost", status: 410, detail: "too late" } };
  let streams = 0;
  let work;
  const server = fakeAgent((socket) => {
    streams++;
    speak(socket, (order) => {
      if (order.do === "work") work = order.n;
      const replies = {
        ping: [{ event: "pong", valid: 600_000 }],
        work: [-1, -2].map((n) => ({ event: "held", n, work, receipt: "r", item: ITEM })),
        start: order.n === -1 ? [{ event: "lost", n: -1, cause: "gone" }] : [],
        complete: [{ event: "done", n: order.n, work, ...refusal }],
      };
      return replies[order.do] ?? (order.n > 0 ? [{ event: "done", n: order.n, status: 200, body: { removed: true } }] : []);
    });
  });
  await serving(server, async (url) => {
    await context.run("opener", () => new Agent({ url }).cancel("q", { key: "k" }));
    const stop = new AbortController();
    const agent = new Agent({ url, onError: ({ message }) => note(message.match(/still running|no longer held|too late/)[0]) });
    let calls = 0;
    await context.run("worker", () => agent.work("q", { concurrency: 2, signal: stop.signal }, async (job) => {
      note("handler");
      calls++;
      if (calls > 1) return;
      const { signal } = { ...job };
      signal.addEventListener("abort", () => note("abort"));
      await once(signal, "abort");
      stop.abort();
    }));
  });
  const events = ["abort", "handler", "handler", "still running", "too late"];
  assert.deepEqual(seen.sort(), events.map((event) => `${event} in worker`));
  assert.equal(streams, 1);
});

test("a job can be read through a proxy that wraps nested objects, as reactive stores do", async () => {
  const isPlain = (value) => Object.prototype.toString.call(value) === "[object Object]";
  const wrap = (value) => (isPlain(value) ? new Proxy(value, { get: (...args) => wrap(Reflect.get(...args)) }) : value);
  const server = fakeAgent((socket) => speak(socket, ({ do: what, n }) => ({
    ping: [{ event: "pong", valid: 600_000 }],
    work: [{ event: "held", n: -1, work: n, receipt: "r", item: ITEM }],
    release: [{ event: "done", n, status: 204 }],
  })[what] ?? []));
  const stop = new AbortController();
  let proxy;
  await serving(server, (url) => new Agent({ url }).work("q", { signal: stop.signal }, (job) => {
    proxy = wrap(job);
    stop.abort();
  }));
  assert.equal(proxy.value, 1);
  assert(proxy.signal instanceof AbortSignal);
  assert(proxy.stopping instanceof AbortSignal);
});

test("a handler that blocks lets the event loop run before the next one begins", async () => {
  const server = fakeAgent((socket) => speak(socket, ({ do: what, n }) => ({
    ping: [{ event: "pong", valid: 600_000 }],
    work: [-1, -2].map((delivery) => ({ event: "held", n: delivery, work: n, receipt: "r", item: ITEM })),
    release: [{ event: "done", n, status: 204 }],
  })[what] ?? []));
  const seen = [];
  const stop = new AbortController();
  await serving(server, (url) => new Agent({ url }).work("q", { concurrency: 2, signal: stop.signal }, () => {
    seen.push("handler");
    if (seen.length > 1) return stop.abort();
    setTimeout(() => seen.push("timer"));
    return Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 300);
  }));
  assert.deepEqual(seen, ["handler", "timer", "handler"]);
});

test("pings go on while fake timers have replaced the global clock", async (t) => {
  const real = Object.getOwnPropertyDescriptor(global, "performance");
  Object.defineProperty(global, "performance", { value: { now: () => 0 }, configurable: true });
  t.after(() => Object.defineProperty(global, "performance", real));
  const stop = new AbortController();
  const limit = setTimeout(() => stop.abort(), 20_000);
  let pings = 0;
  const server = fakeAgent((socket) => speak(socket, ({ do: what, n }) => {
    if (what === "ping") pings++;
    if (pings === 2) stop.abort();
    return { ping: [{ event: "pong", valid: 1000 }], release: [{ event: "done", n, status: 204 }] }[what] ?? [];
  }));
  await serving(server, (url) => new Agent({ url }).work("q", { signal: stop.signal }, assert.fail));
  clearTimeout(limit);
  assert(pings >= 2);
});

test("what the agent could not decode is refused before it is sent", async () => {
  const agent = new Agent({ url: "unix:///nonexistent" });
  for (const call of [
    () => agent.enqueue(7, 1),
    () => agent.enqueue("q", 1, { group: "\ud800" }),
    () => agent.enqueue("q", 1, { idempotencyKey: 7 }),
    () => agent.lock("\ud800", assert.fail),
    () => agent.lock("l", { owner: {} }, assert.fail),
    () => agent.work(undefined, assert.fail),
    async () => agent.subscribe("t", { after: 7 }),
    () => agent.lock("l", { signal: new AbortController() }, assert.fail),
    () => agent.work("q", { signal: new AbortController() }, assert.fail),
  ]) {
    await assert.rejects(call, { name: "TypeError", message: / must / });
  }
  await assert.rejects(agent.work("q", { concurrency: 1e21 }, assert.fail), RangeError);
});
