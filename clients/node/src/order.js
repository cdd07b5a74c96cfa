// Orders as text. They are checked here, because one that the agent cannot decode would end the stream of all calls.
import { inspect, types } from "node:util";

import { milliseconds } from "./errors.js";

/**
 * @typedef {Record<string, string | number | string[] | undefined>} Params
 * @typedef {{params?: Params, body?: string | Buffer, [field: string]: unknown}} Order A body that is a string is JSON.
 */

/**
 * Returns the members of an order's JSON object, without the braces.
 * @param {Order} order
 */
export function encodeOrder({ params, body, ...fields }) {
  if ("name" in fields) checkText("the name", fields.name);
  if (params) fields.query = encodeQuery(params);
  if (body instanceof Buffer) fields.data_base64 = body.toString("base64");
  const members = JSON.stringify(fields).slice(1, -1);
  return typeof body === "string" ? `${members},"value":${body}` : members;
}

/**
 * Returns a string that arrives as it is, or throws.
 * @param {string} subject @param {unknown} text
 */
export function checkText(subject, text) {
  if (typeof text !== "string") throw new TypeError(`${subject} ${inspect(text)} must be a string`);
  if (/\p{Surrogate}/u.test(text)) throw new TypeError(`${subject} ${JSON.stringify(text)} must have no lone surrogate`);
  return text;
}

/**
 * Returns the text of a name, which may be a number. It refuses an object, because most have the same text, and likewise NaN.
 * @param {string} option @param {unknown} value
 */
export function scalar(option, value) {
  const isScalar = typeof value === "string" || typeof value === "bigint" || Number.isFinite(value);
  if (!isScalar) throw new TypeError(`${option}: ${inspect(value)} must be a string`);
  return checkText(option, String(value));
}

/**
 * Returns a number, or throws. The agent checks its range.
 * @param {string} name @param {unknown} value
 */
export function checkNumber(name, value) {
  if (typeof value !== "number") throw new TypeError(`${name}: ${inspect(value)} must be a number`);
  return value;
}

/**
 * Returns a count that the client itself uses, or throws.
 * @param {string} name @param {unknown} value
 */
export function checkCount(name, value) {
  const isCount = typeof value === "number" && Number.isSafeInteger(value) && value >= 1;
  if (!isCount) throw new RangeError(`${name}: ${inspect(value)} must be a whole number from 1`);
  return value;
}

/**
 * Returns a switch as a parameter. The text "false" must not turn it on.
 * @param {string} name @param {unknown} value
 */
export function flag(name, value) {
  if (value === undefined || value === null) return undefined;
  if (typeof value !== "boolean") throw new TypeError(`${name}: ${inspect(value)} must be true or false`);
  return value ? "true" : undefined;
}

/**
 * Returns a time as a parameter.
 * @param {string} name @param {Date | undefined} time
 */
export function timestamp(name, time) {
  if (time === undefined) return undefined;
  if (!types.isDate(time) || Number.isNaN(time.getTime())) throw new TypeError(`${name}: ${inspect(time)} must be a valid Date`);
  return time.toISOString();
}

/**
 * Returns a duration as a parameter.
 * @param {string} name @param {number | undefined} ms
 */
export function duration(name, ms) {
  return ms === undefined ? undefined : `${Math.ceil(milliseconds(name, ms))}ms`;
}

/**
 * Returns headers as parameters. The agent checks what it can see.
 * @param {Record<string, string> | undefined} headers
 */
export function headerParams(headers) {
  if (headers === undefined) return undefined;
  const entries = Object.entries(headers);
  if (entries.length > 0 && (Array.isArray(headers) || typeof headers === "string")) { // the names would be "0", "1" and so on
    throw new TypeError(`headers ${JSON.stringify(headers)} must be an object of names and values`);
  }
  return entries.map(([name, value]) => {
    if (name.includes(":")) throw new TypeError(`the name of header ${JSON.stringify(name)} must have no colon`);
    return `${name}:${value}`;
  });
}

/** @param {Params} params */
function encodeQuery(params) {
  const pairs = [];
  for (const name in params) {
    const values = params[name];
    if (values === undefined || values === null) continue;
    for (const value of [values].flat()) pairs.push(`${name}=${encodeURIComponent(checkText(name, String(value)))}`);
  }
  return pairs.join("&");
}
