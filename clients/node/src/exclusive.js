// Running a callback under a lock or leadership.
import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { performance } from "node:perf_hooks";

import { mayServeHandler } from "./drain.js";
import { LatchkeyError, Lost, Unavailable, Uncertain, describe, isCausedByLoss, milliseconds, problemOf, refuseUnknown } from "./errors.js";
import { Holding, sendByReceipt } from "./hold.js";
import { duration, encodeOrder } from "./order.js";
import { GRACE } from "./stream.js";
import { whileListening } from "./transport.js";

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("./order.js").Order} Order
 * @typedef {import("../index.js").HoldOptions} HoldOptions
 * @typedef {{holding: Holding, call: import("./stream.js").Call}} Grant
 */

/** @type {AsyncLocalStorage<Holding[]>} The holds whose callbacks have started the running code. */
const enclosing = new AsyncLocalStorage();

/**
 * @template R
 * @param {Transport} transport @param {Order} order @param {string} what
 * @param {HoldOptions} options @param {import("../index.js").ConfirmingHolder<R>} holder
 */
export async function hold(transport, order, what, { wait, signal, ...rest }, holder) {
  refuseUnknown(rest);
  const outer = (enclosing.getStore() ?? []).filter((held) => !held.ended);
  if (wait !== 0 && outer.some((held) => held.what === what)) {
    // It is not refused, because the callback may not await this call.
    transport.report(new LatchkeyError(`a call waits for ${what} inside its own callback; it is not reentrant`));
  }
  const grant = await acquire({ transport, what, scope: new AsyncResource("latchkey") }, order, { wait, signal });
  const { holding } = grant;
  async function run() {
    await holding.catchUp(); // the grant may have been read late
    if (signal?.aborted) throw signal.reason;
    const view = holding.view({ token: holding.grant.token });
    view.check();
    return enclosing.run([...outer, holding], holder, view);
  }
  let result;
  try {
    result = await whileListening(signal, () => holding.aborter.abort(signal?.reason), run());
  } catch (error) {
    const causedByLoss = isCausedByLoss(error) && holding.ended;
    await release(transport, grant).catch((failure) => {
      if (causedByLoss) throw failure;
      transport.report(failure); // the callback's own exception wins
    });
    throw error;
  }
  await release(transport, grant);
  return result;
}

/** @param {import("./hold.js").Owner} owner @param {Order} order @param {HoldOptions} options */
function acquire(owner, order, { wait, signal }) {
  const deadline = wait === undefined ? Infinity : performance.now() + milliseconds("wait", wait);
  const attempt = () => {
    const left = wait && Math.max(deadline - performance.now(), 1);
    const handler = order.do === "lock" && !mayServeHandler() ? false : undefined; // a handler may have begun since the last attempt
    return requestGrant(owner, encodeOrder({ ...order, params: { ...order.params, wait: duration("wait", left) }, handler }), signal);
  };
  return owner.transport.persistHarmless(owner.what, attempt, { deadline, signal }); // what the agent may have granted ends by itself
}

/**
 * After an abort it waits for the call's end, so that a next call does not meet this one's grant.
 * @param {import("./hold.js").Owner} owner @param {string} members @param {AbortSignal} [signal] @returns {Promise<Grant>}
 */
function requestGrant(owner, members, signal) {
  const stream = owner.transport.stream();
  /** @type {import("./stream.js").Call} */
  let call;
  const granted = new Promise((resolve, reject) => {
    call = stream.call(members, Infinity, (notice) => {
      if (notice.event === "held" && !signal?.aborted) resolve({ holding: new Holding(stream, notice, owner), call });
    });
    call.done.then(() => reject(new Unavailable("the agent has ended the wait")), reject);
  });
  return whileListening(signal, () => stream.withdraw(call), granted);
}

/**
 * Returns once the release is stored. It throws Lost if the hold had ended, or Uncertain.
 * @param {Transport} transport @param {Grant} grant
 */
async function release(transport, { holding, call }) {
  holding.isCallbackRunning = false;
  if (holding.isBehind) await holding.catchUp();
  const verdict = holding.conclude({ do: "release" });
  holding.stream.withdraw(call, verdict.isLost ? GRACE : Infinity);
  try {
    await call.done.catch((error) => {
      if (problemOf(error) || !holding.stream.isClosed) throw error;
      return sendByReceipt(transport, verdict);
    });
  } catch (cause) {
    const Kind = cause instanceof Lost ? Lost : Uncertain;
    if (!verdict.isLost) throw new Kind(`release ${holding.what}: ${describe(cause)}`, { cause });
  }
  if (verdict.isLost) throw holding.error;
}
