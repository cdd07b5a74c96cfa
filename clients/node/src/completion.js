// What a handler does with its job or message, up to the verdict.
import { inspect } from "node:util";

import { Lost, Refused, Unavailable, checkOptions, refuseUnknown } from "./errors.js";
import { jobParams, uniqueKey } from "./jobs.js";
import { encode, encodeStored } from "./json.js";
import { duration, encodeOrder, timestamp } from "./order.js";
import { Outstanding } from "./outstanding.js";
import { Progress } from "./progress.js";
import { requestAbout } from "./requests.js";

const RESULT_BYTES_MAX = 1 << 20;
const PROGRESS_BYTES_MAX = 4096;
const NO_PROGRESS = "a message has no progress; only a job has one";
/** Leads from a handler's argument to its Completion, also from a copy or a proxy. */
const COMPLETION = Symbol("latchkey");

/**
 * @typedef {import("./order.js").Order} Order
 * @typedef {"job" | "message" | "follow-up"} Kind
 */

/** Checks its arguments at once, so that a handler gets the error at its own call. */
export class Completion {
  /** @type {{error: unknown} | undefined} What the handler has passed to fail. */
  failure;
  #kind;
  /** @type {Record<string, string | undefined> | undefined} */
  #repetition;
  /** @type {string | undefined} */
  #result;
  /** @type {Progress | undefined} */
  #progress;
  /** @type {Outstanding | undefined} */
  #calls;

  /** @param {import("./hold.js").Holding} holding @param {Kind} kind */
  constructor(holding, kind) {
    this.holding = holding;
    this.#kind = kind;
  }

  /** @param {unknown} delivery A handler's argument. @returns {Completion} */
  static of(delivery) {
    const find = /** @type {any} */ (delivery)?.[COMPLETION];
    if (!find) throw new TypeError(`job: ${inspect(delivery, { depth: -1 })} must be the job or message that a handler has got`);
    return find();
  }

  /** The calls that the verdict waits for. */
  get calls() {
    this.#calls ??= new Outstanding(this.holding);
    return this.#calls;
  }

  /** Is called at the handler's end. It returns a promise if the handler has made calls: see Outstanding's settle. */
  settle() {
    this.#progress?.finish();
    return this.#calls?.settle().finally(() => this.#progress?.finish());
  }

  /** @returns {Order} */
  order() {
    const params = this.#result ? { ...this.#repetition, result: "body" } : this.#repetition;
    return { do: "complete", params, body: this.#result };
  }

  /**
   * Returns what a handler gets.
   * @returns {import("../index.js").Completable & import("../index.js").Running & {[COMPLETION]: () => Completion}}
   */
  view() {
    const find = () => this;
    return {
      setResult: (value) => this.#setResult(value),
      repeat: (options) => this.#repeat(options),
      enqueue: (queue, value, options = {}) => this.calls.start(() => this.#enqueue(queue, value, options)),
      fail: (error) => this.#fail(error),
      setProgress: (value) => this.#setProgress(value),
      progress: async () => this.#getProgress(),
      [COMPLETION]: find,
    };
  }

  /** @param {unknown} value */
  #setResult(value) {
    this.#checkUnlessCollected("a message has no result; only a job has one");
    this.#result = encodeStored("result", value, RESULT_BYTES_MAX);
  }

  /** @param {import("../index.js").RepeatOptions} options */
  #repeat({ delay, at, key, ...rest } = {}) {
    this.#checkUnlessCollected("a message cannot be repeated; enqueue a job instead");
    if (this.#kind === "follow-up") throw new Refused("a follow-up cannot be repeated; enqueue a job instead");
    refuseUnknown(rest);
    if ((delay === undefined) === (at === undefined)) throw new TypeError("repeat needs either { delay } or { at }");
    if (key === "") throw new RangeError("key must not be empty");
    this.#repetition = { delay: duration("delay", delay), at: timestamp("at", at), key: uniqueKey(key) };
  }

  /**
   * A request in doubt is not repeated, because it could stage the job twice.
   * @param {string} queue @param {unknown} value @param {import("../index.js").JobOptions} options @returns {Promise<string>}
   */
  async #enqueue(queue, value, options) {
    this.#check("no job can commit with a message; call the Agent's enqueue with an idempotencyKey from the message's uid");
    const params = { ...jobParams(checkOptions(options, "delay")), job: this.holding.grant.receipt };
    const members = encodeOrder({ do: "enqueue", name: queue, params, body: encode(value) });
    const despite = (/** @type {unknown} */ error) => error instanceof Unavailable;
    const send = () => requestAbout(this.holding, members, `enqueue to ${JSON.stringify(queue)}`, { despite });
    const { body } = await this.calls.inTurn(send, { isOrdered: true });
    return body.id;
  }

  /**
   * Accepts a lost job, because an exception would fail the handler's other jobs.
   * @param {unknown} error
   */
  #fail(error) {
    if (error === undefined) throw new TypeError("fail needs an error, such as a Discard, Retry or Snooze");
    if (this.holding.ended && !this.holding.isLost) throw new Lost(`${this.holding.what} is no longer held`);
    this.failure = { error };
  }

  /** @param {unknown} value */
  #setProgress(value) {
    this.#checkUnlessCollected(NO_PROGRESS);
    this.#progress ??= new Progress(this.holding);
    this.#progress.set(encodeStored("progress", value, PROGRESS_BYTES_MAX));
  }

  #getProgress() {
    this.#check(NO_PROGRESS);
    this.#progress ??= new Progress(this.holding);
    return this.#progress.get();
  }

  /**
   * Accepts a lost job of workMany, because an exception would keep the handler from its other jobs.
   * @param {string} refusalOfMessage
   */
  #checkUnlessCollected(refusalOfMessage) {
    if (!this.holding.isCollected || !this.holding.isLost) this.#check(refusalOfMessage);
  }

  /**
   * Does not look at the clock, which would give the job up after a handler that has blocked the event loop.
   * @param {string} refusalOfMessage
   */
  #check(refusalOfMessage) {
    if (this.#kind === "message") throw new Refused(refusalOfMessage);
    if (this.holding.ended) throw this.holding.error;
  }
}
