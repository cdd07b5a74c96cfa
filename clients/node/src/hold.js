// A lock, leadership, batch, party of a barrier, job or message, from its grant to its verdict.
import { performance } from "node:perf_hooks";
import { setImmediate as readInput, setTimeout as sleep } from "node:timers/promises";

import { countHolds } from "./drain.js";
import { Broken, Lost, Unavailable, Uncertain, isCausedByCancellation, problemOf } from "./errors.js";
import { hasPassed, instant } from "./lease.js";
import { encodeOrder } from "./order.js";
import { GRACE } from "./stream.js";

/** The milliseconds for which a verdict is repeated after a broken connection. No promise is longer. */
const VERDICT_TIME = 10_000;
const UNCONFIRMED = "the agent has not confirmed it in time, or the event loop was blocked; after a long block, " +
  'let the loop run with "await confirm()" before using "check" or "signal", or raise the agent\'s --ttl for promises of up to 10 s';
const SUSPENDED = "its promise has ended while the machine was suspended, or the clock was set forward";
/** The milliseconds by which the wall clock must be ahead of the monotonic clock to suggest a suspension. */
const CLOCK_GAP = 100;

/**
 * @typedef {import("./window.js").Notice} Notice
 * @typedef {import("./lease.js").Instant} Instant
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {{transport: Transport, what: string, scope: import("node:async_hooks").AsyncResource, parent?: Holding}} Owner
 *   The call that has asked for it, and the delivery that a batch is created for.
 * @typedef {{what: string, receipt: string, members: string, isLost: boolean}} Verdict
 */

/** It makes its signals and errors only when they are used. */
export class Holding {
  /** Whether it has ended before its verdict. */
  isLost = false;
  /** Whether it is a job that was canceled, replaced or buried. */
  isCanceled = false;
  /** Whether it is a job of workMany. */
  isCollected = false;
  isCallbackRunning = false;
  /** @type {(() => void) | undefined} Is called when it is lost or will end soon. */
  onTrouble;
  #owner;
  /** Whether another party has broken its barrier. */
  #isBroken = false;
  #hasReportedLoss = false;
  /** @type {Instant | undefined} Its own end, if it has one. */
  #deadline;
  /** @type {string | undefined} */
  #endCause;
  /** @type {string | undefined} */
  #stopCause;
  /** @type {Lost | undefined} */
  #error;
  /** @type {WeakSet<Lost> | undefined} Those of its requests and its batches. */
  #losses;
  /** @type {AbortController | undefined} */
  #aborter;
  /** @type {AbortController | undefined} */
  #stopper;

  /** @param {import("./stream.js").Stream} stream @param {Notice} grant @param {Owner} owner */
  constructor(stream, grant, owner) {
    this.stream = stream;
    this.grant = grant;
    this.what = grant.item ? `${grant.item.id} of ${owner.what}` : owner.what;
    this.#owner = owner;
    this.onNotice(grant);
    stream.holds.set(grant.n, this);
    countHolds(1);
  }

  /** Whether it is known to have ended. */
  get ended() {
    return this.#endCause !== undefined;
  }

  get transport() {
    return this.#owner.transport;
  }

  /** Whether the agent has said that it will end soon. */
  get isStopping() {
    return this.#stopCause !== undefined;
  }

  /** The milliseconds until its own end. */
  get timeLeft() {
    return this.#deadline ? this.#deadline.monotonic - performance.now() : Infinity;
  }

  /** Whether the last promise that was read has ended. After a blocked event loop, a pong may renew it. */
  get isBehind() {
    if (this.ended) return false;
    const now = instant();
    return hasPassed(this.stream.lease.deadline, now) || (this.#deadline !== undefined && hasPassed(this.#deadline, now));
  }

  /** Says why it has ended. */
  get error() {
    const Kind = this.#isBroken ? Broken : Lost;
    this.#error ??= new Kind(`${this.what} is no longer held: ${this.#endCause}`);
    this.#owner.parent?.noteFailure(this.#error);
    return this.#error;
  }

  /** Aborts the callback's signal. An abort by the caller keeps the hold. */
  get aborter() {
    if (this.#aborter) return this.#aborter;
    this.#aborter = new AbortController();
    const { signal } = this.#aborter;
    // No timer runs while the event loop is blocked, so the signal looks at the clock whenever it is asked.
    const aborted = () => this.#hasEndedByNow() || Reflect.get(AbortSignal.prototype, "aborted", signal);
    const throwIfAborted = () => {
      if (aborted()) throw signal.reason;
    };
    if (this.ended) this.#aborter.abort(this.error);
    Object.defineProperties(signal, { aborted: { get: aborted }, throwIfAborted: { value: throwIfAborted } });
    return this.#aborter;
  }

  get stopping() {
    this.#stopper ??= new AbortController();
    if (this.#stopCause) this.#signalStop();
    return this.#stopper.signal;
  }

  /**
   * Completes what a callback gets. The members are its own, so that it can be spread.
   * The caller begins the callback without awaiting anything.
   * @template {object} T @param {T} target @returns {T & import("../index.js").Holding & import("../index.js").Confirmable}
   */
  view(target) {
    this.isCallbackRunning = true;
    const check = () => this.check();
    const confirm = async () => {
      await this.refresh();
      check();
    };
    Object.defineProperty(target, "signal", { enumerable: true, configurable: true, get: () => this.aborter.signal });
    Object.defineProperty(target, "stopping", { enumerable: true, configurable: true, get: () => this.stopping });
    return /** @type {any} */ (Object.assign(target, { check, confirm }));
  }

  /**
   * Notes the failure of a request about it, or of its batch. The agent's refusal can precede the notice of the loss.
   * @param {unknown} error
   */
  noteFailure(error) {
    if (!(error instanceof Lost)) return;
    this.#losses ??= new WeakSet();
    this.#losses.add(error);
    this.#owner.parent?.noteFailure(error);
  }

  /**
   * Reports whether an error tells of this hold's end, and not of another's.
   * @param {unknown} error
   */
  isOwnLoss(error) {
    return error instanceof Lost && (error === this.#error || Boolean(this.#losses?.has(error)));
  }

  /** Throws unless it is known to be held. */
  check() {
    if (this.#hasEndedByNow()) throw this.error;
  }

  /** Is catchUp after reading what the agent has sent. Input is read between two immediates, not always before the first. */
  async refresh() {
    await readInput();
    await readInput();
    await this.catchUp();
  }

  /** Returns when the hold is promised or lost. The stream's ticks decide that. */
  async catchUp() {
    while (this.isBehind) {
      this.stream.ping();
      await sleep(1);
    }
  }

  /** @param {Notice} notice */
  onNotice({ event, ends, cause, canceled = false, broken = false, body }) {
    if (ends !== undefined) this.#deadline = this.stream.lease.deadlineAfter(ends);
    if (event === "stopping") {
      this.#stopCause = cause;
      this.#owner.scope.runInAsyncScope(this.#signalStop, this);
      this.onTrouble?.();
    }
    if (event === "lost" || event === "done") {
      this.isCanceled = canceled;
      this.#isBroken = broken || body?.type === "urn:latchkey:broken";
      this.reportLoss(cause ?? body?.detail ?? "the agent has ended it");
    }
  }

  /**
   * Is called at each tick of the stream.
   * @param {Instant} now @param {boolean} isUnpromised
   */
  look(now, isUnpromised) {
    if (isUnpromised || (this.#deadline && hasPassed(this.#deadline, now))) this.reportLoss(this.#whyBehind());
  }

  /**
   * Ends it as lost. That is reported, because a callback that hangs never settles its call.
   * @param {string} cause
   */
  reportLoss(cause) {
    this.#lose(cause);
    if (this.isCallbackRunning) this.reportOnce(new Lost(`${this.what} was lost while its callback is still running: ${cause}`));
  }

  /**
   * Gives onError the first news of its loss. A cancellation is intended, and is no news.
   * @param {Error} error
   */
  reportOnce(error) {
    if (this.#hasReportedLoss || this.isCanceled || isCausedByCancellation(error)) return;
    this.#hasReportedLoss = true;
    const { scope, transport } = this.#owner;
    scope.runInAsyncScope(transport.report, transport, error);
  }

  /**
   * Ends the hold, and returns the verdict to send. A handler that was told of a loss may have stopped halfway, so it completes nothing.
   * @param {import("./order.js").Order} order @returns {Verdict}
   */
  conclude(order) {
    this.isCallbackRunning = false;
    const countsAsAttempt = this.grant.item && order.do !== "release" && !this.#stopCause;
    if (this.isLost) order = countsAsAttempt ? { do: "fail", data: this.error.message } : { do: "release" };
    else this.#end("it was released"); // stops what the callback has left running
    return { what: this.what, receipt: this.grant.receipt, members: encodeOrder(order), isLost: this.isLost };
  }

  /**
   * A hold that is behind counts as lost. That is final even if the agent still keeps it, because the code that asked may stop
   * halfway, and its return must not complete the work.
   */
  #hasEndedByNow() {
    if (this.isBehind) this.#lose(this.#whyBehind());
    return this.ended;
  }

  #whyBehind() {
    const deadline = this.#deadline && hasPassed(this.#deadline, instant()) ? this.#deadline : this.stream.lease.deadline;
    if (performance.now() + CLOCK_GAP < deadline.monotonic) return SUSPENDED;
    return this.#stopCause ?? (deadline === this.#deadline ? "its timeout has passed" : UNCONFIRMED);
  }

  #signalStop() {
    if (this.#stopper?.signal.aborted === false) this.#stopper.abort(new Lost(`${this.what} will end soon: ${this.#stopCause}`));
  }

  /** @param {string} cause */
  #lose(cause) {
    this.isLost = true;
    this.#end(cause);
    this.onTrouble?.();
  }

  /** @param {string} cause */
  #end(cause) {
    this.#endCause = cause;
    this.stream.holds.delete(this.grant.n);
    countHolds(-1);
    if (this.#aborter) this.#owner.scope.runInAsyncScope(this.#aborter.abort, this.#aborter, this.error);
  }
}

/**
 * Sends the verdict on a hold of a broken stream. For a lost hold, that only spares the next holder the rest of the promise.
 * @param {Transport} transport @param {Verdict} verdict @param {{signal?: AbortSignal}} [waiting] For a verdict that waits for others.
 */
export async function sendByReceipt(transport, { what, receipt, members, isLost }, waiting) {
  const deadline = performance.now() + (isLost ? GRACE : VERDICT_TIME);
  const patience = waiting && !isLost ? Infinity : deadline;
  const attempt = () => transport.request(`${encodeOrder({ name: receipt })},${members}`, patience, waiting?.signal);
  const despite = (/** @type {unknown} */ error) => error instanceof Unavailable || (error instanceof Uncertain && !problemOf(error));
  await transport.persist(`finish ${what}`, attempt, { deadline, despite });
}
