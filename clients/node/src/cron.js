// Enqueuing jobs on a schedule.
import { Unavailable, checkOptions, refuseUnknown } from "./errors.js";
import { commonJobParams } from "./jobs.js";
import { encode } from "./json.js";
import { checkText, duration, encodeOrder, flag, timestamp } from "./order.js";
import { read, writeOnce } from "./requests.js";
import { checkSignal } from "./transport.js";

/** @typedef {import("./transport.js").Transport} Transport */

/**
 * Returns when the signal is aborted.
 * @param {Transport} transport @param {{queue: string, entry: string, schedule: string, value: unknown}} definition
 * @param {import("../index.js").CronOptions} options
 */
export async function cron(transport, { queue, entry, schedule, value }, options) {
  const { catchUp, skipIfUnfinished, signal, ...jobOptions } = checkOptions(options);
  checkSignal(signal);
  const params = {
    ...commonJobParams(jobOptions, "keepResult"),
    "entry": checkText("the entry", entry),
    "schedule": checkText("the schedule", schedule),
    "catch-up": duration("catchUp", catchUp),
    "skip-if-unfinished": flag("skipIfUnfinished", skipIfUnfinished),
  };
  const members = encodeOrder({ do: "cron", name: queue, params, body: encode(value) });
  const attempt = async () => {
    await transport.request(members, Infinity, signal);
    throw new Unavailable("the agent has ended the schedule");
  };
  try {
    await transport.persist(`cron entry ${JSON.stringify(entry)} of ${JSON.stringify(queue)}`, attempt, { signal });
  } catch (error) {
    if (!signal?.aborted) throw error;
  }
}

/** @param {Transport} transport @param {string} queue @param {string} entry */
export async function forgetCron(transport, queue, entry) {
  const order = { do: "forget-cron", name: queue, params: { entry: checkText("the entry", entry) } };
  await writeOnce(transport, order, `forget cron entry ${JSON.stringify(entry)} of ${JSON.stringify(queue)}`);
}

/** @param {Transport} transport @param {string} schedule @param {import("../index.js").NextTickOptions} options */
export async function nextTick(transport, schedule, options) {
  const { since, ...rest } = checkOptions(options, "since");
  refuseUnknown(rest);
  const order = { do: "next-tick", name: checkText("the schedule", schedule), params: { since: timestamp("since", since) } };
  const { body } = await read(transport, order, `find the next tick of ${JSON.stringify(schedule)}`);
  return new Date(body.time);
}
