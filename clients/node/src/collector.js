// Collecting the jobs for a handler that takes several.
import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";

/** The longest delay that a timer takes. */
const TIMER_MAX = 2 ** 31 - 1;
/** The milliseconds after which a job that waits for a free call goes back. */
const START_TIME = 10_000;
/** The same as a share of its time limit, which runs meanwhile and would count an attempt. */
const START_SHARE = 0.25;

/** @template {{holding: import("./hold.js").Holding}} D A delivery. */
export class Collector {
  #size;
  #wait;
  #freeCalls;
  #handle;
  #giveBack;
  #onStall;
  /** @type {(() => void) | undefined} */
  #onFreeCall;
  /** @type {{delivery: D, due: number, overdue: number}[]} By arrival. The times are by the monotonic clock. */
  #collected = [];
  /** @type {NodeJS.Timeout | undefined} */
  #timer;
  #isLookDue = false;

  /**
   * @param {{size: number, wait: number, concurrency: number}} limits
   * @param {(deliveries: D[]) => Promise<unknown>} handle Resolves when they have their verdicts.
   * @param {(delivery: D) => void} giveBack Gets those that were lost meanwhile, or that no call was free for.
   * @param {() => void} onStall Is called before one goes back because no call was free.
   */
  constructor({ size, wait, concurrency }, handle, giveBack, onStall) {
    this.#size = size;
    this.#wait = wait;
    this.#freeCalls = concurrency;
    this.#handle = handle;
    this.#giveBack = giveBack;
    this.#onStall = onStall;
  }

  /**
   * Leaves half of the job's time to the handler. A job that waits too long for a free call goes back, and counts no attempt.
   * @param {D} delivery
   */
  add(delivery) {
    const now = performance.now();
    const { timeLeft } = delivery.holding;
    const due = now + Math.min(this.#wait, timeLeft / 2);
    const overdue = now + Math.min(START_TIME, START_SHARE * timeLeft);
    this.#collected.push({ delivery, due, overdue });
    delivery.holding.isCollected = true;
    delivery.holding.onTrouble = () => this.#lookSoon();
    this.#lookSoon();
  }

  /** Makes what is collected due now. */
  hurry() {
    for (const entry of this.#collected) entry.due = 0;
    this.#lookSoon();
  }

  /**
   * One caller at a time may wait.
   * @returns {Promise<void>}
   */
  untilCallIsFree() {
    return new Promise((resolve) => {
      if (this.#freeCalls > 0) resolve();
      else this.#onFreeCall = resolve;
    });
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
    if (this.#collected.some(({ overdue }) => overdue <= now)) this.#onStall();
    this.#giveBackIf(({ overdue }) => overdue <= now);
    const firstOverdue = this.#collected.reduce((first, { overdue }) => Math.min(first, overdue), Infinity);
    if (firstOverdue < Infinity) this.#lookAfter(firstOverdue - now);
  }

  /** @param {number} pause */
  #lookAfter(pause) {
    this.#timer = setTimeout(() => this.#look(), Math.min(pause, TIMER_MAX)).unref();
  }

  /** @param {(entry: {delivery: D, overdue: number}) => boolean} isUnwanted */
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
    this.#onFreeCall?.();
    this.#lookSoon();
  }
}
