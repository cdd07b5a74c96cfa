// The verdict of a handler: what it adds to its job's completion, or why it has failed.
import { inspect } from "node:util";

import { Discard, Lost, Refused, Retry, refuseUnknown } from "./errors.js";
import { timestamp, uniqueKey } from "./jobs.js";
import { encode } from "./json.js";
import { duration } from "./order.js";

const RESULT_BYTES_MAX = 1 << 20;
/** The bytes that Go's JSON adds for each <, > and &. */
const ESCAPE_GROWTH = 5;
const REASON_MAX = 4096;
/** The characters of an error's text in a traceback. A long text would displace the line that has failed. */
const HEADING_MAX = 200;
const CAUSES_MAX = 8;

/** @typedef {import("./order.js").Order} Order */

/** Checks its arguments at once, so that a handler gets the error at its own call. */
export class Completion {
  #holding;
  #isJob;
  /** @type {Record<string, string | undefined> | undefined} */
  #repetition;
  /** @type {string | undefined} */
  #result;

  /** @param {import("./hold.js").Holding} holding @param {boolean} isJob */
  constructor(holding, isJob) {
    this.#holding = holding;
    this.#isJob = isJob;
  }

  /** @returns {Order} */
  order() {
    const params = this.#result ? { ...this.#repetition, result: "body" } : this.#repetition;
    return { do: "complete", params, body: this.#result };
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
    this.#result = result;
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
    if (!this.#isJob) throw new Refused(refusalOfMessage);
    if (this.#holding.ended) throw new Lost(`${this.#holding.what} is no longer held`);
  }
}

/**
 * Returns the verdict for what a handler has thrown.
 * @param {unknown} error @returns {Order}
 */
export function failure(error) {
  const dead = error instanceof Discard ? "true" : undefined;
  const delay = error instanceof Retry ? duration("after", error.after) : undefined;
  const isDeliberate = (error instanceof Discard || error instanceof Retry) && error.cause === undefined;
  const stacks = error instanceof Error && !isDeliberate ? traceback(error) : undefined;
  return { do: "fail", params: { dead, delay }, data: summary(error).slice(0, REASON_MAX), traceback: stacks };
}

/** @param {unknown} error */
function summary(error) {
  return error instanceof Error ? `${error.name}: ${error.message}` : inspect(error);
}

/**
 * Returns the stacks of an error and its causes. Their other properties may have secrets.
 * @param {unknown} error
 */
function traceback(error) {
  const stacks = [];
  for (let link = error; link !== undefined && stacks.length < CAUSES_MAX; link = link instanceof Error ? link.cause : undefined) {
    const calls = link instanceof Error && String(link.stack).match(/^ +at .*/gm);
    const heading = link instanceof Error ? summary(link) : inspect(link, { depth: -1 });
    stacks.push([heading.slice(0, HEADING_MAX), ...(calls || [])].join("\n"));
  }
  return stacks.join("\nCaused by: ");
}
