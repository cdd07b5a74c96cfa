// Whether a handler may need a lock that this process asks for. A draining agent grants no other locks.
//
// A handler can pass its work to any callback, thread or child, and can wait for the holder of another lock. So the process
// is judged as a whole, and says nothing if it cannot tell. The Python client has the same rule and variable.
import { isMainThread } from "node:worker_threads";

const WORKER_VARIABLE = "LATCHKEY_AGENT_WORKER";

const startedByWorker = WORKER_VARIABLE in process.env;
/** A pool of threads or forked processes may be older than the mark. */
const mayBeInPool = !isMainThread || process.send !== undefined;
/** The jobs, messages, locks and leaderships that this thread has, through any Agent. */
let holds = 0;

/** @param {number} change */
export function countHolds(change) {
  holds += change;
}

/** Tells the programs that this process starts from now on that they may work for a handler. */
export function markChildren() {
  process.env[WORKER_VARIABLE] ??= "1";
}

export function mayServeHandler() {
  return holds > 0 || startedByWorker || mayBeInPool;
}
