// The calls of the client. index.d.ts documents them.
import { AsyncLocalStorage } from "node:async_hooks";
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { types } from "node:util";

import { Deadlock, LockCall, asWorker } from "./burst.js";
import { lockHeaders } from "./drain.js";
import { LatchkeyError, Unavailable, Uncertain, describe, isCausedByLoss, isTransient, milliseconds, refuseUnknown } from "./errors.js";
import { Holding } from "./hold.js";
import { GRACE, SILENCE, Transport, duration } from "./http.js";
import { cancel, enqueueWithKey, get, jobParams, setTenantLimits, waitForResult } from "./jobs.js";
import { encode } from "./json.js";
import { findStart, follow } from "./subscribe.js";
import { work } from "./work.js";

/** Half of the milliseconds for which the agent remembers an idempotency key. */
const TIMEOUT_MAX = 300_000;

/**
 * @typedef {import("./http.js").Request} Request
 * @typedef {import("../index.js").HoldOptions} HoldOptions
 * @typedef {import("../index.js").WorkOptions} WorkOptions
 */
/** @template O, F @typedef {import("../index.js").WithOptions<O, F>} WithOptions */
/** @template R @typedef {import("../index.js").ConfirmingHolder<R>} Holder */
/** @template T @typedef {import("../index.js").ConfirmingHandler<T>} Handler */

/**
 * The holds whose callbacks have started the running code.
 * @type {AsyncLocalStorage<Holding[]>}
 */
const enclosing = new AsyncLocalStorage();

/**
 * The subscriptions of every Agent that are finding their start. A later publish to the same topic at the same location
 * waits for them. Another location may serve another cluster.
 * @type {Map<Promise<unknown>, {location: string, topic: string}>}
 */
const starting = new Map();

export class Agent {
  #transport;

  /** @param {import("../index.js").AgentOptions} options */
  constructor(options = {}) {
    if (typeof options !== "object") throw new TypeError("the argument must be options, such as { url }");
    const { url, token, cacert, timeout = 30_000, onError = report, ...rest } = options;
    refuseUnknown(rest);
    if (!(timeout > 0 && timeout <= TIMEOUT_MAX)) throw new RangeError(`timeout: ${timeout} must be above 0 and at most ${TIMEOUT_MAX} ms`);
    const { LATCHKEY_AGENT_URL, LATCHKEY_AGENT_TOKEN = "" } = process.env;
    const address = url || LATCHKEY_AGENT_URL || "http://127.0.0.1:2391";
    this.#transport = new Transport(address.trim(), (token || LATCHKEY_AGENT_TOKEN).trim(), cacert, timeout, onError);
  }

  /** @template R @param {string} name @param {WithOptions<HoldOptions, Holder<R>>} args */
  async lock(name, ...args) {
    const [options, holder] = split(args);
    const call = new LockCall(enclosingHolds(), options.wait === undefined ? this.#transport.timeout : Infinity);
    try {
      return await this.#hold({ route: "lock", name }, `lock ${JSON.stringify(name)}`, options, holder, call);
    } finally {
      call.end();
    }
  }

  /** @template R @param {string} name @param {unknown} value @param {WithOptions<HoldOptions, Holder<R>>} args */
  async lead(name, value, ...args) {
    const body = typeof value === "string" ? value : encode(value);
    return this.#hold({ route: "campaign", name, body }, `leadership ${JSON.stringify(name)}`, ...split(args));
  }

  /** @param {string} queue @param {unknown} value @param {import("../index.js").EnqueueOptions} options */
  async enqueue(queue, value, { headers = {}, idempotencyKey, ...options } = {}) {
    const request = { route: "enqueue", name: queue, params: jobParams(options), body: encode(value) };
    if (request.params.key === undefined) return this.#add(request, { headers, idempotencyKey });
    if (idempotencyKey !== undefined) throw new TypeError("key and idempotencyKey cannot be combined: a job has one unique key");
    return enqueueWithKey(this.#transport, { ...request, params: { ...request.params, header: pairs(headers) } });
  }

  /** @template T, R @param {string} queue @param {string} id @returns {Promise<import("../index.js").JobInfo<T, R>>} */
  async get(queue, id) {
    return get(this.#transport, queue, id);
  }

  /** @template R @param {string} queue @param {string} id @param {import("../index.js").WaitOptions} options @returns {Promise<R>} */
  async wait(queue, id, options = {}) {
    return waitForResult(this.#transport, queue, id, options);
  }

  /** @param {string} queue @param {string | {key: string}} job */
  async cancel(queue, job) {
    return cancel(this.#transport, queue, job);
  }

  /** @param {string} queue @param {import("../index.js").TenantLimits} limits */
  async setTenantLimits(queue, limits) {
    return setTenantLimits(this.#transport, queue, limits);
  }

  /** @param {string} topic @param {unknown} value @param {import("../index.js").PublishOptions} options */
  async publish(topic, value, { key, maxAge, ...rest } = {}) {
    const request = { route: "publish", name: topic, params: { key, "max-age": duration("maxAge", maxAge) }, body: encode(value) };
    return this.#add(request, rest);
  }

  /** @template T @param {string} queue @param {WithOptions<WorkOptions, import("../index.js").JobHandler<T>>} args */
  async work(queue, ...args) {
    const request = { route: "take", name: queue };
    return asWorker(enclosingHolds(), () => work(this.#transport, request, `queue ${JSON.stringify(queue)}`, ...split(args)));
  }

  /**
   * @template T
   * @param {string} topic @param {string} group
   * @param {WithOptions<WorkOptions & import("../index.js").TopicOptions, Handler<T>>} args
   */
  async consume(topic, group, ...args) {
    const [{ maxAge, ...options }, handler] = split(args);
    const request = { route: "consume", name: topic, params: { group, "max-age": duration("maxAge", maxAge) } };
    return asWorker(enclosingHolds(), () => work(this.#transport, request, `topic ${JSON.stringify(topic)}`, options, handler));
  }

  /**
   * @template T
   * @param {string} topic @param {import("../index.js").SubscribeOptions} options
   * @returns {AsyncGenerator<import("../index.js").Message<T>, void>}
   */
  subscribe(topic, { after, earliest, maxAge, signal, ...rest } = {}) {
    refuseUnknown(rest);
    const params = { "from": earliest ? "earliest" : "latest", "max-age": duration("maxAge", maxAge) };
    const request = { route: "subscribe", name: topic, params };
    // A generator would start only at its first use, which is where a failure is thrown.
    const start = after ? Promise.resolve(after) : findStart(this.#transport, request, signal);
    const forget = () => starting.delete(start);
    starting.set(start, { location: this.#transport.location, topic });
    void start.then(forget, forget);
    return follow(this.#transport, request, start, signal);
  }

  /** @param {string} topic */
  async #awaitSubscriptions(topic) {
    const { location } = this.#transport;
    const starts = [...starting].filter(([, source]) => source.location === location && source.topic === topic).map(([start]) => start);
    if (starts.length === 0) return;
    const started = await Promise.race([Promise.allSettled(starts), sleep(this.#transport.timeout, false, { ref: false })]);
    if (!started) throw new Unavailable(`publish to ${JSON.stringify(topic)}: an earlier subscription has not reached the cluster`);
  }

  /**
   * @template R
   * @param {Request} request @param {string} what @param {HoldOptions} options @param {Holder<R>} holder @param {LockCall} [call]
   */
  async #hold(request, what, options, holder, call) {
    const outer = enclosingHolds();
    if (options.wait !== 0 && outer.some((held) => held.what === what)) {
      // It is not refused, because the callback may not await this call.
      this.#transport.onError(new LatchkeyError(`a call waits for ${what} inside its own callback; it is not reentrant`));
    }
    const holding = await this.#acquire(request, what, options, call);
    const hold = { ...holding.view(), token: holding.first.token };
    const abort = () => holding.abort(options.signal?.reason);
    options.signal?.addEventListener("abort", abort);
    let result;
    try {
      if (options.signal?.aborted) throw options.signal.reason;
      hold.check();
      result = await enclosing.run([...outer, holding], () => holder(hold));
    } catch (error) {
      const causedByLoss = isCausedByLoss(error) && holding.ended;
      await holding.finish("release").catch((failure) => {
        if (causedByLoss) throw failure;
        this.#transport.onError(failure); // the callback's own exception wins
      });
      throw error;
    } finally {
      options.signal?.removeEventListener("abort", abort);
    }
    await holding.finish("release");
    return result;
  }

  /** @param {Request} request @param {string} what @param {HoldOptions} options @param {LockCall} [call] */
  async #acquire(request, what, { wait, signal, ...rest }, call) {
    refuseUnknown(rest);
    const deadline = wait === undefined ? Infinity : performance.now() + milliseconds("wait", wait);
    const attempt = async () => {
      const left = wait && Math.max(deadline - performance.now(), 1);
      const params = { wait: duration("wait", left), release: "explicit" };
      const headers = request.route === "lock" ? lockHeaders() : {}; // a handler may have begun since the last attempt
      const response = await this.#transport.open({ ...request, params, headers }, (left ?? Infinity) + SILENCE, signal);
      return Holding.start(this.#transport, response, what);
    };
    const watched = call ? () => call.watch(attempt) : attempt;
    try {
      return await this.#transport.persist(what, watched, { deadline, signal });
    } catch (cause) {
      // What the agent may have granted ends by itself.
      throw cause instanceof Uncertain || cause instanceof Deadlock ? new Unavailable(`${what}: ${cause.message}`, { cause }) : cause;
    }
  }

  /** @param {Request} request @param {import("../index.js").AddOptions} options @returns {Promise<string>} */
  async #add(request, { headers = {}, idempotencyKey = randomUUID(), ...rest }) {
    refuseUnknown(rest);
    const keyed = {
      ...request,
      params: { ...request.params, header: pairs(headers) },
      headers: { "idempotency-key": Buffer.from(idempotencyKey).toString("latin1") },
    };
    const what = `${request.route} to ${JSON.stringify(request.name)}`;
    const deadline = performance.now() + this.#transport.timeout;
    if (request.route === "publish") await this.#awaitSubscriptions(request.name);
    let sent = false; // by an attempt that may have been applied
    const attempt = async () => {
      try {
        const response = await this.#transport.open(keyed, Math.max(deadline - performance.now(), GRACE));
        return JSON.parse(await response.rest()).id;
      } catch (error) {
        if (error instanceof Uncertain) sent = true;
        throw error;
      }
    };
    try {
      return await this.#transport.persist(what, attempt, { deadline, despite: isTransient });
    } catch (cause) {
      if (!sent) throw cause;
      const advice = `repeat it with idempotencyKey: ${JSON.stringify(idempotencyKey)}`;
      throw Object.assign(new Uncertain(`${what} may have been applied: ${describe(cause)}; ${advice}`, { cause }), { idempotencyKey });
    }
  }
}

/** Returns the enclosing holds that have not ended. */
function enclosingHolds() {
  return (enclosing.getStore() ?? []).filter((held) => !held.ended);
}

/** @template O, F @param {WithOptions<O, F>} args @returns {[Partial<O>, F]} */
function split(args) {
  const [options, callback] = args.length === 1 ? [{}, args[0]] : args;
  if (typeof callback !== "function") throw new TypeError("the last argument must be a function");
  refuseGenerator(callback);
  return [options ?? {}, callback];
}

/** @param {unknown} callback */
function refuseGenerator(callback) {
  if (types.isGeneratorFunction(callback)) throw new TypeError("the callback cannot be a generator, which returns before it has run");
}

/**
 * Refuses a name that would not arrive as it is. The agent checks what it can see.
 * @param {Record<string, string>} headers
 */
function pairs(headers) {
  const entries = Object.entries(headers);
  if (entries.length > 0 && (Array.isArray(headers) || typeof headers === "string")) { // the names would be "0", "1" and so on
    throw new TypeError(`headers ${JSON.stringify(headers)} must be an object of names and values`);
  }
  return entries.map(pair);
}

/** @param {[string, string]} header */
function pair([name, value]) {
  if (name.includes(":")) throw new TypeError(`the name of header ${JSON.stringify(name)} must have no colon`);
  if (/\p{Surrogate}/u.test(name)) throw new TypeError(`the name of header ${JSON.stringify(name)} must have no lone surrogate`);
  return `${name}:${value}`;
}

/** @param {Error} error */
function report({ message, cause }) {
  console.error("latchkey: %s", message, ...(cause instanceof Error ? ["\n", cause.stack] : []));
}
