// Ending a deadlock in a burst of nested locks.
//
// The first locks of a burst can fill the agent, which then refuses every holder's second lock. A lock without wait fails if:
//
// 1. The callback of a lock that is still held has started the call, and has no other call of lock open, and no worker. Several
//    calls at once, and a worker's handlers, are like several threads, each of which holds nothing.
// 2. The agent has refused it as busy for timeout, with no other outcome in between.
// 3. The process has gained or released no lock in that time.
//
// A failed caller releases its locks. That does not help the others that had met the rule by then, or a large burst would take one
// timeout for each caller. The Python client has the same rule.
import { Busy } from "./errors.js";

/** @typedef {import("./hold.js").Holding} Holding */

/**
 * The open calls of lock, and the workers, that the callback of each lock has started.
 * @type {WeakMap<Holding, Set<LockCall | symbol>>}
 */
const callsInside = new WeakMap();

/** When this process last gained or released a lock. */
let lastProgress = -Infinity;

/** The last period without such progress in which a lock has failed. */
let lastDeadlock = { start: -Infinity, end: -Infinity };

/** Ends the attempts at a lock. It is not Unavailable, which persist would repeat. */
export class Deadlock extends Error {}

/** One call of lock, from its first attempt until it has failed or released the lock. */
export class LockCall {
  /** The innermost lock whose callback has started the call. */
  #outer;
  #timeout;
  #busySince = Infinity;
  #isGranted = false;

  /** @param {Holding[]} enclosing @param {number} timeout */
  constructor(enclosing, timeout) {
    this.#outer = innermostLock(enclosing);
    this.#timeout = timeout;
    this.#siblings?.add(this);
  }

  /**
   * Makes an attempt at the lock, and throws Deadlock by the rule above.
   * @param {() => Promise<Holding>} attempt
   */
  async watch(attempt) {
    try {
      const holding = await attempt();
      callsInside.set(holding, new Set());
      this.#isGranted = true;
      lastProgress = performance.now();
      return holding;
    } catch (cause) {
      if (!(cause instanceof Busy)) {
        this.#busySince = Infinity;
        throw cause;
      }
      this.#busySince = Math.min(this.#busySince, performance.now());
      if (!this.#isDeadlocked()) throw cause;
      throw new Deadlock(`${cause.message}; the caller holds another lock, and this process has gained or released none for ` +
        `${this.#timeout} ms; start fewer at once, or raise the agent's --max-requests`, { cause });
    }
  }

  end() {
    this.#siblings?.delete(this);
    if (this.#isGranted) lastProgress = performance.now();
  }

  /** The open calls inside #outer, including this one. */
  get #siblings() {
    return this.#outer && callsInside.get(this.#outer);
  }

  /** Applies the rule above, and records a period that meets it. */
  #isDeadlocked() {
    if (this.#siblings?.size !== 1 || this.#outer?.ended) return false;
    const stalls = [{ start: lastProgress, end: performance.now() }, lastDeadlock];
    const stall = stalls.find(({ start, end }) => end - Math.max(start, this.#busySince) >= this.#timeout);
    if (stall) lastDeadlock = stall;
    return stall !== undefined;
  }
}

/**
 * Runs a worker, which counts as an open call inside the enclosing lock.
 * @param {Holding[]} enclosing @param {() => Promise<void>} run
 */
export async function asWorker(enclosing, run) {
  const outer = innermostLock(enclosing);
  const calls = outer && callsInside.get(outer);
  const worker = Symbol("worker");
  calls?.add(worker);
  try {
    await run();
  } finally {
    calls?.delete(worker);
  }
}

/** @param {Holding[]} enclosing */
function innermostLock(enclosing) {
  return enclosing.filter((holding) => callsInside.has(holding)).at(-1);
}
