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
    socket.write("HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n");
    socket.write(`Sec-WebSocket-Accept: ${accept}\r\n\r\n`);
    onStream(socket, request);
    socket.uncork();
  });
}

/** Sends the notices that reply returns for each order. */
export function speak(socket, reply) {
  let input = Buffer.alloc(0);
  socket.on("data", (chunk) => {
    input = Buffer.concat([input, chunk]);
    for (let frame = readClientFrame(input); frame; frame = readClientFrame(input)) {
      input = input.subarray(frame.size);
      if (frame.opcode === 1) socket.write(serverFrame(1, JSON.stringify(JSON.parse(frame.data).flatMap(reply))));
    }
  });
}

export function serverFrame(opcode, content, isFinal = true) {
  const data = Buffer.from(content);
  const header = Buffer.alloc(data.length < 126 ? 2 : data.length < 65_536 ? 4 : 10);
  header[0] = isFinal ? 128 + opcode : opcode;
  header[1] = { 2: data.length, 4: 126, 10: 127 }[header.length];
  if (header.length > 2) header.writeUIntBE(data.length, header.length === 4 ? 2 : 6, header.length === 4 ? 2 : 4);
  return Buffer.concat([header, data]);
}

/** Returns the first frame of the input, if that is whole. */
export function readClientFrame(input) {
  const mask = { 254: 4, 255: 10 }[input[1]] ?? 2;
  const start = mask + 4;
  if (input.length < start) return undefined;
  const length = mask === 2 ? input[1] - 128 : mask === 4 ? input.readUInt16BE(2) : input.readUInt32BE(6);
  if (input.length < start + length) return undefined;
  const data = Buffer.from(input.subarray(start, start + length).map((byte, i) => byte ^ input[mask + (i % 4)]));
  return { opcode: input[0] - 128, data, size: start + length };
}
