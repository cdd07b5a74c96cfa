// One call of a handler, and the verdicts that follow from it.
import { types } from "node:util";

import { Completion } from "./completion.js";
import { LatchkeyError, causesOf, isCausedByCancellation, isCausedByLoss } from "./errors.js";
import { failure, isChoice } from "./failure.js";
import { batchStatus, item } from "./item.js";

/**
 * @typedef {import("./hold.js").Holding} Holding
 * @typedef {import("./order.js").Order} Order
 * @typedef {(jobs: any[]) => unknown} Handler
 */

/**
 * Calls the handler at once, and gives each hold's verdict to finish.
 * @param {Holding[]} holdings @param {import("./completion.js").Kind} kind @param {Handler} handler
 * @param {(index: number, verdict: Order) => void} finish
 */
export async function attempt(holdings, kind, handler, finish) {
  const completions = holdings.map((holding) => new Completion(holding, kind));
  /** @type {{error: unknown} | undefined} */
  let thrown;
  try {
    const result = await handler(completions.map(view));
    if (types.isGeneratorObject(result)) throw new TypeError("the handler has returned a generator, which has not run; iterate over it");
  } catch (error) {
    thrown = { error };
  }
  /** @type {unknown[]} An error of several jobs is reported once. */
  const reported = [];
  const spared = bystanders(holdings, thrown?.error);
  for (let i = 0; i < completions.length; i++) {
    const completion = completions[i];
    /** @type {Order} */
    let verdict = { do: "fail" };
    try {
      const settling = completion.settle();
      const unawaited = settling && await settling;
      if (!completion.failure && spared?.has(completion.holding)) {
        verdict = { do: "release" };
        continue;
      }
      const failed = completion.failure ?? thrown ?? unawaited;
      verdict = failed ? failure(failed.error) : completion.order();
      if (failed && !reported.includes(failed.error) && isWorthReporting(completion.holding, failed.error, verdict)) {
        reported.push(failed.error);
        const count = failed === thrown ? completions.filter((other) => !other.failure && !spared?.has(other.holding)).length : 1;
        report(completion.holding, count, failed.error, verdict);
      }
    } finally {
      finish(i, verdict);
    }
  }
}

/**
 * Returns the jobs that are still held, if the handler has ended with the Lost of another one of the call.
 * @param {Holding[]} holdings @param {unknown} error @returns {Set<Holding> | undefined}
 */
function bystanders(holdings, error) {
  if (error === undefined || isChoice(error)) return undefined;
  const causes = causesOf(error);
  const others = holdings.filter((holding) => !causes.some((cause) => holding.isOwnLoss(cause)));
  return others.length < holdings.length ? new Set(others.filter((holding) => !holding.isLost)) : undefined;
}

/** @param {Completion} completion */
function view(completion) {
  const { holding } = completion;
  const fields = holding.grant.item;
  const delivery = Object.assign(item(fields), completion.view(), { attempt: fields.attempt, lastError: fields.last_error });
  return holding.view(fields.batch ? Object.assign(delivery, { batch: batchStatus(fields.batch) }) : delivery);
}

/** @param {Holding} holding @param {unknown} error @param {Order} verdict */
function isWorthReporting(holding, error, verdict) {
  const hasStoppedAsTold = holding.isLost && causesOf(error).some(isCausedByLoss); // the hold reports its own loss
  return verdict.do === "fail" && !hasStoppedAsTold && !isCausedByCancellation(error);
}

/** @param {Holding} holding @param {number} count of the jobs that have failed together @param {unknown} cause @param {Order} verdict */
function report({ grant, what, transport }, count, cause, verdict) {
  const others = count > 1 ? `, with ${count - 1} more,` : "";
  transport.report(new LatchkeyError(`attempt ${grant.item.attempt} at ${what}${others} failed: ${verdict.data}`, { cause }));
}
