// Combining the enqueues for one queue that arise while a request is in flight.
import { randomUUID } from "node:crypto";
import { performance } from "node:perf_hooks";
import { setImmediate as nextTurn } from "node:timers/promises";

import { Uncertain } from "./errors.js";
import { encodeOrder } from "./order.js";

const JOBS_MAX = 64;
/** Limits the characters of a request with several jobs, which must fit into one transaction. */
const LENGTH_MAX = 1 << 17;
const LANES_MAX = 1024;

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {{id?: string, keyInDoubt?: string}} Outcome Without an id, the job must be sent alone, under that key if it has one.
 * @typedef {{members: string, deadline: number, resolve: (outcome: Outcome) => void}} Entry
 */

/** @type {WeakMap<import("./stream.js").Stream, Map<string, Lane>>} By timeout and queue. */
const lanesByStream = new WeakMap();

/**
 * Returns the lane that Agents with one stream and one timeout share.
 * @param {Transport} transport @param {string} queue
 */
export function laneFor(transport, queue) {
  const stream = transport.stream();
  const lanes = lanesByStream.get(stream) ?? new Map();
  lanesByStream.set(stream, lanes);
  const key = `${transport.timeout} ${queue}`;
  if (!lanes.has(key)) {
    if (lanes.size === LANES_MAX) lanes.clear(); // a lane that is dropped still sends its jobs
    lanes.set(key, new Lane(queue, (members, deadline) => transport.stream().call(members, deadline).done));
  }
  return lanes.get(key);
}

/**
 * Has one request in flight, which ends at the deadline of its first job. Jobs arrive in the order of their deadlines, so none
 * gives up on a request that goes on. After any error the lane takes a new name, so that the old name's key keeps the outcome.
 */
export class Lane {
  #queue;
  #request;
  /** @type {Set<Entry>} */
  #waiting = new Set();
  #isSending = false;
  #caller = randomUUID();
  #number = 0;

  /** @param {string} queue @param {(members: string, deadline: number) => Promise<{body: {ids: string[]}}>} request */
  constructor(queue, request) {
    this.#queue = queue;
    this.#request = request;
  }

  /** @param {string} members of the job @param {number} deadline @returns {Promise<Outcome>} */
  add(members, deadline) {
    if (!this.#isSending) void this.#sendAll();
    return new Promise((resolve) => this.#waiting.add({ members, deadline, resolve }));
  }

  async #sendAll() {
    this.#isSending = true;
    await nextTurn();
    while (this.#waiting.size > 0) {
      await this.#send(this.#takeJobs());
      await nextTurn(); // the callers that have got their ids may add more
    }
    this.#isSending = false;
  }

  #takeJobs() {
    const now = performance.now();
    const jobs = [];
    let length = 0;
    for (const job of this.#waiting) {
      if (jobs.length === JOBS_MAX || (jobs.length > 0 && length + job.members.length > LENGTH_MAX)) break;
      this.#waiting.delete(job);
      if (now >= job.deadline) {
        job.resolve({});
        continue;
      }
      jobs.push(job);
      length += job.members.length;
    }
    return jobs;
  }

  /** @param {Entry[]} jobs */
  async #send(jobs) {
    if (jobs.length === 0) return;
    this.#number++;
    try {
      const head = encodeOrder({ do: "add", name: this.#queue, caller: this.#caller, number: this.#number });
      const { body } = await this.#request(`${head},"jobs":[{${jobs.map((job) => job.members).join("},{")}}]`, jobs[0].deadline);
      jobs.forEach((job, i) => job.resolve({ id: body.ids[i] }));
    } catch (error) {
      const prefix = `latchkey:${this.#caller}:${this.#number}`;
      jobs.forEach((job, i) => job.resolve(error instanceof Uncertain ? { keyInDoubt: `${prefix}:${i}` } : {}));
      this.#caller = randomUUID();
      this.#number = 0;
    }
  }
}
