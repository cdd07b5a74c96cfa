// The calls of the client. index.d.ts documents them.
import { types } from "node:util";

import { limit, waitGate } from "./admission.js";
import { barrier } from "./barrier.js";
import { batchOf, createBatch, readBatch, waitBatch } from "./batch.js";
import { enqueueMany } from "./bulk.js";
import { cron, forgetCron, nextTick } from "./cron.js";
import { Dialer } from "./dial.js";
import { checkOptions, milliseconds, refuseUnknown } from "./errors.js";
import { cancel, get, waitForResult } from "./jobs.js";
import { listJobs } from "./list.js";
import { lead, lock, semaphore } from "./locks.js";
import { checkCount, duration } from "./order.js";
import { enqueue, publish } from "./produce.js";
import { subscribe } from "./subscribe.js";
import { changeTenant, listTenants, resetTenantLimits, setTenantLimits } from "./tenants.js";
import { Transport } from "./transport.js";
import { watch } from "./watch.js";
import { Worker } from "./work.js";

/** Half of the milliseconds for which the agent remembers an idempotency key. */
const TIMEOUT_MAX = 300_000;
/** The milliseconds for which workMany collects jobs by default. */
const COLLECT_TIME = 1000;

/** @typedef {import("../index.js").WorkOptions} WorkOptions */
/** @typedef {import("../index.js").LockOptions} LockOptions */
/** @template T, R @typedef {import("../index.js").JobInfo<T, R>} JobInfo */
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

  /** @template R @param {string} name @param {WithOptions<LockOptions, Holder<R>>} args */
  async lock(name, ...args) {
    return lock(this.#transport, name, undefined, ...split(args));
  }

  /** @template R @param {string} name @param {WithOptions<LockOptions, Holder<R>>} args */
  async readLock(name, ...args) {
    return lock(this.#transport, name, "read", ...split(args));
  }

  /** @template R @param {string} name @param {WithOptions<LockOptions, Holder<R>>} args */
  async writeLock(name, ...args) {
    return lock(this.#transport, name, "write", ...split(args));
  }

  /**
   * @template R
   * @param {string} name @param {number} size
   * @param {WithOptions<import("../index.js").SemaphoreOptions, (permit: import("../index.js").Permit) => R | PromiseLike<R>>} args
   */
  async semaphore(name, size, ...args) {
    return semaphore(this.#transport, name, size, ...split(args));
  }

  /** @template R @param {string} name @param {unknown} value @param {WithOptions<import("../index.js").HoldOptions, Holder<R>>} args */
  async lead(name, value, ...args) {
    return lead(this.#transport, name, value, ...split(args));
  }

  /**
   * @param {string} name @param {string} key @param {number} rate @param {number} burst
   * @param {import("../index.js").LimitOptions} options
   */
  async limit(name, key, rate, burst, options = {}) {
    return limit(this.#transport, { name, key, rate, burst }, options);
  }

  /** @param {string} name @param {import("../index.js").GateOptions} options */
  async waitGate(name, options = {}) {
    return waitGate(this.#transport, name, options);
  }

  /**
   * @template R
   * @param {string} name @param {number} parties
   * @param {WithOptions<import("../index.js").BarrierOptions, (party: import("../index.js").Party) => R | PromiseLike<R>>} args
   */
  async barrier(name, parties, ...args) {
    return barrier(this.#transport, name, parties, ...split(args));
  }

  /** @param {string} queue @param {unknown} value @param {import("../index.js").EnqueueOptions} options */
  async enqueue(queue, value, options = {}) {
    return enqueue(this.#transport, queue, value, checkOptions(options, "delay"));
  }

  /** @param {string} queue @param {Iterable<unknown>} values @param {import("../index.js").EnqueueManyOptions} options */
  async enqueueMany(queue, values, options = {}) {
    return enqueueMany(this.#transport, queue, values, options);
  }

  /** @template T, R @param {string} queue @param {string | {key: string}} job @returns {Promise<JobInfo<T, R>>} */
  async get(queue, job) {
    return get(this.#transport, queue, job);
  }

  /**
   * @template T, R
   * @param {string} queue @param {string} id @param {import("../index.js").StopOptions} options
   * @returns {AsyncGenerator<JobInfo<T, R>, void>}
   */
  watch(queue, id, options = {}) {
    return watch(this.#transport, queue, id, options);
  }

  /**
   * @template T, R
   * @param {string} queue @param {import("../index.js").ItemsOptions} options @returns {AsyncGenerator<JobInfo<T, R>, void>}
   */
  items(queue, options = {}) {
    return listJobs(this.#transport, queue, options);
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

  /** @param {string} queue @param {string} tenant */
  async resetTenantLimits(queue, tenant) {
    return resetTenantLimits(this.#transport, queue, tenant);
  }

  /** @param {string} queue @param {string} tenant */
  async pauseTenant(queue, tenant) {
    return changeTenant(this.#transport, "pause", queue, tenant);
  }

  /** @param {string} queue @param {string} tenant */
  async resumeTenant(queue, tenant) {
    return changeTenant(this.#transport, "resume", queue, tenant);
  }

  /** @param {string} queue */
  async tenants(queue) {
    return listTenants(this.#transport, queue);
  }

  /**
   * @param {string} queue @param {string} entry @param {string} schedule @param {unknown} value
   * @param {import("../index.js").CronOptions} options
   */
  async cron(queue, entry, schedule, value, options = {}) {
    return cron(this.#transport, { queue, entry, schedule, value }, options);
  }

  /** @param {string} queue @param {string} entry */
  async forgetCron(queue, entry) {
    return forgetCron(this.#transport, queue, entry);
  }

  /** @param {string} schedule @param {import("../index.js").NextTickOptions} options */
  async nextTick(schedule, options = {}) {
    return nextTick(this.#transport, schedule, options);
  }

  /**
   * @template R
   * @param {string} set @param {string} id
   * @param {WithOptions<import("../index.js").BatchOptions, (batch: import("../index.js").Batch) => R | PromiseLike<R>>} args
   */
  async batch(set, id, ...args) {
    return createBatch(this.#transport, set, id, ...split(args));
  }

  /** @param {string} set @param {import("../index.js").Delivery} job */
  batchOf(set, job) {
    return batchOf(set, job);
  }

  /** @param {string} set @param {string} id */
  async batchStatus(set, id) {
    return readBatch(this.#transport, set, id);
  }

  /** @param {string} set @param {string} id @param {import("../index.js").WaitOptions} options */
  async waitBatch(set, id, options = {}) {
    return waitBatch(this.#transport, set, id, options);
  }

  /** @template T @param {string} set @param {WithOptions<WorkOptions, import("../index.js").FollowUpHandlers<T>>} args */
  async followUp(set, ...args) {
    const [options, handlers] = args.length === 1 ? [{}, args[0]] : args;
    const { onSuccess, onFailure, ...rest } = checkOptions(handlers, "onSuccess, onFailure");
    refuseUnknown(rest);
    checkCallback("onSuccess", onSuccess);
    checkCallback("onFailure", onFailure);
    /** @type {import("./attempt.js").Handler} */
    const handler = ([job]) => (job.batch.error ? handlers.onFailure(job) : handlers.onSuccess(job));
    const worker = new Worker(this.#transport, { kind: "follow-up", name: set, params: { "follow-up": "true" } }, handler);
    return worker.run(checkOptions(options ?? {}));
  }

  /** @param {string} topic @param {unknown} value @param {import("../index.js").PublishOptions} options */
  async publish(topic, value, options = {}) {
    return publish(this.#transport, topic, value, checkOptions(options, "key"));
  }

  /** @template T @param {string} queue @param {WithOptions<WorkOptions, import("../index.js").JobHandler<T>>} args */
  async work(queue, ...args) {
    const [options, handler] = split(args);
    return new Worker(this.#transport, { kind: "job", name: queue }, ([job]) => handler(job)).run(options);
  }

  /**
   * @template T
   * @param {string} queue
   * @param {[options: import("../index.js").WorkManyOptions, handler: (jobs: import("../index.js").Job<T>[]) => unknown]} args
   */
  async workMany(queue, ...args) {
    const [{ size, wait = COLLECT_TIME, ...options }, handler] = split(args);
    const collection = { size: checkCount("size", size), wait: milliseconds("wait", wait) };
    return new Worker(this.#transport, { kind: "job", name: queue }, handler).run(options, collection);
  }

  /**
   * @template T
   * @param {string} topic @param {string} group
   * @param {WithOptions<WorkOptions & import("../index.js").TopicOptions, import("../index.js").ConfirmingHandler<T>>} args
   */
  async consume(topic, group, ...args) {
    const [{ maxAge, ...options }, handler] = split(args);
    const params = { "group": group ?? "", "max-age": duration("maxAge", maxAge) }; // without a group, the order would name a queue
    return new Worker(this.#transport, { kind: "message", name: topic, params }, ([message]) => handler(message)).run(options);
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
  checkCallback("the last argument", callback);
  return [checkOptions(options ?? {}), callback];
}

/** @param {string} subject @param {unknown} callback */
function checkCallback(subject, callback) {
  if (typeof callback !== "function") throw new TypeError(`${subject} must be a function`);
  if (types.isGeneratorFunction(callback)) throw new TypeError("the callback cannot be a generator, which returns before it has run");
}

/** @param {Error} error */
function report({ message, cause }) {
  console.error("latchkey: %s", message, ...(cause instanceof Error ? ["\n", cause.stack] : []));
}
