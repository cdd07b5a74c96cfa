// A server that accepts the stream, for tests that need no agent.
import { createHash } from "node:crypto";
import { createServer } from "node:http";

/** Calls onStream with the socket of each stream, which is corked behind the handshake's response. */
export function fakeAgent(onStream) {
  return createServer().on("upgrade", (request, socket) => {
    const key = `${request.headers["sec-websocket-key"]}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`;
    const accept = createHash("sha1").update(key).digest("base64");
    socket.unref().resume().on("error", () => {});
    socket.cork();
    socket.write(`HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: ${accept}\r\n\r\n`);
    onStream(socket, request);
    socket.uncork();
  });
}
