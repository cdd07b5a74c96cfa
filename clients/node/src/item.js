// Jobs and messages as a program sees them.
import { Discard, describe } from "./errors.js";
import { decodeText, findRounded } from "./json.js";

/**
 * @typedef {{data?: string, data_base64?: string}} Payload
 * @typedef {Payload & {id: string, uid: string, time: string, key?: string, group?: string, tenant?: string,
 *   headers?: Record<string, string>, attempt: number, last_error?: string, topic?: string}} ItemFields
 * @typedef {Payload & {id: string, state: import("../index.js").JobInfo["state"], last_error?: string, ended?: string, time?: string,
 *   due?: string, attempts?: number, priority?: number, group?: string, tenant?: string, headers?: Record<string, string>,
 *   traceback?: string}} JobFields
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
 * @template T, R @param {{body: JobFields & {result?: R}, source: string}} notice @returns {import("../index.js").JobInfo<T, R>}
 */
export function jobInfo({ body: fields, source }) {
  const { id, state, result, last_error: lastError, traceback, attempts = 0, priority = 0, group, tenant, headers = {} } = fields;
  // The source also has the job's progress, which is not read, and other notices.
  const rounded = findRounded(source).find((integer) => JSON.stringify(result)?.includes(JSON.stringify(Number(integer))));
  if (rounded) throw new RangeError(`the result of ${id} has the integer ${rounded}, which JavaScript would round: set it as a string`);
  const data = fields.time ? bytes(fields) : undefined;
  const times = { ended: date(fields.ended), time: date(fields.time), due: date(fields.due) };
  const info = { id, state, result, lastError, traceback, ...times, attempts, priority, group, tenant, headers, data };
  // It is not enumerable, so that JSON.stringify accepts a job with any data.
  return Object.defineProperty(info, "value", { get: () => data && decode(id, data) });
}

/** @param {string | undefined} text */
function date(text) {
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
