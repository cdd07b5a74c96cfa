// Connecting to the agent, up to the end of the WebSocket handshake.
import { createHash, randomBytes } from "node:crypto";
import http from "node:http";
import net from "node:net";
import { hostname } from "node:os";
import tls from "node:tls";

import { Refused, TLSOutage, Unavailable, describe, fromProblem } from "./errors.js";
import { selectRoots } from "./roots.js";

/** From RFC 6455. */
const ACCEPT_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/** What the versions of OpenSSL report when the response to a handshake is plain text. */
const NOT_TLS = /wrong version number|packet length too long/;
const REFUSAL_MAX = 1 << 16;
const PROXY_ADVICE = "a proxy must forward WebSocket; nginx needs: " +
  'proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection "upgrade";';

export class Dialer {
  /** The agent's URL, in one spelling. */
  location;
  /** Is the same for all dialers whose streams are interchangeable. */
  identity;
  #address;
  #host = "localhost";
  #path = "/v1/stream";
  #token;
  #roots;
  /** Whether any TLS handshake has succeeded. The configuration was right then, so a later failure is an outage. */
  #hasConnected = false;

  /** @param {string} url @param {string} token @param {string | Uint8Array | undefined} cacert */
  constructor(url, token, cacert) {
    if (!/^[!-~]*$/.test(token)) throw new TypeError("the agent's token must have only printable ASCII characters, and no spaces");
    const secure = /^https:\/\//i.test(url);
    if (cacert && !secure) throw new TypeError(`cacert is set, so the agent's URL ${JSON.stringify(url)} must be https://HOST:PORT`);
    this.#token = token;
    this.#roots = secure ? selectRoots(cacert) : undefined;
    if (/^unix:\/\/./.test(url)) {
      this.#address = { path: url.slice("unix://".length) };
      this.location = url;
    } else {
      const parsed = new URL(url.includes("://") ? url : `http://${url}`);
      if (parsed.protocol !== "http:" && !secure) {
        throw new TypeError(`the agent's URL ${JSON.stringify(url)} must be http://HOST:PORT, https://HOST:PORT or unix://PATH`);
      }
      this.#address = { host: parsed.hostname.replace(/^\[|\]$/g, ""), port: Number(parsed.port || (secure ? 443 : 80)) };
      this.#host = parsed.host;
      this.#path = parsed.pathname.replace(/\/$/, "") + this.#path;
      this.location = parsed.origin + this.#path;
    }
    this.identity = JSON.stringify([this.location, token, this.#roots?.source]);
  }

  /** Starts a connection. It resumes no TLS session, so each one is verified against the current roots. */
  connect() {
    if (!this.#roots) return net.connect(/** @type {net.NetConnectOpts} */ (this.#address)).setNoDelay(true);
    const { host = "", port } = this.#address;
    const servername = net.isIP(host) ? undefined : host;
    const socket = tls.connect({ host, port, servername, secureContext: this.#roots.read(), rejectUnauthorized: true });
    socket.once("secureConnect", () => {
      this.#hasConnected = true;
    });
    return socket.setNoDelay(true);
  }

  /**
   * Makes the handshake, and returns the bytes that have arrived after the response.
   * @param {net.Socket} socket @param {string | undefined} ttl of the stream's holds @returns {Promise<Buffer>}
   */
  upgrade(socket, ttl) {
    const path = ttl === undefined ? this.#path : `${this.#path}?ttl=${ttl}`;
    const key = randomBytes(16).toString("base64");
    const accept = createHash("sha1").update(key + ACCEPT_SUFFIX).digest("base64");
    const headers = {
      "Host": this.#host, "Connection": "Upgrade", "Upgrade": "websocket", "Sec-WebSocket-Version": "13", "Sec-WebSocket-Key": key,
      "Latchkey-Caller": `${encodeURIComponent(hostname())}/${process.pid}`,
      ...(this.#token && { Authorization: `Bearer ${this.#token}` }),
    };
    return new Promise((resolve, reject) => {
      const request = http.get({ path, headers, createConnection: () => socket });
      const fail = (/** @type {Error} */ cause) => reject(this.#connectError(socket, cause));
      request.on("error", fail);
      request.on("response", (response) => refusal(response).then(reject, fail));
      request.on("upgrade", (response, _, head) => {
        if (response.headers["sec-websocket-accept"] === accept) resolve(head);
        else reject(new Refused(`the response has a wrong Sec-WebSocket-Accept; ${PROXY_ADVICE}`));
      });
    });
  }

  /** @param {net.Socket} socket @param {Error} cause */
  #connectError(socket, cause) {
    const Kind = this.#hasConnected ? TLSOutage : Refused;
    if (socket instanceof tls.TLSSocket && socket.authorizationError) {
      const advice = "it must be valid for the URL's host, and cacert or LATCHKEY_AGENT_CACERT can name the file of its CA";
      return new Kind(`the agent's certificate is not trusted: ${describe(cause)}; ${advice}`, { cause });
    }
    if (NOT_TLS.test(describe(cause))) {
      return new Kind("the agent does not serve TLS: use http://, or start it with --listen-cert and --listen-key", { cause });
    }
    return new Unavailable(`connect to the agent: ${describe(cause)}`, { cause });
  }
}

/**
 * Returns the error for a response that opens no stream. It is never Uncertain.
 * @param {http.IncomingMessage} response
 */
async function refusal(response) {
  let body = "";
  for await (const chunk of response.setEncoding("utf8")) {
    body += chunk;
    if (body.length > REFUSAL_MAX) break;
  }
  const status = response.statusCode ?? 0;
  if (response.headers["content-type"] === "application/problem+json") {
    const problem = JSON.parse(body);
    if (problem.type !== "urn:latchkey:not-found") return status >= 500 ? new Unavailable(problem.detail) : fromProblem(problem);
    return new Refused("the agent has no stream, so it is older than this client, or the path of its URL is wrong; upgrade agents first");
  }
  if (body.includes("HTTP request to an HTTPS server")) return new Refused("the agent is an HTTPS server; use a URL with https://");
  const detail = `status ${status} is not from the agent: ${JSON.stringify(body.slice(0, 200))}`;
  const isOutage = status === 429 || (status >= 500 && status !== 501 && status !== 505);
  return isOutage ? new Unavailable(detail) : new Refused(`${detail}; ${PROXY_ADVICE}`);
}
