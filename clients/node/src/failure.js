// The verdict for what a handler has thrown.
import { inspect } from "node:util";

import { Discard, Limited, Retry, Snooze, causesOf, problemOf } from "./errors.js";
import { duration } from "./order.js";

const REASON_MAX = 4096;
/** The characters of an error's text in a traceback. A long text would displace the line that has failed. */
const HEADING_MAX = 200;

/** @param {unknown} error @returns {import("./order.js").Order} */
export function failure(error) {
  const snooze = snoozeTime(error);
  if (snooze !== undefined) return { do: "snooze", params: { delay: duration("after", snooze) } };
  const dead = error instanceof Discard ? "true" : undefined;
  const delay = error instanceof Retry ? duration("after", error.after) : undefined;
  const isDeliberate = (error instanceof Discard || error instanceof Retry) && error.cause === undefined;
  const stacks = error instanceof Error && !isDeliberate ? traceback(error) : undefined;
  return { do: "fail", params: { dead, delay }, data: reason(error), traceback: stacks };
}

/**
 * Reports whether a handler has chosen its jobs' outcome with this error.
 * @param {unknown} error
 */
export function isChoice(error) {
  return error instanceof Discard || error instanceof Retry || snoozeTime(error) !== undefined;
}

/**
 * Returns the text that the agent gets for an error.
 * @param {unknown} error
 */
export function reason(error) {
  return summary(error).slice(0, REASON_MAX);
}

/**
 * A handler's own choice wins over a Limited among its causes.
 * @param {unknown} error
 */
function snoozeTime(error) {
  if (error instanceof Snooze) return error.after;
  if (error instanceof Discard || error instanceof Retry) return undefined;
  const limited = causesOf(error).find((link) => link instanceof Limited);
  return limited instanceof Limited ? problemOf(limited)?.snooze_ms ?? limited.retryAfter : undefined;
}

/** @param {unknown} error */
function summary(error) {
  return error instanceof Error ? `${error.name}: ${error.message}` : inspect(error);
}

/**
 * Returns the stacks of an error and its causes. Their other properties may have secrets.
 * @param {unknown} error
 */
function traceback(error) {
  const stacks = causesOf(error).map((link) => {
    const calls = link instanceof Error && String(link.stack).match(/^ +at .*/gm);
    const heading = link instanceof Error ? summary(link) : inspect(link, { depth: -1 });
    return [heading.slice(0, HEADING_MAX), ...(calls || [])].join("\n");
  });
  return stacks.join("\nCaused by: ");
}
