// Running a handler on jobs or messages.
import { setMaxListeners } from "node:events";
import { inspect, types } from "node:util";

import { Completion } from "./completion.js";
import { markChildren } from "./drain.js";
import { Discard, LatchkeyError, Lost, Retry, Uncertain, isCausedByLoss, refuseUnknown } from "./errors.js";
import { Holding } from "./hold.js";
import { SILENCE, duration } from "./http.js";
import { item } from "./item.js";

/** The milliseconds after which an idle worker asks again, and so learns of an outage. */
const TAKE_WAIT = 30_000;
const REASON_MAX = 4096;

/** @typedef {import("./http.js").Transport} Transport */
/** @template T @typedef {import("../index.js").JobHandler<T>} Handler */

/**
 * Runs one loop for each unit of concurrency. An error in any of them stops all.
 * @template T
 * @param {Transport} transport @param {import("./http.js").Request} request @param {string} what
 * @param {import("../index.js").WorkOptions} options @param {Handler<T>} handler
 */
export async function work(transport, request, what, { concurrency = 1, signal, ...rest }, handler) {
  refuseUnknown(rest);
  if (!Number.isInteger(concurrency) || concurrency < 1) throw new RangeError(`concurrency: ${concurrency} must be a whole number from 1`);
  const stopper = new AbortController();
  const stop = () => stopper.abort();
  const waiting = {
    ...request,
    params: { ...request.params, wait: duration("wait", TAKE_WAIT), release: "explicit" },
    headers: { "latchkey-may-block": "true" }, // a handler may block the event loop
  };
  /** @type {unknown[]} */
  const errors = [];

  async function take() {
    const response = await transport.open(waiting, TAKE_WAIT + SILENCE, stopper.signal);
    if (response.status !== 204) return Holding.start(transport, response, what);
    await response.rest();
    return undefined;
  }

  async function loop() {
    try {
      for (;;) {
        const holding = await transport.persist(what, take, { signal: stopper.signal });
        if (holding) await deliver(holding, handler, stopper.signal, transport.onError);
      }
    } catch (error) {
      if (error !== stopper.signal.reason) errors.push(error);
      stop();
    }
  }

  if (signal?.aborted) return;
  markChildren();
  setMaxListeners(0, stopper.signal);
  signal?.addEventListener("abort", stop);
  await Promise.all(Array.from({ length: concurrency }, loop));
  signal?.removeEventListener("abort", stop);
  if (errors.length > 0) throw errors[0];
}

/**
 * @template T
 * @param {Holding} holding @param {Handler<T>} handler @param {AbortSignal} stop
 * @param {(error: Error) => void} onError
 */
async function deliver(holding, handler, stop, onError) {
  try {
    await (stop.aborted || holding.lost ? holding.finish("release") : run(holding, handler, onError));
  } catch (error) {
    if (!(error instanceof Lost || error instanceof Uncertain)) throw error;
    if (!holding.isCanceled) onError(error); // it may be delivered again
  }
}

/** @template T @param {Holding} holding @param {Handler<T>} handler @param {(error: Error) => void} onError */
async function run(holding, handler, onError) {
  const { attempt, last_error: lastError } = holding.first;
  const completion = new Completion(holding);
  try {
    const result = await handler(Object.assign(item(holding.first), holding.view(), completion.view(), { attempt, lastError }));
    if (types.isGeneratorObject(result)) throw new TypeError("the handler has returned a generator, which has not run; iterate over it");
  } catch (cause) {
    const reason = cause instanceof Error ? `${cause.name}: ${cause.message}` : inspect(cause);
    const dead = cause instanceof Discard ? "true" : undefined;
    const delay = cause instanceof Retry ? duration("after", cause.after) : undefined;
    try {
      return await holding.finish("fail", { dead, delay }, reason.slice(0, REASON_MAX));
    } finally {
      const hasStoppedAsTold = holding.isCanceled && isCausedByLoss(cause);
      if (!hasStoppedAsTold) onError(new LatchkeyError(`attempt ${attempt} at ${holding.what} failed: ${reason}`, { cause }));
    }
  }
  return holding.finish("complete", completion.params, completion.result);
}
