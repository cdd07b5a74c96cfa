// Jobs and messages as a program sees them.
import { Discard, describe } from "./errors.js";
import { decodeText, findRounded, findRoundedIn, roundingError } from "./json.js";

/**
 * @typedef {{data?: string, data_base64?: string}} Payload
 * @typedef {Payload & {id: string, uid: string, time: string, key?: string, group?: string, tenant?: string,
 *   headers?: Record<string, string>, attempt: number, last_error?: string, topic?: string, batch?: BatchFields}} ItemFields
 * @typedef {Payload & {id: string, state: import("../index.js").JobInfo["state"], last_error?: string, ended?: string, time?: string,
 *   due?: string, attempts?: number, priority?: number, group?: string, tenant?: string, headers?: Record<string, string>,
 *   traceback?: string, key?: string, result?: any, progress?: unknown, worker?: string,
 *   history?: {started: string, took_ms: number, worker: string, error: string}[]}} JobFields
 * @typedef {Omit<import("../index.js").BatchStatus, "started" | "ended"> & {started: string, ended?: string}} BatchFields
 */

/** @template T @param {ItemFields} fields @returns {import("../index.js").Item<T>} */
export function item(fields) {
  const { id, uid, time, key, group, tenant, headers = {} } = fields;
  const data = bytes(fields);
  /** @type {{value: T} | undefined} */
  let decoded;
  return {
    id, uid, time: new Date(time), key: key ?? group, tenant, headers, data,
    get value() {
      decoded ??= { value: decodeOrDiscard(id, data) };
      return decoded.value;
    },
  };
}

/**
 * Reads a message of a subscription. Only that of a pattern names its topic.
 * @template T @param {ItemFields} fields @param {string} subscribed @param {string} position @returns {import("../index.js").Message<T>}
 */
export function message(fields, subscribed, position) {
  return Object.assign(item(fields), { topic: fields.topic ?? subscribed, position });
}

/**
 * Reads the agent's response to get or wait.
 * @template T, R @param {{body: JobFields, source: string}} notice @returns {import("../index.js").JobInfo<T, R>}
 */
export function jobInfo({ body: fields, source }) {
  const rounded = findRounded(source);
  const integer = findRoundedIn(fields.result, rounded);
  if (integer) throw roundingError(`the result of ${fields.id}`, integer);
  return listedJob(fields, rounded);
}

/**
 * Reads one job among others. A field that cannot be decoded throws only when it is read, and is not enumerable, so that
 * JSON.stringify accepts any job.
 * @template T, R @param {JobFields} fields @param {string[]} rounded of its notice @returns {import("../index.js").JobInfo<T, R>}
 */
export function listedJob(fields, rounded) {
  const { id, state, key, result, progress, last_error: lastError, traceback } = fields;
  const { attempts = 0, priority = 0, group, tenant, headers = {} } = fields;
  const data = fields.time ? bytes(fields) : undefined;
  const times = { ended: date(fields.ended), time: date(fields.time), due: date(fields.due) };
  const runs = { attempts, lastError, traceback, worker: fields.worker, history: failedAttempts(fields) };
  const info = { id, state, key, result, progress, ...runs, ...times, priority, group, tenant, headers, data };
  for (const name of /** @type {const} */ (["result", "progress"])) {
    const integer = findRoundedIn(info[name], rounded);
    if (!integer) continue;
    const get = () => {
      throw roundingError(`the ${name} of ${id}`, integer);
    };
    Object.defineProperty(info, name, { enumerable: false, get });
  }
  return Object.defineProperty(info, "value", { get: () => data && decode(id, data) });
}

/** @param {JobFields} fields @returns {import("../index.js").FailedAttempt[]} */
function failedAttempts({ history = [] }) {
  return history.map(({ started, took_ms: took, worker, error }) => ({ started: new Date(started), took, worker, error }));
}

/** @param {BatchFields} fields @returns {import("../index.js").BatchStatus} */
export function batchStatus({ id, pending, succeeded, failed, sealed, canceled, abandoned, retryable, started, ended, error }) {
  return { id, pending, succeeded, failed, sealed, canceled, abandoned, retryable, started: new Date(started), ended: date(ended), error };
}

/** @param {string | undefined} text */
export function date(text) {
  return text === undefined ? undefined : new Date(text);
}

/** @param {Payload} payload */
function bytes({ data: text, data_base64: base64 = "" }) {
  return text === undefined ? Buffer.from(base64, "base64") : Buffer.from(text);
}

/** @param {string} id @param {Buffer} data */
function decodeOrDiscard(id, data) {
  try {
    return decode(id, data);
  } catch (cause) {
    throw cause instanceof SyntaxError ? new Discard(`the data of ${id} are not JSON: ${describe(cause)}`, { cause }) : cause;
  }
}

/** @param {string} id @param {Buffer} data */
function decode(id, data) {
  const text = decodeText(data);
  const value = JSON.parse(text);
  const [rounded] = findRounded(text);
  if (rounded) throw new RangeError(`${id} has the integer ${rounded}, which JavaScript would round: send it as a string, or parse "data"`);
  return value;
}
