// Dividing many jobs among requests. The same values are always divided in the same way.
import { Refused, describe } from "./errors.js";
import { encode } from "./json.js";

const JOBS_MAX = 2048;
const BYTES_MAX = 1 << 20;

/**
 * Returns the member "jobs" of each request. It throws if any value is refused, so nothing is sent then.
 * @param {unknown[]} values @param {string[]} [keys] One for each value.
 */
export function packJobs(values, keys) {
  /** @type {string[][]} */
  const requests = [];
  /** @type {string[]} */
  let jobs = [];
  let bytes = 0;
  for (let i = 0; i < values.length; i++) {
    const body = encodeValue(values, keys, i);
    const size = Buffer.byteLength(body);
    if (size > BYTES_MAX) throw new Refused(`${subject(keys, i)} has ${size} bytes; the limit is ${BYTES_MAX}`);
    if (i === 0 || jobs.length === JOBS_MAX || bytes + size > BYTES_MAX) {
      jobs = [];
      bytes = 0;
      requests.push(jobs);
    }
    const payload = typeof body === "string" ? `"value":${body}` : `"data_base64":"${body.toString("base64")}"`;
    jobs.push(keys ? `"key":${JSON.stringify(keys[i])},${payload}` : payload);
    bytes += size;
  }
  return requests.map((members) => `"jobs":[{${members.join("},{")}}]`);
}

/** @param {unknown[]} values @param {string[] | undefined} keys @param {number} i */
function encodeValue(values, keys, i) {
  try {
    return encode(values[i]);
  } catch (cause) {
    throw new TypeError(`${subject(keys, i)}: ${describe(cause)}`, { cause });
  }
}

/** @param {string[] | undefined} keys @param {number} i */
function subject(keys, i) {
  return keys ? `the value of key ${JSON.stringify(keys[i])}` : `values[${i}]`;
}
