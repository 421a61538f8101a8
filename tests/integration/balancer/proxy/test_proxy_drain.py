"""A region that drains: its sticky sessions stay until their time is over, then they and all tunnels leave."""

import asyncio
import contextlib
import itertools
import random
from dataclasses import dataclass, replace
from types import SimpleNamespace

import aiohttp
import pytest
from aiohttp import web

from gslb.balancer.proxy import tunnel
from gslb.balancer.proxy.tunnel import Tunnel
from gslb.balancer.sessions.session import session_unit
from gslb.http.socket_reader import SocketReader
from gslb.http.sweeper import SweepSchedule
from gslb.http.websocket import CLOSE
from gslb.model import RegionStatus, State, Status, Sticky, World
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import one_response, parsed, pool_of, read_head, talk
from tests.support.proxy.region_failover_plans import BOTH_UP, GET, region_plan

pytestmark = pytest.mark.quick_clock

KEPT = GET.replace(b"Connection: close\r\n", b"")
SIZES = (0, 1, 124, 125, 126, 127, 128, 1000, 65_535, 65_536, 200_000)


def drain(session_share=1.0, **more):
    return Status(draining=True, session_share=session_share, **{"regions": BOTH_UP, **more})


def logged_in(reply):
    """A request of the session that begins with this reply."""
    cookie = reply.headers["Set-Cookie"].partition(";")[0].encode()
    return KEPT.replace(b"\r\n\r\n", b"\r\nCookie: " + cookie + b"\r\n\r\n")


@pytest.fixture
async def sticky(start, backend):
    """Two regions with sticky sessions; gives the first one and its server."""
    there = await backend(reply=b"HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nus-east!")
    other = await start(region_plan("us-east", [there], {"eu-west": 1}))
    own = [await backend(), await backend()]
    pool = replace(pool_of(own), sticky=Sticky())
    return await start(region_plan("eu-west", own, {"us-east": other.port}, pool=pool)), own


# Sessions


async def test_a_session_stays_with_its_connection_and_others_go_elsewhere(sticky):
    here, _ = sticky
    session = logged_in(parsed(await talk(here.port, GET)))
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    here.proxy.swap(World(here.plan, drain()))
    for _ in range(3):
        writer.write(session)
        status, fields, body = await one_response(reader)
        assert (status, fields.get("connection"), body) == (200, None, b"ok")
        await asyncio.sleep(0.3)  # the sweep closes idle connections of others
    new_reader, new_writer = await asyncio.open_connection("127.0.0.1", here.port)
    new_writer.write(KEPT)
    status, fields, body = await one_response(new_reader)
    assert (status, fields["connection"], body) == (200, "close", b"us-east!")
    here.proxy.swap(World(here.plan, drain(0.0)))
    writer.write(session)
    status, fields, body = await one_response(reader)
    assert (status, fields["connection"], body) == (200, "close", b"us-east!")
    for open_writer in (writer, new_writer):
        open_writer.close()


async def test_a_session_whose_server_is_down_leaves(sticky):
    here, own = sticky
    session = logged_in(parsed(await talk(here.port, GET))).replace(
        b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n"
    )
    home = next(f"web/web-{index}" for index, server in enumerate(own, 1) if server.heads)
    here.proxy.swap(World(here.plan, drain(servers={home: State.DOWN})))
    assert parsed(await talk(here.port, session)).whole == b"us-east!"


# WebSockets


@pytest.fixture
async def websockets(start):
    """A region with an aiohttp server that sends messages of all sizes, each of one letter."""
    codes = []

    async def send(request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        chance = random.Random(request.query["seed"])
        reading = asyncio.create_task(socket.receive())
        with contextlib.suppress(ConnectionError):  # it is closing
            while not reading.done():
                await socket.send_bytes(
                    chance.choice((b"a", b"\x88", b"\x00")) * chance.choice(SIZES)
                )
                await asyncio.sleep(
                    float(request.query.get("pause_s", chance.choice((0, 0.01, 0.05))))
                )
        codes.append((await reading).data)
        return socket

    app = web.Application()
    app.router.add_get("/ws", send)
    runner = web.AppRunner(app, shutdown_timeout=0.1)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    port = runner.addresses[0][1]
    here = await start(region_plan("eu-west", [port], {"us-east": port}), Status(regions=BOTH_UP))
    yield here, codes
    await runner.cleanup()


async def read_all(socket) -> int | None:
    """Reads whole messages until the close frame; returns its code."""
    while (message := await socket.receive(60)).type is aiohttp.WSMsgType.BINARY:
        assert len(message.data) in SIZES
        assert message.data == message.data[:1] * len(message.data)
    assert message.type is aiohttp.WSMsgType.CLOSE, message
    return message.data


async def test_websockets_leave_with_their_sessions_between_two_frames(websockets):
    here, codes = websockets
    async with aiohttp.ClientSession() as client:
        url = f"http://127.0.0.1:{here.port}/ws?seed="
        sockets = [await client.ws_connect(f"{url}{seed}", max_msg_size=0) for seed in range(20)]
        reading = [asyncio.create_task(read_all(socket)) for socket in sockets]
        here.proxy.swap(World(here.plan, drain()))
        await asyncio.sleep(0.6)
        assert not any(task.done() for task in reading), "they stay with their sessions"
        units = sorted(connection.handler.session_unit() for connection in here.proxy.connections)
        here.proxy.swap(World(here.plan, drain(units[10])))
        await until(lambda: sum(task.done() for task in reading) == 10)
        here.proxy.swap(World(here.plan, drain(0.0)))
        assert await asyncio.gather(*reading) == [1012] * 20
        await until(lambda: not here.proxy.connections)
        await until(lambda: len(codes) == 20)
    assert set(codes) == {1000}, "servers see the clients' answers"


@pytest.mark.slow
@pytest.mark.parametrize("grace_s", [8.0, 3600.0])
async def test_websockets_leave_evenly_before_their_node_stops(websockets, grace_s, monkeypatch):
    """Also in the only region: their clients connect to its next process. An old worker doesn't stay for them."""
    monkeypatch.setattr(tunnel, "WEBSOCKETS_LEAVE_S", 8.0)
    here, _ = websockets
    alone = region_plan("eu-west", [next(iter(here.plan.balancer.pools["web"].servers)).port], {})
    here.proxy.swap(World(replace(alone, generation=2), Status()))
    async with aiohttp.ClientSession() as client:
        url = f"http://127.0.0.1:{here.port}/ws?pause_s=1&seed="
        sockets = [await client.ws_connect(f"{url}{seed}", max_msg_size=0) for seed in range(20)]
        reading = [asyncio.create_task(read_all(socket)) for socket in sockets]
        here.proxy.drain(grace_s)
        ended = []
        while len(ended) < 20:
            await asyncio.sleep(0.1)
            ended += [asyncio.get_running_loop().time()] * (
                sum(task.done() for task in reading) - len(ended)
            )
        assert await asyncio.gather(*reading) == [1012] * 20
    assert ended[-1] - ended[0] > 1, "not all at once"


async def test_nothing_ends_while_no_other_region_is_up(websockets):
    here, _ = websockets
    nobody = {name: RegionStatus(State.DOWN) for name in BOTH_UP}
    async with aiohttp.ClientSession() as client:
        socket = await client.ws_connect(f"http://127.0.0.1:{here.port}/ws?seed=1", max_msg_size=0)
        reading = asyncio.create_task(read_all(socket))
        here.proxy.swap(World(here.plan, drain(0.0, regions=nobody)))
        await asyncio.sleep(0.6)
        assert not reading.done()
        here.proxy.swap(World(here.plan, drain(0.0)))
        assert await reading == 1012


async def test_a_websocket_that_ignores_its_close_frame_is_aborted(start, backend):
    upgrade = b"Connection: Upgrade\r\nUpgrade: websocket"
    own = await backend(reply=b"HTTP/1.1 101 Switching Protocols\r\n%b\r\n\r\n" % upgrade)
    here = await start(region_plan("eu-west", [own], {"us-east": 1}), Status(regions=BOTH_UP))
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    writer.write(GET.replace(b"Connection: close", upgrade))
    assert (await one_response(reader))[0] == 101
    here.proxy.swap(World(here.plan, drain(0.0)))
    assert await asyncio.wait_for(reader.read(), 600) == CLOSE
    await until(lambda: not own.writers and not here.proxy.connections)
    writer.close()


@dataclass(eq=False)
class TunnelOwner:
    runtime: object
    transport: object
    deadline: float = 0.0


class Pipe:
    """A transport that keeps what is written."""

    def __init__(self):
        self.written = b""

    def write(self, data):
        self.written += data

    def set_protocol(self, protocol):
        self.protocol = protocol

    def get_extra_info(self, name):
        return None


FRAMES = [
    b"\x81\x00",
    b"\x82\x03abc",
    b"\x82\x7e\x00\x7e" + b"\x88" * 126,
    b"\x01\x7d" + b"\x02" * 125,
    b"\x80\x7f" + (200).to_bytes(8) + b"\x7e" * 200,
    b"\x89\x01\x88",
]


@pytest.mark.parametrize("size", [1, 2, 3, 4, 5, 7, 9, 11, 64, 127, 128, 129, 500])
def test_the_close_frame_is_between_two_frames_however_the_stream_is_cut(size):
    stream = b"".join(FRAMES)
    ends = {0, *itertools.accumulate(map(len, FRAMES))}
    runtime = SimpleNamespace(tunnel_deadline=1.0, sent=0, received=0, is_congested=False)
    runtime.sweep_schedule = SweepSchedule()
    for told_at in range(0, len(stream) + size, size):
        client = Pipe()
        server = Pipe()
        owner = TunnelOwner(runtime, client)
        tunnel = Tunnel(owner, SocketReader(client), SocketReader(server), b"", websocket=True)
        for at in range(0, len(stream), size):
            if at == told_at:
                tunnel.leave()
            server.protocol.data_received(stream[at : at + size])
        if told_at >= len(stream):
            tunnel.leave()
        end = min(end for end in ends if end >= min(told_at, len(stream)))
        assert client.written == stream[:end] + CLOSE, (size, told_at)


# Other tunnels


async def test_other_tunnels_stay_until_the_end(start, backend):
    async def echo(origin, reader, writer):
        await read_head(reader)
        writer.write(
            b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: chat\r\n\r\n"
        )
        while data := await reader.read(100):
            writer.write(data)

    own = await backend(echo)
    plan = region_plan("eu-west", [own], {"us-east": own.port}, upgrades=("chat",))
    here = await start(plan, Status(regions=BOTH_UP))
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    writer.write(GET.replace(b"Connection: close", b"Connection: Upgrade\r\nUpgrade: chat"))
    assert (await one_response(reader))[0] == 101
    here.proxy.swap(World(here.plan, drain(0.05)))
    await asyncio.sleep(0.6)
    writer.write(b"\x81\x7f")  # it only looks like a frame
    assert await reader.readexactly(2) == b"\x81\x7f"
    here.proxy.swap(World(here.plan, drain(0.0)))
    assert await asyncio.wait_for(reader.read(), 60) == b""
    await until(lambda: not here.proxy.connections)
    writer.close()


def test_session_unit_hash_is_evenly_distributed():
    units = [session_unit(bytes([number])) for number in range(200)]
    assert 80 < sum(unit < 0.5 for unit in units) < 120
