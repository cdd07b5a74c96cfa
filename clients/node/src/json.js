// Values as JSON, without the changes that JavaScript would make to them in silence.

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|\d[\d.eE+-]*/g;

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
 * Throws for objects that JSON.stringify would turn into {}, such as a promise that was not awaited, and for
 * numbers that it would turn into null.
 * @param {string} key @param {unknown} value
 */
function refuseOpaque(key, value) {
  const type = typeof value === "object" && [Promise, Map, Set, ArrayBuffer].find((opaque) => value instanceof opaque);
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

/** @param {string} token */
function isRounded(token) {
  return /^\d+$/.test(token) && String(Number(token)) !== token;
}
