// Running a handler on jobs or messages.
import { AsyncResource } from "node:async_hooks";

import { attempt } from "./attempt.js";
import { Collector } from "./collector.js";
import { markChildren } from "./drain.js";
import { Lost, Uncertain, describe, fromProblem, problemOf, refuseUnknown } from "./errors.js";
import { Holding, sendByReceipt } from "./hold.js";
import { checkCount, duration, encodeOrder } from "./order.js";
import { checkSignal, whileListening } from "./transport.js";

/** The slots that the agent allows one order. */
const COLLECTED_MAX = 4096;
/** The outcome of an order that was withdrawn because no call was free for its jobs. */
const STALLED = Symbol("stalled");
const SOURCE_NOUNS = { "job": "queue", "message": "topic", "follow-up": "batch set" };

/**
 * @typedef {import("./order.js").Order} Order
 * @typedef {import("./hold.js").Verdict} Verdict
 * @typedef {import("./window.js").Notice} Notice
 * @typedef {{kind: import("./completion.js").Kind, name: string, params?: import("./order.js").Params}} Target What to work on.
 * @typedef {{source: Source, holding: Holding}} Delivery
 * @typedef {object} Source One work order.
 * @property {import("./stream.js").Stream} stream @property {import("./stream.js").Call} call
 * @property {() => void} onStall Withdraws the order, and settles it before its deliveries have ended.
 * @property {Set<{verdict: Verdict, order: import("./window.js").Outgoing}>} verdicts Has at least the unacknowledged ones.
 */

/**
 * Resolves when the latest delivery of any worker has begun. They begin one at a time, so that a handler which blocks the event loop
 * leaves the later ones without a start, and the agent takes them back.
 * @type {Promise<unknown>}
 */
let lastTurn = Promise.resolve();

export class Worker {
  #owner;
  #target;
  #handler;
  #stopper = new AbortController();
  /** The deliveries that the worker can take now. */
  #freeSlots = 0;
  /** @type {Source | undefined} The latest order. Older ones only take verdicts. */
  #source;
  /** @type {Collector<Delivery> | undefined} */
  #collector;
  /** @type {Set<Promise<unknown>>} The orders, handlers and repeated verdicts that run waits for. */
  #tasks = new Set();
  /** @type {unknown[]} */
  #errors = [];

  /** @param {import("./transport.js").Transport} transport @param {Target} target @param {import("./attempt.js").Handler} handler */
  constructor(transport, target, handler) {
    this.#target = target;
    this.#owner = { transport, what: `${SOURCE_NOUNS[target.kind]} ${JSON.stringify(target.name)}`, scope: new AsyncResource("latchkey") };
    this.#handler = handler;
  }

  /**
   * @param {import("../index.js").WorkOptions} options
   * @param {{size: number, wait: number}} [collection] Without it, each call of the handler gets one delivery.
   */
  async run({ concurrency = 1, signal, ttl, timeout, ...rest }, collection) {
    refuseUnknown(rest);
    const slots = checkCount("concurrency", concurrency) * (collection?.size ?? 1);
    if (collection && slots > COLLECTED_MAX) {
      throw new RangeError(`size ${collection.size} times concurrency ${concurrency} must be at most ${COLLECTED_MAX}`);
    }
    const params = { ...this.#target.params, timeout: duration("timeout", timeout) };
    const order = { name: this.#target.name, params, do: "work", concurrency: slots };
    this.#owner.transport = this.#owner.transport.withTTL(ttl);
    checkSignal(signal);
    if (signal?.aborted) return;
    markChildren();
    this.#freeSlots = slots;
    this.#collector = collection && this.#newCollector({ ...collection, concurrency });
    const { transport, what } = this.#owner;
    const ordering = transport.persist(what, () => this.#orderDespiteStalls(order), { signal: this.#stopper.signal });
    this.#track(whileListening(signal, () => this.#stop(), ordering));
    while (this.#tasks.size > 0) await Promise.all(this.#tasks);
    if (this.#errors.length > 0) throw this.#errors[0];
  }

  /** @param {{size: number, wait: number, concurrency: number}} limits @returns {Collector<Delivery>} */
  #newCollector(limits) {
    const { scope } = this.#owner;
    /** @param {Delivery[]} deliveries */
    const handle = async (deliveries) => {
      const turn = lastTurn.then(() => this.#begin(deliveries, true));
      lastTurn = this.#track(turn);
      await turn.then(({ handling }) => handling, () => {}); // the task has the error
    };
    /** @param {Delivery} delivery */
    const giveBack = (delivery) => this.#finish(delivery, { do: "release" });
    return new Collector(limits, scope.bind(handle), scope.bind(giveBack), () => this.#source?.onStall());
  }

  #stop() {
    this.#stopper.abort();
    this.#collector?.hurry();
    this.#source?.stream.withdraw(this.#source.call, Infinity);
  }

  /**
   * An error in any task stops the worker.
   * @param {Promise<unknown>} promise @returns {Promise<unknown>}
   */
  #track(promise) {
    const forget = () => this.#tasks.delete(task);
    /** @type {Promise<unknown>} */
    const task = promise.then(forget, (error) => {
      if (error !== this.#stopper.signal.reason) this.#errors.push(error);
      this.#stop();
      forget();
    });
    this.#tasks.add(task);
    return task;
  }

  /**
   * Has no order from a stall until a call is free, because the jobs that go back would return to the slots that they free.
   * @param {Order} order
   */
  async #orderDespiteStalls(order) {
    while (!this.#stopper.signal.aborted) {
      const outcome = await this.#order(encodeOrder({ ...order, slots: this.#freeSlots }));
      if (outcome !== STALLED) return;
      await this.#collector?.untilCallIsFree();
    }
  }

  /**
   * Settles when the order delivers no more.
   * @param {string} members
   */
  #order(members) {
    const stream = this.#owner.transport.stream();
    return new Promise((resolve, reject) => {
      const call = stream.call(members, Infinity, (notice) => {
        if (notice.n === call.n && notice.event === "stopping") {
          this.#collector?.hurry();
          reject(fromProblem(notice.body));
        } else {
          this.#owner.scope.runInAsyncScope(this.#onNotice, this, source, notice);
        }
      });
      const onStall = () => {
        resolve(STALLED);
        stream.withdraw(call, Infinity);
      };
      /** @type {Source} */
      const source = { stream, call, onStall, verdicts: new Set() };
      this.#source = source;
      this.#track(call.done.then(resolve, (error) => {
        if (!problemOf(error)) this.#resendUnacknowledged(source);
        reject(error);
      }));
    });
  }

  /** @param {Source} source @param {Notice} notice */
  #onNotice(source, notice) {
    if (notice.event === "held") {
      const delivery = { source, holding: new Holding(source.stream, notice, this.#owner) };
      this.#freeSlots--;
      if (this.#collector && !this.#stopper.signal.aborted) this.#collector.add(delivery);
      else lastTurn = this.#track(lastTurn.then(() => this.#begin([delivery], false)));
    } else if (notice.event === "done" && !notice.canceled) {
      this.#reportUnfinished(`a delivery of ${this.#owner.what}`, fromProblem(notice.body));
    }
  }

  /**
   * Calls the handler once the starts of the deliveries have left the process. It gives back those that it does not handle.
   * @param {Delivery[]} deliveries @param {boolean} areCollected Those are handled after the worker's stop too.
   * @returns {Promise<{handling?: Promise<unknown>}>} It does not wait for the handler.
   */
  async #begin(deliveries, areCollected) {
    /** @type {Delivery[]} */
    const started = [];
    for (const delivery of deliveries) {
      const { source, holding } = delivery;
      if (!holding.ended && (holding.isBehind || source.stream.hasMissedTicks)) await holding.refresh();
      if (holding.ended || (this.#stopper.signal.aborted && !areCollected)) {
        this.#finish(delivery, { do: "release" });
        continue;
      }
      const writing = source.stream.start(holding.grant.n);
      if (writing) await writing.then(() => holding.catchUp());
      started.push(delivery);
    }
    /** @type {Delivery[]} */
    const held = [];
    for (const delivery of started) {
      if (delivery.holding.ended) this.#finish(delivery, { do: "release" });
      else held.push(delivery);
    }
    if (held.length === 0) return {};
    const holdings = held.map(({ holding }) => holding);
    return { handling: this.#track(attempt(holdings, this.#target.kind, this.#handler, (i, verdict) => this.#finish(held[i], verdict))) };
  }

  /** @param {Delivery} delivery @param {Order} order */
  #finish({ source, holding }, order) {
    const { stream, verdicts } = source;
    const verdict = holding.conclude(order);
    this.#freeSlots++;
    if (source !== this.#source) this.#source?.stream.send(this.#source.call.n, '"do":"more","slots":1');
    if (verdict.isLost) holding.reportOnce(holding.error); // it may be delivered again
    if (stream.isClosed) {
      this.#resend(verdict);
      return;
    }
    for (const earlier of verdicts) {
      if (!stream.isAcknowledged(earlier.order)) break;
      verdicts.delete(earlier);
    }
    verdicts.add({ verdict, order: stream.send(holding.grant.n, verdict.members) });
  }

  /** @param {Source} source */
  #resendUnacknowledged({ stream, verdicts }) {
    for (const { verdict, order } of verdicts) {
      if (!stream.isAcknowledged(order)) this.#resend(verdict);
    }
  }

  /** @param {Verdict} verdict */
  #resend(verdict) {
    this.#track(sendByReceipt(this.#owner.transport, verdict).catch((error) => {
      if (!verdict.isLost) this.#reportUnfinished(verdict.what, error);
    }));
  }

  /** @param {string} what @param {unknown} cause */
  #reportUnfinished(what, cause) {
    const Kind = cause instanceof Lost ? Lost : Uncertain;
    this.#owner.transport.report(new Kind(`${what} may be delivered again: ${describe(cause)}`));
  }
}
