// The options of a job, and the calls that name a job by its id or its unique key.
import { inspect } from "node:util";

import { Dead, LatchkeyError, Pending, checkOptions, refuseUnknown } from "./errors.js";
import { jobInfo } from "./item.js";
import { duration, flag, headerParams, scalar, timestamp } from "./order.js";
import { poll, read, writeOnce } from "./requests.js";

/** An agent on any machine accepts it, and no job reaches it. */
const ATTEMPTS_MAX = 2 ** 31 - 1;
/** How a job's id begins. It is only used for a warning. */
const ID_START = /^[0-9a-f]{4}-[0-9a-f]{2}-[0-9a-f]{16}/;

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("../index.js").JobOptions} JobOptions
 */

/**
 * Returns only the parameters that differ from their defaults.
 * @param {JobOptions} options
 */
export function jobParams(options) {
  const { delay, at, group, tenant, priority, key, until, replace, attempts, keepResult, maxLength, timeout, headers, ...rest } = options;
  refuseUnknown(rest);
  return {
    "delay": duration("delay", delay),
    "at": timestamp("at", at),
    "group": group ?? undefined,
    "tenant": tenant === undefined || tenant === null ? undefined : scalar("tenant", tenant),
    priority,
    "key": uniqueKey(key),
    until,
    "replace": flag("replace", replace),
    "attempts": attempts && Math.min(attempts, ATTEMPTS_MAX),
    "keep-result": duration("keepResult", keepResult),
    "max-length": maxLength,
    "timeout": duration("timeout", timeout),
    "header": headerParams(headers),
  };
}

/**
 * Is jobParams for a call that adds several jobs. It has the options of CommonJobOptions, and those that are named.
 * @param {JobOptions} options @param {(keyof JobOptions)[]} names
 */
export function commonJobParams(options, ...names) {
  const known = [...names, "group", "tenant", "priority", "attempts", "timeout", "headers"];
  refuseUnknown(Object.fromEntries(Object.entries(options).filter(([name]) => !known.includes(name))));
  return jobParams(options);
}

/** @param {string | null | undefined} key */
export function uniqueKey(key) {
  return key === undefined || key === null ? undefined : scalar("key", key);
}

/** @param {Transport} transport @param {string} queue @param {string | {key: string}} job @returns {Promise<boolean>} */
export async function cancel(transport, queue, job) {
  const order = { do: "cancel", name: queue, params: selection("cancel", job) };
  const { removed } = await writeOnce(transport, order, `cancel a job of ${JSON.stringify(queue)}`);
  if (!removed && typeof job === "string" && !ID_START.test(job)) {
    transport.report(new LatchkeyError(`cancel: ${JSON.stringify(job)} is not a job's id; for a unique key, pass { key }`));
  }
  return removed;
}

/**
 * @template T, R
 * @param {Transport} transport @param {string} queue @param {string | {key: string}} job
 * @returns {Promise<import("../index.js").JobInfo<T, R>>}
 */
export async function get(transport, queue, job) {
  const order = { do: "get", name: queue, params: selection("get", job) };
  return jobInfo(await read(transport, order, `get a job of ${JSON.stringify(queue)}`));
}

/**
 * @template R
 * @param {Transport} transport @param {string} queue @param {string} id @param {import("../index.js").WaitOptions} options
 * @returns {Promise<R>}
 */
export async function waitForResult(transport, queue, id, options) {
  const { timeout, signal, ...rest } = checkOptions(options, "timeout");
  refuseUnknown(rest);
  const order = { do: "wait", name: queue, params: { id: checkID(id) } };
  const notice = await poll(transport, order, `wait for a job of ${JSON.stringify(queue)}`, { timeout, signal }, () => true);
  const job = `job ${id} of queue ${JSON.stringify(queue)}`;
  if (!notice) throw new Pending(`${job} has not ended within ${timeout} ms`);
  const { state, lastError, result } = jobInfo(notice);
  if (state === "dead") throw new Dead(`${job} is a dead letter: ${lastError}`);
  return /** @type {R} */ (result);
}

/** @param {string} call @param {string | {key: string}} job */
function selection(call, job) {
  if (typeof job === "string") return { id: job };
  const { key = null, ...rest } = job ?? {};
  if (key === null) throw new TypeError(`${call} needs a job's id or { key }, not ${inspect(job)}`);
  refuseUnknown(rest);
  return { key: uniqueKey(key) };
}

/** @param {string} id */
export function checkID(id) {
  if (typeof id !== "string") throw new TypeError(`the id ${inspect(id)} must be the string that enqueue has returned`);
  return id;
}
