// The kinds of request, by what may be repeated after a failure.
import { performance } from "node:perf_hooks";

import { Unavailable, Uncertain, milliseconds } from "./errors.js";
import { duration, encodeOrder } from "./order.js";
import { GRACE } from "./stream.js";

/** The milliseconds after which a caller that waits for an outcome asks again, and so learns of an outage. */
const POLL_TIME = 30_000;

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("./order.js").Order} Order
 * @typedef {import("./window.js").Notice} Notice
 */

/**
 * Repeats a request that changes nothing, for the Agent's timeout.
 * @param {Transport} transport @param {Order} order @param {string} what
 */
export function read(transport, order, what) {
  const deadline = performance.now() + transport.timeout;
  const members = encodeOrder(order);
  return transport.persistHarmless(what, () => transport.request(members, deadline), { deadline });
}

/**
 * Repeats only a request that had no effect. A second copy could run a job twice, or undo another caller's change.
 * @param {Transport} transport @param {Order} order @param {string} what
 */
export async function writeOnce(transport, order, what) {
  const deadline = performance.now() + transport.timeout;
  const members = encodeOrder(order);
  const attempt = () => transport.request(members, deadline);
  try {
    return (await transport.persist(what, attempt, { deadline, despite: (error) => error instanceof Unavailable })).body;
  } catch (cause) {
    if (!(cause instanceof Uncertain)) throw cause;
    throw new Uncertain(`${what} may have been applied: ${cause.message}; repeat the call if it is still wanted`, { cause });
  }
}

/**
 * Returns when a wait ends, by the monotonic clock.
 * @param {string} name @param {number | undefined} ms
 */
export function deadlineOf(name, ms) {
  return ms === undefined ? Infinity : performance.now() + milliseconds(name, ms);
}

/**
 * Returns an order with what is left of its wait. Only a wait of 0 becomes 0, which does not wait at all.
 * @param {Order} order @param {number | undefined} wait @param {number} deadline @returns {Order}
 */
export function withWait(order, wait, deadline) {
  const left = wait && Math.max(deadline - performance.now(), 1);
  return { ...order, params: { ...order.params, wait: duration("wait", left) } };
}

/**
 * Asks until a response has an outcome, through any outage. It returns that response, or undefined at the timeout.
 * @param {Transport} transport @param {Order} order @param {string} what @param {import("../index.js").WaitOptions} options
 * @param {(body: any) => boolean} hasOutcome
 */
export async function poll(transport, order, what, { timeout, signal }, hasOutcome) {
  const deadline = deadlineOf("timeout", timeout);
  const attempt = () => {
    const wait = duration("timeout", Math.min(Math.max(deadline - performance.now(), 0), POLL_TIME));
    return transport.request(encodeOrder({ ...order, params: { ...order.params, wait } }), Infinity, signal);
  };
  do {
    const notice = await transport.persistHarmless(what, attempt, { deadline, signal });
    if (notice.body && hasOutcome(notice.body)) return notice;
    if (signal?.aborted) throw signal.reason;
  } while (performance.now() < deadline);
  return undefined;
}

/**
 * Sends a request about a hold on the hold's own stream, because another stream may lead to another agent.
 * @param {import("./hold.js").Holding} holding @param {string} members @param {string} what
 * @param {{despite: (error: unknown) => boolean, signal?: AbortSignal}} repetition @returns {Promise<Notice>}
 */
export function requestAbout(holding, members, what, repetition) {
  const { transport, stream } = holding;
  const deadline = performance.now() + transport.timeout;
  const attempt = async () => {
    if (holding.ended) throw holding.error;
    try {
      return await stream.call(members, Math.max(deadline, performance.now() + GRACE)).done;
    } catch (error) {
      holding.noteFailure(error);
      throw holding.ended ? holding.error : error;
    }
  };
  return transport.persist(what, attempt, { ...repetition, deadline });
}
