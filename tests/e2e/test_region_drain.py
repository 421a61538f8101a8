"""A drained region keeps its log-ins until their time is over: two real regions, and servers that log people in."""

import asyncio
import threading
import time

import aiohttp
import pytest
from aiohttp import web

from tests.support.sandbox import running, until

pytestmark = [pytest.mark.e2e, pytest.mark.slow]
HOST = {"Host": "www.example.com"}


def shop(name: str) -> web.Application:
    """A server that keeps its log-ins in memory."""
    users: set[str] = set()

    async def page(request: web.Request) -> web.Response:
        if request.path == "/login":
            users.add(request.query["user"])
        known = request.cookies.get("user", request.query.get("user", "")) in users
        response = web.Response(
            text=name if known or request.path == "/health" else f"{name}: log in"
        )
        if request.path == "/login":
            response.set_cookie("user", request.query["user"])
        return response

    async def news(request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        async for message in socket:
            await socket.send_str(f"{name} {message.data}")
        return socket

    app = web.Application()
    app.add_routes([web.get("/news", news), web.get("/{path:.*}", page)])
    return app


@pytest.fixture
def shops(small):
    """Three servers in each of two regions."""
    loop = asyncio.new_event_loop()

    async def start() -> None:
        for region, ports in (
            ("eu-west", ("9001", "9002", "9003")),
            ("us-east", ("9011", "9012", "9013")),
        ):
            for port in ports:
                runner = web.AppRunner(shop(f"{region}/{port}"), shutdown_timeout=0.1)
                await runner.setup()
                await web.TCPSite(runner, "127.0.0.1", small.ports[port]).start()
                runners.append(runner)

    async def stop() -> None:
        for runner in runners:
            await runner.cleanup()

    runners: list[web.AppRunner] = []
    loop.run_until_complete(start())
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    yield
    asyncio.run_coroutine_threadsafe(stop(), loop).result(10)
    loop.call_soon_threadsafe(loop.stop)
    thread.join(10)
    loop.close()


async def drained(box, url: str) -> None:
    """Ada logs in, and eu-west is drained: first for long, then for 3 s."""
    async with aiohttp.ClientSession(
        headers=HOST, cookie_jar=aiohttp.CookieJar(unsafe=True)
    ) as ada:

        async def page(session: aiohttp.ClientSession = ada, path: str = "/") -> str:
            async with session.get(url + path) as response:
                return await response.text()

        async def stranger() -> str:
            async with aiohttp.ClientSession(headers=HOST) as session:
                return await page(session)

        async def strangers_get(region: str) -> None:
            async with asyncio.timeout(60):
                while not (await stranger()).startswith(region):
                    await asyncio.sleep(0.1)

        home = await page(path="/login?user=ada")
        assert home.startswith("eu-west/")
        news = await ada.ws_connect(f"{url}/news")
        done = await asyncio.to_thread(
            box.gslb, "drain", "eu-west", "--sessions-until", "10m", "--reason", "disks"
        )
        assert done.returncode == 0, done.stderr
        await strangers_get("us-east/")
        for _ in range(5):
            assert await page() == home
            assert (await stranger()).startswith("us-east/")
            await news.send_str("?")
            assert (await news.receive(30)).data == f"{home} ?"
            await asyncio.sleep(0.1)
        await asyncio.to_thread(
            until, lambda: box.status("9471")["drain"]["sessions_left"], 10, "she is counted"
        )
        node = f"http://127.0.0.1:{box.ports['9471']}"
        shown = " ".join(
            (await asyncio.to_thread(box.gslb, "status", "--node", node)).stdout.split()
        )
        assert "sessions in use in the last 2 minutes: 1; they leave within" in shown
        waiting = await asyncio.to_thread(box.gslb, "drain", "eu-west", "--wait", "100ms")
        assert waiting.returncode == 1
        assert "they leave within" in waiting.stderr, "the order is as it was"
        began = time.monotonic()
        done = await asyncio.to_thread(box.gslb, "drain", "eu-west", "--sessions-until", "3s")
        assert done.returncode == 0, done.stderr
        closed = await news.receive(30)
        assert (closed.type, closed.data) == (aiohttp.WSMsgType.CLOSE, 1012)
        assert time.monotonic() - began > 2
        assert (await page()).startswith("us-east/"), (
            "the session leaves together with its WebSocket"
        )
        news = await ada.ws_connect(f"{url}/news")
        await news.send_str("?")
        assert (await news.receive(30)).data.startswith("us-east/")
        await asyncio.to_thread(box.gslb, "undrain", "eu-west")
        await strangers_get("eu-west/")


def test_log_ins_stay_until_their_time_is_over(small, shops):
    for name in ("eu-west.yaml", "us-east.yaml"):
        small.file(name).update(
            "balancer/pools/web", algorithm="round_robin", sticky={"by": "cookie"}
        )
    with running(small.cluster(), "eu-west", "us-east"):
        for port in ("9471", "9472"):
            until(lambda port=port: small.status(port)["processes"], 20, "it runs")
        until(
            lambda: small.status("9471")["regions"]["us-east"]["state"] == "up",
            20,
            "eu-west sees us-east",
        )
        asyncio.run(drained(small, f"http://127.0.0.1:{small.ports['8101']}"))
