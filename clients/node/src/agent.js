// The calls of the client. index.d.ts documents them.
import { types } from "node:util";

import { Dialer } from "./dial.js";
import { refuseUnknown } from "./errors.js";
import { hold } from "./exclusive.js";
import { cancel, get, setTenantLimits, waitForResult } from "./jobs.js";
import { encode } from "./json.js";
import { checkText, duration } from "./order.js";
import { enqueue, publish } from "./produce.js";
import { subscribe } from "./subscribe.js";
import { Transport } from "./transport.js";
import { Worker } from "./work.js";

/** Half of the milliseconds for which the agent remembers an idempotency key. */
const TIMEOUT_MAX = 300_000;

/** @typedef {import("../index.js").WorkOptions} WorkOptions */
/** @template O, F @typedef {import("../index.js").WithOptions<O, F>} WithOptions */
/** @template R @typedef {import("../index.js").ConfirmingHolder<R>} Holder */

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
    this.#transport = new Transport(new Dialer(address.trim(), (token || LATCHKEY_AGENT_TOKEN).trim(), cacert), timeout, onError);
  }

  /** @template R @param {string} name @param {WithOptions<import("../index.js").LockOptions, Holder<R>>} args */
  async lock(name, ...args) {
    const [{ owner, info, ...options }, holder] = split(args);
    const params = { owner: owner && checkText("owner", owner), info: info && checkText("info", info) };
    return hold(this.#transport, { do: "lock", name, params }, `lock ${JSON.stringify(name)}`, options, holder);
  }

  /** @template R @param {string} name @param {unknown} value @param {WithOptions<import("../index.js").HoldOptions, Holder<R>>} args */
  async lead(name, value, ...args) {
    const body = typeof value === "string" ? Buffer.from(value) : encode(value);
    return hold(this.#transport, { do: "campaign", name, body }, `leadership ${JSON.stringify(name)}`, ...split(args));
  }

  /** @param {string} queue @param {unknown} value @param {import("../index.js").EnqueueOptions} options */
  async enqueue(queue, value, options = {}) {
    return enqueue(this.#transport, queue, value, options);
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
  async publish(topic, value, options = {}) {
    return publish(this.#transport, topic, value, options);
  }

  /** @template T @param {string} queue @param {WithOptions<WorkOptions, import("../index.js").JobHandler<T>>} args */
  async work(queue, ...args) {
    const [options, handler] = split(args);
    return new Worker(this.#transport, { name: queue }, handler).run(options);
  }

  /**
   * @template T
   * @param {string} topic @param {string} group
   * @param {WithOptions<WorkOptions & import("../index.js").TopicOptions, import("../index.js").ConfirmingHandler<T>>} args
   */
  async consume(topic, group, ...args) {
    const [{ maxAge, ...options }, handler] = split(args);
    const params = { "group": group ?? "", "max-age": duration("maxAge", maxAge) }; // without a group, the order would name a queue
    return new Worker(this.#transport, { name: topic, params }, handler).run(options);
  }

  /**
   * @template T
   * @param {string} topic @param {import("../index.js").SubscribeOptions} options
   * @returns {import("../index.js").Subscription<T>}
   */
  subscribe(topic, options = {}) {
    return subscribe(this.#transport, topic, options);
  }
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

/** @param {Error} error */
function report({ message, cause }) {
  console.error("latchkey: %s", message, ...(cause instanceof Error ? ["\n", cause.stack] : []));
}
