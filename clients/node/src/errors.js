// The errors that the client throws, and those that a handler throws. index.d.ts says what to do about each.
import { inspect } from "node:util";

export class LatchkeyError extends Error {
  name = this.constructor.name;
}

export class Held extends LatchkeyError {}
export class Lost extends LatchkeyError {}
export class Broken extends Lost {}
export class Exists extends LatchkeyError {}
export class Full extends LatchkeyError {}
export class Unavailable extends LatchkeyError {}
export class Refused extends LatchkeyError {}
export class NotFound extends LatchkeyError {}
export class Dead extends LatchkeyError {}
export class Pending extends LatchkeyError {}

export class Duplicate extends LatchkeyError {
  /** @param {string} message @param {string} id */
  constructor(message, id) {
    super(message);
    this.id = id;
  }
}

export class Limited extends LatchkeyError {
  /** @param {string} message @param {number} retryAfter */
  constructor(message, retryAfter) {
    super(message);
    this.retryAfter = milliseconds("retryAfter", retryAfter);
  }
}

export class Failed extends LatchkeyError {
  /** @param {string} message @param {import("../index.js").BatchStatus} status */
  constructor(message, status) {
    super(message);
    this.status = status;
  }
}

/** A failed TLS handshake that an operator must repair. Callers see it as Unavailable. */
export class TLSOutage extends Unavailable {
  name = "Unavailable";
}

export class Uncertain extends LatchkeyError {
  /** @type {string | undefined} */
  idempotencyKey;
}

export class Gap extends LatchkeyError {
  /** @param {string} message @param {string} position */
  constructor(message, position) {
    super(message);
    this.position = position;
  }
}

export class Discard extends Error {
  name = "Discard";
}

export class Retry extends Error {
  name = "Retry";

  /** @param {number} after @param {string} [message] */
  constructor(after, message) {
    super(message);
    this.after = milliseconds("after", after);
  }
}

export class Snooze extends Error {
  name = "Snooze";

  /** @param {number} after */
  constructor(after) {
    super(`snoozed for ${after} ms`);
    this.after = milliseconds("after", after);
  }
}

/** Their content is not in their properties, so they would pass for empty options. */
const NOT_OPTIONS = [Date, AbortSignal, Promise, Map, URLSearchParams];
const CAUSES_MAX = 8;
/** 100 years. The agent takes no duration above 292. */
const MILLISECONDS_MAX = 100 * 365 * 24 * 3_600_000;

/**
 * Returns a valid duration of at most 100 years, or throws.
 * @param {string} name @param {number} value
 */
export function milliseconds(name, value) {
  if (!Number.isFinite(value) || value < 0) throw new RangeError(`${name}: ${inspect(value)} must be a number of milliseconds, from 0`);
  return Math.min(value, MILLISECONDS_MAX);
}

/**
 * Returns options, or throws for a value that would be ignored in their place.
 * @template {object} O @param {O} options @param {string} example An option of the call.
 */
export function checkOptions(options, example = "signal") {
  const isOptions = typeof options === "object" && options !== null && !NOT_OPTIONS.some((kind) => options instanceof kind);
  if (!isOptions) throw new TypeError(`the argument ${inspect(options, { depth: -1 })} must be options, such as { ${example} }`);
  return options;
}

/**
 * Throws if options are left that the call does not know.
 * @param {object} rest
 */
export function refuseUnknown(rest) {
  const [name] = Object.keys(rest);
  if (name) throw new TypeError(`unknown option ${JSON.stringify(name)}`);
}

/** @type {Record<string, typeof LatchkeyError>} */
const problems = {
  "held": Held, "lost": Lost, "queue-full": Full, "store-full": Full, "busy": Unavailable, "unavailable": Unavailable,
  "uncertain": Uncertain, "unknown-receipt": Uncertain, "no-job": NotFound, "no-batch": NotFound, "broken": Broken, "exists": Exists,
};

/**
 * @typedef {{type: string, status: number, detail: string, id?: string, ids?: string[], retry_ms?: number, snooze_ms?: number,
 *   canceled?: boolean}} Problem Its notice says whether a job's cancellation has caused it.
 */

/** @type {WeakMap<object, Problem>} */
const origins = new WeakMap();

/**
 * Returns the error for one of the agent's problem documents.
 * @param {Problem} problem
 */
export function fromProblem(problem) {
  const error = errorFor(problem);
  origins.set(error, problem);
  return error;
}

/** @param {Problem} problem */
function errorFor({ type, status, detail, id = "", retry_ms: retryAfter = 0, canceled }) {
  if (canceled) return new Lost(detail);
  const name = type.replace("urn:latchkey:", "");
  if (name === "duplicate") return new Duplicate(detail, id);
  if (name === "limited") return new Limited(detail, retryAfter);
  const Kind = problems[name] ?? (status >= 500 ? Uncertain : Refused);
  return new Kind(detail);
}

/**
 * Returns the problem of an error that is the agent's response, and not a failure to get one.
 * @param {unknown} error
 */
export function problemOf(error) {
  return error instanceof Error ? origins.get(error) : undefined;
}

/**
 * Reports whether a request that is safe to repeat may succeed later.
 * @param {unknown} error
 */
export function isTransient(error) {
  return error instanceof Unavailable || error instanceof Uncertain;
}

/**
 * Reports whether a callback may have thrown this because its signal was aborted.
 * @param {unknown} error
 */
export function isCausedByLoss(error) {
  return error instanceof Error && (error instanceof Lost || error.name === "AbortError");
}

/**
 * Reports whether the agent has failed a request because its job was canceled. That response can precede the notice of the loss.
 * @param {unknown} error
 */
export function isCausedByCancellation(error) {
  return causesOf(error).some((link) => problemOf(link)?.canceled);
}

/**
 * Returns an error and its first causes. They may form a cycle.
 * @param {unknown} error
 */
export function causesOf(error) {
  const links = [];
  for (let link = error; link !== undefined && links.length < CAUSES_MAX; link = link instanceof Error ? link.cause : undefined) {
    links.push(link);
  }
  return links;
}

/**
 * Returns the text of anything that was thrown.
 * @param {unknown} error
 */
export function describe(error) {
  return error instanceof Error ? error.message || String(error) : String(error);
}
