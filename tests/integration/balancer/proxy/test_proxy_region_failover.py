"""Region failover over real sockets: requests are forwarded or redirected to the next region, by one hop only."""

import asyncio
import socket
from contextlib import ExitStack, suppress
from dataclasses import replace

import pytest

from gslb.balancer.proxy.service_cells import HOST_MAX, HOSTS_MAX
from gslb.http.client_address import NOBODY
from gslb.http.region_hop import RegionHop, sign
from gslb.model import HeadEdits, RegionStatus, Retries, Route, State, Status, World
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import (
    answer_ok,
    fields_of,
    one_response,
    parsed,
    pool_of,
    talk,
)
from tests.support.proxy.region_failover_plans import BOTH_UP, GET, SECRET, region_plan

pytestmark = pytest.mark.quick_clock

POST = b"POST /a HTTP/1.1\r\nHost: www.example.com\r\nContent-Length: 5\r\nConnection: close\r\n\r\nhello"
DRAINING = Status(draining=True, regions=BOTH_UP)


def down(*servers, **more):
    return Status(servers=dict.fromkeys(servers, State.DOWN), **{"regions": BOTH_UP, **more})


@pytest.fixture
async def two(start, backend):
    """Makes a region that fails over to a second, real one; both have the cluster's secret."""

    async def run(status, other_status=None, mode="proxy", backends=None, **options):
        there = await backend(reply=b"HTTP/1.1 200 OK\r\nContent-Length: 8\r\n\r\nus-east!")
        other = await start(region_plan("us-east", [there], {"eu-west": 1}), other_status)
        own = [await backend()] if backends is None else backends
        here = await start(
            region_plan("eu-west", own, {"us-east": other.port, "ap-south": 1}, mode, **options),
            status,
        )
        return here, other, own[0], there

    return run


# Proxied


async def test_a_draining_region_forwards_its_requests_to_the_next_region(two):
    here, other, own, there = await two(DRAINING)
    reply = parsed(await talk(here.port, GET))
    assert (reply.status, reply.whole) == (200, b"us-east!")
    assert own.connections == 0
    fields = fields_of(there.heads[0])
    assert fields["host"] == "www.example.com"
    assert fields["x-forwarded-for"] == "127.0.0.1"
    assert "x-gslb-hop" not in fields, "servers never see the mark"
    assert here.count("gslb_region_failover_total", result="proxied") == 1
    assert other.count("gslb_http_requests_total", pool="web", code="2xx") == 1
    series = {"service": "www.example.com", "result": "ok"}
    by_service = [node.count("gslb_service_requests_total", **series) for node in (here, other)]
    assert by_service == [0, 1], "a request counts once, in the region that serves it"


async def test_requests_are_counted_by_the_service_of_their_host(start, backend):
    """Also if one pool serves them all, and whatever hosts a client makes up."""
    server = await backend()
    running = await start(region_plan("eu-west", [server], {}))

    async def request(host):
        return parsed(await talk(running.port, GET.replace(b"www.example.com", host))).status

    def counted(service, result):
        return running.count("gslb_service_requests_total", service=service, result=result)

    for host in (
        b"www.example.com",
        b"WWW.example.com:8080",
        b"shop.apps.example.com",
        b"example.org",
    ):
        assert await request(host) == 200
    server.reply = b"HTTP/1.1 500 Error\r\nContent-Length: 0\r\n\r\n"
    assert await request(b"www.example.com") == 500
    assert (
        counted("www.example.com", "ok"),
        counted("www.example.com", "failed"),
        counted("other", "ok"),
    ) == (3, 1, 1)

    cells = running.proxy.pools["web"].services
    hosts = [f"{number}.apps.example.com" for number in range(2 * HOSTS_MAX)]
    assert {cells.look_up(host) for host in hosts} == {cells.look_up("www.example.com")}
    assert cells.look_up("x" * 30_000) == cells.look_up("example.org")
    assert len(cells.by_host) <= HOSTS_MAX
    assert max(map(len, cells.by_host)) <= HOST_MAX


@pytest.mark.parametrize(
    ("reported", "signed"), [(b"192.0.2.1", "192.0.2.1"), (b"unknown", str(NOBODY))]
)
async def test_a_trusted_proxy_is_never_signed_in_place_of_its_client(two, reported, signed):
    """The other region may have an `allow` with the proxy's network."""
    here, _, _, there = await two(DRAINING, trusted_proxies=("127.0.0.1",))
    sent = GET.replace(b"\r\n", b"\r\nX-Forwarded-For: %b\r\n" % reported, 1)
    assert parsed(await talk(here.port, sent)).whole == b"us-east!"
    assert fields_of(there.heads[0])["x-real-ip"] == signed


async def test_the_method_and_the_body_are_forwarded(two):
    here, _, _, there = await two(DRAINING)
    assert parsed(await talk(here.port, POST)).status == 200
    assert there.heads[0].startswith(b"POST /a HTTP/1.1")
    assert there.bodies == [b"hello"]


async def test_a_body_that_comes_later_is_forwarded(two):
    here, _, _, there = await two(DRAINING)
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    writer.write(POST.replace(b"Content-Length: 5", b"Content-Length: 200000")[:-5])
    await writer.drain()
    for _ in range(20):
        writer.write(b"x" * 10_000)
        await writer.drain()
    assert (await one_response(reader))[0] == 200
    assert there.bodies == [b"x" * 200_000]
    writer.close()


async def test_a_region_without_servers_forwards_its_requests(two):
    here, _, own, there = await two(down("web/web-1"))
    reply = parsed(await talk(here.port, GET))
    assert reply.whole == b"us-east!"
    assert (own.connections, len(there.heads)) == (0, 1)


async def test_requests_fail_over_before_the_checks_see_dead_servers(two, refusing_port):
    """A request that could not be sent is sent to another region, whatever its method."""
    here, _, _, there = await two(Status(regions=BOTH_UP), backends=[refusing_port])
    reply = parsed(await talk(here.port, POST)).whole
    assert reply == b"us-east!", reply
    assert there.bodies == [b"hello"]
    assert here.count("gslb_http_upstream_errors_total", pool="web", reason="connect") >= 1


async def test_the_last_failed_try_before_a_region_failover_counts(two, refusing_port):
    pool = replace(pool_of([refusing_port], retries=Retries(2)), restart_timeout_s=0)
    here, *_ = await two(Status(regions=BOTH_UP), pool=pool)
    assert parsed(await talk(here.port, GET)).status == 200
    assert here.count("gslb_http_retries_total", pool="web") == 1
    assert here.count("gslb_http_upstream_errors_total", pool="web", reason="connect") == 2
    assert here.count("gslb_http_requests_total", pool="web", code="5xx") == 0


@pytest.mark.parametrize("kept", [False, True], ids=["new connection", "kept connection"])
async def test_a_request_that_crashes_servers_stays_in_its_region(two, backend, kept):
    """It is repeated on another server here, if there is one, and never sent to another region."""
    received = []

    async def crash(origin, reader, writer):
        del origin
        while b"crash" not in (head := await reader.readuntil(b"\r\n\r\n")):
            writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
        received.append(head)

    here, _, _, there = await two(
        Status(regions=BOTH_UP), backends=[await backend(crash), await backend(crash)]
    )
    for _ in range(2 * kept):
        assert parsed(await talk(here.port, GET)).whole == b"ok"
    assert parsed(await talk(here.port, GET.replace(b"GET /", b"GET /crash"))).status == 502
    assert len(received) >= 2
    assert there.heads == []


@pytest.mark.parametrize("alone", [True, False], ids=["the only server", "one of two"])
async def test_a_lost_request_goes_to_another_region_only_if_a_server_that_never_had_it_is_gone_too(
    two, backend, refusing_port, alone
):
    """Otherwise it may be the request that has crashed the server."""

    async def die(origin, reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        origin.server.close()
        writer.transport.abort()

    server = await backend(die)
    here, _, _, there = await two(
        Status(regions=BOTH_UP), backends=[server] if alone else [server, refusing_port]
    )
    assert parsed(await talk(here.port, GET)).status == (502 if alone else 200)
    assert (server.connections, len(there.heads)) == (1, 0 if alone else 1)


async def test_servers_that_end_before_they_read_a_request_are_not_crashed_by_it(two):
    """As on a busy host, where killed servers still accept connections for a moment."""

    async def end(listener):
        while True:
            client, _ = await asyncio.get_running_loop().sock_accept(listener)
            await until(lambda client=client: _has_data(client))
            client.close()  # with unread data, the kernel sends a reset

    with ExitStack() as stack:
        listeners = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(3)]
        for listener in listeners:
            listener.setblocking(False)
        tasks = [asyncio.create_task(end(listener)) for listener in listeners]
        ports = [listener.getsockname()[1] for listener in listeners]
        here, _, _, there = await two(Status(regions=BOTH_UP), backends=ports)
        assert parsed(await talk(here.port, GET)).whole == b"us-east!"
        assert len(there.heads) == 1
        assert parsed(await talk(here.port, POST)).status == 502, "perhaps it had an effect"
        for task in tasks:
            task.cancel()


def _has_data(sock):
    sock.setblocking(False)
    with suppress(BlockingIOError):
        return bool(sock.recv(1, socket.MSG_PEEK))
    return False


async def test_a_server_that_answers_503_is_not_lost(two, backend, refusing_port):
    """After two of them and one that can't be reached, the request may still go to another region."""

    async def refuse(origin, reader, writer):
        del origin
        while await reader.readuntil(b"\r\n\r\n"):
            writer.write(b"HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n")

    retries = Retries(3, frozenset({"connect", "status"}), frozenset({503}), budget=1.0)
    pool = pool_of([await backend(refuse), await backend(refuse), refusing_port], retries=retries)
    here, _, _, there = await two(Status(regions=BOTH_UP), pool=pool)
    assert parsed(await talk(here.port, GET)).whole == b"us-east!"
    assert len(there.heads) == 1


async def test_the_other_region_gets_the_request_as_it_was_before_the_rules(two, refusing_port):
    """The other region has the same rules; they must not be applied twice."""
    from gslb.model import HeadEdits, Rewrite, Route

    pool = pool_of([refusing_port])
    route = Route(
        pool.name,
        path="/a*",
        rewrite=Rewrite(prefix="/changed"),
        request_fields=HeadEdits(add=(("X-Rule", "once"),)),
    )
    here, _, _, there = await two(
        Status(regions=BOTH_UP), backends=[refusing_port], routes=(route,)
    )
    assert parsed(await talk(here.port, GET)).whole == b"us-east!"
    assert there.heads[0].startswith(b"GET /a?b=c ")
    assert "x-rule" not in fields_of(there.heads[0])


async def test_the_name_of_the_region_becomes_the_name_of_the_service(two):
    """The front door redirects to the region's URL, and another region doesn't know that name."""
    here, _, _, there = await two(DRAINING)
    own_name = GET.replace(b"www.example.com", b"eu.example.test:8101")
    assert parsed(await talk(here.port, own_name)).whole == b"us-east!"
    assert fields_of(there.heads[0])["host"] == "www.example.com"


@pytest.mark.parametrize(
    "host", ["shop.eu.example.test", "shop.eu.example.test:8101", "shop.example.com"]
)
async def test_the_names_below_a_wildcard_stay_apart(two, host):
    urls = {"eu-west": "http://*.eu.example.test:8101"}
    here, _, _, there = await two(DRAINING, urls=urls)
    assert (
        parsed(await talk(here.port, GET.replace(b"www.example.com", host.encode()))).whole
        == b"us-east!"
    )
    assert fields_of(there.heads[0])["host"] == "shop.example.com"


async def test_a_redirect_names_what_the_client_asked_for(two):
    urls = {"us-east": "http://*.us.example.test"}
    here, *_ = await two(DRAINING, mode="redirect", urls=urls)
    redirect = parsed(await talk(here.port, GET.replace(b"www.example.com", b"a.shop.example.com")))
    assert redirect.headers["location"] == "http://a.shop.us.example.test/a?b=c"


async def test_the_application_gets_the_alias_that_the_client_asked_for(two):
    here, _, _, there = await two(DRAINING)
    assert (
        parsed(
            await talk(here.port, GET.replace(b"www.example.com", b"shop.apps.example.com"))
        ).whole
        == b"us-east!"
    )
    assert fields_of(there.heads[0])["host"] == "shop.apps.example.com"


async def test_the_next_region_is_tried_if_the_nearest_cannot_be_reached(
    start, backend, refusing_port
):
    there = await backend()
    alive = await start(region_plan("ap-south", [there], {}))
    here = await start(
        region_plan(
            "eu-west", [await backend()], {"us-east": refusing_port, "ap-south": alive.port}
        ),
        DRAINING,
    )
    assert parsed(await talk(here.port, GET)).status == 200
    assert len(there.heads) == 1


async def test_a_region_that_is_down_gets_no_requests(start, backend):
    there = await backend()
    alive = await start(region_plan("ap-south", [there], {}))
    trap = await backend()
    status = Status(draining=True, regions={**BOTH_UP, "us-east": RegionStatus(State.DOWN)})
    here = await start(
        region_plan("eu-west", [trap], {"us-east": trap.port, "ap-south": alive.port}), status
    )
    assert parsed(await talk(here.port, GET)).status == 200
    assert (trap.connections, len(there.heads)) == (0, 1)


async def test_a_draining_region_serves_requests_if_no_other_is_up(start, backend):
    own = await backend()
    nobody = {name: RegionStatus(State.DOWN) for name in BOTH_UP}
    here = await start(
        region_plan("eu-west", [own], {"us-east": 1, "ap-south": 1}),
        Status(draining=True, regions=nobody),
    )
    assert parsed(await talk(here.port, GET)).status == 200
    assert len(own.heads) == 1
    here.proxy.swap(World(here.plan, Status(servers={"web/web-1": State.DOWN}, regions=nobody)))
    assert parsed(await talk(here.port, GET)).status == 503
    assert here.count("gslb_region_failover_total", result="no_region") == 2


US_DRAINS = {"us-east": RegionStatus(State.DRAINING), "ap-south": RegionStatus(State.DOWN)}
SERVICE_DRAINS = {f"www.example.com@{name}": health for name, health in US_DRAINS.items()}


@pytest.mark.parametrize(
    "drain",
    [{"regions": US_DRAINS}, {"regions": BOTH_UP, "services": SERVICE_DRAINS}],
    ids=["region", "service"],
)
async def test_a_drained_region_gets_requests_only_if_this_one_is_out_too(two, drain):
    here, _, own, there = await two(Status(draining=True, **drain))
    assert parsed(await talk(here.port, GET)).status == 200
    assert (len(own.heads), len(there.heads)) == (1, 0)

    here.proxy.swap(World(here.plan, down("web/web-1", generation=1, **drain)))
    assert parsed(await talk(here.port, GET)).whole == b"us-east!"

    held = {"www.example.com": ("us-east", "ap-south")}
    here.proxy.swap(World(here.plan, down("web/web-1", generation=2, held=held, **drain)))
    assert parsed(await talk(here.port, GET)).status == 503


# One hop


async def test_no_second_hop(start, backend):
    """Both regions have lost their servers and believe that the other is up: the client gets an answer, not a loop."""
    eu = await backend()
    us = await backend()
    other = await start(region_plan("us-east", [us], {"eu-west": 1}))
    here = await start(region_plan("eu-west", [eu], {"us-east": other.port}), down("web/web-1"))
    plan = region_plan("us-east", [us], {"eu-west": here.port})
    other.proxy.swap(World(plan, down("web/web-1", regions={"eu-west": RegionStatus(State.UP)})))
    reply = parsed(await talk(here.port, GET))
    assert (reply.status, reply.headers["X-Gslb-Error"]) == (503, "no_healthy_server")
    assert here.count("gslb_region_failover_total", result="proxied") == 1
    assert other.count("gslb_region_failover_total", result="second_hop") == 1


async def test_a_draining_region_serves_forwarded_requests(start, backend):
    eu = await backend()
    us = await backend()
    other = await start(region_plan("us-east", [us], {"eu-west": 1}))
    here = await start(region_plan("eu-west", [eu], {"us-east": other.port}), DRAINING)
    plan = region_plan("us-east", [us], {"eu-west": here.port})
    other.proxy.swap(
        World(plan, Status(draining=True, regions={"eu-west": RegionStatus(State.UP)}))
    )
    assert parsed(await talk(here.port, GET)).status == 200
    assert (len(eu.heads), len(us.heads)) == (0, 1)


async def test_only_a_signed_hop_is_trusted_for_the_address_of_the_client(start, backend):
    there = await backend()
    other = await start(region_plan("us-east", [there], {"eu-west": 1}))
    client = RegionHop(b"203.0.113.9", b"https")
    request = (
        b"GET / HTTP/1.1\r\nHost: www.example.com\r\n"
        b"Connection: close\r\nX-Request-Id: mine\r\n\r\n"
    )
    now = other.proxy.runtime.wall_s
    assert (
        parsed(await talk(other.port, sign(request, "eu-west", client, SECRET, now))).status == 200
    )
    assert (
        parsed(await talk(other.port, sign(request, "eu-west", client, b"another", now))).status
        == 200
    )
    believed, forged = map(fields_of, there.heads)
    assert (believed["x-forwarded-for"], believed["x-forwarded-proto"]) == ("203.0.113.9", "https")
    assert (forged["x-forwarded-for"], forged["x-forwarded-proto"]) == ("127.0.0.1", "http")
    assert not {"x-gslb-hop"} & (believed.keys() | forged.keys())


# Redirected, or neither


@pytest.mark.parametrize(("request_", "status"), [(GET, 302), (POST, 307)])
async def test_mode_redirect(two, request_, status):
    here, other, _, _ = await two(DRAINING, mode="redirect")
    reply = parsed(await talk(here.port, request_))
    assert reply.status == status
    target = request_.split(b" ")[1].decode()
    assert reply.headers["Location"] == f"http://127.0.0.1:{other.port}{target}"
    assert reply.headers["Cache-Control"] == "no-store"
    assert reply.headers["X-Gslb-Region"] == "us-east"
    assert here.count("gslb_region_failover_total", result="redirected") == 1


async def test_a_presigned_url_is_forwarded_instead_of_redirected(two):
    here, _, _, _ = await two(DRAINING, mode="redirect")
    presigned = GET.replace(b" HTTP/1.1", b"?X-Amz-Signature=aeeed9bb HTTP/1.1", 1)
    assert parsed(await talk(here.port, presigned)).whole == b"us-east!"


async def test_https_is_forwarded_instead_of_redirected_to_http(two):
    here, _, _, _ = await two(DRAINING, mode="redirect")
    loop = asyncio.get_running_loop()
    async with await loop.create_server(lambda: here.proxy.protocol(b"https"), "127.0.0.1") as tls:
        assert parsed(await talk(tls.sockets[0].getsockname()[1], GET)).whole == b"us-east!"


async def test_a_client_that_was_redirected_is_not_redirected_again(two):
    """Its Host is the region's name: another redirect could start a loop."""
    here, _, _, _ = await two(DRAINING, mode="redirect")
    own_name = GET.replace(b"www.example.com", b"eu.example.test:8101")
    assert parsed(await talk(here.port, own_name)).whole == b"us-east!"


async def test_mode_refuse(two):
    here, _, own, _ = await two(DRAINING, mode="refuse")
    assert parsed(await talk(here.port, GET)).status == 200
    assert len(own.heads) == 1
    here.proxy.swap(World(here.plan, down("web/web-1")))
    assert parsed(await talk(here.port, GET)).status == 503


# The drain itself


async def test_a_drain_sends_connection_close_and_ends_idle_connections(two):
    here, _, own, _ = await two(Status(regions=BOTH_UP))
    keep = GET.replace(b"Connection: close\r\n", b"")
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    idle_reader, idle_writer = await asyncio.open_connection("127.0.0.1", here.port)
    for open_writer in (writer, idle_writer):
        open_writer.write(keep)
    assert "connection" not in (await one_response(reader))[1]
    await one_response(idle_reader)
    here.proxy.swap(World(here.plan, DRAINING))
    writer.write(keep)
    status, fields, body = await one_response(reader)
    assert (status, fields["connection"], body) == (200, "close", b"us-east!")
    assert await asyncio.wait_for(idle_reader.read(), 60) == b""
    await until(lambda: not here.proxy.connections)
    assert len(own.heads) == 2
    for open_writer in (writer, idle_writer):
        open_writer.close()


async def test_a_drain_closes_no_connection_on_which_a_balancer_may_just_send_a_request(two):
    """nginx would count this node as failed, and answer 502 if it has no other one."""
    keep = GET.replace(b"Connection: close\r\n", b"")
    here, *_ = await two(Status(regions=BOTH_UP), trusted_proxies=("127.0.0.2",))
    both = [
        await asyncio.open_connection("127.0.0.1", here.port, local_addr=(f"127.0.0.{n}", 0))
        for n in (1, 2)
    ]
    for reader, writer in both:
        writer.write(keep)
        assert (await one_response(reader))[2] == b"ok"
    here.proxy.swap(World(here.plan, DRAINING))
    (client, _), (balancer, to_node) = both
    assert await asyncio.wait_for(client.read(), 60) == b""
    to_node.write(keep)
    status, fields, body = await one_response(balancer)
    assert (status, fields["connection"], body) == (200, "close", b"us-east!")
    for _, writer in both:
        writer.close()


async def test_running_requests_finish_in_the_draining_region(two, backend):
    release = asyncio.Event()

    async def slow(origin, reader, writer):
        origin.heads.append(await reader.readuntil(b"\r\n\r\n"))
        await release.wait()
        writer.write(origin.reply)
        await writer.drain()

    own = await backend(slow)
    here, _, _, there = await two(Status(regions=BOTH_UP), backends=[own])
    request = asyncio.create_task(talk(here.port, GET))
    await until(lambda: len(own.heads) == 1)
    here.proxy.swap(World(here.plan, DRAINING))
    release.set()
    assert parsed(await request).whole == b"ok"
    assert there.heads == []


async def test_a_region_serves_again_after_its_drain(two):
    here, _, own, _ = await two(DRAINING)
    assert parsed(await talk(here.port, GET)).whole == b"us-east!"
    here.proxy.swap(World(here.plan, Status(regions=BOTH_UP)))
    assert parsed(await talk(here.port, GET)).whole == b"ok"
    keep = GET.replace(b"Connection: close\r\n", b"")
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    writer.write(keep)
    assert "connection" not in (await one_response(reader))[1]
    writer.close()
    assert len(own.heads) == 2


async def test_a_websocket_is_forwarded(two, backend, start):
    async def switch(origin, reader, writer):
        origin.heads.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(
            b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
        )
        writer.write(await reader.readexactly(4))
        await writer.drain()

    there = await backend(switch)
    other = await start(region_plan("us-east", [there], {"eu-west": 1}))
    here = await start(region_plan("eu-west", [await backend()], {"us-east": other.port}), DRAINING)
    upgrade = GET.replace(b"Connection: close", b"Connection: Upgrade\r\nUpgrade: websocket")
    assert (await talk(here.port, upgrade + b"ping")).endswith(b"\r\n\r\nping")


async def test_servers_of_this_region_are_tried_first(two, backend, refusing_port):
    own = await backend(answer_ok)
    pool = pool_of([refusing_port, own.port], retries=Retries(attempts=2))
    here, _, _, there = await two(Status(regions=BOTH_UP), backends=[own], pool=pool)
    for _ in range(4):
        assert parsed(await talk(here.port, GET)).whole == b"ok"
    assert there.heads == []


async def test_a_body_that_waited_for_this_region_goes_on_to_the_next_one(two, refusing_port):
    here, _, _, _ = await two(Status(regions=BOTH_UP), backends=[refusing_port])
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    writer.write(GET.replace(b"Connection: close\r\n", b""))
    assert (await one_response(reader))[2] == b"us-east!"  # now a connection to us-east is idle
    body = b"x" * 200_000
    head = POST[: POST.index(b"\r\n\r\n") + 4].replace(
        b"Content-Length: 5", b"Content-Length: %d" % len(body)
    )
    writer.write(head)
    await writer.drain()
    for at in range(0, len(body), 10_000):
        writer.write(body[at : at + 10_000])
        await writer.drain()
    assert (await one_response(reader))[0] == 200
    writer.close()


@pytest.mark.parametrize("closing", [b"", b"Connection: close\r\n"], ids=["kept alive", "closing"])
async def test_rules_for_responses_are_the_other_regions_own(two, refusing_port, closing):
    route = Route("web", response_fields=HeadEdits(add=(("X-Rule", "once"),)))
    here, _, _, _ = await two(Status(regions=BOTH_UP), backends=[refusing_port], routes=(route,))
    reader, writer = await asyncio.open_connection("127.0.0.1", here.port)
    writer.write(GET.replace(b"Connection: close\r\n", closing))
    assert "x-rule" not in (await one_response(reader))[1]
    writer.close()
