// Ending a deadlock in a burst of nested locks.
//
// The first locks of a burst can fill the agent, which then refuses every holder's second lock. A lock without wait fails if:
//
// 1. The callback of a lock that is still held has started the call.
// 2. The agent has refused it as busy for timeout, with no other outcome in between.
// 3. The process has gained or released no lock in that time.
//
// The enclosing locks do not count while a sibling call holds a lock inside all of them, because the sibling's release makes room.
// A handler inherits no locks from its worker's caller. The Python client has the same rule.
import { AsyncLocalStorage } from "node:async_hooks";

import { Busy } from "./errors.js";

/** @typedef {import("./hold.js").Holding} Holding */

/**
 * The locks whose callbacks have started the running code, without leaderships.
 * @type {AsyncLocalStorage<Holding[]>}
 */
const own = new AsyncLocalStorage();

/**
 * The locks whose callbacks are running. Each has the locks that enclosed its call.
 * @type {Map<Holding, Holding[]>}
 */
const running = new Map();

/** When this process last gained or released a lock. */
let lastProgress = -Infinity;

/** Ends the attempts at a lock. It is not Unavailable, which persist would repeat. */
export class Deadlock extends Error {}

/**
 * Returns an attempt at a lock that records its grant, and throws Deadlock by the rule above.
 * @param {() => Promise<Holding>} attempt @param {number} timeout
 */
export function watch(attempt, timeout) {
  let busySince = Infinity;
  return async () => {
    try {
      const holding = await attempt();
      lastProgress = performance.now();
      return holding;
    } catch (cause) {
      if (!(cause instanceof Busy)) {
        busySince = Infinity;
        throw cause;
      }
      const now = performance.now();
      busySince = Math.min(busySince, now);
      const stalled = now - Math.max(busySince, lastProgress);
      if (stalled < timeout || !isNested()) throw cause;
      throw new Deadlock(`${cause.message}; the caller holds another lock, and this process has gained or released none for ` +
        `${timeout} ms; start fewer at once, or raise the agent's --max-requests`, { cause });
    }
  };
}

/**
 * Runs the callback of a lock. Its end counts as the release, which must follow.
 * @template R @param {Holding} holding @param {() => R} callback
 */
export async function withLock(holding, callback) {
  const outer = ownLocks();
  running.set(holding, outer);
  try {
    return await own.run([...outer, holding], callback);
  } finally {
    running.delete(holding);
    lastProgress = performance.now();
  }
}

/**
 * Hides the caller's locks from a worker's handlers.
 * @template R @param {() => R} callback
 */
export function withoutLocks(callback) {
  return own.getStore() ? own.run([], callback) : callback(); // the first run slows down every promise of the process
}

/** Reports whether the running code holds locks, and no sibling call holds a lock inside all of them. */
function isNested() {
  const locks = ownLocks();
  const hasSibling = [...running.values()].some((outer) => locks.every((holding) => outer.includes(holding)));
  return locks.length > 0 && !hasSibling;
}

/** Returns the locks that the running code still holds. */
function ownLocks() {
  return (own.getStore() ?? []).filter((holding) => !holding.ended);
}
