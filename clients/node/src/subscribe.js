// Following a topic.
import { setTimeout as sleep } from "node:timers/promises";

import { Gap, Unavailable, fromProblem, isTransient } from "./errors.js";
import { item } from "./item.js";
import { SILENCE } from "./http.js";

/**
 * @typedef {import("./http.js").Transport} Transport
 * @typedef {import("./http.js").Request} Request
 */

/**
 * Returns an open subscription, and the position at which it starts.
 * @param {Transport} transport @param {Request} request @param {string | undefined} after @param {AbortSignal} [signal]
 */
function connect(transport, request, after, signal) {
  const attempt = async () => {
    const response = await transport.open({ ...request, headers: after ? { "last-event-id": after } : {} }, SILENCE, signal);
    return { response, position: (await readEvent(response)).id };
  };
  return transport.persist(`subscribe to ${JSON.stringify(request.name)}`, attempt, { signal });
}

/**
 * Returns the position at which a new subscription starts, through any outage.
 * @param {Transport} transport @param {Request} request @param {AbortSignal} [signal]
 */
export async function findStart(transport, request, signal) {
  const { response, position } = await connect(transport, request, undefined, signal);
  response.close();
  return position;
}

/**
 * @template T
 * @param {Transport} transport @param {Request} request @param {Promise<string>} start @param {AbortSignal} [signal]
 * @returns {AsyncGenerator<import("../index.js").Message<T>, void>}
 */
export async function* follow(transport, request, start, signal) {
  /** @type {string | undefined} */
  let after;
  while (!signal?.aborted) {
    try {
      after ??= await start;
      const { response } = await connect(transport, request, after, signal);
      for await (const { event, id, data } of readEvents(response, signal)) {
        after = id ?? after; // the position also advances without a message
        if (event === "error") {
          const problem = JSON.parse(data);
          // After a 404 the next request creates the topic and finds the gap, or is refused.
          throw problem.status === 404 ? new Unavailable(problem.detail) : fromProblem(problem);
        }
        if (event === "gap") throw new Gap(JSON.parse(data).cause, id);
        if (event !== "message") continue;
        yield Object.assign(item(JSON.parse(data)), { position: id });
      }
    } catch (error) {
      if (signal?.aborted) return;
      if (!isTransient(error)) throw error;
      await sleep(100);
    }
  }
}

/** @param {import("./http.js").Response} response @param {AbortSignal} [signal] */
async function* readEvents(response, signal) {
  const close = () => response.close();
  signal?.addEventListener("abort", close);
  try {
    while (!signal?.aborted) yield await readEvent(response);
  } finally {
    signal?.removeEventListener("abort", close);
    close();
  }
}

/**
 * Returns the fields of the next Server-Sent Event, which may be only a comment.
 * @param {import("./http.js").Response} response
 */
async function readEvent(response) {
  /** @type {Record<string, string>} */
  const fields = {};
  for (let line = await response.line(SILENCE); line !== ""; line = await response.line(SILENCE)) {
    const [name] = line.split(": ", 1);
    fields[name] = line.slice(name.length + 2);
  }
  return fields;
}
