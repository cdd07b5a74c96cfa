// Running a handler on jobs or messages.
import { AsyncResource } from "node:async_hooks";
import { types } from "node:util";

import { Completion, failure } from "./completion.js";
import { markChildren } from "./drain.js";
import { LatchkeyError, Lost, Uncertain, describe, fromProblem, isCausedByLoss, problemOf, refuseUnknown } from "./errors.js";
import { Holding, sendByReceipt } from "./hold.js";
import { item } from "./item.js";
import { encodeOrder } from "./order.js";
import { checkSignal, whileListening } from "./transport.js";

/**
 * @typedef {import("./order.js").Order} Order
 * @typedef {import("./hold.js").Verdict} Verdict
 * @typedef {import("./window.js").Notice} Notice
 * @typedef {object} Source One work order.
 * @property {import("./stream.js").Stream} stream @property {import("./stream.js").Call} call
 * @property {Set<{verdict: Verdict, order: import("./window.js").Outgoing}>} verdicts Has at least the unacknowledged ones.
 */

/**
 * Resolves when the latest delivery of any worker has begun. They begin one at a time, so that a handler which blocks the event loop
 * leaves the later ones without a start, and the agent takes them back.
 * @type {Promise<unknown>}
 */
let lastTurn = Promise.resolve();

/** @template T */
export class Worker {
  #owner;
  #target;
  #isQueue;
  #handler;
  #stopper = new AbortController();
  /** The handlers that have no delivery. */
  #freeSlots = 0;
  /** @type {Source | undefined} The latest order. Older ones only take verdicts. */
  #source;
  /** @type {Set<Promise<unknown>>} The orders, handlers and repeated verdicts that run waits for. */
  #tasks = new Set();
  /** @type {unknown[]} */
  #errors = [];

  /**
   * @param {import("./transport.js").Transport} transport @param {Order} target A queue, or a topic with the parameter group.
   * @param {import("../index.js").JobHandler<T>} handler
   */
  constructor(transport, target, handler) {
    this.#target = target;
    this.#isQueue = target.params?.group === undefined;
    const what = `${this.#isQueue ? "queue" : "topic"} ${JSON.stringify(target.name)}`;
    this.#owner = { transport, what, scope: new AsyncResource("latchkey") };
    this.#handler = handler;
  }

  /** @param {import("../index.js").WorkOptions} options */
  async run({ concurrency = 1, signal, ...rest }) {
    refuseUnknown(rest);
    if (!Number.isSafeInteger(concurrency) || concurrency < 1) {
      throw new RangeError(`concurrency: ${concurrency} must be a whole number from 1`);
    }
    checkSignal(signal);
    if (signal?.aborted) return;
    markChildren();
    this.#freeSlots = concurrency;
    const { transport, what } = this.#owner;
    const attempt = () => this.#order(encodeOrder({ ...this.#target, do: "work", concurrency, slots: this.#freeSlots }));
    const ordering = transport.persist(what, attempt, { signal: this.#stopper.signal });
    this.#track(whileListening(signal, () => this.#stop(), ordering));
    while (this.#tasks.size > 0) await Promise.all(this.#tasks);
    if (this.#errors.length > 0) throw this.#errors[0];
  }

  #stop() {
    this.#stopper.abort();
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
   * Settles when the order delivers no more.
   * @param {string} members
   */
  #order(members) {
    const stream = this.#owner.transport.stream();
    return new Promise((resolve, reject) => {
      const call = stream.call(members, Infinity, (notice) => {
        if (notice.n === call.n && notice.event === "stopping") reject(fromProblem(notice.body));
        else this.#owner.scope.runInAsyncScope(this.#onNotice, this, source, notice);
      });
      /** @type {Source} */
      const source = { stream, call, verdicts: new Set() };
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
      const holding = new Holding(source.stream, notice, this.#owner);
      this.#freeSlots--;
      lastTurn = this.#track(lastTurn.then(() => this.#begin(source, holding)));
    } else if (notice.event === "done" && !notice.canceled) {
      this.#reportUnfinished(`a delivery of ${this.#owner.what}`, fromProblem(notice.body));
    }
  }

  /**
   * Calls the handler once the delivery's start has left the process, or gives the delivery back.
   * @param {Source} source @param {Holding} holding
   */
  async #begin(source, holding) {
    if (!holding.ended && (holding.isBehind || source.stream.hasMissedTicks)) await holding.refresh();
    const isWanted = !holding.ended && !this.#stopper.signal.aborted;
    const writing = isWanted && source.stream.start(holding.grant.n);
    if (writing) await writing.then(() => holding.catchUp());
    if (isWanted && !holding.ended) this.#track(this.#handle(source, holding));
    else this.#finish(source, holding, { do: "release" });
  }

  /** @param {Source} source @param {Holding} holding */
  async #handle(source, holding) {
    const { attempt, last_error: lastError } = holding.grant.item;
    const completion = new Completion(holding, this.#isQueue);
    /** @type {Order} */
    let verdict = { do: "fail" };
    try {
      const delivery = holding.view(Object.assign(item(holding.grant.item), completion.view(), { attempt, lastError }));
      const result = await this.#handler.call(undefined, /** @type {import("../index.js").Job<T>} */ (delivery));
      if (types.isGeneratorObject(result)) throw new TypeError("the handler has returned a generator, which has not run; iterate over it");
      verdict = completion.order();
    } catch (cause) {
      verdict = failure(cause);
      const hasStoppedAsTold = holding.isCanceled && isCausedByLoss(cause);
      const message = `attempt ${attempt} at ${holding.what} failed: ${verdict.data}`;
      if (!hasStoppedAsTold) this.#owner.transport.report(new LatchkeyError(message, { cause }));
    } finally {
      this.#finish(source, holding, verdict);
    }
  }

  /** @param {Source} source @param {Holding} holding @param {Order} order */
  #finish(source, holding, order) {
    const { stream, verdicts } = source;
    const verdict = holding.conclude(order);
    this.#freeSlots++;
    if (source !== this.#source) this.#source?.stream.send(this.#source.call.n, '"do":"more","slots":1');
    if (verdict.isLost && !holding.isCanceled) this.#owner.transport.report(holding.error); // it may be delivered again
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
