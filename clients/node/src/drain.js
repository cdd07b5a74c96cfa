// Whether a handler may need a lock that this process asks for. A draining agent grants no other locks.
//
// A handler can pass its work to a thread or child, and can wait for the holder of another lock. A caller that cannot tell
// says nothing. The Python client has the same variable.
import { isMainThread } from "node:worker_threads";

import { enclosingHolds } from "./hold.js";

const WORKER_VARIABLE = "LATCHKEY_AGENT_WORKER";

const startedByWorker = WORKER_VARIABLE in process.env;
/** A pool of threads or forked processes may be older than the mark. */
const mayBeInPool = !isMainThread || process.send !== undefined;

/** Tells the programs that this process starts from now on that they may work for a handler. */
export function markChildren() {
  process.env[WORKER_VARIABLE] ??= "1";
}

/** @returns {Record<string, string>} */
export function lockHeaders() {
  return enclosingHolds().length > 0 || startedByWorker || mayBeInPool ? {} : { "latchkey-handler": "false" };
}
