// An Agent's calls on the stream that it shares, and their repetition.
import { AsyncResource } from "node:async_hooks";
import { performance } from "node:perf_hooks";
import { setTimeout as sleep } from "node:timers/promises";

import { Full, TLSOutage, Unavailable, Uncertain, describe, isTransient } from "./errors.js";
import { duration } from "./order.js";
import { GRACE, Stream } from "./stream.js";

const PAUSE_MIN = 100;
const PAUSE_MAX = 1000;
/** An attempt that has lasted this many milliseconds has ended the outage before it. */
const RECOVERY_TIME = 30_000;

/**
 * The current streams for each identity of a dialer, by their TTL.
 * @type {Map<string, {dialer: import("./dial.js").Dialer, streams: Map<string | undefined, Stream>}>}
 */
const endpoints = new Map();
/** A stream outlives the call that opens it, so it must not keep that call's asynchronous context. */
const moduleScope = new AsyncResource("latchkey");

export class Transport {
  #endpoint;
  #onError;
  #ttl;

  /** @param {import("./dial.js").Dialer} dialer @param {number} timeout @param {(error: Error) => void} onError @param {string} [ttl] */
  constructor(dialer, timeout, onError, ttl) {
    this.#ttl = ttl;
    this.#endpoint = endpoints.get(dialer.identity) ?? { dialer, streams: new Map() };
    endpoints.set(dialer.identity, this.#endpoint);
    this.#onError = onError;
    this.location = dialer.location;
    this.timeout = timeout;
  }

  /**
   * Returns the transport for holds with that TTL. They have a stream of their own, because a stream has one session.
   * @param {number | undefined} ttl @returns {Transport}
   */
  withTTL(ttl) {
    return ttl === undefined ? this : new Transport(this.#endpoint.dialer, this.timeout, this.#onError, duration("ttl", ttl));
  }

  /**
   * Returns the stream for a new call.
   * @returns {Stream}
   */
  stream() {
    const { dialer, streams } = this.#endpoint;
    const current = streams.get(this.#ttl);
    if (current && !current.isSpent) return current;
    for (const [ttl, other] of streams) {
      if (other.isClosed) streams.delete(ttl);
    }
    const stream = moduleScope.runInAsyncScope(() => new Stream(dialer, this.#ttl));
    streams.set(this.#ttl, stream);
    return stream;
  }

  /**
   * Calls onError. A fault in that ends no worker or stream, and replaces no outcome.
   * @param {Error} error
   */
  report(error) {
    new Promise((resolve) => resolve(this.#onError.call(undefined, error)))
      .catch((failure) => console.error("latchkey: %s; onError failed: %s", describe(error), describe(failure)));
  }

  /**
   * Makes one attempt at a call, which gets at least GRACE, and returns its last notice. An abort withdraws the call.
   * @param {string} members @param {number} deadline @param {AbortSignal} [signal]
   */
  request(members, deadline, signal) {
    const stream = this.stream();
    const call = stream.call(members, Math.max(deadline, performance.now() + GRACE));
    return whileListening(signal, () => stream.withdraw(call), call.done);
  }

  /**
   * Repeats attempt with a backoff. It throws the last error at the deadline, and the signal's reason after an abort.
   * It reports the first error of an outage, and the first TLSOutage, which may follow the agent's restart.
   * @template T
   * @param {string} what @param {() => Promise<T>} attempt
   * @param {{deadline?: number, signal?: AbortSignal, despite?: (error: unknown) => boolean}} options
   */
  async persist(what, attempt, { deadline = Infinity, signal, despite = (error) => isTransient(error) || error instanceof Full }) {
    checkSignal(signal);
    let hasReportedTLS = false;
    for (let pause = PAUSE_MIN; !signal?.aborted; pause = Math.min(2 * pause, PAUSE_MAX)) {
      const began = performance.now();
      try {
        return await attempt();
      } catch (cause) {
        if (signal?.aborted) break;
        if (!despite(cause) || performance.now() >= deadline) throw cause;
        if (performance.now() - began > RECOVERY_TIME) pause = PAUSE_MIN;
        const isTLS = cause instanceof TLSOutage;
        if (pause === PAUSE_MIN) hasReportedTLS = false;
        if (pause === PAUSE_MIN || (isTLS && !hasReportedTLS)) this.report(new Unavailable(`${what}: ${describe(cause)}; retrying`));
        if (isTLS) hasReportedTLS = true;
      }
      const ms = Math.min(pause * (1 - Math.random() / 2), deadline - performance.now());
      await sleep(Math.max(ms, 1), undefined, { signal }).catch(() => {});
    }
    throw signal?.reason;
  }

  /**
   * Is persist for an attempt that leaves nothing behind, so that its failure is never Uncertain.
   * @template T @param {string} what @param {() => Promise<T>} attempt @param {{deadline: number, signal?: AbortSignal}} limits
   */
  async persistHarmless(what, attempt, limits) {
    try {
      return await this.persist(what, attempt, limits);
    } catch (cause) {
      throw cause instanceof Uncertain ? new Unavailable(`${what}: ${cause.message}`, { cause }) : cause;
    }
  }
}

/** @param {AbortSignal | undefined} signal */
export function checkSignal(signal) {
  if (signal && typeof signal.addEventListener !== "function") throw new TypeError("signal must be an AbortSignal");
}

/**
 * Returns the outcome of a promise, and calls onAbort if the signal is aborted before that.
 * @template T @param {AbortSignal | undefined} signal @param {() => void} onAbort @param {Promise<T>} promise
 */
export function whileListening(signal, onAbort, promise) {
  if (!signal) return promise;
  if (signal.aborted) onAbort();
  signal.addEventListener("abort", onAbort);
  return promise.finally(() => signal.removeEventListener("abort", onAbort));
}
