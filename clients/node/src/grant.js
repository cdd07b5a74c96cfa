// Running a callback under a hold that the program asks for: a lock, a leadership, a batch or a place in a barrier.
import { AsyncResource } from "node:async_hooks";
import { performance } from "node:perf_hooks";

import { mayServeHandler } from "./drain.js";
import { Lost, Unavailable, Uncertain, describe, isCausedByLoss, problemOf, refuseUnknown } from "./errors.js";
import { Holding, sendByReceipt } from "./hold.js";
import { encodeOrder } from "./order.js";
import { deadlineOf, withWait } from "./requests.js";
import { GRACE } from "./stream.js";
import { whileListening } from "./transport.js";

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("./order.js").Order} Order
 * @typedef {import("./hold.js").Owner} Owner
 * @typedef {import("../index.js").HoldOptions} HoldOptions
 * @typedef {{holding: Holding, call: import("./stream.js").Call}} Grant
 *
 * @typedef {object} Claim What to ask for, and how to end it.
 * @property {Order} order @property {string} what
 * @property {"seal" | "leave"} [success] The verdict that says that the callback has done all of its work. Default: release.
 * @property {(error: unknown) => Order} [failure] The verdict after an exception. Default: release.
 * @property {boolean} [isBrief] Whether the grant waits for nobody, so that the Agent's timeout limits it.
 * @property {Holding} [parent] The delivery that the order names.
 */

/**
 * @template R
 * @param {Transport} transport @param {Claim} claim @param {HoldOptions} options
 * @param {(holding: Holding) => R | PromiseLike<R>} callback @returns {Promise<R>}
 */
export async function hold(transport, claim, { wait, signal, ttl, ...rest }, callback) {
  refuseUnknown(rest);
  const owner = { transport: transport.withTTL(ttl), what: claim.what, scope: new AsyncResource("latchkey"), parent: claim.parent };
  const grant = await acquire(owner, claim, { wait, signal, ttl });
  const { holding } = grant;
  async function run() {
    await holding.catchUp(); // the grant may have been read late
    if (signal?.aborted) throw signal.reason;
    holding.check();
    const value = await callback(holding);
    if (claim.success && signal?.aborted) throw signal.reason; // the callback may have stopped halfway
    return value;
  }
  let result;
  try {
    result = await whileListening(signal, () => holding.aborter.abort(signal?.reason), run());
  } catch (error) {
    const causedByLoss = isCausedByLoss(error) && holding.ended;
    await conclude(grant, claim.failure?.(error) ?? { do: "release" }).catch((failure) => {
      if (causedByLoss) throw failure;
      holding.reportOnce(failure); // the callback's own exception wins
    });
    throw error;
  }
  if (claim.success === "leave") await leave(grant, signal);
  else await conclude(grant, { do: claim.success ?? "release" });
  return result;
}

/** @param {Owner} owner @param {Claim} claim @param {HoldOptions} options */
function acquire(owner, { order, isBrief, parent }, { wait, signal, ttl }) {
  const { transport, what } = owner;
  const deadline = deadlineOf("wait", isBrief ? transport.timeout : wait);
  const attempt = async () => {
    if (parent?.ended) throw parent.error;
    const stream = parent && ttl === undefined ? parent.stream : transport.stream(); // only the parent's agent knows its receipt
    const handler = order.do === "campaign" || mayServeHandler() ? undefined : false; // a handler may have begun since the last attempt
    const members = encodeOrder({ ...withWait(order, wait, deadline), handler });
    return requestGrant(owner, stream, members, isBrief ? Math.max(deadline, performance.now() + GRACE) : Infinity, signal);
  };
  return transport.persistHarmless(what, attempt, { deadline, signal }); // what the agent may have granted ends by itself
}

/**
 * After an abort it waits for the call's end, so that a next call does not meet this one's grant.
 * @param {Owner} owner @param {import("./stream.js").Stream} stream @param {string} members @param {number} deadline of the grant
 * @param {AbortSignal} [signal] @returns {Promise<Grant>}
 */
function requestGrant(owner, stream, members, deadline, signal) {
  /** @type {import("./stream.js").Call} */
  let call;
  const granted = new Promise((resolve, reject) => {
    call = stream.call(members, deadline, (notice) => {
      if (notice.event !== "held" || signal?.aborted) return;
      call.deadline = Infinity;
      resolve({ holding: new Holding(stream, notice, owner), call });
    });
    call.done.then(() => reject(new Unavailable("the agent has ended the wait")), reject);
  });
  return whileListening(signal, () => stream.withdraw(call), granted);
}

/**
 * Leaves a barrier, and waits for the other parties. An abort ends only that wait.
 * @param {Grant} grant @param {AbortSignal} [signal]
 */
async function leave(grant, signal) {
  try {
    await conclude(grant, { do: "leave" }, { signal });
  } catch (error) {
    if (!signal?.aborted) throw error;
  }
  if (signal?.aborted) throw signal.reason;
}

/**
 * Returns once the verdict is stored. It throws Lost if the hold had ended, Uncertain, or the problem of a seal.
 * @param {Grant} grant @param {Order} order @param {{signal?: AbortSignal}} [waiting] For a verdict that waits for others.
 */
async function conclude({ holding, call }, order, waiting) {
  const { stream, transport, what } = holding;
  holding.isCallbackRunning = false;
  if (holding.isBehind) await holding.catchUp();
  const verdict = holding.conclude(order);
  stream.withdraw(call, verdict.isLost ? GRACE : Infinity, verdict.members);
  try {
    await whileListening(waiting?.signal, () => stream.withdraw(call, 0), call.done).catch((error) => {
      if (problemOf(error) || !stream.isClosed) throw error;
      return sendByReceipt(transport, verdict, waiting);
    });
  } catch (cause) {
    if (verdict.isLost) throw holding.error;
    if (order.do !== "release" && problemOf(cause)) throw cause;
    const Kind = cause instanceof Lost ? Lost : Uncertain;
    throw new Kind(`${order.do} ${what}: ${describe(cause)}`, { cause });
  }
  if (verdict.isLost) throw holding.error;
}
