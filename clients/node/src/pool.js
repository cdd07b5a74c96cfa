// Kept-alive connections to the agent, with or without TLS.
import http from "node:http";
import tls from "node:tls";

import { Refused, Unavailable, describe } from "./errors.js";

/** What the versions of OpenSSL report when the response to a handshake is plain text. */
const NOT_TLS = /wrong version number|packet length too long/;

/** @typedef {import("node:net").Socket} Socket */

/** A failed handshake that an operator must repair. Callers see it as Unavailable. */
export class TLSOutage extends Unavailable {
  name = "Unavailable";
}

export class Pool extends http.Agent {
  /** @param {number} keepAliveMsecs */
  constructor(keepAliveMsecs) {
    super({ keepAlive: true, keepAliveMsecs });
  }

  /**
   * Calls ready once a request on the socket may reach the agent.
   * @param {Socket} socket @param {() => void} ready
   */
  whenReady(socket, ready) {
    if (socket.connecting) socket.once("connect", ready);
    else ready();
  }

  /**
   * Returns the error for a socket that has failed before it was ready.
   * @param {Socket | null} socket @param {unknown} cause
   */
  connectError(socket, cause) {
    return new Unavailable(`connect to the agent: ${describe(cause)}`, { cause });
  }
}

/** Unlike https.Agent it resumes no sessions, so each connection is verified against the current roots. */
export class TLSPool extends Pool {
  defaultPort = 443;
  #roots;
  /** Whether any handshake has succeeded. The configuration was right then, so a later failure is an outage. */
  #hasConnected = false;

  /** @param {number} keepAliveMsecs @param {import("./roots.js").Roots} roots */
  constructor(keepAliveMsecs, roots) {
    super(keepAliveMsecs);
    this.#roots = roots;
  }

  /**
   * Is called by http.Agent for each new connection.
   * @param {tls.ConnectionOptions} options
   */
  createConnection({ host, port, servername }) {
    const socket = tls.connect({ host, port, servername, secureContext: this.#roots(), rejectUnauthorized: true });
    socket.setNoDelay(true);
    socket.once("secureConnect", () => {
      this.#hasConnected = true;
    });
    return socket;
  }

  /** @param {tls.TLSSocket} socket @param {() => void} ready */
  whenReady(socket, ready) {
    if (socket.authorized) ready();
    else socket.once("secureConnect", ready);
  }

  /** @param {tls.TLSSocket | null} socket @param {unknown} cause */
  connectError(socket, cause) {
    const Kind = this.#hasConnected ? TLSOutage : Refused;
    if (socket?.authorizationError) {
      const advice = "it must be valid for the URL's host, and cacert or LATCHKEY_AGENT_CACERT can name the file of its CA";
      return new Kind(`the agent's certificate is not trusted: ${describe(cause)}; ${advice}`, { cause });
    }
    if (NOT_TLS.test(describe(cause))) {
      return new Kind("the agent does not serve TLS: use http://, or start it with --listen-cert and --listen-key", { cause });
    }
    return super.connectError(socket, cause);
  }
}
