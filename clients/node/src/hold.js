// What a caller holds or receives.
import { clearInterval, setInterval } from "node:timers";
import { setImmediate as readInput, setTimeout as sleep } from "node:timers/promises";

import { instant } from "./clock.js";
import { Lost, Refused, Unavailable, Uncertain, describe, isTransient } from "./errors.js";
import { GRACE, SILENCE } from "./http.js";
import { HoldPromise } from "./promise.js";

/** The milliseconds between two looks at the wall clock. A timer does not count a suspension. */
const LOOK_INTERVAL = 100;
/** A verdict is sent at most this often while the agent keeps the hold, with a pause of that many milliseconds. */
const VERDICT_ATTEMPTS = 100;
const VERDICT_PAUSE = 250;
/** The turns of the event loop that a hold gets to read its old lines, however long they take. */
const CATCH_UP_TURNS = 20;
const UNCONFIRMED = "the agent has not confirmed it in time, or the event loop was blocked; after a long block, " +
  'let the loop run with "await confirm()" before using "check" or "signal", or raise the agent\'s --ttl for promises of up to 10 s';
const OVERDUE = "its promise has ended while the machine was suspended, or the clock was set forward";

/**
 * @typedef {import("./clock.js").Instant} Instant
 * @typedef {import("./clock.js").Skew} Skew
 * @typedef {import("./http.js").Transport} Transport
 * @typedef {import("./http.js").Response} Response
 * @typedef {import("./item.js").ItemFields} ItemFields
 * @typedef {ItemFields & {event: string, valid_ms: number, until: number, stopping?: string, cause?: string,
 *   paused?: boolean, canceled?: boolean, receipt: string, token: number, attempt: number, last_error?: string}} Line
 */

/**
 * The holds of every Agent that have not ended.
 * @type {Set<Holding>}
 */
const held = new Set();

/** Reports whether this thread has a job, message, lock or leadership. */
export function holdsAnything() {
  return held.size > 0;
}

/** Something that is held. It reads its connection in the background, whatever the program keeps a reference to. */
export class Holding {
  /**
   * Looks at all holds, and runs only while there are any.
   * @type {NodeJS.Timeout | undefined}
   */
  static #watchdog;

  #transport;
  #response;
  #aborter = new AbortController();
  #stopper = new AbortController();
  #promise;
  /** Only a later round trip corrects #promise. */
  #lastTrip;
  /** At the last look, with no line since. */
  #isOverdue = false;
  /** When the next line is due. */
  #nextLine = 0;
  /**
   * Why it is no longer held.
   * @type {Lost | undefined}
   */
  #end;
  #lost = false;
  /** Whether it is a job that was canceled or replaced. */
  isCanceled = false;
  /** From view to finish. */
  #isCallbackRunning = false;
  /** Whether the response goes on, so that the agent still takes a verdict. */
  #open = true;
  /**
   * Why the promises will end.
   * @type {string | undefined}
   */
  #stopCause;

  /** @param {Transport} transport @param {Response} response @param {string} what */
  static async start(transport, response, what) {
    const first = JSON.parse(await response.line(SILENCE));
    const skew = await transport.skew(response, written(first));
    const holding = new Holding(transport, response, first, skew, what);
    await readInput(); // if the first line was read late, the next ones say whether it still holds
    await holding.#catchUp();
    return holding;
  }

  static #lookAtAll() {
    const now = instant();
    for (const holding of held) holding.#look(now);
    if (held.size > 0) return;
    clearInterval(Holding.#watchdog);
    Holding.#watchdog = undefined;
  }

  /** @param {Transport} transport @param {Response} response @param {Line} first @param {Skew} skew @param {string} what */
  constructor(transport, response, first, skew, what) {
    this.#transport = transport;
    this.#response = response;
    this.#promise = new HoldPromise(skew);
    this.#lastTrip = transport.remeasurer.latest;
    this.first = first;
    this.what = first.id ? `${first.id} of ${what}` : what;
    this.#extend(first);
    held.add(this);
    Holding.#watchdog ??= setInterval(Holding.#lookAtAll, LOOK_INTERVAL).unref();
    void this.#read();
  }

  get isJob() {
    return this.#response.request.route === "take";
  }

  /** Whether it is known to have ended. Unlike lost, reading it never ends the hold. */
  get ended() {
    return this.#end !== undefined;
  }

  /**
   * Whether it has ended before it was finished. A hold that is behind counts as lost. That is final even if the agent
   * still keeps it, because the code that asked may stop halfway, and its return must not complete the work.
   */
  get lost() {
    if (this.#behind) this.#lose(this.#stopCause ?? this.#whyBehind);
    return this.#lost;
  }

  /**
   * Returns what a callback gets. The caller begins the callback, or calls finish, without awaiting anything.
   * @returns {import("../index.js").Holding & import("../index.js").Confirmable}
   */
  view() {
    this.#isCallbackRunning = true;
    const { signal } = this.#aborter;
    // No timer runs while the event loop is blocked, so the signal looks at the clock whenever it is asked.
    const aborted = () => this.lost || Reflect.get(AbortSignal.prototype, "aborted", signal);
    const throwIfAborted = () => {
      if (aborted()) throw signal.reason;
    };
    const check = () => {
      if (this.lost || this.#end) throw this.#end;
    };
    const confirm = async () => {
      // Unread lines may extend a promise that is about to end. Input is read between two immediates, not always before the first.
      await readInput();
      await readInput();
      await this.#catchUp();
      check();
    };
    Object.defineProperties(signal, { aborted: { get: aborted }, throwIfAborted: { value: throwIfAborted } });
    return { signal, stopping: this.#stopper.signal, check, confirm };
  }

  /**
   * Aborts the callback's signal, and keeps the hold.
   * @param {unknown} reason
   */
  abort(reason) {
    this.#aborter.abort(reason);
  }

  /**
   * Ends the hold, and returns once that is stored. It throws Lost if the hold had ended, or Uncertain.
   * @param {string} route @param {Record<string, string | undefined>} [params] @param {string} [body]
   */
  async finish(route, params, body) {
    this.#isCallbackRunning = false;
    if (this.#behind) await this.#catchUp();
    try {
      if (this.#lost) {
        await this.#abandon(route);
        throw this.#end;
      }
      this.#end = new Lost(`${this.what} is no longer held: it was released`);
      held.delete(this);
      this.#aborter.abort(this.#end); // stops what the callback has left running
      await this.#sendOrFail({ route, name: this.first.receipt, params, body });
    } catch (cause) {
      this.#response.close(); // if the agent has not had the request, the end of the connection replaces it
      throw cause instanceof Unavailable ? new Uncertain(`${route} ${this.what}: ${cause.message}`, { cause }) : cause;
    }
  }

  /** Whether the last promise that was read has ended. After a blocked event loop, unread lines may extend it. */
  get #behind() {
    return !this.#end && this.#promise.hasEnded(instant());
  }

  get #whyBehind() {
    return performance.now() + LOOK_INTERVAL < this.#promise.deadline.monotonic ? OVERDUE : UNCONFIRMED;
  }

  /**
   * Returns when the hold is promised or lost. #read or #look decides that by the time that the next line is due, unless each
   * turn of a busy event loop finds another line that has expired.
   */
  async #catchUp() {
    const end = performance.now() + SILENCE;
    for (let turns = 0; this.#behind; turns++) {
      if (turns >= CATCH_UP_TURNS && performance.now() >= end) this.#lose(UNCONFIRMED);
      await sleep(1);
    }
  }

  /**
   * Fails the attempt if a job's result or copy is refused. The worker then continues.
   * @param {import("./http.js").Request} request
   */
  async #sendOrFail(request) {
    try {
      await this.#send(request);
    } catch (cause) {
      if (!(cause instanceof Refused) || request.route !== "complete" || !request.params) throw cause;
      const reason = `the completion was refused, so the attempt has failed: ${cause.message}`;
      await this.#send({ route: "fail", name: request.name, body: reason });
      throw new Lost(`${this.what}: ${reason}`, { cause });
    }
  }

  /**
   * Repeats a verdict while the agent keeps the hold, and then for GRACE. It counts attempts: a blocked event loop sends nothing.
   * @param {import("./http.js").Request} request
   */
  async #send(request) {
    const end = performance.now() + this.#transport.timeout;
    const attempt = async () => (await this.#transport.open(request, Math.max(end - performance.now(), GRACE))).rest();
    for (let i = 0; i < VERDICT_ATTEMPTS && this.#open; i++) {
      try {
        return await attempt();
      } catch (error) {
        if (!isTransient(error)) throw error;
      }
      await sleep(VERDICT_PAUSE);
    }
    const options = { deadline: performance.now() + GRACE, despite: isTransient };
    return this.#transport.persist(`${request.route} ${this.what}`, attempt, options);
  }

  /**
   * Spares the next holder the rest of the promise. A handler that was told of a loss may have stopped halfway.
   * @param {string} asked
   */
  async #abandon(asked) {
    const route = asked === "release" || this.#stopper.signal.aborted ? "release" : "fail";
    const request = { route, name: this.first.receipt, body: describe(this.#end) };
    await this.#transport.open(request, GRACE).then((response) => response.rest()).catch(() => {});
  }

  /** @param {Line} line */
  #extend(line) {
    const now = instant();
    this.#promise.extend(written(line), line.valid_ms, now);
    this.#isOverdue = false;
    this.#nextLine = this.#promise.nextLine(now);
    if (line.paused) this.#nextLine = Math.max(this.#nextLine, now.monotonic + GRACE);
    this.#stopCause = line.stopping;
    if (line.stopping) this.#stopper.abort(new Lost(`${this.what} will end soon: ${line.stopping}`));
  }

  /**
   * Keeps the skew current, and ends a promise that only the wall clock shows to have ended.
   * #read gets the time between two looks to find a newer line. Its own timeout judges the monotonic clock.
   * @param {Instant} now
   */
  #look(now) {
    const { deadline } = this.#promise;
    if (now.monotonic >= deadline.monotonic) return;
    if (now.wall < deadline.wall) this.#followClock(now);
    else if (this.#isOverdue) this.#reportLoss(this.#stopCause ?? OVERDUE);
    else this.#isOverdue = true;
  }

  /** @param {Instant} now */
  #followClock(now) {
    const { remeasurer } = this.#transport;
    if (remeasurer.latest && remeasurer.latest !== this.#lastTrip) {
      this.#lastTrip = remeasurer.latest;
      this.#promise.correct(remeasurer.latest);
    }
    if (this.#promise.needsRoundTrip(now)) remeasurer.request(() => this.#transport.requestTime(this.#response.request), now);
  }

  /** @param {string} cause */
  #lose(cause) {
    if (this.#end) return;
    this.#end = new Lost(`${this.what} is no longer held: ${cause}`);
    this.#lost = true;
    held.delete(this);
    this.#aborter.abort(this.#end);
  }

  /**
   * Is #lose with a report, because a callback that hangs never settles its call. Without a callback, finish throws the loss.
   * @param {string} cause
   */
  #reportLoss(cause) {
    if (this.#end) return;
    this.#lose(cause);
    if (!this.#isCallbackRunning) return;
    this.#transport.onError(new Lost(`${this.what} was lost while its callback is still running: ${cause}`));
  }

  async #read() {
    try {
      for (;;) {
        /** @type {Line} */
        const line = JSON.parse(await this.#response.line(this.#nextLine - performance.now()));
        if (line.event !== "held") {
          this.isCanceled = line.canceled ?? false;
          this.#reportLoss(line.cause ?? line.event);
          await this.#response.rest();
          return;
        }
        this.#extend(line);
      }
    } catch (error) {
      this.#reportLoss(this.#stopCause ?? describe(error));
      this.#response.close();
    } finally {
      this.#open = false;
    }
  }
}

/**
 * Returns the Unix time at which the agent wrote a line, by the agent's clock.
 * @param {Line} line
 */
function written(line) {
  return line.until - line.valid_ms;
}
