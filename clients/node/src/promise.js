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
// 5. A round trip does not revive a promise that has ended. It raises the monotonic skew only from the first line that was
//    written after it, because the agent's clock may have been set back since an earlier line.
import { PROMPT, minus, offset } from "./clock.js";

/** The milliseconds by which a holder is told before the agent's promise ends. */
const MARGIN = 200;
/** The milliseconds for which every line may look old. A process that catches up reads its old lines faster. */
const OLD_TIME_MAX = 1000;

/**
 * @typedef {import("./clock.js").Instant} Instant
 * @typedef {import("./clock.js").RoundTrip} RoundTrip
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
  /**
   * The first round trip that no line has followed yet.
   * @type {RoundTrip | undefined}
   */
  #pending;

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
    if (this.#pending && written + this.#skew.monotonic >= this.#pending.received.monotonic) {
      this.#skew = { ...this.#skew, monotonic: Math.max(this.#skew.monotonic, this.#pending.provenSkew.monotonic) };
      this.#pending = undefined;
    }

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
   * Raises the wall skew to what a round trip has proved. extend raises the monotonic skew.
   * @param {RoundTrip} trip
   */
  correct(trip) {
    const gain = Math.max(trip.provenSkew.wall - this.#skew.wall, 0);
    this.deadline = { ...this.deadline, wall: this.deadline.wall + gain };
    this.#skew = { ...this.#skew, wall: this.#skew.wall + gain };
    this.#pending ??= trip;
    this.#oldSince = Infinity;
    this.#staysOld = false;
  }
}
