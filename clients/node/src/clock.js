// The difference between this machine's clock and the agent's. The Python client has the same rule.
//
// A line that looks old was either read late or dated by another clock. Only a round trip shows which: the agent has read
// its clock between the request and the response.
//
// 1. The estimate starts at 0, and stays until a round trip contradicts it. So one shared clock is compared exactly.
// 2. It then becomes the least that the round trip allows, which can only shorten a promise. An agent that gives its time
//    only in seconds can lengthen the promise of a late line by up to a second.
// 3. A request that has waited is too long a round trip. If its first line does not fit a verified estimate, the client
//    requests the agent's time. If that fails, the promise counts from the request.

/** The milliseconds by which a time that the agent gives in milliseconds can be wrong. */
const ROUNDING = 2;
/** The milliseconds within which a round trip verifies the estimate. */
const PROMPT = 200;
/** The milliseconds that a first line may look old and still fit the estimate. */
const AGE_MAX = 500;
const MEASUREMENTS_MAX = 3;

export class RoundTrip {
  #resolution;

  /**
   * Takes three Unix times. sent and received are from this machine's clock, and agentTime is rounded down to the resolution.
   * @param {number} sent @param {number} agentTime @param {number} received
   */
  constructor(sent, agentTime, received, resolution = ROUNDING) {
    this.#resolution = resolution;
    this.isPrompt = sent <= received && received <= sent + PROMPT;
    this.leastSkew = sent - agentTime;
    this.greatestSkew = received - agentTime;
  }

  /** @param {number} skew */
  allows(skew) {
    return this.leastSkew - this.#resolution <= skew && skew <= this.greatestSkew + ROUNDING;
  }
}

/** Estimates the skew: this clock minus the agent's. */
export class Clock {
  #skew = 0;
  #isVerified = false;

  /**
   * Returns the skew for a new hold. It throws the error of requestTime.
   * @param {RoundTrip} firstLine @param {() => Promise<RoundTrip>} requestTime
   */
  async skew(firstLine, requestTime) {
    if (firstLine.isPrompt) this.#verify(firstLine);
    else if (!this.#fits(firstLine)) await this.#measure(requestTime);
    this.#skew = Math.min(this.#skew, firstLine.greatestSkew + ROUNDING);
    return this.#skew;
  }

  /** @param {RoundTrip} firstLine */
  #fits(firstLine) {
    const age = firstLine.greatestSkew - this.#skew;
    return this.#isVerified && -PROMPT <= age && age <= AGE_MAX;
  }

  /**
   * Repeats a slow round trip that has changed the estimate, because it would shorten promises.
   * @param {() => Promise<RoundTrip>} requestTime
   */
  async #measure(requestTime) {
    for (let attempt = 1; attempt <= MEASUREMENTS_MAX; attempt++) {
      const trip = await requestTime();
      const isFinal = trip.isPrompt || trip.allows(this.#skew);
      this.#verify(trip);
      if (isFinal) return;
    }
  }

  /** @param {RoundTrip} trip */
  #verify(trip) {
    if (!trip.allows(this.#skew)) this.#skew = trip.leastSkew;
    this.#isVerified = true;
  }
}
