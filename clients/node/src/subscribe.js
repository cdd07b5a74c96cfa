// Following a topic, or the topics that match a pattern.
/* global FinalizationRegistry */
import { setTimeout as sleep } from "node:timers/promises";

import { Full, Gap, Unavailable, isTransient, refuseUnknown } from "./errors.js";
import { message } from "./item.js";
import { checkText, duration, encodeOrder } from "./order.js";
import { checkSignal, whileListening } from "./transport.js";

/** The messages that the agent may send ahead of the program. */
const SLOTS = 64;
const RESUME_PAUSE = 100;
const ENDED = new Unavailable("the subscription has ended");

/**
 * @typedef {import("./transport.js").Transport} Transport
 * @typedef {import("./window.js").Notice} Notice
 * @typedef {{over: Promise<void>, waiters: number, controller: AbortController}} Outage
 */

/**
 * The subscriptions of every Agent that are finding their start. A later publish at the same location waits for those of
 * its topic, and for all patterns, which only the agent can match. Another location may serve another cluster.
 * @type {Map<Promise<unknown>, {location: string, topic: string | undefined}>}
 */
const starting = new Map();
/** @type {WeakMap<Transport, Map<string, Outage>>} By the order that waits for its end. */
const outages = new WeakMap();
/** @type {WeakMap<AbortSignal, Set<Reader>>} A signal has one listener, because adding one searches all the others. */
const readersBySignal = new WeakMap();
/** @type {FinalizationRegistry<Reader>} Ends a subscription that the program has dropped. */
const abandoned = new FinalizationRegistry((reader) => reader.close());

/**
 * @template T
 * @param {Transport} transport @param {string} topic @param {import("../index.js").SubscribeOptions} options
 * @returns {import("../index.js").Subscription<T>}
 */
export function subscribe(transport, topic, { match, after, earliest, maxAge, signal, ...rest }) {
  refuseUnknown(rest);
  checkSignal(signal);
  const from = earliest ? "earliest" : "latest";
  const params = { from, "max-age": duration("maxAge", maxAge), "match": match ? "true" : undefined };
  const order = encodeOrder({ do: "subscribe", name: topic, params });
  const reader = new Reader(transport, topic, order, after ? checkText("after", after) : undefined, signal);
  if (!after) noteStart(reader.start, transport.location, match ? undefined : topic);

  /** @type {AsyncGenerator<import("../index.js").Message<T>, void>} */
  const messages = reader.messages();
  abandoned.register(messages, reader);
  // A generator would queue these behind a read that waits, and would not run its cleanup before its first use.
  const { return: finish, throw: fail } = messages;
  messages.return = (value) => {
    reader.close();
    return finish.call(messages, value);
  };
  messages.throw = (error) => {
    reader.close();
    return fail.call(messages, error);
  };
  /** @type {() => Promise<string>} It refers to the subscription, which is not collected while a program waits for it. */
  const started = () => reader.start.then(() => /** @type {string} */ (subscription.position));
  const subscription = Object.assign(messages, { started, position: after });
  return Object.defineProperty(subscription, "position", { get: () => reader.position });
}

/** @param {Promise<unknown>} start @param {string} location @param {string | undefined} topic */
function noteStart(start, location, topic) {
  const forget = () => starting.delete(start);
  starting.set(start, { location, topic });
  void start.then(forget, forget);
}

/** @param {Transport} transport @param {string} topic */
export async function awaitSubscriptions({ location, timeout }, topic) {
  const earlier = [...starting].filter(([, source]) => source.location === location && (source.topic ?? topic) === topic);
  if (earlier.length === 0) return;
  const started = await Promise.race([Promise.allSettled(earlier.map(([start]) => start)), sleep(timeout, false, { ref: false })]);
  if (!started) throw new Unavailable(`publish to ${JSON.stringify(topic)}: an earlier subscription has not reached the cluster`);
}

/** Reads from a position, with one order after another. It does not refer to its generator, which can thus be collected. */
class Reader {
  /** @type {Promise<void>} Resolves when the position is known. A failure is thrown at the first read. */
  start;
  #transport;
  #name;
  #order;
  #signal;
  #closing = new AbortController();
  /** The program has had every message up to it. */
  #position;
  /** @type {Feed | undefined} */
  #feed;

  /**
   * @param {Transport} transport @param {string} name @param {string} order
   * @param {string | undefined} after @param {AbortSignal | undefined} signal
   */
  constructor(transport, name, order, after, signal) {
    this.#transport = transport;
    this.#name = name;
    this.#order = order;
    this.#position = after;
    this.#signal = signal;
    if (signal?.aborted) this.close();
    else if (signal) readersOf(signal).add(this);
    this.start = after ? Promise.resolve() : this.#findPosition();
  }

  /** Includes how far the agent has come without a message. */
  get position() {
    const feed = this.#feed;
    return feed?.position && feed.unread.length === 0 ? feed.position : this.#position;
  }

  close() {
    if (this.#signal) readersBySignal.get(this.#signal)?.delete(this);
    this.#closing.abort(this.#signal?.reason ?? new Unavailable(`the subscription to ${JSON.stringify(this.#name)} was closed`));
    this.#disconnect();
  }

  /** @template T @returns {AsyncGenerator<import("../index.js").Message<T>, void>} */
  async *messages() {
    const { signal } = this.#closing;
    try {
      await this.start;
      while (!signal.aborted) {
        const feed = this.#feed ?? new Feed(this.#transport, `${this.#resumingOrder()},"slots":${SLOTS}`);
        this.#feed = feed;
        const notice = feed.take();
        if (notice) {
          this.#position = notice.position;
          if (notice.event === "gap") throw new Gap(notice.cause, notice.position);
          yield message(notice.item, this.#name, notice.position);
        } else if (feed.error) {
          this.#disconnect();
          await this.#recover(feed.error, this.#resumingOrder());
        } else {
          await feed.changed();
        }
      }
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      this.close();
    }
  }

  #resumingOrder() {
    return `${this.#order},"position":${JSON.stringify(this.#position)}`;
  }

  #disconnect() {
    this.#position = this.position;
    this.#feed?.close();
    this.#feed = undefined;
  }

  /** Gets a first position through any outage. It leaves no order open, so an unread subscription keeps no process alive. */
  async #findPosition() {
    const { signal } = this.#closing;
    while (!signal.aborted) {
      try {
        this.#position = await probe(this.#transport, this.#order, signal);
        return;
      } catch (error) {
        if (!signal.aborted) await this.#recover(error, this.#order);
      }
    }
    throw signal.reason;
  }

  /**
   * Throws a permanent error, and otherwise waits until the agent takes or refuses an order like this one. One subscription
   * tries that for all, so that their number adds no attempts and no reports.
   * @param {unknown} error @param {string} order
   */
  async #recover(error, order) {
    if (!isTransient(error) && !(error instanceof Full)) throw error;
    const known = outages.get(this.#transport) ?? new Map();
    outages.set(this.#transport, known);
    /** @type {Outage} */
    const outage = known.get(this.#order) ?? beginOutage(this.#transport, this.#name, order);
    known.set(this.#order, outage);
    outage.waiters++;
    await new Promise((resolve) => void whileListening(this.#closing.signal, () => resolve(undefined), outage.over).then(resolve));
    outage.waiters--;
    if (outage.waiters > 0) return;
    known.delete(this.#order);
    outage.controller.abort();
  }
}

/** @param {AbortSignal} signal */
function readersOf(signal) {
  const known = readersBySignal.get(signal);
  if (known) return known;
  /** @type {Set<Reader>} */
  const readers = new Set();
  readersBySignal.set(signal, readers);
  signal.addEventListener("abort", () => readers.forEach((reader) => reader.close()), { once: true });
  return readers;
}

/** @param {Transport} transport @param {string} name @param {string} order @returns {Outage} */
function beginOutage(transport, name, order) {
  const controller = new AbortController();
  const { signal } = controller;
  const outlast = async () => {
    await sleep(RESUME_PAUSE, undefined, { signal });
    await transport.persist(`subscribe to ${JSON.stringify(name)}`, () => probe(transport, order, signal), { signal });
  };
  return { over: outlast().catch(() => {}), waiters: 0, controller }; // each subscription gets its own refusal
}

/**
 * Returns the position at which an order starts, and withdraws the order.
 * @param {Transport} transport @param {string} order @param {AbortSignal} signal
 */
async function probe(transport, order, signal) {
  const feed = new Feed(transport, `${order},"slots":0`);
  await whileListening(signal, () => feed.close(), feed.changed());
  feed.close();
  if (!feed.firstPosition) throw feed.error;
  return feed.firstPosition;
}

/** One order to subscribe. It gives its slots back as they are used. */
class Feed {
  /** @type {Notice[]} Messages and gaps. */
  unread = [];
  /** @type {string | undefined} */
  firstPosition;
  /** @type {string | undefined} The latest that the agent has sent. */
  position;
  /** @type {unknown} Why it has ended. */
  error;
  #stream;
  #call;
  #usedSlots = 0;
  /** @type {((outcome?: unknown) => void) | undefined} */
  #wake;

  /** @param {Transport} transport @param {string} members */
  constructor(transport, members) {
    this.#stream = transport.stream();
    this.#call = this.#stream.call(members, Infinity, (notice) => this.#receive(notice));
    this.#call.done.then(() => this.close(), (error) => this.#end(error));
  }

  /** Resolves at the first position, at a message or gap, and at the end. */
  changed() {
    return new Promise((resolve) => {
      this.#wake = resolve;
    });
  }

  take() {
    const notice = this.unread.shift();
    if (notice?.event === "message") this.#usedSlots++;
    if (this.#usedSlots === SLOTS / 2) {
      this.#usedSlots = 0;
      this.#stream.send(this.#call.n, `"do":"more","slots":${SLOTS / 2}`);
    }
    return notice;
  }

  close() {
    if (this.error) return;
    this.#stream.withdraw(this.#call);
    this.#end(ENDED);
  }

  /** @param {Notice} notice */
  #receive(notice) {
    if (notice.position === undefined || this.error) return;
    const isProgress = notice.event === "position" && this.position !== undefined;
    this.firstPosition ??= notice.position;
    this.position = notice.position;
    notice.source = ""; // a slow reader must not keep the messages of other subscriptions
    if (notice.event !== "position") this.unread.push(notice);
    if (!isProgress) this.#wake?.();
  }

  /** @param {unknown} error */
  #end(error) {
    this.error ??= error;
    this.#wake?.();
  }
}
