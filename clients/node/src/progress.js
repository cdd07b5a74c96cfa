// The progress of a running job.
import { performance } from "node:perf_hooks";
import { clearTimeout, setTimeout } from "node:timers";

import { isTransient } from "./errors.js";
import { findRounded, findRoundedIn, roundingError } from "./json.js";
import { encodeOrder } from "./order.js";
import { requestAbout } from "./requests.js";

/** The least milliseconds between two orders, apart from the one before the verdict. */
const INTERVAL = 100;

export class Progress {
  #holding;
  /** @type {string | undefined} The last value of this attempt, as JSON. */
  #text;
  #lastSent = -Infinity;
  /** @type {NodeJS.Timeout | undefined} Is set while the last value is unsent. */
  #timer;

  /** @param {import("./hold.js").Holding} holding */
  constructor(holding) {
    this.#holding = holding;
  }

  /**
   * Writes a value that is due at once, so that a handler which blocks the event loop also shows its progress.
   * @param {string} text
   */
  set(text) {
    this.#text = text;
    const pause = this.#lastSent + INTERVAL - performance.now();
    if (pause > 0) {
      this.#timer ??= setTimeout(() => this.#send(), pause).unref();
      return;
    }
    this.#send();
    this.#holding.stream.flush();
  }

  /** Queues an unsent value. It must precede the verdict. */
  finish() {
    if (this.#timer) this.#send();
  }

  async get() {
    if (this.#text !== undefined) return JSON.parse(this.#text);
    const subject = `the progress of ${this.#holding.what}`;
    const members = encodeOrder({ do: "last-progress", name: this.#holding.grant.receipt });
    const { body, source } = await requestAbout(this.#holding, members, `read ${subject}`, { despite: isTransient });
    const rounded = findRoundedIn(body.progress, findRounded(source));
    if (rounded) throw roundingError(subject, rounded);
    return body.progress;
  }

  #send() {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#lastSent = performance.now();
    const { ended, stream, grant } = this.#holding;
    if (!ended) stream.send(grant.n, encodeOrder({ do: "progress", data: this.#text }));
  }
}
