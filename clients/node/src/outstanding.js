// The calls that a callback makes on its hold. They are right without await: the verdict waits for them, and gets their errors.
import { setImmediate as nextTurn } from "node:timers/promises";

import { Lost } from "./errors.js";

/** The requests of one hold that are sent at once. The agent serves no more. */
const LANES = 64;

/**
 * A promise that knows whether the program has asked for its outcome. It is never an unhandled rejection.
 * @template T @extends {Promise<T>}
 */
class Noticed extends Promise {
  isAwaited = false;

  static get [Symbol.species]() {
    return Promise;
  }

  /** @param {(resolve: (value: T | PromiseLike<T>) => void) => void} executor */
  constructor(executor) {
    super(executor);
    super.then(undefined, () => {});
  }

  /**
   * Is also what await, catch and Promise.all call.
   * @param {any} [onValue] @param {any} [onError] @returns {Promise<any>}
   */
  then(onValue, onError) {
    this.isAwaited = true;
    return super.then(onValue, onError);
  }
}

export class Outstanding {
  #holding;
  /** @type {Set<Promise<unknown>>} They never reject. */
  #running = new Set();
  /** @type {{call: {isAwaited: boolean}, error: unknown}[]} */
  #failures = [];
  /** @type {Promise<unknown>[]} The last request of each lane. They never reject. */
  #lanes = [];
  #nextLane = 0;
  #isSettled = false;

  /** @param {import("./hold.js").Holding} holding */
  constructor(holding) {
    this.#holding = holding;
  }

  /**
   * Starts a call at once.
   * @template T @param {() => Promise<T>} run An async function. @returns {Promise<T>}
   */
  start(run) {
    if (this.#isSettled || this.#holding.ended) return this.#refuse();
    const outcome = run();
    /** @type {Noticed<T>} */
    const call = new Noticed((resolve) => resolve(outcome));
    /** @type {Promise<unknown>} */
    const running = outcome.catch((error) => this.#failures.push({ call, error })).then(() => this.#running.delete(running));
    this.#running.add(running);
    return call;
  }

  /**
   * Sends a request after the last one of its lane. Until then its timeout does not run, and it delays no other call of the stream.
   * Ordered requests share a lane, because the agent serves requests in any order.
   * @template T @param {() => Promise<T>} send @param {{isOrdered: boolean}} options
   */
  inTurn(send, { isOrdered }) {
    const lane = isOrdered ? 0 : this.#nextLane;
    this.#nextLane = (this.#nextLane + 1) % LANES;
    const sent = Promise.resolve(this.#lanes[lane]).then(send);
    this.#lanes[lane] = sent.catch(() => {});
    return sent;
  }

  /** Waits for all calls, and refuses later ones. It returns the first failure that the program has not awaited. */
  async settle() {
    while (this.#running.size > 0) {
      await Promise.all(this.#running);
      await nextTurn(); // what has waited for a call may start another
    }
    this.#isSettled = true;
    return this.#failures.find(({ call }) => !call.isAwaited);
  }

  /**
   * No verdict takes this error. It is reported unless the program awaits it, or the loss itself is reported or intended.
   * @returns {Promise<never>}
   */
  #refuse() {
    const { isLost, what, transport } = this.#holding;
    const error = isLost ? this.#holding.error : new Lost(`${what} is no longer held: its callback has ended, so the call adds nothing`);
    /** @type {Noticed<never>} */
    const call = new Noticed((resolve) => resolve(Promise.reject(error)));
    void nextTurn().then(() => call.isAwaited || isLost || transport.report(error));
    return call;
  }
}
