// `node server.js HOST SIZE PORT...`: each port is a server with a pool of SIZE database connections.
// `GET /400` holds one for 400 ms. As with node-postgres, others wait in order, even if their clients have left.
const http = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");

const [host, size, ...ports] = process.argv.slice(2);

for (const port of ports) {
  const waiting = [];
  let free = Number(size);
  const server = http.createServer(async (request, response) => {
    if (free > 0) free -= 1;
    else await new Promise((resolve) => waiting.push(resolve));
    await sleep(Number(request.url.slice(1)));
    if (waiting.length > 0) waiting.shift()();
    else free += 1;
    response.end("ok");
  });
  server.listen(Number(port), host);
}
