// Collecting the jobs for a handler that takes several.
import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";

/** The longest delay that a timer takes. */
const TIMER_MAX = 2 ** 31 - 1;

/** @template {{holding: import("./hold.js").Holding}} D A delivery. */
export class Collector {
  #size;
  #wait;
  #freeCalls;
  #handle;
  #giveBack;
  /** @type {{delivery: D, due: number, halftime: number}[]} By arrival. The times are by the monotonic clock. */
  #collected = [];
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #isLookDue = false;

  /**
   * @param {{size: number, wait: number, concurrency: number}} limits
   * @param {(deliveries: D[]) => Promise<unknown>} handle Resolves when they have their verdicts.
   * @param {(delivery: D) => void} giveBack Gets those that were lost meanwhile, or that no call was free for.
   */
  constructor({ size, wait, concurrency }, handle, giveBack) {
    this.#size = size;
    this.#wait = wait;
    this.#freeCalls = concurrency;
    this.#handle = handle;
    this.#giveBack = giveBack;
  }

  /**
   * Leaves half of the job's time to the handler. If no call is free by then, the job goes back, and counts no attempt.
   * @param {D} delivery
   */
  add(delivery) {
    const now = performance.now();
    const halftime = now + delivery.holding.timeLeft / 2;
    this.#collected.push({ delivery, due: Math.min(now + this.#wait, halftime), halftime });
    delivery.holding.onTrouble = () => this.#lookSoon();
    this.#lookSoon();
  }

  /** Makes what is collected due now. */
  hurry() {
    for (const entry of this.#collected) entry.due = 0;
    this.#lookSoon();
  }

  /** Looks once for all the notices of a message. */
  #lookSoon() {
    if (this.#isLookDue) return;
    this.#isLookDue = true;
    void Promise.resolve().then(() => this.#look());
  }

  #look() {
    this.#isLookDue = false;
    clearTimeout(this.#timer);
    this.#giveBackIf(({ delivery }) => delivery.holding.ended);
    while (this.#freeCalls > 0 && this.#collected.length > 0) {
      const pause = this.#collected.length >= this.#size ? 0 : this.#firstDue() - performance.now();
      if (pause > 0) {
        this.#lookAfter(pause);
        return;
      }
      void this.#call(this.#collected.splice(0, this.#size).map(({ delivery }) => delivery));
    }
    const now = performance.now();
    this.#giveBackIf(({ halftime }) => halftime <= now);
    const firstHalftime = this.#collected.reduce((first, { halftime }) => Math.min(first, halftime), Infinity);
    if (firstHalftime < Infinity) this.#lookAfter(firstHalftime - now);
  }

  /** @param {number} pause */
  #lookAfter(pause) {
    this.#timer = setTimeout(() => this.#look(), Math.min(pause, TIMER_MAX)).unref();
  }

  /** @param {(entry: {delivery: D, halftime: number}) => boolean} isUnwanted */
  #giveBackIf(isUnwanted) {
    for (const entry of this.#collected.splice(0)) {
      if (isUnwanted(entry)) this.#giveBack(entry.delivery);
      else this.#collected.push(entry);
    }
  }

  #firstDue() {
    return this.#collected.reduce((first, { delivery, due }) => Math.min(first, delivery.holding.isStopping ? 0 : due), Infinity);
  }

  /** @param {D[]} deliveries */
  async #call(deliveries) {
    this.#freeCalls--;
    await this.#handle(deliveries);
    this.#freeCalls++;
    this.#lookSoon();
  }
}
