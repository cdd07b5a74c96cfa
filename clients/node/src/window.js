// Orders and notices as messages: the pieces of large frames, and the window. See docs/internals/stream.md.
import { BINARY, TEXT } from "./websocket.js";

const PIECE_BYTES = 16 << 10;
const ACK_BYTES = 16 << 10;
const WINDOW_BYTES = 64 << 10;

/**
 * @typedef {import("./websocket.js").Message} Message
 * @typedef {{text: string, unsentPieces?: Buffer, end: number}} Outgoing An order. Once sent, it ends at that count of bytes.
 *
 * @typedef {object} Notice
 * @property {string} event @property {number} n @property {string} source The JSON that it was read from, with other notices.
 * @property {number} status @property {any} body @property {string} cause @property {string} position @property {string} receipt
 * @property {number} token @property {import("./item.js").ItemFields} item @property {number} bytes
 * @property {number} [size] @property {number} [work] @property {number} [valid] @property {number} [ends] @property {boolean} [canceled]
 * @property {boolean} [broken] @property {{index: number, parties: number, members: string[]}} arrival
 */

/** Sends orders first in, first out, as far as the window allows. */
export class Outbox {
  /** The bytes that the agent has acknowledged. */
  acknowledged = 0;
  #sent = 0;
  /** @type {Set<Outgoing>} */
  #waiting = new Set();
  /** @type {string[]} */
  #urgent = [];

  /** @param {number} n @param {string} members @returns {Outgoing} */
  add(n, members) {
    const text = `{"n":${n},${members}}`;
    const pieces = Buffer.byteLength(text) > PIECE_BYTES ? Buffer.from(text) : undefined;
    const order = { text: pieces ? `{"n":${n},"size":${pieces.length}}` : text, unsentPieces: pieces, end: Infinity };
    this.#waiting.add(order);
    return order;
  }

  /**
   * Adds an order that the window does not hold back.
   * @param {string} members
   */
  addUrgent(members) {
    this.#urgent.push(`{${members}}`);
  }

  /**
   * Drops an order unless it was sent, and reports whether it has. The agent ignores stray pieces.
   * @param {Outgoing} order
   */
  remove(order) {
    return this.#waiting.delete(order);
  }

  /** Returns the messages that can be sent now. */
  take() {
    const messages = [];
    for (let message = this.#next(); message; message = this.#next()) {
      this.#sent += message.data.length;
      messages.push(message);
    }
    return messages;
  }

  /** @returns {Message | undefined} */
  #next() {
    const frames = this.#urgent.splice(0);
    let end = frames.reduce((sum, frame) => sum + frame.length + 1, this.#sent + 1);
    for (const order of this.#waiting) {
      if (end - this.acknowledged > WINDOW_BYTES) break;
      if (order.unsentPieces?.length) {
        if (frames.length > 0) break;
        const data = order.unsentPieces.subarray(0, PIECE_BYTES);
        order.unsentPieces = order.unsentPieces.subarray(PIECE_BYTES);
        return { opcode: BINARY, data };
      }
      frames.push(order.text);
      end += Buffer.byteLength(order.text) + 1; // with its comma or bracket
      order.end = end;
      this.#waiting.delete(order);
    }
    return frames.length > 0 ? { opcode: TEXT, data: Buffer.from(`[${frames.join()}]`) } : undefined;
  }
}

/** Decodes the agent's messages, and acknowledges them. */
export class Inbox {
  #outbox;
  #received = 0;
  #acknowledged = 0;
  /** @type {Buffer[]} */
  #pieces = [];

  /** @param {Outbox} outbox */
  constructor(outbox) {
    this.#outbox = outbox;
  }

  /** @param {Message} message @returns {Notice[]} */
  read({ opcode, data }) {
    this.#received += data.length;
    if (this.#received - this.#acknowledged >= ACK_BYTES) {
      this.#acknowledged = this.#received;
      this.#outbox.addUrgent(`"do":"ack","bytes":${this.#received}`);
    }
    if (opcode === BINARY) {
      this.#pieces.push(data);
      return [];
    }
    const source = data.toString();
    const notices = JSON.parse(source);
    for (const notice of notices) {
      notice.source = notice.size ? Buffer.concat(this.#pieces.splice(0)).subarray(-notice.size).toString() : source;
      if (notice.size) Object.assign(notice, JSON.parse(notice.source));
    }
    return notices;
  }
}
