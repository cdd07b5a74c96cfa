// Values as JSON, without the changes that JavaScript would make to them in silence.

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|\d[\d.eE+-]*/g;

/** The bytes that Go's JSON adds for each <, > and &. */
const ESCAPE_GROWTH = 5;
const OPAQUE_TYPES = [Promise, Map, Set, ArrayBuffer];

const UTF8 = new TextDecoder("utf-8", { fatal: true });
const ENCODING_BY_MARK = new Map([["fffe", "utf-16le"], ["feff", "utf-16be"]]);

/**
 * Returns the text of a payload without its byte order mark. It is UTF-8, or UTF-16 that begins with a mark.
 * @param {Buffer} data
 */
export function decodeText(data) {
  const encoding = ENCODING_BY_MARK.get(data.toString("hex", 0, 2));
  try {
    return (encoding ? new TextDecoder(encoding, { fatal: true }) : UTF8).decode(data);
  } catch (cause) {
    throw new SyntaxError("not valid text: save it as UTF-8", { cause });
  }
}

/**
 * Returns a copy, so that the caller may reuse its buffer.
 * @param {unknown} value
 */
export function encode(value) {
  if (value instanceof Uint8Array) return Buffer.from(value);
  const text = JSON.stringify(value, refuseOpaque);
  if (text === undefined) throw new TypeError(`a value of type ${typeof value} has no JSON`);
  return text;
}

/**
 * Returns the JSON of a value that the agent encodes again, or throws if that will be too large.
 * @param {string} subject @param {unknown} value @param {number} bytesMax
 */
export function encodeStored(subject, value, bytesMax) {
  const text = encode(value);
  if (typeof text !== "string") throw new TypeError(`a ${subject} is JSON, and cannot be bytes`);
  const size = Buffer.byteLength(text) + ESCAPE_GROWTH * (text.match(/[<>&]/g)?.length ?? 0);
  if (size > bytesMax) throw new RangeError(`the ${subject} has ${size} bytes as stored; the limit is ${bytesMax}`);
  return text;
}

/**
 * Throws for objects that JSON.stringify would turn into {}, such as a promise that was not awaited, and for
 * numbers that it would turn into null.
 * @param {string} key @param {unknown} value
 */
function refuseOpaque(key, value) {
  const type = typeof value === "object" && OPAQUE_TYPES.find((opaque) => value instanceof opaque);
  const subject = () => (key ? `field ${JSON.stringify(key)}` : "the value");
  if (type) throw new TypeError(`${subject()} is of type ${type.name}, which has no JSON`);
  if (typeof value === "number" && !Number.isFinite(value)) throw new TypeError(`${subject()} is ${value}, which has no JSON`);
  return value;
}

/**
 * Returns the integers in a JSON text that a number would change, such as a 64-bit id from Go or Python.
 * @param {string} text
 */
export function findRounded(text) {
  return (/\d{16}/.test(text) && text.match(STRING_OR_NUMBER)?.filter(isRounded)) || [];
}

/**
 * Returns the one of those integers that a parsed value has, if any.
 * @param {unknown} value @param {string[]} rounded from findRounded, for the text that has the value among others
 */
export function findRoundedIn(value, rounded) {
  if (value === undefined || rounded.length === 0) return undefined;
  const text = JSON.stringify(value);
  return rounded.find((integer) => text.includes(JSON.stringify(Number(integer))));
}

/** @param {string} subject @param {string} integer */
export function roundingError(subject, integer) {
  return new RangeError(`${subject} has the integer ${integer}, which JavaScript would round: set it as a string`);
}

/** @param {string} token */
function isRounded(token) {
  return /^\d+$/.test(token) && String(Number(token)) !== token;
}
