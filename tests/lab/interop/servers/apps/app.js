// `node app.js PORT`: see app.py.
const fs = require("node:fs");
const http = require("node:http");
const { text } = require("node:stream/consumers");
const { setTimeout: sleep } = require("node:timers/promises");

const PAGE = "x".repeat(100000);

const server = http.createServer(async (request, response) => {
  const body = await text(request).catch(() => "");
  if (body) fs.appendFileSync(process.env.WRITES, `${body}\n`);
  const workMs = Number(request.url.split("ms=")[1] ?? 0);
  if (workMs > 1000) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, workMs);
  else await sleep(workMs);
  response.end(request.url === "/" ? PAGE : "ok");
});
setTimeout(() => server.listen(Number(process.argv[2]), "127.0.0.1"), 2000);
process.on("SIGTERM", () => server.close(() => process.exit()));
