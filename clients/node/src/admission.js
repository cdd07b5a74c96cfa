// Waiting for the permits of a rate, or for a gate. Neither leaves anything held.
import { performance } from "node:perf_hooks";

import { checkOptions, refuseUnknown } from "./errors.js";
import { checkNumber, encodeOrder, scalar } from "./order.js";
import { deadlineOf, withWait } from "./requests.js";

/** @typedef {import("./transport.js").Transport} Transport */

/**
 * A request in doubt is repeated, which can only waste permits.
 * @param {Transport} transport @param {{name: string, key: string, rate: number, burst: number}} limiter
 * @param {import("../index.js").LimitOptions} options
 */
export async function limit(transport, { name, key, rate, burst }, options) {
  const { n = 1, wait, signal, ...rest } = checkOptions(options);
  refuseUnknown(rest);
  const params = {
    key: scalar("key", key) || undefined, // the empty key is left out
    rate: checkNumber("rate", rate),
    burst: checkNumber("burst", burst),
    n: checkNumber("n", n),
  };
  const deadline = wait === 0 ? performance.now() + transport.timeout : deadlineOf("wait", wait);
  await pass(transport, { do: "rate", name, params }, `rate ${JSON.stringify(name)}`, { wait, signal, deadline });
}

/** @param {Transport} transport @param {string} name @param {import("../index.js").GateOptions} options */
export async function waitGate(transport, name, options) {
  const { wait, signal, ...rest } = checkOptions(options);
  refuseUnknown(rest);
  await pass(transport, { do: "gate", name }, `gate ${JSON.stringify(name)}`, { wait, signal, deadline: deadlineOf("wait", wait) });
}

/**
 * @param {Transport} transport @param {import("./order.js").Order} order @param {string} what
 * @param {{wait?: number, signal?: AbortSignal, deadline: number}} limits
 */
async function pass(transport, order, what, { wait, signal, deadline }) {
  const patience = wait === 0 ? performance.now() + transport.timeout : Infinity;
  const attempt = () => transport.request(encodeOrder(withWait(order, wait, deadline)), patience, signal);
  await transport.persistHarmless(what, attempt, { deadline, signal });
  if (signal?.aborted) throw signal.reason; // a withdrawn call ends like one that has passed
}
