// Sends JSON with Node's own fetch. The arguments are the URL, the number of clients and the requests of each.
const [url, clients, requests] = process.argv.slice(2);

async function client() {
  for (let id = 0; id < Number(requests); id += 1) {
    const body = JSON.stringify({ id, note: "x".repeat(id % 500) });
    const response = await fetch(url, { method: "POST", headers: { "Content-Type": "application/json" }, body });
    const text = await response.text();
    if (text !== `${body.length}`) throw new Error(`wrong response: ${response.status} ${text}`);
  }
}

Promise.all(Array.from({ length: Number(clients) }, client));
