// Adding many jobs once, in requests that each have an idempotency key.
import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";
import { inspect, types } from "node:util";

import { Full, Refused, Unavailable, Uncertain, checkOptions, describe, isTransient, problemOf } from "./errors.js";
import { commonJobParams } from "./jobs.js";
import { checkText, encodeOrder } from "./order.js";
import { packJobs } from "./pack.js";

const IN_FLIGHT_MAX = 4;

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {{ids: string[], error?: unknown, isInDoubt?: boolean}} Outcome Of one request. It has the leading jobs that are known.
 */

/**
 * @param {Transport} transport @param {string} queue @param {Iterable<unknown>} values
 * @param {import("../index.js").EnqueueManyOptions} options
 */
export async function enqueueMany(transport, queue, values, options) {
  const { idempotencyKey = randomUUID(), ...jobOptions } = checkOptions(options, "delay");
  if (checkText("idempotencyKey", idempotencyKey) === "") throw new Refused("idempotencyKey must not be empty");
  const params = commonJobParams(jobOptions, "delay", "at", "keepResult");
  const head = encodeOrder({ do: "enqueue-many", name: queue, params });
  const requests = packJobs(list(values)).map((jobs, k) => `${head},${encodeOrder({ key: `${idempotencyKey}:${k}` })},${jobs}`);
  const what = `enqueue to ${JSON.stringify(queue)}`;
  const outcomes = await sendAll(transport, requests, what, params.group === undefined ? IN_FLIGHT_MAX : 1);

  const failed = outcomes.findIndex(({ error }) => error);
  if (failed < 0) return outcomes.flatMap((outcome) => outcome.ids);
  const ids = outcomes.slice(0, failed + 1).flatMap((outcome) => outcome.ids);
  const { error: cause, isInDoubt } = outcomes[failed];
  const Kind = isInDoubt ? Uncertain : [Full, Unavailable].find((kind) => cause instanceof kind) ?? Refused;
  const advice = `the first ${ids.length} jobs are known to be added; idempotencyKey: ${JSON.stringify(idempotencyKey)} adds the rest`;
  const isUntouched = Kind === Refused && outcomes.every((outcome) => outcome.ids.length === 0);
  const message = isUntouched ? describe(cause) : `${what}: ${describe(cause)}; ${advice}`;
  throw Object.assign(new Kind(message, { cause }), { ids, idempotencyKey });
}

/**
 * Refuses what is iterable but is meant as one value.
 * @param {Iterable<unknown>} values
 */
function list(values) {
  if (Array.isArray(values)) return values;
  const isList = typeof values === "object" && values?.[Symbol.iterator] && !ArrayBuffer.isView(values) && !types.isMap(values);
  if (isList) return [...values];
  throw new TypeError(`values: ${inspect(values, { depth: -1, maxStringLength: 40 })} must be an array or another list of values`);
}

/**
 * Begins no request once the oldest in flight has failed, and returns when all that have begun have ended.
 * @param {Transport} transport @param {string[]} requests @param {string} what @param {number} inFlight
 */
async function sendAll(transport, requests, what, inFlight) {
  /** @type {Promise<Outcome>[]} */
  const outcomes = [];
  for (const members of requests) {
    const oldest = await outcomes.at(-inFlight);
    if (oldest?.error) break;
    outcomes.push(send(transport, members, what));
  }
  return Promise.all(outcomes);
}

/** @param {Transport} transport @param {string} members @param {string} what @returns {Promise<Outcome>} */
async function send(transport, members, what) {
  const deadline = performance.now() + transport.timeout;
  /** @type {string[]} */
  let ids = [];
  let isInDoubt = false;
  const attempt = () => transport.request(members, deadline).catch((error) => {
    const known = problemOf(error)?.ids ?? [];
    if (known.length > ids.length) ids = known;
    if (error instanceof Uncertain) isInDoubt = true;
    throw error;
  });
  try {
    const { body } = await transport.persist(what, attempt, { deadline, despite: isTransient });
    return { ids: body.ids };
  } catch (error) {
    return { ids, error, isInDoubt };
  }
}
