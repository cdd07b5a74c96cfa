// The client's side of WebSocket framing, by RFC 6455.
import { randomInt } from "node:crypto";

export const TEXT = 1;
export const BINARY = 2;
export const CLOSE = 8;
export const PING = 9;
export const PONG = 10;

const FINAL = 0x80;
const MASKED = 0x80;
const OPCODE_BITS = 0x0f;
/** A length byte with one of these values is followed by the length, in 16 or 64 bits. */
const LENGTH_16 = 126;
const LENGTH_64 = 127;

/** @typedef {{opcode: number, data: Buffer}} Message */

/** @param {Message} message */
export function encodeMessage({ opcode, data }) {
  const lengthBytes = data.length < LENGTH_16 ? 0 : data.length < 2 ** 16 ? 2 : 8;
  const mask = 2 + lengthBytes;
  const start = mask + 4;
  const frame = Buffer.allocUnsafe(start + data.length);
  frame[0] = FINAL | opcode;
  frame[1] = MASKED | (lengthBytes === 0 ? data.length : lengthBytes === 2 ? LENGTH_16 : LENGTH_64);
  if (lengthBytes === 2) frame.writeUInt16BE(data.length, 2);
  if (lengthBytes === 8) frame.writeBigUInt64BE(BigInt(data.length), 2);
  frame.writeUInt32BE(randomInt(2 ** 32), mask);
  for (let i = 0; i < data.length; i++) frame[start + i] = data[i] ^ frame[mask + (i & 3)];
  return frame;
}

/** Joins a server's bytes to messages. */
export class MessageReader {
  #input = Buffer.alloc(0);
  /** @type {Message[]} */
  #fragments = [];

  /**
   * Yields the messages that the chunk completes.
   * @param {Buffer} chunk @returns {Generator<Message>}
   */
  *read(chunk) {
    this.#input = this.#input.length === 0 ? chunk : Buffer.concat([this.#input, chunk]);
    for (let frame = this.#nextFrame(); frame; frame = this.#nextFrame()) {
      const isControl = frame.opcode >= CLOSE; // it may come between the fragments of a message
      if (isControl || (frame.isFinal && this.#fragments.length === 0)) {
        yield frame;
        continue;
      }
      this.#fragments.push(frame);
      if (!frame.isFinal) continue;
      const fragments = this.#fragments.splice(0);
      yield { opcode: fragments[0].opcode, data: Buffer.concat(fragments.map(({ data }) => data)) };
    }
  }

  #nextFrame() {
    const input = this.#input;
    if (input.length < 2) return undefined;
    if (input[1] & MASKED) throw new Error("a WebSocket frame of the server is masked");
    const start = input[1] === LENGTH_16 ? 4 : input[1] === LENGTH_64 ? 10 : 2;
    if (input.length < start) return undefined;
    const length = start === 2 ? input[1] : start === 4 ? input.readUInt16BE(2) : Number(input.readBigUInt64BE(2));
    if (input.length < start + length) return undefined;
    this.#input = input.subarray(start + length);
    return { isFinal: (input[0] & FINAL) !== 0, opcode: input[0] & OPCODE_BITS, data: input.subarray(start, start + length) };
  }
}
