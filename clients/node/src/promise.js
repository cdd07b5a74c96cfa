// When the promise of a hold ends. The Python client has the same rule.
//
// The monotonic clock stops while the machine is suspended, and the wall clock can be set back. Either would lengthen a
// promise. So a hold has a skew and a deadline for each clock, and its promise ends at the first deadline.
//
// 1. A promise counts from when its line was written, which may be long before it is read.
// 2. A line was written before it was read, and not before the previous line. The skews follow these two limits.
// 3. Otherwise only a round trip raises a skew, to the least that it allows. So a late line stays late, and a slow or failed
//    round trip changes nothing.
// 4. A hold requests a round trip if its lines keep looking old, or if the wall clock has gained on the monotonic clock.
// 5. A round trip does not revive a promise that has ended, and does not move the monotonic deadline of a line that was read.
import { PROMPT, minus, offset } from "./clock.js";

/** The milliseconds by which a holder is told before the agent's promise ends. */
const MARGIN = 200;
/** The milliseconds for which every line may look old. A process that catches up reads its old lines faster. */
const OLD_TIME_MAX = 1000;

/**
 * @typedef {import("./clock.js").Instant} Instant
 * @typedef {import("./clock.js").Skew} Skew
 */

/** The latest promise of one hold. */
export class HoldPromise {
  deadline = { wall: -Infinity, monotonic: -Infinity };
  #skew;
  /** When the last line was written. */
  #written = { wall: -Infinity, monotonic: -Infinity };
  /** The monotonic time from which every line has looked old. */
  #oldSince = Infinity;
  #staysOld = false;

  /** @param {Skew} skew */
  constructor(skew) {
    this.#skew = skew;
  }

  /** @param {Instant} now */
  hasEnded(now) {
    return now.wall >= this.deadline.wall || now.monotonic >= this.deadline.monotonic;
  }

  /**
   * Returns the monotonic time at which the next line is due. A wall deadline that is still to come may move.
   * @param {Instant} now
   */
  nextLine(now) {
    return this.hasEnded(now) ? now.monotonic : this.deadline.monotonic;
  }

  /**
   * Takes the promise of a line that was read at now. written is by the agent's clock.
   * @param {number} written @param {number} valid @param {Instant} now
   */
  extend(written, valid, now) {
    const wall = Math.min(Math.max(written + this.#skew.wall, this.#written.wall), now.wall);
    const monotonic = Math.min(Math.max(written + this.#skew.monotonic, this.#written.monotonic), now.monotonic);
    this.#written = { wall, monotonic };
    this.#skew = minus(this.#written, written);
    this.deadline = { wall: wall + valid - MARGIN, monotonic: monotonic + valid - MARGIN };

    const looksOld = Math.max(now.wall - wall, now.monotonic - monotonic) > PROMPT;
    this.#oldSince = looksOld ? Math.min(this.#oldSince, now.monotonic) : Infinity;
    this.#staysOld = now.monotonic - this.#oldSince >= OLD_TIME_MAX;
  }

  /** @param {Instant} now */
  needsRoundTrip(now) {
    const wallGain = offset(now) - offset(this.#skew);
    return this.#staysOld || wallGain > PROMPT;
  }

  /**
   * Raises the skews to those that a round trip has proved.
   * @param {Skew} least
   */
  correct(least) {
    const skew = { wall: Math.max(this.#skew.wall, least.wall), monotonic: Math.max(this.#skew.monotonic, least.monotonic) };
    this.deadline = { ...this.deadline, wall: this.deadline.wall + skew.wall - this.#skew.wall };
    this.#skew = skew;
    this.#oldSince = Infinity;
    this.#staysOld = false;
  }
}
