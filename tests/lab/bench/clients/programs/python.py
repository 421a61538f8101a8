"""Clients in Python, and those that Python starts: curl and the browsers.

python -m tests.lab.bench.clients.programs.python KIND LIMIT_S FILE, whose lines are "NAME UNIX_TIME". A client starts
at this time, and requests https://NAME/ every 3 s, unless one still runs. For each request a line "NAME REGION
UNIX_TIME" is printed, with "-" for the region if it has failed. A client that has moved to us-east ends after five
responses in a row from there, which saves CPU time. All clients trust the authority in $SSL_CERT_FILE.
"""

import asyncio
import contextlib
import math
import os
import socket
import subprocess
import sys
import time
import urllib.request
from collections.abc import AsyncIterator, Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import aiohttp
import dns.message
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.support.http.browser import Browser

PAUSE_S = 3.0
THERE = "us-east"
ENOUGH = 5
CURL = ("curl", "--silent", "--fail")
Clients = dict[str, float]  # by name, when they start
Fetch = Callable[[str], Awaitable[str]]
_PAGE = """<!doctype html><script type="module">
const wait = (seconds) => new Promise((done) => setTimeout(done, 1000 * seconds));
async function play(name, start) {
  await wait(start - Date.now() / 1000);
  for (let left = Infinity; left > 0; ) {
    let region = "";
    try {
      const reply = await fetch(`https://${name}/`, {signal: AbortSignal.timeout(1000 * LIMIT)});
      const text = await reply.text();
      region = reply.ok ? text.trim() : "";
    } catch {}
    fetch("/visit", {method: "POST", body: `${name} ${region || "-"} ${Date.now() / 1000}`});
    left = region == "us-east" ? left - 1 : 5;
    await wait(PAUSE - (Date.now() / 1000 - start) % PAUSE);
  }
}
for (const [name, start] of Object.entries(await (await fetch("/timetable")).json())) play(name, start);
</script>"""


def timetable() -> Clients:
    """FILE is a pipe: to open it says that this program is ready."""
    return {
        name: float(start)
        for name, start in map(str.split, Path(sys.argv[3]).read_text().splitlines())
    }


def say(name: str, region: str) -> None:
    print(name, region.strip() or "-", time.time(), flush=True)


async def play(fetch: Fetch, clients: Clients) -> None:
    """Runs all clients, until they have moved."""

    async def client(name: str, start: float) -> None:
        await asyncio.sleep(start - time.time())
        left = math.inf
        while left > 0:
            region = await fetch(name)
            left = left - 1 if region == THERE else ENOUGH
            say(name, region)
            await asyncio.sleep(PAUSE_S - (time.time() - start) % PAUSE_S)

    await asyncio.gather(*(client(name, start) for name, start in clients.items()))


async def others(clients: Clients, _: float) -> None:
    """Other users of the resolver, who ask for the names at the start of each second."""
    resolver = Path("/etc/resolv.conf").read_text().split()[1], 53
    questions = {
        dns.message.make_query(name, kind).to_wire(): name
        for name in clients
        for kind in ("A", "AAAA")
    }
    with socket.socket(type=socket.SOCK_DGRAM) as sock:  # nobody reads the answers
        while True:
            await asyncio.sleep(1 - (time.time() - 0.05) % 1)
            for question, name in questions.items():
                if clients[name] <= time.time():
                    sock.sendto(question, resolver)


async def curl(clients: Clients, limit_s: float) -> None:
    """A new process for each request. A shell for each client starts them: here, one start would wait for another."""
    loop = (
        "sh",
        "-c",
        'while read -r line; do echo "$("$@")"; done',
        "sh",
        *CURL,
        "--max-time",
        str(limit_s),
    )
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    shells = {
        name: await asyncio.create_subprocess_exec(*loop, f"https://{name}/", **pipes)
        for name in clients
    }

    async def fetch(name: str) -> str:
        shells[name].stdin.write(b"\n")
        return (await shells[name].stdout.readline()).decode().strip()

    await play(fetch, clients)


async def curl_kept(clients: Clients, limit_s: float) -> None:
    """One process for each client: it keeps its connection."""
    # What --write-out prints to stdout waits in a buffer for the next answer.
    pace = ("--rate", f"{60 / PAUSE_S:.0f}/m", "--write-out", "%{stderr}\n", "--no-buffer")

    async def client(name: str, start: float) -> None:
        await asyncio.sleep(start - time.time())
        command = (*CURL, "--max-time", str(limit_s), *pace, f"https://{name}/?[1-9999]")
        process = await asyncio.create_subprocess_exec(
            *command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
        )
        assert process.stdout is not None
        while line := await process.stdout.readline():
            say(name, line.decode())

    await asyncio.gather(*(client(name, start) for name, start in clients.items()))


async def urllib_new(clients: Clients, limit_s: float) -> None:
    """A new connection for each request, as by `urllib` and by `requests` without a session."""
    threads = ThreadPoolExecutor(len(clients))

    def get(name: str) -> str:
        with (
            contextlib.suppress(OSError),
            urllib.request.urlopen(f"https://{name}/", timeout=limit_s) as reply,
        ):
            return str(reply.read(), "utf-8")
        return ""

    await play(lambda name: asyncio.get_running_loop().run_in_executor(threads, get, name), clients)


async def aiohttp_session(clients: Clients, limit_s: float) -> None:
    """One session, which keeps its connections."""
    connector = aiohttp.TCPConnector(limit=0)  # its clients must not wait for each other
    async with aiohttp.ClientSession(
        connector=connector, timeout=aiohttp.ClientTimeout(limit_s)
    ) as session:

        async def fetch(name: str) -> str:
            with contextlib.suppress(aiohttp.ClientError, TimeoutError):
                async with session.get(f"https://{name}/", raise_for_status=True) as reply:
                    return await reply.text()
            return ""

        await play(fetch, clients)


@contextlib.asynccontextmanager
async def served_page(limit_s: float) -> AsyncIterator[str]:
    """Yields the URL of the page that plays a browser's clients, and prints the requests that it reports."""

    async def page(_: web.Request) -> web.Response:
        text = _PAGE.replace("LIMIT", str(limit_s)).replace("PAUSE", str(PAUSE_S))
        return web.Response(text=text, content_type="text/html")

    async def clients(_: web.Request) -> web.Response:
        return web.json_response(await asyncio.to_thread(timetable))

    async def visit(request: web.Request) -> web.Response:
        print(await request.text(), flush=True)
        return web.Response()

    application = web.Application()
    application.add_routes(
        [web.get("/", page), web.get("/timetable", clients), web.post("/visit", visit)]
    )
    async with TestServer(application) as server:
        yield str(server.make_url("/"))


def new_home(database: str) -> Path:
    """Makes this program's home folder, with an NSS database at this path that trusts the authority."""
    home = Path(sys.argv[3]).with_suffix(".home")
    (home / database).mkdir(parents=True)
    os.environ["HOME"] = str(home)
    authority = "-n", "test", "-t", "C,,", "-i", os.environ["SSL_CERT_FILE"]
    subprocess.run(["certutil", "-d", f"sql:{home / database}", "-A", *authority], check=True)
    return home


async def chromium(limit_s: float) -> None:
    home = new_home(".pki/nssdb")
    async with served_page(limit_s) as url, Browser(home / "browser") as browser:
        await browser.call("Log.disable")  # it would report each failed request
        await browser.open(url)
        await asyncio.Future()


async def firefox(limit_s: float) -> None:
    profile = new_home("profile") / "profile"
    async with served_page(limit_s) as url:
        process = await asyncio.create_subprocess_exec(
            "firefox-esr", "--headless", "--profile", profile, url, stdout=subprocess.DEVNULL
        )
        await process.wait()


BROWSERS = {"chromium": chromium, "firefox": firefox}
KINDS = {
    "others": others,
    "curl": curl,
    "curl-kept": curl_kept,
    "python": urllib_new,
    "aiohttp": aiohttp_session,
}

if __name__ == "__main__":
    kind, limit, _ = sys.argv[1:]
    asyncio.run(
        BROWSERS[kind](float(limit)) if kind in BROWSERS else KINDS[kind](timetable(), float(limit))
    )
