// The promise for all holds of a stream. It counts from the sending of a ping, so no clock is compared with the agent's.
//
// The monotonic clock stops while the machine is suspended, and the wall clock can be set back. Either would lengthen a
// promise. So a deadline has a time by each clock, and has passed at the first of them.
import { performance } from "node:perf_hooks"; // fake timers replace the global one, which would stop the pings

/** The milliseconds by which a holder is told before the agent's promise ends. */
const MARGIN = 200;
/** The milliseconds for a pong that renews a promise which has ended. The promise ends that much earlier again. */
export const RENEWAL_TIME = 200;
const PING_INTERVAL = 1000;

/** @typedef {{wall: number, monotonic: number}} Instant */

/** @returns {Instant} */
export function instant() {
  return { monotonic: performance.now(), wall: Date.now() };
}

/** @param {Instant} deadline @param {Instant} now */
export function hasPassed(deadline, now) {
  return now.monotonic >= deadline.monotonic || now.wall >= deadline.wall;
}

export class Lease {
  /** @type {Instant | undefined} When the ping in flight was sent. */
  ping;
  /** When the last answered ping was sent. */
  #base = { wall: -Infinity, monotonic: -Infinity };
  deadline = this.#base;
  /** By the monotonic clock. */
  nextPing = -Infinity;

  /**
   * Takes a pong or a promise.
   * @param {import("./window.js").Notice} notice
   */
  renew({ event, valid = 0 }) {
    if (event === "pong" && this.ping) {
      this.#base = this.ping;
      this.ping = undefined;
    }
    this.deadline = this.deadlineAfter(valid - RENEWAL_TIME);
    this.nextPing = this.#base.monotonic + (valid > 0 ? Math.min(valid / 4, PING_INTERVAL) : PING_INTERVAL);
  }

  /**
   * Returns the deadline for an end that the notice being read gives.
   * @param {number} ms @returns {Instant}
   */
  deadlineAfter(ms) {
    return { wall: this.#base.wall + ms - MARGIN, monotonic: this.#base.monotonic + ms - MARGIN };
  }
}
