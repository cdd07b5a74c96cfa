// Running a callback under a lock of any kind, or under a leadership.
import { AsyncLocalStorage } from "node:async_hooks";

import { LatchkeyError } from "./errors.js";
import { hold } from "./grant.js";
import { encode } from "./json.js";
import { checkNumber, checkText } from "./order.js";

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("../index.js").HoldOptions} HoldOptions
 * @typedef {import("../index.js").LockOptions} LockOptions
 */
/** @template R @typedef {import("../index.js").ConfirmingHolder<R>} Holder */

/** @type {AsyncLocalStorage<import("./hold.js").Holding[]>} The holds whose callbacks have started the running code. */
const enclosing = new AsyncLocalStorage();

/**
 * @template R
 * @param {Transport} transport @param {string} name @param {"read" | "write" | undefined} mode
 * @param {LockOptions} options @param {Holder<R>} holder
 */
export function lock(transport, name, mode, { owner, info, ...options }, holder) {
  const order = { do: "lock", name, params: { mode, ...holderParams(owner, info) } };
  return holdOnce(transport, { order, what: `lock ${JSON.stringify(name)}` }, options, holder);
}

/**
 * @template R
 * @param {Transport} transport @param {string} name @param {unknown} value @param {HoldOptions} options @param {Holder<R>} holder
 */
export function lead(transport, name, value, options, holder) {
  const order = { do: "campaign", name, body: typeof value === "string" ? Buffer.from(value) : encode(value) };
  return holdOnce(transport, { order, what: `leadership ${JSON.stringify(name)}` }, options, holder);
}

/**
 * @template R
 * @param {Transport} transport @param {string} name @param {number} limit @param {import("../index.js").SemaphoreOptions} options
 * @param {(permit: import("../index.js").Permit) => R | PromiseLike<R>} holder
 */
export function semaphore(transport, name, limit, { permits = 1, owner, info, ...options }, holder) {
  const params = { limit: checkNumber("limit", limit), permits: checkNumber("permits", permits), ...holderParams(owner, info) };
  const claim = { order: { do: "lock", name, params }, what: `semaphore ${JSON.stringify(name)}` };
  return hold(transport, claim, options, (holding) => holder(holding.view({})));
}

/** @param {string | undefined} owner @param {string | undefined} info */
function holderParams(owner, info) {
  return {
    owner: owner === undefined || owner === null ? undefined : checkText("owner", owner),
    info: info === undefined || info === null ? undefined : checkText("info", info),
  };
}

/**
 * Is hold for what is not reentrant.
 * @template R
 * @param {Transport} transport @param {import("./grant.js").Claim} claim @param {HoldOptions} options @param {Holder<R>} holder
 * @returns {Promise<R>}
 */
function holdOnce(transport, claim, options, holder) {
  const outer = (enclosing.getStore() ?? []).filter((held) => !held.ended);
  if (options.wait !== 0 && outer.some((held) => held.what === claim.what)) {
    // It is not refused, because the callback may not await this call.
    transport.report(new LatchkeyError(`a call waits for ${claim.what} inside its own callback; it is not reentrant`));
  }
  return hold(transport, claim, options, (holding) => {
    return enclosing.run([...outer, holding], holder, holding.view({ token: holding.grant.token }));
  });
}
