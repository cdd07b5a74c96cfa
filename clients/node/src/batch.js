// Creating a batch, adding its jobs, and reading its status.
import { inspect } from "node:util";

import { Completion } from "./completion.js";
import { Failed, Pending, checkOptions, isTransient, refuseUnknown } from "./errors.js";
import { hold } from "./grant.js";
import { batchStatus } from "./item.js";
import { commonJobParams } from "./jobs.js";
import { encode } from "./json.js";
import { checkText, duration, encodeOrder, flag, scalar } from "./order.js";
import { Outstanding } from "./outstanding.js";
import { packJobs } from "./pack.js";
import { poll, read, requestAbout } from "./requests.js";

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("../index.js").BatchJobs} BatchJobs
 * @typedef {object} Target Where jobs are added.
 * @property {import("./hold.js").Holding} holding Of the batch, or of one of its jobs. @property {Outstanding} calls
 * @property {string} [set] Is needed with a job. @property {AbortSignal} [signal]
 */

/**
 * @template R
 * @param {Transport} transport @param {string} set @param {string} id @param {import("../index.js").BatchOptions} options
 * @param {(batch: import("../index.js").Batch) => R | PromiseLike<R>} fill
 */
export function createBatch(transport, set, id, { data = null, allowRetry, keep, sealTimeout, job, ttl, signal, ...rest }, fill) {
  refuseUnknown(rest);
  const parent = job === undefined ? undefined : Completion.of(job).holding;
  const params = {
    "id": scalar("id", id),
    "allow-retry": flag("allowRetry", allowRetry),
    "keep": duration("keep", keep),
    "seal-timeout": duration("sealTimeout", sealTimeout),
    "job": parent?.grant.receipt,
  };
  const body = encode(data);
  if (typeof body !== "string") throw new TypeError("the data of a batch are JSON, and cannot be bytes");
  /** @type {import("./grant.js").Claim} */
  const claim = { order: { do: "batch", name: set, params, body }, what: describeBatch(set, id), success: "seal", isBrief: true, parent };
  return hold(transport, claim, { ttl, signal }, async (holding) => {
    const calls = new Outstanding(holding);
    let result;
    let unawaited;
    try {
      result = await fill(holding.view({ id: params.id, ...adder({ holding, calls, signal }) }));
    } finally {
      unawaited = await calls.settle();
    }
    if (unawaited) throw unawaited.error;
    return result;
  });
}

/** @param {string} set @param {import("../index.js").Delivery} job */
export function batchOf(set, job) {
  const { holding, calls } = Completion.of(job);
  return adder({ holding, calls, set: checkText("the name", set) });
}

/** @param {Transport} transport @param {string} set @param {string} id */
export async function readBatch(transport, set, id) {
  const { body } = await read(transport, statusOrder(set, id), `read ${describeBatch(set, id)}`);
  return batchStatus(body);
}

/** @param {Transport} transport @param {string} set @param {string} id @param {import("../index.js").WaitOptions} options */
export async function waitBatch(transport, set, id, options) {
  const { timeout, signal, ...rest } = checkOptions(options, "timeout");
  refuseUnknown(rest);
  const order = statusOrder(set, id);
  const what = describeBatch(set, id);
  const notice = await poll(transport, order, `wait for ${what}`, { timeout, signal }, (body) => body.ended || body.error);
  if (!notice) throw new Pending(`${what} has not ended within ${timeout} ms`);
  const status = batchStatus(notice.body);
  if (status.error) throw new Failed(`${what} has failed: ${status.error}`, status);
  return status;
}

/** @param {string} set @param {string} id */
function statusOrder(set, id) {
  return { do: "batch-status", name: set, params: { id: scalar("id", id) } };
}

/** @param {string} set @param {string} id */
function describeBatch(set, id) {
  return `batch ${JSON.stringify(String(id))} of ${JSON.stringify(set)}`;
}

/** @param {Target} target @returns {import("../index.js").BatchAdder} */
function adder(target) {
  return {
    add: (queue, key, value, options = {}) => target.calls.start(() => addAll(target, queue, new Map([[key, value]]), options)),
    addAll: (queue, jobs, options = {}) => target.calls.start(() => addAll(target, queue, jobs, options)),
  };
}

/**
 * The keys make its requests safe to repeat.
 * @param {Target} target @param {string} queue @param {BatchJobs} jobs @param {import("../index.js").BatchJobOptions} options
 */
async function addAll({ holding, calls, set, signal }, queue, jobs, options) {
  const params = { ...commonJobParams(checkOptions(options, "delay"), "delay", "at"), batch: holding.grant.receipt, set };
  const head = encodeOrder({ do: "batch-add", name: queue, params });
  const pairs = pairsOf(jobs);
  const requests = packJobs(pairs.map(([, value]) => value), pairs.map(([key]) => scalar("key", key)));
  const what = `add to a batch in queue ${JSON.stringify(queue)}`;
  const send = async () => {
    for (const request of requests) await requestAbout(holding, `${head},${request}`, what, { despite: isTransient, signal });
  };
  await calls.inTurn(send, { isOrdered: params.group !== undefined });
}

/** @param {any} jobs @returns {[string, unknown][]} */
function pairsOf(jobs) {
  const isObject = typeof jobs === "object" && jobs !== null;
  if (isObject && Symbol.iterator in jobs) return Array.from(jobs, checkPair);
  // A promise or an async iterable has no entries, and would add nothing in silence.
  const isPlain = Object.prototype.toString.call(jobs) === "[object Object]" && !(Symbol.asyncIterator in jobs);
  if (isPlain) return Object.entries(jobs);
  throw new TypeError(`jobs: ${inspect(jobs, { depth: -1 })} must be an object, a Map or a list of [key, value]`);
}

/** @param {unknown} pair */
function checkPair(pair) {
  if (!Array.isArray(pair) || pair.length !== 2) throw new TypeError(`the job ${inspect(pair, { depth: 0 })} must be a pair [key, value]`);
  return /** @type {[string, unknown]} */ (pair);
}
