// Listing the jobs of a queue, page by page.
import { checkOptions, refuseUnknown } from "./errors.js";
import { listedJob } from "./item.js";
import { findRounded } from "./json.js";
import { checkCount, checkText, scalar, timestamp } from "./order.js";
import { read } from "./requests.js";

const PAGE_JOBS_MAX = 1000;

/** @typedef {import("./transport.js").Transport} Transport */

/**
 * Checks its arguments at the call, which a generator would do only at its first use.
 * @template T, R
 * @param {Transport} transport @param {string} queue @param {import("../index.js").ItemsOptions} options
 * @returns {AsyncGenerator<import("../index.js").JobInfo<T, R>, void>}
 */
export function listJobs(transport, queue, options) {
  const { state, tenant, key, group, error, since, until, limit, ...rest } = checkOptions(options, "state");
  refuseUnknown(rest);
  const params = {
    state: state === undefined ? undefined : checkText("state", state),
    // A name that is undefined must not select the jobs of all customers.
    tenant: "tenant" in options ? scalar("tenant", tenant) : undefined,
    key: "key" in options ? scalar("key", key) : undefined,
    group: "group" in options ? scalar("group", group) : undefined,
    error: error === undefined ? undefined : checkText("error", error),
    since: timestamp("since", since),
    until: timestamp("until", until),
  };
  return readPages(transport, checkText("the name", queue), params, limit === undefined ? Infinity : checkCount("limit", limit));
}

/**
 * @template T, R
 * @param {Transport} transport @param {string} queue @param {import("./order.js").Params} filter @param {number} limit
 * @returns {AsyncGenerator<import("../index.js").JobInfo<T, R>, void>}
 */
async function* readPages(transport, queue, filter, limit) {
  let left = limit;
  /** @type {string | undefined} */
  let after;
  do {
    const params = { ...filter, limit: Math.min(left, PAGE_JOBS_MAX), after };
    const { body, source } = await read(transport, { do: "items", name: queue, params }, `list the jobs of ${JSON.stringify(queue)}`);
    const rounded = findRounded(source);
    for (const fields of body.jobs) yield listedJob(fields, rounded);
    left -= body.jobs.length;
    after = body.next;
  } while (after && left > 0);
}
