// Following one job until its end.
import { checkOptions, refuseUnknown } from "./errors.js";
import { listedJob } from "./item.js";
import { checkID } from "./jobs.js";
import { findRounded } from "./json.js";
import { encodeOrder } from "./order.js";
import { checkSignal } from "./transport.js";

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("./window.js").Notice} Notice
 */

/**
 * Checks its arguments at the call, which a generator would do only at its first use.
 * @template T, R
 * @param {Transport} transport @param {string} queue @param {string} id @param {import("../index.js").StopOptions} options
 * @returns {AsyncGenerator<import("../index.js").JobInfo<T, R>, void>}
 */
export function watch(transport, queue, id, options) {
  const { signal, ...rest } = checkOptions(options);
  refuseUnknown(rest);
  checkSignal(signal);
  const members = encodeOrder({ do: "watch", name: queue, params: { id: checkID(id) }, slots: 1 });
  return follow(transport, members, `watch a job of ${JSON.stringify(queue)}`, signal);
}

/**
 * @template T, R
 * @param {Transport} transport @param {string} members @param {string} what @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<import("../index.js").JobInfo<T, R>, void>}
 */
async function* follow(transport, members, what, signal) {
  /** @type {Changes | undefined} */
  let changes;
  const withdraw = () => changes?.withdraw();
  const attempt = () => {
    if (!changes || changes.hasFailed) changes = new Changes(transport.stream(), members);
    return changes.next();
  };
  signal?.addEventListener("abort", withdraw);
  try {
    for (let last = ""; ;) {
      const notice = await transport.persist(what, attempt, { signal }).catch((error) => {
        if (!signal?.aborted) throw error;
      });
      if (!notice || signal?.aborted) return;
      const text = JSON.stringify(notice.item);
      if (text === last) continue; // a new order begins with the current state
      last = text;
      yield listedJob(/** @type {any} */ (notice.item), findRounded(notice.source));
    }
  } finally {
    signal?.removeEventListener("abort", withdraw);
    withdraw();
  }
}

/** One watch order. It has a free slot only while the program waits, so the program gets the latest state. */
class Changes {
  /** Whether next has thrown. */
  hasFailed = false;
  #stream;
  #call;
  /** @type {Notice[]} */
  #unread = [];
  #hasSlot = true;
  #isDone = false;
  #wake = () => {};

  /** @param {import("./stream.js").Stream} stream @param {string} members */
  constructor(stream, members) {
    this.#stream = stream;
    this.#call = stream.call(members, Infinity, (notice) => {
      if (notice.event !== "message") return;
      this.#hasSlot = false;
      this.#unread.push(notice);
      this.#wake();
    });
    const end = () => {
      this.#isDone = true;
      this.#wake();
    };
    this.#call.done.then(end, end);
  }

  /** Returns the next change, or undefined after the last. */
  async next() {
    if (this.#unread.length === 0 && !this.#isDone) await this.#awaitNotice();
    if (this.#unread.length > 0) return this.#unread.shift();
    try {
      await this.#call.done;
      return undefined;
    } catch (error) {
      this.hasFailed = true;
      throw error;
    }
  }

  withdraw() {
    this.#stream.withdraw(this.#call);
  }

  #awaitNotice() {
    if (!this.#hasSlot) this.#stream.send(this.#call.n, '"do":"more","slots":1');
    this.#hasSlot = true;
    return new Promise((resolve) => {
      this.#wake = () => resolve(undefined);
    });
  }
}
