// One connection to the agent, with its calls and holds. docs/internals/stream.md has the protocol.
//
// One timer serves all of them. It counts the agent's silence in ticks, so a block of the event loop counts as one tick.
import { performance } from "node:perf_hooks";
import { clearInterval, setImmediate, setInterval } from "node:timers";

import { Unavailable, Uncertain, describe, fromProblem } from "./errors.js";
import { Lease, RENEWAL_TIME, hasPassed, instant } from "./lease.js";
import { BINARY, CLOSE, MessageReader, PING, PONG, TEXT, encodeMessage } from "./websocket.js";
import { Inbox, Outbox } from "./window.js";

/** The milliseconds for the response to a call that was given up. */
export const GRACE = 2000;
const TICK = 50;
const RENEWAL_TICKS = RENEWAL_TIME / TICK;
const SILENT_TICKS_MAX = 15_000 / TICK;
const IDLE_TICKS_MAX = 60_000 / TICK;
/** A younger stream is not replaced after the status 503. */
const YOUNG_TIME = 1000;
const NORMAL_CLOSURE = Buffer.of(0x03, 0xe8);

/**
 * @typedef {import("./window.js").Notice} Notice
 * @typedef {object} Call
 * @property {number} n @property {import("./window.js").Outgoing} order
 * @property {Promise<Notice>} done Rejects with the error of a problem, or of the connection.
 * @property {(notice: Notice) => void} resolve @property {(error: unknown) => void} reject
 * @property {((notice: Notice) => void) | undefined} onNotice Gets its other notices, and those of its deliveries that have ended.
 * @property {number} deadline By the monotonic clock. @property {number} lateTicks
 *
 * @typedef {object} Hold
 * @property {(notice: Notice) => void} onNotice @property {(cause: string) => void} reportLoss
 * @property {(now: import("./lease.js").Instant, isUnpromised: boolean) => void} look
 */

export class Stream {
  lease = new Lease();
  /** @type {Map<number, Hold>} The holds that have not ended. */
  holds = new Map();
  isClosed = false;
  /** @type {Map<number, Call>} */
  #calls = new Map();
  #lastNumber = 0;
  #socket;
  #reader = new MessageReader();
  #outbox = new Outbox();
  #inbox = new Inbox(this.#outbox);
  #isOpen = false;
  #isFlushDue = false;
  #hasSeen503 = false;
  #began = performance.now();
  #lastTick = this.#began;
  #timer;
  #silentTicks = 0;
  #overdueTicks = 0;
  #idleTicks = 0;
  /** @type {((outcome?: unknown) => void) | undefined} Ends the wait for the latest start. */
  #onStartWritten;

  /** @param {import("./dial.js").Dialer} dialer @param {string | undefined} ttl of its holds */
  constructor(dialer, ttl) {
    this.#socket = dialer.connect();
    this.#timer = setInterval(() => this.#tick(), TICK).unref();
    this.#socket.on("error", (cause) => this.#isOpen && this.#break(describe(cause), cause));
    dialer.upgrade(this.#socket, ttl).then((head) => this.#open(head), (error) => this.#close(error));
  }

  /** Whether new calls need another stream. */
  get isSpent() {
    return this.isClosed || (this.#hasSeen503 && performance.now() - this.#began >= YOUNG_TIME);
  }

  /** Whether the event loop has been blocked, so that a ping may be due and notices may be unread. */
  get hasMissedTicks() {
    return performance.now() - this.#lastTick > 2 * TICK;
  }

  /**
   * Starts a call, on a stream that is not closed. It keeps the process alive until it is done.
   * @param {string} members @param {number} [deadline] @param {Call["onNotice"]} [onNotice]
   */
  call(members, deadline = Infinity, onNotice = undefined) {
    this.#lastNumber++;
    const n = this.#lastNumber;
    const call = /** @type {Call} */ ({ n, order: this.send(n, members), onNotice, deadline, lateTicks: 0 });
    call.done = new Promise((resolve, reject) => {
      call.resolve = resolve;
      call.reject = reject;
    });
    if (this.#calls.size === 0) this.#socket.ref();
    this.#calls.set(n, call);
    this.#idleTicks = 0;
    return call;
  }

  /**
   * Queues an order for a call or hold.
   * @param {number} n @param {string} members
   */
  send(n, members) {
    this.#flushSoon();
    return this.#outbox.add(n, members);
  }

  /**
   * Asks the agent to end a call, and waits that long for its outcome.
   * @param {Call} call @param {number} patience @param {string} verdict for a call that is a hold
   */
  withdraw(call, patience = GRACE, verdict = '"do":"release"') {
    if (!this.#calls.has(call.n)) return;
    call.deadline = Math.min(call.deadline, performance.now() + patience);
    if (this.#outbox.remove(call.order)) this.#forget(call).reject(new Unavailable("the request to the agent was not sent in time"));
    else this.send(call.n, verdict);
  }

  /** @param {import("./window.js").Outgoing} order */
  isAcknowledged(order) {
    return order.end <= this.#outbox.acknowledged;
  }

  /**
   * Writes a delivery's start. It returns a promise if the kernel does not have that yet, as after every write to a TLS socket.
   * @param {number} n @returns {Promise<unknown> | undefined}
   */
  start(n) {
    this.#outbox.addUrgent(`"do":"start","n":${n}`);
    const written = new Promise((resolve) => {
      this.#onStartWritten = resolve;
    });
    this.#flush(this.#onStartWritten);
    return this.#socket.writableLength > 0 ? written : undefined;
  }

  /** Writes the queued orders now, and not at the end of the event loop's turn. */
  flush() {
    this.#flush();
  }

  /** Sends a ping, unless one is in flight. */
  ping() {
    if (this.lease.ping || !this.#isOpen) return;
    this.lease.ping = instant();
    this.#outbox.addUrgent('"do":"ping"');
    this.#flush();
  }

  /** @param {Buffer} head */
  #open(head) {
    if (this.isClosed) return;
    this.#isOpen = true;
    this.#socket.on("data", (chunk) => this.#receive(chunk));
    this.#socket.on("close", () => this.#break("the connection was closed"));
    this.ping();
    this.#receive(head);
  }

  #flushSoon() {
    if (this.#isFlushDue) return;
    this.#isFlushDue = true;
    setImmediate(() => {
      this.#isFlushDue = false;
      this.#flush();
    });
  }

  /** @param {(error?: Error) => void} [onWritten] */
  #flush(onWritten) {
    const frames = this.#isOpen ? this.#outbox.take().map(encodeMessage) : [];
    if (frames.length > 0) this.#socket.write(frames.length === 1 ? frames[0] : Buffer.concat(frames), onWritten);
  }

  /** @param {Buffer} chunk */
  #receive(chunk) {
    this.#silentTicks = 0;
    try {
      for (const message of this.#reader.read(chunk)) {
        const { opcode, data } = message;
        if (opcode === TEXT || opcode === BINARY) this.#inbox.read(message).forEach(this.#dispatch, this);
        if (opcode === PING) this.#socket.write(encodeMessage({ opcode: PONG, data }));
        if (opcode === CLOSE) this.#break(data.toString("utf8", NORMAL_CLOSURE.length) || "the connection was closed");
        if (this.isClosed) return;
      }
    } catch (cause) {
      this.#break(`a message is malformed: ${describe(cause)}`, cause);
    }
    this.#flushSoon();
  }

  /** @param {Notice} notice */
  #dispatch(notice) {
    const { event, n, status } = notice;
    if (event === "ack") this.#outbox.acknowledged = notice.bytes;
    if (event === "pong" || event === "promise") {
      this.lease.renew(notice);
      if (!hasPassed(this.lease.deadline, instant())) this.#overdueTicks = 0;
    }
    if (status === 503) this.#hasSeen503 = true;
    this.holds.get(n)?.onNotice(notice);
    const call = this.#calls.get(notice.work ?? n);
    if (event !== "done" || call?.n !== n) call?.onNotice?.(notice);
    else if (status < 400) this.#forget(call).resolve(notice);
    else this.#forget(call).reject(fromProblem({ ...notice.body, canceled: notice.canceled }));
  }

  #tick() {
    const now = instant();
    this.#lastTick = now.monotonic;
    const isOverdue = this.holds.size > 0 && hasPassed(this.lease.deadline, now);
    this.#overdueTicks = isOverdue ? this.#overdueTicks + 1 : 0;
    this.#silentTicks = this.lease.ping || !this.#isOpen ? this.#silentTicks + 1 : 0;
    this.#idleTicks = this.#calls.size === 0 ? this.#idleTicks + 1 : 0;
    if (isOverdue || now.monotonic >= this.lease.nextPing) this.ping();
    for (const holding of this.holds.values()) holding.look(now, this.#overdueTicks > RENEWAL_TICKS);
    for (const call of this.#calls.values()) {
      if (now.monotonic >= call.deadline) this.#expire(call);
    }
    if (this.#silentTicks > SILENT_TICKS_MAX) this.#break("timed out");
    const isUnneeded = this.#idleTicks > (this.isSpent || !this.#isOpen ? 0 : IDLE_TICKS_MAX);
    if (isUnneeded) this.#break("the stream is idle");
  }

  /**
   * Gives up a late call. After a block, it first lets a response through that has arrived.
   * @param {Call} call
   */
  #expire(call) {
    call.lateTicks++;
    if (call.lateTicks <= RENEWAL_TICKS) return;
    this.withdraw(call);
    this.#forget(call).reject(new Uncertain("no response from the agent: timed out"));
  }

  /** @param {Call} call */
  #forget(call) {
    this.#calls.delete(call.n);
    if (this.#calls.size === 0) this.#socket.unref();
    return call;
  }

  /** @param {string} reason @param {unknown} [cause] */
  #break(reason, cause) {
    this.#close(new Unavailable(`${this.#isOpen ? "no response from" : "connect to"} the agent: ${reason}`, { cause }));
  }

  /** @param {Error} error for the calls that were not sent */
  #close(error) {
    if (this.isClosed) return;
    if (this.#isOpen && this.#socket.writable) this.#socket.write(encodeMessage({ opcode: CLOSE, data: NORMAL_CLOSURE }));
    this.isClosed = true;
    this.#isOpen = false;
    clearInterval(this.#timer);
    this.#socket.destroy();
    this.#onStartWritten?.();
    for (const holding of this.holds.values()) holding.reportLoss(error.message);
    for (const call of this.#calls.values()) {
      this.#forget(call).reject(this.#outbox.remove(call.order) ? error : new Uncertain(error.message, { cause: error.cause }));
    }
  }
}
