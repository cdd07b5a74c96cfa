// The certificates against which the agent's is verified.
import { X509Certificate } from "node:crypto";
import { existsSync, readFileSync } from "node:fs";
import { resolve } from "node:path";
import tls from "node:tls";

import { describe } from "./errors.js";

/** Where systems keep their roots. Node reads none of these by default. */
const SYSTEM_FILES = [
  "/etc/ssl/certs/ca-certificates.crt", // Debian, Ubuntu, Alpine, Arch
  "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", // Fedora, RHEL
  "/etc/ssl/ca-bundle.pem", // SUSE
  "/etc/ssl/cert.pem", // macOS, BSD
];
const PEM_START = "-----BEGIN";
const CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/** @typedef {{source: string, read: () => tls.SecureContext}} Roots They are read for each connection, so a new CA needs no restart. */

/**
 * All Agents share it, because parsing the system's roots blocks the event loop for tens of milliseconds.
 * @type {{text: string, context: tls.SecureContext} | undefined}
 */
let system;

/**
 * Returns the roots that the option or the environment selects. It throws if they are unusable.
 * No error quotes PEM content, which is long and may have a private key.
 * @param {string | Uint8Array | undefined} cacert a path, or the content of a file @returns {Roots}
 */
export function selectRoots(cacert) {
  if (cacert instanceof Uint8Array) return contentRoots(Buffer.from(cacert).toString());
  if (cacert && typeof cacert !== "string") {
    throw new TypeError("cacert must be the path of a PEM file, or its content as a string or Buffer");
  }
  if (cacert?.includes(PEM_START)) return contentRoots(cacert);
  const file = cacert || process.env.LATCHKEY_AGENT_CACERT?.trim();
  if (!file) return { source: "", read: systemRoots };
  if (file.includes(PEM_START)) throw new TypeError("LATCHKEY_AGENT_CACERT must be the path of a PEM file, not its content");
  try {
    return fileRoots(resolve(file));
  } catch (cause) {
    const source = cacert ? "cacert" : "LATCHKEY_AGENT_CACERT";
    throw new TypeError(`${source}: ${JSON.stringify(file)} must be a PEM file with certificates: ${describe(cause)}`, { cause });
  }
}

/** @param {string} text @returns {Roots} */
function contentRoots(text) {
  try {
    const context = parse(text);
    return { source: text, read: () => context };
  } catch (cause) {
    throw new TypeError(`cacert: the content must be PEM with certificates: ${describe(cause)}`, { cause });
  }
}

/** @param {string} path @returns {Roots} */
function fileRoots(path) {
  let text = readFileSync(path, "utf8");
  let context = parse(text);
  const read = () => {
    try {
      const current = readFileSync(path, "utf8");
      if (current !== text) context = parse(current);
      text = current;
    } catch {
      // The file may be in the middle of its replacement: keep the last content.
    }
    return context;
  };
  return { source: path, read };
}

/** @param {string} text */
function parse(text) {
  if (text.includes("\0")) throw new Error("not valid text: save it as UTF-8"); // as in UTF-16, whose blocks would be skipped
  const blocks = text.replace(/\r\n?/g, "\n").match(CERTIFICATE);
  if (!blocks) throw new Error("no certificate found");
  const ca = blocks.map((block) => new X509Certificate(block).toString()); // a context would ignore a damaged one
  return tls.createSecureContext({ ca });
}

function systemRoots() {
  const { SSL_CERT_FILE, NODE_EXTRA_CA_CERTS } = process.env;
  const installed = readOptional(SYSTEM_FILES.find(existsSync)) || tls.rootCertificates.join("\n");
  const text = installed + readOptional(SSL_CERT_FILE) + readOptional(NODE_EXTRA_CA_CERTS);
  if (system?.text !== text) {
    const context = tls.createSecureContext({ ca: text.match(CERTIFICATE) ?? [] });
    system = { text, context };
  }
  return system.context;
}

/** @param {string | undefined} path */
function readOptional(path) {
  try {
    return path ? readFileSync(path, "utf8") : "";
  } catch {
    return "";
  }
}
