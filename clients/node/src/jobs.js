// The options of a job, and the calls that name a job by its id or its unique key, or that limit tenants.
import { performance } from "node:perf_hooks";
import { inspect, types } from "node:util";

import { Dead, LatchkeyError, Pending, Unavailable, Uncertain, milliseconds, refuseUnknown } from "./errors.js";
import { jobInfo } from "./item.js";
import { checkText, duration, encodeOrder, headerParams } from "./order.js";

/** An agent on any machine accepts it, and no job reaches it. */
const ATTEMPTS_MAX = 2 ** 31 - 1;
/** The milliseconds after which a caller that waits asks again, and so learns of an outage. */
const WAIT_MAX = 30_000;
/** How a job's id begins. It is only used for a warning. */
const ID_START = /^[0-9a-f]{4}-[0-9a-f]{2}-[0-9a-f]{16}/;

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("./order.js").Order} Order
 */

/**
 * Returns only the parameters that differ from their defaults.
 * @param {Omit<import("../index.js").EnqueueOptions, "idempotencyKey">} options
 */
export function jobParams({ delay, at, group, tenant, priority, key, until, replace, attempts, keepResult, maxLength, headers, ...rest }) {
  refuseUnknown(rest);
  return {
    "delay": duration("delay", delay),
    "at": timestamp(at),
    group,
    "tenant": tenant === undefined || tenant === null ? undefined : scalar("tenant", tenant),
    priority,
    "key": uniqueKey(key),
    until,
    "replace": replace ? "true" : undefined,
    "attempts": attempts && Math.min(attempts, ATTEMPTS_MAX),
    "keep-result": duration("keepResult", keepResult),
    "max-length": maxLength,
    "header": headerParams(headers),
  };
}

/** @param {string | null | undefined} key */
export function uniqueKey(key) {
  return key === undefined || key === null ? undefined : scalar("key", key);
}

/**
 * Refuses an object, because most have the same text.
 * @param {string} option @param {string | undefined} value
 */
function scalar(option, value) {
  if (!["string", "number", "bigint"].includes(typeof value)) throw new TypeError(`${option}: ${inspect(value)} must be a string`);
  return checkText(option, String(value));
}

/** @param {Transport} transport @param {string} queue @param {import("../index.js").TenantLimits} limits */
export async function setTenantLimits(transport, queue, limits) {
  if (typeof limits !== "object" || limits === null) throw new TypeError("the last argument must be limits, such as { running }");
  const { running = 0, perSecond = 0, burst = 0, tenant, ...rest } = limits;
  refuseUnknown(rest);
  // A name that is undefined must not change the limits of all tenants.
  const params = { tenant: "tenant" in limits ? scalar("tenant", tenant) : undefined, running, rate: perSecond, burst };
  await writeOnce(transport, { do: "limit", name: queue, params }, `limit the tenants of ${JSON.stringify(queue)}`);
}

/** @param {Date | undefined} at */
export function timestamp(at) {
  if (at === undefined) return undefined;
  if (!types.isDate(at) || Number.isNaN(at.getTime())) throw new TypeError(`at: ${inspect(at)} must be a valid Date`);
  return at.toISOString();
}

/** @param {Transport} transport @param {string} queue @param {string | {key: string}} job @returns {Promise<boolean>} */
export async function cancel(transport, queue, job) {
  const order = { do: "cancel", name: queue, params: typeof job === "string" ? { id: job } : keyParams(job) };
  const { removed } = await writeOnce(transport, order, `cancel a job of ${JSON.stringify(queue)}`);
  if (!removed && typeof job === "string" && !ID_START.test(job)) {
    transport.report(new LatchkeyError(`cancel: ${JSON.stringify(job)} is not a job's id; for a unique key, pass { key }`));
  }
  return removed;
}

/**
 * @template T, R
 * @param {Transport} transport @param {string} queue @param {string} id
 * @returns {Promise<import("../index.js").JobInfo<T, R>>}
 */
export async function get(transport, queue, id) {
  checkID(id);
  const deadline = performance.now() + transport.timeout;
  const attempt = () => transport.request(encodeOrder({ do: "get", name: queue, params: { id } }), deadline);
  return jobInfo(await transport.persistHarmless(`get a job of ${JSON.stringify(queue)}`, attempt, { deadline }));
}

/**
 * @template R
 * @param {Transport} transport @param {string} queue @param {string} id @param {import("../index.js").WaitOptions} options
 * @returns {Promise<R>}
 */
export async function waitForResult(transport, queue, id, options) {
  if (typeof options !== "object") throw new TypeError("the last argument must be options, such as { timeout }");
  const { timeout, signal, ...rest } = options;
  refuseUnknown(rest);
  checkID(id);
  const deadline = timeout === undefined ? Infinity : performance.now() + milliseconds("timeout", timeout);
  const job = `job ${id} of queue ${JSON.stringify(queue)}`;
  const attempt = () => {
    const left = Math.min(Math.max(deadline - performance.now(), 0), WAIT_MAX);
    return transport.request(encodeOrder({ do: "wait", name: queue, params: { id, wait: duration("timeout", left) } }), Infinity, signal);
  };
  do {
    const notice = await transport.persistHarmless(`wait for a job of ${JSON.stringify(queue)}`, attempt, { deadline, signal });
    if (notice.body) return resultOf(job, jobInfo(notice));
    if (signal?.aborted) throw signal.reason;
  } while (performance.now() < deadline);
  throw new Pending(`${job} has not ended within ${timeout} ms`);
}

/** @template R @param {string} job @param {import("../index.js").JobInfo<unknown, R>} info */
function resultOf(job, { state, lastError, result }) {
  if (state === "dead") throw new Dead(`${job} is a dead letter: ${lastError}`);
  return /** @type {R} */ (result);
}

/** @param {{key: string}} job */
function keyParams(job) {
  const { key = null, ...rest } = job ?? {};
  if (key === null) throw new TypeError(`cancel needs a job's id or { key }, not ${inspect(job)}`);
  refuseUnknown(rest);
  return { key: uniqueKey(key) };
}

/** @param {string} id */
function checkID(id) {
  if (typeof id !== "string") throw new TypeError(`the id ${inspect(id)} must be the string that enqueue has returned`);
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
