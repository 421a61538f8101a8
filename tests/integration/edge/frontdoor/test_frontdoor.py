"""The front door over real sockets, with curl and raw bytes as the clients."""

import asyncio
import contextlib
import json
import re
import socket
import subprocess
import threading
import time
from dataclasses import replace
from urllib.parse import urlsplit

import pytest
import uvloop
from hypothesis import given, settings
from hypothesis import strategies as st

from gslb.balancer.sessions.session import Session, moved, seal
from gslb.edge.frontdoor.frontdoor import FrontDoor
from gslb.http.listeners import redirect_server
from gslb.model import (
    Balancer,
    Forwarding,
    Location,
    Plan,
    Region,
    RegionStatus,
    RequestLogRule,
    Service,
    SessionCookie,
    State,
    Status,
    World,
)
from gslb.steering.geo.locate import Locator
from gslb.steering.policy import POLICIES
from tests.support.clusters.sandbox import until
from tests.support.measuring.counters import local_counters

EU = Region("eu", Location(53.34, -6.26, "IE"), ("192.0.2.10",), (), "http://eu.example.net:8101")
US = Region("us", Location(39.0, -77.5, "US"), ("192.0.2.20",), (), "https://us.example.net/")
LOOP = Region("loop", Location(0.0, 0.0), ("192.0.2.30",), (), "http://loop.example.com")
LONDON = Location(51.5, -0.1, "GB", "EU")
NEW_YORK = Location(40.7, -74.0, "US", "NA")
AUTHORITIES = {"eu.example.net:8101", "us.example.net"}


class Geography:
    """81.0.0.0/8 is London, 12.0.0.0/8 New York, 127.0.0.0/8 London too."""

    def lookup(self, address: int, family: int):
        place = {81: LONDON, 127: LONDON, 12: NEW_YORK}.get(address >> 24) if family == 4 else None
        return place, 8


def plan(trusted=(), **settings) -> Plan:
    services = (
        Service("www.example.com", (EU, US), (POLICIES.get("nearest")(),)),
        Service("loop.example.com", (LOOP,), (POLICIES.get("failover")(),)),
        Service("turns.example.com", (EU, US), (POLICIES.get("weighted")(by="answer"),)),
    )
    regions = {region.name: region for region in (EU, US, LOOP)}
    return Plan(
        "test",
        1,
        regions,
        {service.name: service for service in services},
        {},
        forwarding=Forwarding(balancer=Balancer("", (), {}, trusted_proxies=trusted, **settings)),
    )


class Running:
    """A front door on a uvloop in a thread of its own."""

    def __init__(self, world: World, clock=time.monotonic) -> None:
        self.world = world
        self.clock = clock
        self.counters = local_counters(world.plan)
        self.errors: list[dict] = []
        self._ready = threading.Event()
        self._thread = threading.Thread(target=lambda: uvloop.run(self._main()), daemon=True)
        self._thread.start()
        assert self._ready.wait(60)

    async def _main(self) -> None:
        self.loop = asyncio.get_running_loop()
        self.loop.set_exception_handler(lambda _, context: self.errors.append(context))
        self.door = FrontDoor(self.world, self.locator(self.world), self.counters, clock=self.clock)
        server = await self.loop.create_server(self.door.protocol, "127.0.0.1", 0)
        # small, so that a slow client fills them soon
        for option in (socket.SO_RCVBUF, socket.SO_SNDBUF):
            server.sockets[0].setsockopt(socket.SOL_SOCKET, option, 1 << 17)
        self.address = server.sockets[0].getsockname()
        self.url = "http://{}:{}".format(*self.address)
        self._stop = asyncio.Event()
        self._ready.set()
        await self._stop.wait()
        server.close()
        self.door.close()
        await asyncio.sleep(0)

    @staticmethod
    def locator(world: World) -> Locator:
        return Locator(Geography(), world.plan.services)

    def call(self, function, *arguments):
        """Runs `function` in the loop."""

        async def run():
            return function(*arguments)

        return asyncio.run_coroutine_threadsafe(run(), self.loop).result(60)

    def swap(self, world: World) -> None:
        self.call(self.door.swap, world, self.locator(world), self.counters)

    def stop(self) -> None:
        self.loop.call_soon_threadsafe(self._stop.set)
        self._thread.join(60)

    # A client

    def connect(self) -> socket.socket:
        return socket.create_connection(self.address, timeout=60)

    def exchange(self, data: bytes, *, end: bool = True) -> bytes:
        """Sends `data`, ends our side, returns all that comes until the other side ends."""
        with self.connect() as sock:
            sock.sendall(data)
            if end:
                sock.shutdown(socket.SHUT_WR)
            received = b""
            while chunk := sock.recv(65536):
                received += chunk
            return received


UP = Status(1, {name: RegionStatus(State.UP) for name in ("eu", "us", "loop")})
PLAIN = World(plan(), UP)
TRUSTING = World(plan(("127.0.0.0/8", "10.0.0.0/8")), UP)
BY_FORWARDED = World(plan(("127.0.0.0/8", "10.0.0.0/8"), real_ip_header="forwarded"), UP)


@pytest.fixture(scope="module")
def running():
    front_door = Running(PLAIN)
    yield front_door
    front_door.stop()
    assert front_door.errors == []


@pytest.fixture(autouse=True)
def plain(running):
    """Each test starts with the same World, in whatever order they run."""
    running.swap(PLAIN)


@pytest.fixture
def door(running):
    return running


def get(
    target: str = "/", host: str = "www.example.com", *fields: str, method: str = "GET"
) -> bytes:
    lines = [f"{method} {target} HTTP/1.1", f"Host: {host}", *fields, "", ""]
    return "\r\n".join(lines).encode("latin-1")


def parse(data: bytes) -> list[tuple[int, dict[str, str]]]:
    """Status and fields of every response, by its Content-Length."""
    responses = []
    while data:
        head, _, data = data.partition(b"\r\n\r\n")
        line, *lines = head.decode().split("\r\n")
        fields = {
            name.lower(): value for name, _, value in (line.partition(": ") for line in lines)
        }
        responses.append((int(line.split()[1]), fields))
        data = data[int(fields["content-length"]) :]
    return responses


def test_the_url_of_a_wildcard_keeps_the_name(door):
    """On one connection, too: its last redirect was for another name."""
    urls = {"eu": "https://*.eu.example.net", "us": "https://*.us.example.net"}
    apps = Service(
        "*.apps.example.com", (EU, US), (POLICIES.get("weighted")(by="answer"),), urls=urls
    )
    near = Service(
        "*.example.net",
        (EU, US),
        (POLICIES.get("failover")(),),
        urls={"eu": "http://*.example.net"},
    )
    services = {apps.name: apps, near.name: near}
    new_plan = replace(PLAIN.plan, services=services, aliases={name: name for name in services})
    door.swap(World(new_plan, UP))
    names = ["shop.apps.example.com", "a.b.apps.example.com", "SHOP.apps.example.com"] * 2
    requests = [get("/x", names[0]), *(get("/x", name, "Accept: */*") for name in names[1:4])]
    requests += [get("/x", name) for name in names]
    locations = [
        fields["location"]
        for _, fields in parse(b"".join(door.exchange(request) for request in requests))
    ]
    wanted = ["shop", "a.b", "shop", "shop", "shop", "a.b", "shop", "shop", "a.b", "shop"]
    assert [location.removeprefix("https://").rsplit(".", 3)[0] for location in locations] == wanted
    assert {location.rsplit(".", 3)[1] for location in locations} == {"eu", "us"}
    with door.connect() as sock:
        for name in ("one", "two"):
            sock.sendall(get("/", f"{name}.apps.example.com"))
            assert f"Location: https://{name}.".encode() in sock.recv(65536)
    [(status, _)] = parse(door.exchange(get("/", "shop.example.net")))
    assert status == 508


# What it is for


@pytest.mark.needs("curl")
@pytest.mark.parametrize(
    ("method", "status"), [("GET", 302), ("HEAD", 302), ("POST", 307), ("DELETE", 307)]
)
def test_curl(door, method, status):
    method_options = ["-I"] if method == "HEAD" else ["-X", method]
    body = ["-d", "a=1"] if method == "POST" else []
    host, port = door.address
    ran = subprocess.run(
        [
            "curl",
            "-sS",
            "-o",
            "/dev/null",
            "-D",
            "-",
            *method_options,
            *body,
            "--resolve",
            f"www.example.com:{port}:{host}",
            f"http://www.example.com:{port}/a%20b/c?x=1&y=//z",
        ],
        capture_output=True,
        text=True,
        timeout=10,
        check=True,
    )
    assert ran.stderr == ""
    assert ran.stdout.startswith(f"HTTP/1.1 {status} ")
    fields = dict(line.split(": ", 1) for line in ran.stdout.splitlines()[1:] if ": " in line)
    assert fields["Location"] == "http://eu.example.net:8101/a%20b/c?x=1&y=//z"
    assert fields["Cache-Control"] == "no-store"
    assert fields["X-Gslb-Region"] == "eu"
    assert re.fullmatch(r"\w{3}, \d\d \w{3} \d{4} \d\d:\d\d:\d\d GMT", fields["Date"])


@pytest.mark.needs("curl")
def test_curl_follows_the_redirect(door):
    """The region of the redirect is the same listener under another name."""
    host, port = door.address
    here = replace(EU, url=f"http://here.example.net:{port}")
    services = {"www.example.com": Service("www.example.com", (here,), ())}
    door.swap(World(replace(plan(), services=services), UP))
    ran = subprocess.run(
        [
            "curl",
            "-sSL",
            "-o",
            "/dev/null",
            "-w",
            "%{url_effective}",
            "--resolve",
            f"www.example.com:{port}:{host}",
            "--resolve",
            f"here.example.net:{port}:{host}",
            f"http://www.example.com:{port}/.well-known/gslb",
        ],
        capture_output=True,
        text=True,
        timeout=10,
        check=True,
    )
    assert ran.stdout == f"http://here.example.net:{port}/.well-known/gslb"


def test_keep_alive_and_pipelining_in_order(door):
    targets = [f"/{i}" for i in range(300)]
    responses = parse(door.exchange(b"".join(map(get, targets))))
    assert [fields["location"] for _, fields in responses] == [
        f"http://eu.example.net:8101{target}" for target in targets
    ]


def test_the_hot_path_answers_like_the_parser(door):
    """The same requests on one connection (remembered fields) and on one each (validated) get the same answers."""
    requests = [
        get(f"/{i}?{i}", method=method)
        for i in range(3)
        for method in ("GET", "POST", "HEAD", "PURGE")
    ]
    with door.connect() as sock:
        together = []
        for request in requests:
            sock.sendall(request)
            together.append(sock.recv(65536))
    alone = [door.exchange(request) for request in requests]
    undated = re.compile(rb"Date: [^\r]*")
    assert [undated.sub(b"", response) for response in together] == [
        undated.sub(b"", response) for response in alone
    ]


def test_empty_lines_before_a_request_are_ignored(door):
    """RFC 9112 §2.2: some clients send one after a body."""
    responses = parse(door.exchange(b"\r\n" + get("/1") + b"\r\n\r\n" + get("/2") + b"\r\n"))
    assert [fields["location"][-2:] for _, fields in responses] == ["/1", "/2"]
    with door.connect() as sock:
        for target in ("/1", "/2"):
            sock.sendall(b"\r\n")
            sock.sendall(get(target))
            assert target.encode() + b"\r\n" in sock.recv(65536)


def test_heads_in_pieces(door):
    request = get("/slow", "www.example.com", "X: y")
    with door.connect() as sock:
        for i in range(len(request)):
            sock.sendall(request[i : i + 1])
        assert b"/slow\r\n" in sock.recv(65536)
        sock.sendall(request[:20])
        sock.sendall(request[20:])
        assert b"/slow\r\n" in sock.recv(65536)


def test_a_new_status_applies_to_open_connections(door):
    request = get()
    with door.connect() as sock:
        seen = []
        for state in (State.UP, State.DOWN, State.UP):
            door.swap(
                World(PLAIN.plan, replace(UP, regions={**UP.regions, "eu": RegionStatus(state)}))
            )
            for _ in range(2):
                sock.sendall(request)
                seen.append(re.search(rb"X-Gslb-Region: (\w+)", sock.recv(65536))[1])
    assert seen == [b"eu", b"eu", b"us", b"us", b"eu", b"eu"]


def test_all_down_still_redirects(door):
    door.swap(
        World(PLAIN.plan, Status(2, {name: RegionStatus(State.DOWN) for name in ("eu", "us")}))
    )
    ((status, fields),) = parse(door.exchange(get()))
    assert (status, fields["x-gslb-region"]) == (302, "eu")


def test_redirects_rotate_on_one_connection(door):
    responses = parse(door.exchange(get("/", "turns.example.com") * 10))
    assert [fields["x-gslb-region"] for _, fields in responses].count("us") == 5
    with door.connect() as sock:
        seen = []
        for _ in range(10):
            sock.sendall(get("/", "turns.example.com"))
            seen.append(re.search(rb"X-Gslb-Region: (\w+)", sock.recv(65536))[1])
    assert seen.count(b"us") == 5


# Who asks


@pytest.mark.parametrize(
    ("world", "fields", "region"),
    [
        (PLAIN, ["X-Forwarded-For: 12.0.0.1"], "eu"),
        (TRUSTING, [], "eu"),
        (TRUSTING, ["X-Forwarded-For: 12.0.0.1"], "us"),
        (TRUSTING, ["X-Forwarded-For: 81.0.0.1, 12.0.0.1, 10.0.0.1"], "us"),
        (TRUSTING, ["X-Forwarded-For: 12.0.0.1, 81.0.0.1"], "eu"),
        (TRUSTING, ["Forwarded: for=12.0.0.1"], "eu"),
        (BY_FORWARDED, ["Forwarded: for=12.0.0.1", "X-Forwarded-For: 81.0.0.1"], "us"),
        (BY_FORWARDED, ['Forwarded: for="12.0.0.1:4711";proto=http'], "us"),
        (TRUSTING, ["X-Forwarded-For: nonsense"], "eu"),
    ],
)
def test_the_client_behind_proxies(door, world, fields, region):
    door.swap(world)
    responses = parse(door.exchange(get("/", "www.example.com", *fields) * 2))
    assert [fields["x-gslb-region"] for _, fields in responses] == [region] * 2


def test_a_plain_request_is_steered_by_the_client_in_a_custom_real_ip_header(door):
    """It is sent alone, and the header looks like any other, so the request suits the fast path."""
    door.swap(World(plan(("127.0.0.0/8",), real_ip_header="cf-connecting-ip"), UP))
    [(_, fields)] = parse(door.exchange(get("/", "www.example.com", "CF-Connecting-IP: 12.0.0.1")))
    assert fields["x-gslb-region"] == "us"


def test_one_connection_many_clients(door):
    """A trusted proxy's connection carries requests of several clients: none gets another's answer."""
    door.swap(TRUSTING)
    with door.connect() as sock:
        for client, region in (("12.0.0.1", b"us"), ("81.0.0.1", b"eu")) * 3:
            sock.sendall(get("/", "www.example.com", f"X-Forwarded-For: {client}"))
            assert b"X-Gslb-Region: " + region in sock.recv(65536)


def test_the_access_log_has_every_answer(door, tmp_path):
    """On the fast path and on the other one, of a rotation, of refusals, and for clients behind a proxy."""
    file = tmp_path / "access.log"
    rule = RequestLogRule(str(file), "{client} {method} {host} {target} {status} {server} {reason}")
    logged = replace(TRUSTING.plan, access_log=rule)
    door.swap(World(logged, UP))
    with door.connect() as sock:
        for target in ("/1", "/2"):
            sock.sendall(get(target, method="POST"))
            assert sock.recv(65536)
        sock.sendall(get("/3", "turns.example.com"))
        assert sock.recv(65536)
        sock.sendall(get("/4", "www.example.com", "X-Forwarded-For: 12.0.0.1"))
        assert sock.recv(65536)
    door.exchange(get("/5", "evil.com"))
    door.exchange(b"GET /6\r\n\r\n")
    door.exchange(get("/.well-known/gslb", "evil.com"))
    door.swap(PLAIN)  # ends the log, and writes what is left
    door.exchange(get("/7"))
    until(lambda: file.read_text().count("\n") >= 6, 10, "the log has all lines")
    lines = file.read_text().splitlines()
    assert lines[:2] == [f"127.0.0.1 POST www.example.com /{number} 307 eu " for number in (1, 2)]
    assert re.fullmatch(r"127\.0\.0\.1 GET turns\.example\.com /3 302 (eu|us) ", lines[2])
    assert lines[3:] == [
        "12.0.0.1 GET www.example.com /4 302 us ",
        "127.0.0.1 GET evil.com /5 421  unknown_host",
        "127.0.0.1   GET /6 400  bad_request_line",
    ]


# Which service


@pytest.mark.parametrize(
    "host", [f"www.example.com{end}" for end in ("", ".", ":8080", ":")] + ["WWW.Example.COM"]
)
def test_hosts_of_a_service(door, host):
    assert parse(door.exchange(get("/", host)))[0][0] == 302


@pytest.mark.parametrize(
    "host", ["evil.com", "eu.example.net:8101", "www.example.com.evil.com", "127.0.0.1", "[::1]:80"]
)
def test_other_hosts_are_421(door, host):
    ((status, fields),) = parse(door.exchange(get("/", host)))
    assert status == 421
    assert "location" not in fields


def test_an_absolute_target_replaces_the_host(door):
    ((status, fields),) = parse(door.exchange(get("http://www.example.com/x", "evil.com")))
    assert (status, fields["location"]) == (302, "http://eu.example.net:8101/x")
    assert parse(door.exchange(get("http://evil.com/x")))[0][0] == 421


@pytest.mark.parametrize(
    "head",
    [
        b"GET / HTTP/1.1\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: www.example.com\r\nHost: www.example.com\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost: a b\r\n\r\n",
        b"GET / HTTP/1.1\r\nHost:\r\n\r\n",
        b"GET / HTTP/1.0\r\n\r\n",
        b"OPTIONS * HTTP/1.1\r\nHost: www.example.com\r\n\r\n",
        b"GET /\r\nHost: www.example.com\r\n\r\n",
        b"GET /a b HTTP/1.1\r\nHost: www.example.com\r\n\r\n",
        b"GET / HTTP/1.1\nHost: www.example.com\n\n",
        b"POST / HTTP/1.1\r\nHost: www.example.com\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n",
    ],
)
def test_400_and_close(door, head):
    ((status, fields),) = parse(door.exchange(head, end=False))
    assert (status, fields["connection"]) == (400, "close")


@pytest.mark.parametrize(
    ("head", "status"),
    [
        (get("/" + "x" * 9000), 414),
        (get("/", "www.example.com", "X: " + "x" * 40_000), 431),
        (get("/", "www.example.com", *["X: y"] * 200), 431),
        (get(method="TRACE"), 405),
        (b"CONNECT www.example.com:443 HTTP/1.1\r\nHost: www.example.com\r\n\r\n", 405),
        (b"GET / HTTP/2.0\r\nHost: www.example.com\r\n\r\n", 505),
        (get(method="get"), 501),
        (get("/", "www.example.com", "Expect: the-worst"), 417),
    ],
)
def test_other_refusals(door, head, status):
    assert parse(door.exchange(head, end=False))[0][0] == status


def test_too_long_a_target_is_refused_on_a_known_connection_too(door):
    with door.connect() as sock:
        sock.sendall(get("/ok"))
        assert b" 302 " in sock.recv(65536)
        sock.sendall(get("/" + "x" * 9000))
        assert b" 414 " in sock.recv(65536)


def test_a_loop_is_refused(door):
    for host in ("loop.example.com", "loop.example.com:80"):
        ((status, fields),) = parse(door.exchange(get("/", host)))
        assert status == 508
        assert "location" not in fields
    # another port is another origin
    assert parse(door.exchange(get("/", "loop.example.com:8080")))[0][0] == 302


def test_the_self_report_of_an_edge(door):
    answer = door.exchange(get("/.well-known/gslb", "127.0.0.1"))
    assert parse(answer)[0][0] == 200
    assert json.loads(answer.partition(b"\r\n\r\n")[2]) == {
        "role": "edge",
        "state": "up",
        "stale": False,
    }
    # of a service, it is the region's
    assert parse(door.exchange(get("/.well-known/gslb")))[0][0] == 302


# Bodies, time, ends


@pytest.mark.parametrize("fields", [["Content-Length: 3000000"], ["Transfer-Encoding: chunked"]])
def test_a_body_is_not_read_and_does_not_reset_the_response(door, fields):
    """curl's and browsers' way: the whole body is sent before anything is read."""
    body = (
        b"x" * 3_000_000
        if "3000000" in fields[0]
        else b"2dc6c0\r\n" + b"x" * 3_000_000 + b"\r\n0\r\n\r\n"
    )
    ((status, response_fields),) = parse(
        door.exchange(get("/", "www.example.com", *fields, method="POST") + body, end=False)
    )
    assert (status, response_fields["connection"]) == (307, "close")


def test_expect_100_continue_is_answered_at_once(door):
    request = get("/", "www.example.com", "Content-Length: 5", "Expect: 100-continue", method="PUT")
    assert parse(door.exchange(request, end=False))[0][0] == 307


@pytest.mark.parametrize(
    "request_head",
    [
        get("/", "www.example.com", "Connection: close"),
        b"GET / HTTP/1.0\r\nHost: www.example.com\r\n\r\n",
    ],
)
def test_connection_close(door, request_head):
    ((status, fields),) = parse(door.exchange(request_head + get("/never"), end=False))
    assert (status, fields["connection"]) == (302, "close")


def test_slow_heads_get_408_and_idle_connections_end(monkeypatch):
    monkeypatch.setattr(redirect_server, "SWEEP_INTERVAL_S", 0.01)
    now = [0.0]
    front_door = Running(PLAIN, lambda: now[0])

    def after_a_long_time(data: bytes) -> bytes:
        """Our side stays open: the front door doesn't wait for it for ever."""
        # With the time of its last sweep, the connection could expire before we have seen it.
        front_door.call(front_door.door.tick)
        with front_door.connect() as sock:
            sock.sendall(data)
            while not front_door.call(lambda: front_door.door.active):
                time.sleep(0.005)
            while front_door.call(lambda: front_door.door.active):  # by now it has read the data
                now[0] += 100
                time.sleep(0.005)
            return b"".join(iter(lambda: sock.recv(65536), b""))

    try:
        assert parse(after_a_long_time(b"GET / HT"))[0][0] == 408
        assert after_a_long_time(b"") == b""
        assert parse(after_a_long_time(get()))[0][0] == 302
        assert (
            parse(
                after_a_long_time(get("/", "www.example.com", "Content-Length: 5", method="POST"))
            )[0][0]
            == 307
        )
    finally:
        front_door.stop()
    assert front_door.errors == []


def test_a_slow_client_is_paused(door):
    """Pipelined without end and never read: what is kept for it is bounded; nothing is lost when it reads at last."""
    request = get("/" + "y" * 1000)
    stream = request * 100
    with door.connect() as sock:
        sock.settimeout(0.1)
        sent = 0
        paused = []
        while not paused:
            with contextlib.suppress(TimeoutError):
                while sent < 60_000_000:
                    # it may take a part: the next goes on from there
                    sent += sock.send(stream[sent % len(stream) :])
            assert sent < 60_000_000
            paused = door.call(
                lambda: [
                    connection for connection in door.door.connections if connection.write_paused
                ]
            )
        [connection] = paused
        assert door.call(lambda: len(connection._buffer)) < 1_000_000
        assert door.call(connection.transport.get_write_buffer_size) < 1_000_000
        sock.settimeout(60)
        sock.shutdown(socket.SHUT_WR)
        received = b"".join(iter(lambda: sock.recv(1 << 20), b""))
    assert received.count(b"HTTP/1.1 302") == sent // len(request)


def test_a_client_that_pipelines_leaves_their_turns_to_others(door):
    """It is not read from until its requests are answered, a few in each turn of the event loop."""
    in_turns = [0]
    reading = []

    class Transport(asyncio.Transport):
        def set_protocol(self, protocol):
            pass

        def write(self, data):
            in_turns[-1] += data.count(b"HTTP/1.1 302")

        def set_write_buffer_limits(self, **_):
            pass

        def pause_reading(self):
            reading.append(False)

        def resume_reading(self):
            reading.append(True)

        def is_closing(self):
            return False

    async def pipeline():
        connection = door.door.protocol()
        connection.connection_made(Transport())
        connection.data_received(get() * 500)
        while connection._buffer:
            assert not reading[-1]
            in_turns.append(0)
            await asyncio.sleep(0)
        connection.connection_lost(None)

    asyncio.run_coroutine_threadsafe(pipeline(), door.loop).result(60)
    assert sum(in_turns) == 500
    assert max(in_turns) == 1
    assert reading[-1]


def test_drain_closes_idle_connections_and_finishes_others():
    front_door = Running(PLAIN)
    try:
        with front_door.connect() as idle, front_door.connect() as busy:
            idle.sendall(get())
            assert b" 302 " in idle.recv(65536)
            busy.sendall(get()[:10])
            while (
                front_door.call(
                    lambda: sum(
                        bool(connection._buffer) for connection in front_door.door.connections
                    )
                )
                != 1
            ):
                time.sleep(0.005)
            front_door.call(front_door.door.drain)
            assert idle.recv(65536) == b""
            busy.sendall(get()[10:])
            assert b"Connection: close" in busy.recv(65536)
        assert (
            json.loads(
                front_door.exchange(get("/.well-known/gslb", "x")).partition(b"\r\n\r\n")[2]
            )["state"]
            == "draining"
        )
    finally:
        front_door.stop()
    assert front_door.errors == []


def test_a_new_client_gets_in_and_the_longest_idle_connection_closes(door):
    door.call(lambda: setattr(door.door.clients, "capacity", 3))
    with door.connect() as first, door.connect() as second, door.connect() as third:
        for sock in (first, third, second):
            sock.sendall(get())
            assert b" 302 " in sock.recv(65536)
            door.call(door.door.tick)  # deadlines change with each sweep
        with door.connect() as fourth:
            fourth.sendall(get())
            assert b" 302 " in fourth.recv(65536)
            assert first.recv(100) == b""
            for sock in (second, third):
                sock.sendall(get())
                assert b" 302 " in sock.recv(65536)


def test_counters(door):
    def read(name: str, **labels) -> int:
        return door.call(lambda: door.counters.read(name, **labels))

    def all_of_it() -> tuple[int, ...]:
        return (
            read("gslb_frontdoor_requests_total", code=302),
            read("gslb_frontdoor_requests_total", code=421),
            read("gslb_frontdoor_redirects_total", service="www.example.com", region="eu"),
        )

    before = all_of_it()
    door.exchange(get() * 3)
    door.exchange(get("/", "evil.com"))
    assert [after - was for after, was in zip(all_of_it(), before, strict=True)] == [3, 1, 3]
    with door.connect() as sock:
        sock.sendall(get())
        sock.recv(100)
        assert read("gslb_frontdoor_active_connections") >= 1


# Bad input

TARGETS = st.one_of(
    st.text(st.characters(min_codepoint=0x21, max_codepoint=0x7E), max_size=40),
    st.sampled_from(
        [
            "//evil.com/x",
            "/\\evil.com",
            "///evil.com",
            "/%0d%0aLocation:%20http://evil.com",
            "/@evil.com",
            "/..//evil",
            "http://evil.com/",
            "https://www.example.com/",
            "http://www.example.com@evil.com/",
            "/%2f%2fevil.com",
            "http://www.example.com\\@evil.com/",
            "/\r\nLocation: http://evil.com",
            "\\\\evil.com",
            ".evil.com",
            "@evil.com",
            ":80/",
            "*",
            "http://www.example.com//evil.com",
            "http:evil.com",
            "?x",
            "javascript:alert(1)",
        ]
    ),
)
HOSTS = st.sampled_from(
    [
        "www.example.com",
        "evil.com",
        "www.example.com:80",
        "www.example.com@evil.com",
        "turns.example.com",
    ]
)


@settings(max_examples=150, deadline=None)
@given(TARGETS, HOSTS, st.sampled_from(["GET", "POST", "HEAD"]), st.booleans())
def test_never_an_open_redirect(running, target, host, method, warm):
    """Whatever is asked for: one Location at most, under a configured region's authority, the target appended whole."""
    request = f"{method} {target} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode(
        "latin-1"
    )
    if warm:
        request = get("/", host) + request
    answers = running.exchange(request)
    locations = re.findall(rb"\r\nlocation: ([^\r]*)\r\n", answers, re.IGNORECASE)
    assert len(locations) <= answers.count(b"HTTP/1.1 30")
    for location in locations:
        parts = urlsplit(location.decode())
        assert parts.netloc in AUTHORITIES
        assert parts.scheme == ("http" if parts.port else "https")
    if len(locations) == 1 + warm and target.startswith("/"):
        assert locations[-1].decode().endswith(target)


@settings(max_examples=100, deadline=None)
@given(
    st.lists(
        st.one_of(
            st.binary(max_size=60),
            st.sampled_from(
                [
                    get(),
                    get("/", "evil.com"),
                    b"\r\n\r\n",
                    b"GET ",
                    b"\r\n",
                    b" HTTP/1.1",
                    b"Host: a",
                    b"\x00",
                ]
            ),
        ),
        max_size=6,
    ),
    st.integers(0, 40),
)
def test_random_bytes_never_raise_and_the_next_good_request_is_served(running, pieces, cut):
    data = b"".join(pieces)
    running.exchange(data)
    mutated = get()[:cut] + data + get()[cut:]
    running.exchange(mutated)
    assert running.errors == []
    assert running.exchange(get()).startswith(b"HTTP/1.1 302 Found\r\n")


# Sessions

COOKIE = SessionCookie("gslb-web", "web", 0.0, 3600.0)
SESSIONS = replace(plan(), session_secret=b"shared", session_cookies={"www.example.com": (COOKIE,)})
NOW = int(time.time())
THERE = Session(b"i" * 9, "us", b"t" * 6, NOW)
AWAY = moved(THERE, "eu", b"t" * 6, NOW)


def session_of(session: Session, name: str = "gslb-web") -> str:
    return f"Cookie: a=b; {name}={seal(session, b'shared', 'web').decode()}"


def sent_to(door, *fields: str) -> str:
    [(status, answered)] = parse(door.exchange(get("/x", "www.example.com", *fields)))
    assert (status, answered["location"].partition("/x")[1]) == (302, "/x")
    return answered["x-gslb-region"]


@pytest.mark.parametrize(
    ("fields", "us", "expected"),
    [
        ((session_of(THERE),), State.UP, "us"),
        ((session_of(THERE),), State.UNKNOWN, "us"),
        ((session_of(THERE),), State.DRAINING, "us"),
        ((session_of(THERE),), State.DOWN, "eu"),
        ((session_of(AWAY),), State.UP, "us"),  # failback: immediate
        ((session_of(AWAY),), State.DRAINING, "eu"),
        ((session_of(THERE, "other"),), State.UP, "eu"),
        ((session_of(replace(THERE, issued=NOW - 7200)),), State.UP, "eu"),
        (("Cookie: gslb-web=broken",), State.UP, "eu"),
        ((), State.UP, "eu"),
    ],
)
def test_where_a_session_is_sent(door, fields, us, expected):
    door.swap(World(SESSIONS, Status(1, {"eu": RegionStatus(State.UP), "us": RegionStatus(us)})))
    assert sent_to(door, *fields) == expected


@pytest.mark.parametrize(("share", "expected"), [(1.0, "us"), (0.0, "eu")])
def test_a_session_leaves_a_region_that_drains_when_its_time_is_over(door, share, expected):
    us = RegionStatus(State.DRAINING, session_share=share)
    door.swap(World(SESSIONS, Status(1, {"eu": RegionStatus(State.UP), "us": us})))
    assert sent_to(door, session_of(THERE)) == expected


def test_sessions_and_others_on_one_connection(door):
    door.swap(World(SESSIONS, UP))
    requests = [get("/", "www.example.com", *fields) for fields in [(), (session_of(THERE),)] * 3]
    responses = parse(door.exchange(b"".join(requests)))
    assert [fields["x-gslb-region"] for _, fields in responses] == ["eu", "us"] * 3
