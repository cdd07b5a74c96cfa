// Round trips for the agent's time during holds. The Python client has the same rule.
import { PROMPT, offset } from "./clock.js";
import { Refused, Unavailable, describe } from "./errors.js";

/** The milliseconds between two round trips, unless the wall clock has gained meanwhile. */
const PAUSE = 1000;

/** @typedef {() => Promise<import("./clock.js").RoundTrip>} Measure */

/** A request for the agent's time has started another hold. */
export class QueryDropped extends Refused {}

/** Makes one round trip at a time for all holds of an Agent, in the background. */
export class Remeasurer {
  /**
   * The last successful round trip.
   * @type {import("./clock.js").RoundTrip | undefined}
   */
  latest;
  #onError;
  #isBusy = false;
  /** A monotonic time. */
  #pauseEnd = -Infinity;
  /** At the start of the last round trip. */
  #offset = 0;
  #isFailing = false;
  #isDisabled = false;

  /** @param {(error: Error) => void} onError */
  constructor(onError) {
    this.#onError = onError;
  }

  /**
   * Starts a round trip if one is due.
   * @param {Measure} measure @param {import("./clock.js").Instant} now
   */
  request(measure, now) {
    const isDue = now.monotonic >= this.#pauseEnd || offset(now) - this.#offset > PROMPT;
    if (!isDue || this.#isDisabled || this.#isBusy) return;
    this.#isBusy = true;
    this.#offset = offset(now);
    void this.#run(measure);
  }

  /** @param {Measure} measure */
  async #run(measure) {
    try {
      this.latest = await measure();
      this.#isFailing = false;
    } catch (error) {
      this.#isDisabled = error instanceof QueryDropped; // each repetition could cost a job an attempt
      if (!this.#isFailing) this.#onError(new Unavailable(`read the agent's clock again: ${describe(error)}; holds may end early`));
      this.#isFailing = true;
    } finally {
      this.#pauseEnd = performance.now() + PAUSE;
      this.#isBusy = false;
    }
  }
}
