// Following a topic.
import { setTimeout as sleep } from "node:timers/promises";

import { Gap, Unavailable, isTransient, refuseUnknown } from "./errors.js";
import { item } from "./item.js";
import { checkText, duration, encodeOrder } from "./order.js";

/** The messages that the agent may send ahead of the program. */
const SLOTS = 64;
const RESUME_PAUSE = 100;

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("./order.js").Order} Order
 * @typedef {import("./window.js").Notice} Notice
 */

/**
 * The subscriptions of every Agent that are finding their start. A later publish to the same topic at the same location
 * waits for them. Another location may serve another cluster.
 * @type {Map<Promise<unknown>, {location: string, topic: string}>}
 */
const starting = new Map();

/**
 * @template T
 * @param {Transport} transport @param {string} topic @param {import("../index.js").SubscribeOptions} options
 * @returns {AsyncGenerator<import("../index.js").Message<T>, void>}
 */
export function subscribe(transport, topic, { after, earliest, maxAge, signal, ...rest }) {
  refuseUnknown(rest);
  const params = { "from": earliest ? "earliest" : "latest", "max-age": duration("maxAge", maxAge) };
  const order = { do: "subscribe", name: topic, params };
  // A generator would start only at its first use, which is where a failure is thrown.
  const start = after ? Promise.resolve(checkText("after", after)) : findStart(transport, order, signal);
  const forget = () => starting.delete(start);
  starting.set(start, { location: transport.location, topic });
  void start.then(forget, forget);
  return follow(transport, order, start, signal);
}

/** @param {Transport} transport @param {string} topic */
export async function awaitSubscriptions({ location, timeout }, topic) {
  const starts = [...starting].filter(([, source]) => source.location === location && source.topic === topic).map(([start]) => start);
  if (starts.length === 0) return;
  const started = await Promise.race([Promise.allSettled(starts), sleep(timeout, false, { ref: false })]);
  if (!started) throw new Unavailable(`publish to ${JSON.stringify(topic)}: an earlier subscription has not reached the cluster`);
}

/** @param {Transport} transport @param {Order} order @param {AbortSignal} [signal] */
async function findStart(transport, order, signal) {
  const { notices, position } = await connect(transport, { ...order, slots: 0 }, signal);
  await notices.return();
  return position;
}

/**
 * @template T
 * @param {Transport} transport @param {Order} order @param {Promise<string>} start @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<import("../index.js").Message<T>, void>}
 */
async function* follow(transport, order, start, signal) {
  /** @type {string | undefined} */
  let position;
  while (!signal?.aborted) {
    try {
      position ??= await start;
      const { notices } = await connect(transport, { ...order, position, slots: SLOTS }, signal);
      for await (const notice of notices) {
        position = notice.position;
        if (notice.event === "gap") throw new Gap(notice.cause, position);
        if (notice.event === "message") yield Object.assign(item(notice.item), { position });
      }
    } catch (error) {
      if (signal?.aborted) return;
      if (!isTransient(error)) throw error;
      await sleep(RESUME_PAUSE);
    }
  }
}

/**
 * Returns a subscription and the position at which it has started, through any outage.
 * @param {Transport} transport @param {Order} order @param {AbortSignal} [signal]
 */
function connect(transport, order, signal) {
  const attempt = async () => {
    const notices = receive(transport, encodeOrder(order), signal);
    const { value } = await notices.next();
    return { notices, position: /** @type {Notice} */ (value).position };
  };
  return transport.persist(`subscribe to ${JSON.stringify(order.name)}`, attempt, { signal });
}

/**
 * Yields the notices of one order, and gives its slots back as they are used. It ends only by throwing.
 * @param {Transport} transport @param {string} members @param {AbortSignal} [signal] @returns {AsyncGenerator<Notice, void>}
 */
async function* receive(transport, members, signal) {
  /** @type {Notice[]} */
  const unread = [];
  /** @type {unknown} */
  let error;
  let wake = () => {};
  const stream = transport.stream();
  const call = stream.call(members, Infinity, (notice) => {
    if (notice.position === undefined) return;
    if (unread.length > 1 && unread.at(-1)?.event === "position") unread.pop(); // it takes no slot, so these would pile up
    unread.push(notice);
    wake();
  });
  const end = (/** @type {unknown} */ cause) => {
    error ??= cause;
    stream.withdraw(call);
    wake();
  };
  const close = () => end(new Unavailable("the subscription has ended"));
  call.done.then(close, end);
  signal?.addEventListener("abort", close);
  try {
    for (let used = 0; ;) {
      while (unread.length === 0 && !error) await new Promise((resolve) => (wake = () => resolve(undefined)));
      const notice = unread.shift();
      if (!notice || signal?.aborted) throw error;
      yield notice;
      if (notice.event !== "message") continue;
      used++;
      if (used % (SLOTS / 2) === 0) stream.send(call.n, `"do":"more","slots":${SLOTS / 2}`);
    }
  } finally {
    signal?.removeEventListener("abort", close);
    close();
  }
}
