// Adding a job or message once, under an idempotency key.
import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";

import { Refused, Uncertain, describe, isTransient, refuseUnknown } from "./errors.js";
import { jobParams } from "./jobs.js";
import { encode } from "./json.js";
import { laneFor } from "./lane.js";
import { checkText, duration, encodeOrder, headerParams } from "./order.js";
import { writeOnce } from "./requests.js";
import { awaitSubscriptions } from "./subscribe.js";

/** @typedef {import("./transport.js").Transport} Transport */

/**
 * @param {Transport} transport @param {string} queue @param {unknown} value @param {import("../index.js").EnqueueOptions} options
 * @returns {Promise<string>}
 */
export async function enqueue(transport, queue, value, { idempotencyKey, ...options }) {
  const deadline = performance.now() + transport.timeout;
  const name = checkText("the name", queue);
  const params = jobParams(options);
  const body = encode(value);
  if (params.key !== undefined) {
    if (idempotencyKey !== undefined) throw new TypeError("key and idempotencyKey cannot be combined: a job has one unique key");
    return (await writeOnce(transport, { do: "enqueue", name, params, body }, `enqueue to ${JSON.stringify(name)}`)).id;
  }
  const payload = encodeOrder({ params, body });
  const goesAlone = idempotencyKey !== undefined || options.maxLength !== undefined;
  if (goesAlone) return add(transport, { do: "enqueue", name, key: idempotencyKey }, payload, deadline, false);
  const { id, keyInDoubt } = await laneFor(transport, name).add(payload, deadline);
  return id ?? add(transport, { do: "enqueue", name, key: keyInDoubt }, payload, deadline, keyInDoubt !== undefined);
}

/** @param {Transport} transport @param {string} topic @param {unknown} value @param {import("../index.js").PublishOptions} options */
export async function publish(transport, topic, value, { key, maxAge, headers, idempotencyKey, ...rest }) {
  refuseUnknown(rest);
  const deadline = performance.now() + transport.timeout;
  const params = { key, "max-age": duration("maxAge", maxAge), "header": headerParams(headers) };
  const payload = encodeOrder({ params, body: encode(value) });
  await awaitSubscriptions(transport, topic);
  return add(transport, { do: "publish", name: topic, key: idempotencyKey }, payload, deadline, false);
}

/**
 * @param {Transport} transport @param {{do: string, name: string, key?: string}} order @param {string} payload
 * @param {number} deadline @param {boolean} mayBeApplied by an earlier attempt @returns {Promise<string>}
 */
async function add(transport, { key = randomUUID(), ...order }, payload, deadline, mayBeApplied) {
  if (checkText("idempotencyKey", key) === "") throw new Refused("idempotencyKey must not be empty");
  const members = `${encodeOrder({ ...order, key })},${payload}`;
  const what = `${order.do} to ${JSON.stringify(order.name)}`;
  const attempt = () => transport.request(members, deadline).catch((error) => {
    if (error instanceof Uncertain) mayBeApplied = true;
    throw error;
  });
  try {
    return (await transport.persist(what, attempt, { deadline, despite: isTransient })).body.id;
  } catch (cause) {
    if (!mayBeApplied) throw cause;
    const advice = `repeat it with idempotencyKey: ${JSON.stringify(key)}`;
    throw Object.assign(new Uncertain(`${what} may have been applied: ${describe(cause)}; ${advice}`, { cause }), { idempotencyKey: key });
  }
}
