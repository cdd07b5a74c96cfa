// What a handler adds to its job's completion.
import { Lost, Refused, refuseUnknown } from "./errors.js";
import { duration } from "./http.js";
import { timestamp, uniqueKey } from "./jobs.js";
import { encode } from "./json.js";

const RESULT_BYTES_MAX = 1 << 20;
/** The bytes that Go's JSON adds for each <, > and &. */
const ESCAPE_GROWTH = 5;

/** Checks its arguments at once, so that a handler gets the error at its own call. */
export class Completion {
  #holding;
  /** @type {Record<string, string | undefined> | undefined} */
  #repetition;
  /** @type {string | undefined} */
  result;

  /** @param {import("./hold.js").Holding} holding */
  constructor(holding) {
    this.#holding = holding;
  }

  /** It is undefined for a plain completion, which every agent accepts. */
  get params() {
    return this.result ? { ...this.#repetition, result: "body" } : this.#repetition;
  }

  /**
   * Returns what a handler gets.
   * @returns {import("../index.js").Completable}
   */
  view() {
    return { setResult: (value) => this.#setResult(value), repeat: (options) => this.#repeat(options) };
  }

  /** @param {unknown} value */
  #setResult(value) {
    this.#check("a message has no result; only a job has one");
    const result = encode(value);
    if (typeof result !== "string") throw new TypeError("a result is JSON, and cannot be bytes");
    const size = Buffer.byteLength(result) + ESCAPE_GROWTH * (result.match(/[<>&]/g)?.length ?? 0);
    if (size > RESULT_BYTES_MAX) throw new RangeError(`the result has ${size} bytes as stored; the limit is ${RESULT_BYTES_MAX}`);
    this.result = result;
  }

  /** @param {import("../index.js").RepeatOptions} options */
  #repeat({ delay, at, key, ...rest } = {}) {
    this.#check("a message cannot be repeated; enqueue a job instead");
    refuseUnknown(rest);
    if ((delay === undefined) === (at === undefined)) throw new TypeError("repeat needs either { delay } or { at }");
    if (key === "") throw new RangeError("key must not be empty");
    this.#repetition = { delay: duration("delay", delay), at: timestamp(at), key: uniqueKey(key) };
  }

  /**
   * Does not look at the clock, which would give the job up after a handler that has blocked the event loop.
   * @param {string} refusalOfMessage
   */
  #check(refusalOfMessage) {
    if (!this.#holding.isJob) throw new Refused(refusalOfMessage);
    if (this.#holding.ended) throw new Lost(`${this.#holding.what} is no longer held`);
  }
}
