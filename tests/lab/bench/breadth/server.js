// An application, and a TCP echo server. The arguments are the address and their two ports.
//   /chunks/COUNT/BYTES  a page in chunks
//   /events/COUNT/MS     server-sent events
//   any other path       the length of the request's body
// A WebSocket gets each message back. All of them must have the length that the path ends with.
const crypto = require("node:crypto");
const http = require("node:http");
const net = require("node:net");

const [address, httpPort, echoPort] = process.argv.slice(2);
const WEBSOCKET_GUID = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"; // RFC 6455, section 1.3
const MASK_BYTES = 4;

function sendChunks(response, count, bytes) {
  response.writeHead(200, { "Content-Type": "text/html" });
  const chunk = Buffer.alloc(bytes, "x");
  for (let sent = 0; sent < count; sent += 1) response.write(chunk);
  response.end();
}

function sendEvents(response, count, intervalMs) {
  response.writeHead(200, { "Content-Type": "text/event-stream", "X-Accel-Buffering": "no" });
  let sent = 0;
  const timer = setInterval(() => {
    response.write(`data: ${"x".repeat(100)}\n\n`);
    sent += 1;
    if (sent === count) response.end();
  }, intervalMs);
  response.on("close", () => clearInterval(timer));
}

function sendLength(request, response) {
  let length = 0;
  request.on("data", (part) => {
    length += part.length;
  });
  request.on("end", () => response.end(`${length}`));
}

function binaryFrame(bytes) {
  const head = Buffer.from(bytes < 126 ? [0x82, bytes] : [0x82, 127, 0, 0, 0, 0, 0, 0, 0, 0]);
  if (bytes >= 126) head.writeBigUInt64BE(BigInt(bytes), 2);
  return Buffer.concat([head, Buffer.alloc(bytes)]);
}

const server = http.createServer({ keepAliveTimeout: 300_000 }, (request, response) => {
  const [, kind, first, second] = request.url.split("/");
  if (kind === "chunks") sendChunks(response, Number(first), Number(second));
  else if (kind === "events") sendEvents(response, Number(first), Number(second));
  else sendLength(request, response);
});

server.on("upgrade", (request, socket) => {
  const key = request.headers["sec-websocket-key"] + WEBSOCKET_GUID;
  const accept = crypto.createHash("sha1").update(key).digest("base64");
  const frame = binaryFrame(Number(request.url.split("/").at(-1)));
  let received = 0;
  socket.write("HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n");
  socket.write(`Sec-WebSocket-Accept: ${accept}\r\n\r\n`);
  socket.on("data", (part) => {
    received += part.length;
    for (; received >= frame.length + MASK_BYTES; received -= frame.length + MASK_BYTES) socket.write(frame);
  });
  socket.on("end", () => socket.end());
  socket.on("error", () => socket.destroy());
});

server.listen(Number(httpPort), address, 4096);
net
  .createServer({ noDelay: true }, (socket) => socket.on("error", () => socket.destroy()).pipe(socket))
  .listen(Number(echoPort), address, 4096);
