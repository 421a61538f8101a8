"""Forwarding by the front door, over real sockets.

An edge and three regions run in one event loop, all built from configuration files.
"""

import asyncio
import json
import ssl
from functools import partial
from urllib.parse import urlsplit

import pytest

from gslb.balancer.sessions.session import session_unit
from gslb.http.client_address import client_of
from gslb.http.request import Request
from gslb.http.tls.material import TlsSecrets
from gslb.model import State
from tests.integration.balancer.proxy.frontdoor_cluster import (
    CLIENT,
    ORDER,
    WWW,
    abort,
    request,
    states,
)
from tests.support.clocks.async_wait import until
from tests.support.clocks.steady_loop import now_s
from tests.support.proxy.proxy_harness import OK, fields_of, one_response, read_head, talk
from tests.support.tls.certificates import Authority

TOKEN = "Authorization: Bearer t"
ORIGIN = "Origin: https://a.test"
FORM = "POST", "Sec-Fetch-Mode: navigate", ORIGIN
WEBSOCKET = "Connection: Upgrade", "Upgrade: websocket"


async def never_answers(backend, reader, writer):
    backend.heads.append(await read_head(reader))
    await reader.read()


async def echoes(backend, reader, writer):
    backend.heads.append(await read_head(reader))
    writer.write(
        b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n"
    )
    while data := await reader.read(100):
        writer.write(data)


# What is forwarded

REQUESTS = [
    (("GET",), 302),
    (("GET", "Sec-Fetch-Mode: navigate", "Upgrade-Insecure-Requests: 1"), 302),
    (("GET", "Connection: close", "sec-fetch-mode:navigate "), 302),
    (("GET", TOKEN), "eu"),
    (("GET", ORIGIN), "eu"),
    (("GET", "Sec-Fetch-Mode: no-cors"), "eu"),
    (("GET", "Upgrade: h2c"), "eu"),
    (("GET", "Accept: */*", "User-Agent: curl/8.5.0"), 302),
    (("GET", "Accept: */*", "User-Agent: git/2.39.5"), "eu"),
    (("GET", "Accept: application/json"), "eu"),
    (("GET", "X-Api-Key: k"), "eu"),
    (("GET", "Sec-Fetch-Mode: navigate", "Sec-Fetch-Site: same-origin"), "eu"),
    ((*FORM, "Sec-Fetch-Site: cross-site"), 307),
    ((*FORM, "Sec-Fetch-Site: same-origin"), "eu"),
    (("POST", "Sec-Fetch-Mode: cors", "Sec-Fetch-Site: cross-site"), "eu"),
    (("POST",), "eu"),
    (("OPTIONS",), "eu"),
]


@pytest.mark.parametrize("mode", ["auto", "redirect", "proxy"])
async def test_each_mode_on_a_new_connection_and_on_one_that_has_forwarded(cluster, mode):
    await cluster.run(service={"frontdoor": {"mode": "auto"}})
    used = await cluster.connect()
    used[1].write(request("POST"))
    assert (await one_response(used[0]))[0] == 200
    cluster.edge_sees(plan=cluster.plan(service={"frontdoor": {"mode": mode}}))
    for request_parts, in_auto in sorted(REQUESTS, key=lambda case: "Connection: close" in case[0]):
        expected = {
            "auto": in_auto,
            "proxy": "eu",
            "redirect": 302 if request_parts[0] == "GET" else 307,
        }[mode]
        for reader, writer in (await cluster.connect(), used):
            writer.write(request(*request_parts))
            status, fields, body = await one_response(reader)
            assert (body.decode() or status) == expected, request_parts
            assert fields.get("location") == (
                None if body else f"http://127.0.0.1:{cluster.ports['eu']}/a?b=c"
            )


@pytest.mark.parametrize(("mode", "expected"), [("auto", "eu"), ("redirect", 503), ("proxy", "eu")])
async def test_https_is_never_redirected_to_http(cluster, mode, expected):
    """The regions' URLs have http. All but the first forwarded request are over `max_rate`."""
    await cluster.run(door={"trusted_proxies": [CLIENT], "max_rate": 1})
    used = await cluster.connect()
    used[1].write(request("POST"))
    assert (await one_response(used[0]))[0] == 200
    door = {"trusted_proxies": [CLIENT], "max_rate": 1, "mode": mode}
    cluster.edge_sees(plan=cluster.plan(door=door))

    # The hot path, which learns of TLS from its listener.
    listener = await asyncio.get_running_loop().create_server(
        partial(cluster.door.protocol, b"https"), "127.0.0.1"
    )
    cluster.stops.append(listener.close)
    direct = await asyncio.open_connection(*listener.sockets[0].getsockname())
    cluster.stops.append(partial(abort, direct[1]))

    behind_proxy = request("GET", "X-Forwarded-Proto: https")
    for (reader, writer), sent in (
        (direct, request()),
        (await cluster.connect(), behind_proxy),
        (used, behind_proxy),
    ):
        writer.write(sent)
        status, _, body = await one_response(reader)
        assert (body.decode() if status == 200 else status) == expected


async def insists_on_its_name(backend, reader, writer):
    while head := await read_head(reader):
        backend.heads.append(head)
        moved = b"HTTP/1.1 301 Moved\r\nContent-Length: 0\r\nLocation: http://%b%b\r\n\r\n"
        is_canonical = fields_of(head)["host"] == WWW
        writer.write(backend.reply if is_canonical else moved % (WWW.encode(), head.split()[1]))


@pytest.mark.parametrize(
    ("mode", "statuses", "loops"),
    [("auto", [302, 301, 200], 0), ("redirect", [302, 301, 302, 301], 1)],
)
async def test_a_server_with_a_canonical_name(cluster, caplog, mode, statuses, loops):
    await cluster.run(door={"mode": mode}, handlers={"eu": insists_on_its_name})
    url = urlsplit(f"http://{WWW}/a?b=c")
    for expected in statuses:
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", url.port or cluster.ports["edge"]
        )
        cluster.stops.append(partial(abort, writer))
        writer.write(request(host=url.netloc, target=f"{url.path}?{url.query}"))
        status, fields, _ = await one_response(reader)
        assert status == expected
        url = urlsplit(fields.get("location", ""))

    assert caplog.text.count("set the service's mode to proxy") == loops
    if not loops:
        assert [head.split()[1] for head in cluster.servers["eu"].heads] == [b"/a?b=c"] * 2


@pytest.mark.parametrize(
    ("door", "service", "is_translated"),
    [
        ({}, {}, True),
        ({"mode": "proxy"}, {"frontdoor": {"mode": "redirect"}}, True),
        ({"mode": "proxy"}, {}, False),
        ({}, {"frontdoor": {"mode": "proxy"}}, False),
        ({"listen": []}, {}, False),
    ],
)
async def test_a_region_translates_only_names_that_are_redirected(
    cluster, door, service, is_translated
):
    await cluster.run()
    names = cluster.plan("eu", door=door, service=service).balancer.service_names
    assert names.leads_to(WWW, "127.0.0.1") == is_translated
    assert names.leads_to(f"{WWW}:8080", "127.0.0.1") == is_translated


async def test_pipelined_requests_keep_their_order_when_the_proxy_takes_over(cluster):
    reader, writer = await (await cluster.run()).connect()
    writer.write(
        request() * 2 + request("POST", body=b"one") + request() + request("PUT", body=b"two")
    )
    assert [(await one_response(reader))[0] for _ in range(5)] == [302, 302, 200, 302, 200]
    assert cluster.servers["eu"].bodies == [b"one", b"two"]
    assert (len(cluster.door.clients), cluster.door.active) == (1, 1)


@pytest.mark.parametrize(
    ("options", "status"),
    [
        ({"host": "other.test"}, 421),
        ({"target": "*"}, 400),
        ({"host": "other.test", "target": "/.well-known/gslb"}, 421),
    ],
)
async def test_a_connection_that_has_forwarded_refuses_what_others_refuse(cluster, options, status):
    reader, writer = await (await cluster.run()).connect()
    writer.write(
        request("POST")
        + request(host="edge", target="/.well-known/gslb")
        + request("OPTIONS", **options)
    )
    _, report, refused = [await one_response(reader) for _ in range(3)]
    assert (json.loads(report[2])["role"], refused[0]) == ("edge", status)
    assert cluster.counters.read("gslb_frontdoor_requests_total", code=status) == 1


@pytest.mark.parametrize(
    ("door", "secret", "seen"),
    [
        ({}, b"shared", (CLIENT, "http")),
        ({"trusted_proxies": [CLIENT]}, b"shared", ("203.0.113.9", "https")),
        ({}, b"another", ("127.0.0.1", "http")),
    ],
)
async def test_the_server_sees_the_client_if_the_edge_can_sign_for_it(cluster, door, secret, seen):
    await cluster.run(door=door, secret=secret)
    claims = "X-Forwarded-For: 203.0.113.9", "X-Forwarded-Proto: https"
    assert await cluster.who("GET", TOKEN, *claims, host=f"{WWW}:8443") == "eu"
    fields = fields_of(cluster.servers["eu"].heads[0])
    assert (fields["x-forwarded-for"], fields["x-forwarded-proto"]) == seen
    assert (fields["host"], fields["x-forwarded-host"], fields["authorization"]) == (
        *[f"{WWW}:8443"] * 2,
        "Bearer t",
    )
    assert "x-gslb-hop" not in fields


async def test_a_url_that_leads_to_the_edge_is_no_loop(cluster):
    await cluster.run()
    plan = cluster.plan(urls={"eu": f"http://127.0.0.1:{cluster.ports['edge']}"})
    cluster.edge_sees(plan=plan)
    status, fields, _ = await cluster.ask("POST")
    assert (status, fields["x-gslb-error"]) == (508, "forward_loop")


async def test_a_body_passes_at_once_if_the_regions_collect_none(cluster):
    async def answers_the_head(backend, reader, writer):
        await read_head(reader)
        writer.write(backend.reply)

    reader, writer = await (
        await cluster.run(pool={"buffer": False}, handlers={"eu": answers_the_head})
    ).connect()
    writer.write(request("POST", body=b"never complete")[:-1])
    assert (await one_response(reader))[2] == b"eu"


async def test_the_front_door_follows_the_buffer_of_each_route(cluster):
    live = {"match": {"path": "/live/*", "method": "PUT"}, "pool": "web", "buffer": False}
    await cluster.run(balancer={"routes": [live, {"match": {}, "pool": "web"}]})
    for method in ("POST", "PUT"):
        _, writer = await cluster.connect()
        writer.write(request(method, body=b"never complete", target="/live/1")[:-1])
    await until(lambda: cluster.servers["eu"].heads)
    region, _ = cluster.regions["eu"]
    assert [connection.request.method for connection in region.connections] == [b"PUT"]


@pytest.mark.parametrize(
    ("name", "trusted", "served"),
    [("localhost", True, "tls"), ("other", True, "ap"), ("localhost", False, "ap")],
)
async def test_the_certificate_of_a_region_is_verified(
    cluster, backend, tmp_path, name, trusted, served
):
    """The region has another balancer, which reads the client from X-Forwarded-For."""
    ours = Authority(tmp_path / "ours")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    issued = (ours if trusted else Authority(tmp_path / "theirs")).issue(name)
    context.load_cert_chain(issued.certificate, issued.key)
    other = await backend(reply=OK.replace(b"2\r\n\r\nok", b"3\r\n\r\ntls"), tls=context)
    await cluster.run(
        top={"probe": {"ca": str(ours.file)}},
        service={"urls": {"eu": f"https://localhost:{other.port}"}},
    )
    cluster.door.proxy.certify(TlsSecrets({}, {str(ours.file): ours.file.read_bytes()}))
    assert await cluster.who("POST", TOKEN) == served
    assert [fields_of(head)["x-forwarded-for"] for head in other.heads] == [CLIENT] * (
        served == "tls"
    )


# A region is lost


async def test_a_request_that_was_not_sent_goes_where_steering_would_send_it_next(
    cluster, tmp_path
):
    log = tmp_path / "access.log"
    await cluster.run(door={"access_log": {"file": str(log)}})
    cluster.kill("eu")
    assert await cluster.who("POST", body=b"x" * 600_000) == "ap"
    assert [len(body) for body in cluster.servers["ap"].bodies] == [600_000]
    assert await cluster.who("POST") == "ap"
    assert cluster.counters.read("gslb_frontdoor_forwarded_total", service=WWW, region="eu") == 1, (
        "it is avoided"
    )
    await until(lambda: log.exists() and log.read_text().count("\n") == 2)
    line = json.loads(log.read_text().splitlines()[0])
    assert [line[key] for key in ("client", "status", "pool", "server", "tries")] == [
        CLIENT,
        200,
        f"@{WWW}",
        "ap",
        2,
    ]
    assert fields_of(cluster.servers["ap"].heads[0])["x-request-id"] == line["request_id"]
    cluster.kill("ap")
    assert await cluster.who("GET", TOKEN) == "us"
    cluster.kill("us")
    assert await cluster.who("GET", TOKEN) == 502


async def test_a_region_that_is_down_gets_no_retry(cluster):
    await cluster.run()
    cluster.edge_sees(states(2, ap=State.DOWN, us=State.DOWN))
    cluster.kill("eu")
    assert await cluster.who("POST") == 502


@pytest.mark.parametrize(
    ("method", "dying", "outcome"), [("PUT", 1, "ap"), ("POST", 1, 502), ("PUT", 2, 502)]
)
async def test_a_request_that_dies_with_its_region_is_repeated_once_if_it_may_be(
    cluster, method, dying, outcome
):
    await cluster.run(handlers=dict.fromkeys(ORDER[:dying], never_answers))
    pending = asyncio.ensure_future(cluster.who(method, body=b"x"))
    for name in ORDER[:dying]:
        await until(lambda name=name: cluster.servers[name].heads)
        cluster.kill(name)
    assert await pending == outcome


async def test_requests_leave_a_region_that_hangs_when_it_is_down_but_none_is_sent_twice_that_must_not(
    cluster,
):
    go = asyncio.Event()

    async def hangs(backend, reader, writer):
        backend.heads.append(await read_head(reader))
        await go.wait()
        writer.write(backend.reply)

    await cluster.run(handlers={"eu": hangs})
    get, post = (asyncio.ensure_future(cluster.who(method, TOKEN)) for method in ("GET", "POST"))
    await until(lambda: len(cluster.servers["eu"].heads) == 2)
    cluster.edge_sees(states(2, eu=State.DOWN))
    assert await get == "ap"
    go.set()
    assert await post == "eu"


@pytest.mark.parametrize("region_failover", ["proxy", "redirect", "refuse"])
async def test_a_region_without_servers_costs_no_request_and_redirects_none(
    cluster, region_failover
):
    await cluster.run(balancer={"region_failover": region_failover})
    cluster.region_sees("eu", servers={"web/s": State.DOWN})
    assert await cluster.who("POST", TOKEN, body=b"once") == "ap"
    assert cluster.servers["ap"].bodies == [b"once"]
    assert fields_of(cluster.servers["ap"].heads[0])["x-forwarded-for"] == CLIENT


async def test_a_session_stays_in_its_region_when_the_edge_chooses_another(cluster):
    await cluster.run(pool={"sticky": {"by": "cookie"}}, service={"frontdoor": {"mode": "proxy"}})
    cluster.edge_sees(states(2, eu=State.DOWN))
    _, fields, body = await cluster.ask()
    cluster.edge_sees(states(3))
    cookie = "Cookie: " + fields["set-cookie"].partition(";")[0]
    assert (body, await cluster.who(), await cluster.who("GET", cookie)) == (b"ap", "eu", "ap")
    assert fields_of(cluster.servers["ap"].heads[-1])["x-forwarded-for"] == CLIENT


async def test_a_websocket_begins_a_session(cluster):
    await cluster.run(handlers={"ap": echoes}, pool={"sticky": {"by": "cookie"}})
    cluster.edge_sees(states(2, eu=State.DOWN))
    reader, writer = await cluster.connect()
    writer.write(request("GET", *WEBSOCKET))
    cookie = fields_of(await read_head(reader))["set-cookie"].partition(";")[0]

    # In a drain, the tunnel leaves together with this session.
    proxy, _ = cluster.regions["ap"]
    (connection,) = proxy.connections
    head = request("GET", f"Cookie: {cookie}", *WEBSOCKET)
    session = proxy.sticky.session_in(proxy.pools["web"], Request(b"GET", WWW, b"/", head, b""))
    assert connection.handler.session_unit() == session_unit(session.id)

    cluster.edge_sees(states(3))
    reader, writer = await cluster.connect()
    writer.write(head)
    head = await read_head(reader)
    assert head.startswith(b"HTTP/1.1 101 ")
    assert "set-cookie" not in fields_of(head)


# Reloads, drains and the limit


async def test_a_websocket_outlives_a_reload_and_is_notified_when_the_edge_stops(cluster):
    reader, writer = await (await cluster.run(handlers={"eu": echoes})).connect()
    writer.write(request("GET", *WEBSOCKET))
    assert (await one_response(reader))[0] == 101
    cluster.edge_sees(plan=cluster.plan(door={"mode": "redirect"}))
    writer.write(b"\x81\x00")
    assert await reader.readexactly(2) == b"\x81\x00"
    assert await cluster.who("POST") == 307
    cluster.door.drain(grace_s=1.0)
    closing = await reader.readexactly(4)
    assert (closing[0], int.from_bytes(closing[2:])) == (0x88, 1012)


async def test_a_drain_finishes_an_upload(cluster):
    reader, writer = await (await cluster.run()).connect()
    writer.write(request("POST", body=b"12")[:-1])
    await until(lambda: cluster.door.proxy.active == 1)
    cluster.door.drain(grace_s=30.0)
    assert cluster.door.active == 1
    writer.write(b"2")
    status, fields, _ = await one_response(reader)
    assert (status, fields["connection"]) == (200, "close")
    await until(lambda: cluster.door.active == 0)


async def test_a_presigned_url_reaches_the_server_with_its_host_also_beyond_the_limit(cluster):
    await cluster.run(door={"max_rate": 1})
    runtime = cluster.door.proxy.runtime
    start = now_s()
    # time stands still: there is no second token
    runtime.clock = lambda: start
    runtime.now = start
    target = "/key?X-Amz-SignedHeaders=host&X-Amz-Signature=aeeed9bb"
    assert [await cluster.who(method, target=target) for method in ("GET", "GET", "PUT")] == [
        "eu"
    ] * 3
    assert (
        cluster.servers["eu"]
        .heads[0]
        .startswith(f"GET {target} HTTP/1.1\r\nHost: {WWW}\r\n".encode())
    )


async def test_beyond_the_limit_it_redirects_what_survives_that(cluster):
    await cluster.run(door={"mode": "proxy", "max_rate": 1})
    runtime = cluster.door.proxy.runtime
    start = now_s()
    # time stands still: there is no second token
    runtime.clock = lambda: start
    runtime.now = start
    requests = [
        ("GET",),
        ("GET",),
        ("POST",),
        ("GET", TOKEN),
        ("GET", ORIGIN),
        ("GET", "Cookie: a=b"),
    ]
    assert [await cluster.who(*args) for args in requests] == ["eu", 302, 307, "eu", "eu", "eu"]
    for result, count in (("redirected", 2), ("forwarded", 3)):
        assert cluster.counters.read("gslb_frontdoor_over_limit_total", result=result) == count


LARGE_HEADS = {
    "a long target": ((), {"target": "/" + "a" * 30_000}, 414),
    "a Kerberos ticket": (("X-Ticket: " + "a" * 64_000,), {}, 431),
    "many fields": (tuple(f"X-{number}: a" for number in range(400)), {}, 431),
}


@pytest.mark.parametrize(("fields", "options", "status"), LARGE_HEADS.values(), ids=LARGE_HEADS)
async def test_a_large_head_is_refused_with_the_key_that_lets_it_through(
    fields, options, status, cluster
):
    await cluster.run(door={"mode": "proxy"})
    assert await cluster.who("GET", *fields, **options) == status
    key = "edge.frontdoor.buffers.head"
    assert cluster.counters.read("gslb_limit_reached_total", limit="request_head", key=key) == 1


@pytest.mark.parametrize(("fields", "options", "_"), LARGE_HEADS.values(), ids=LARGE_HEADS)
async def test_a_large_head_is_forwarded_if_the_buffers_allow_it(fields, options, _, cluster):
    buffers = {"buffers": {"head": "128KiB"}}
    await cluster.run(door={"mode": "proxy", **buffers}, balancer=buffers)
    assert await cluster.who("GET", *fields, **options) == "eu"


async def test_a_region_counts_the_clients_of_an_edge_and_not_the_edge(cluster):
    await cluster.run(door={"mode": "proxy"}, handlers={"eu": echoes})
    cluster.regions["eu"][0].runtime.clients.client_max = 2

    async def open_websocket(client):
        reader, writer = await asyncio.open_connection(
            "127.0.0.1", cluster.ports["edge"], local_addr=(client, 0)
        )
        cluster.stops.append(partial(abort, writer))
        writer.write(request("GET", *WEBSOCKET))
        return (await one_response(reader))[0]

    assert [await open_websocket("127.0.0.5") for _ in range(3)] == [101, 101, 503]
    assert [await open_websocket(f"127.0.1.{number}") for number in range(1, 6)] == [101] * 5


async def test_a_grpc_content_type_does_not_let_one_client_block_forwarding(cluster):
    await cluster.run(door={"mode": "proxy"})
    cluster.door.clients.capacity = 90
    cluster.door.clients.client_of = client_of  # as if the clients were on other hosts
    unfinished = request("POST", "Content-Type: application/grpc", "Content-Length: 9") + b"x"
    for _ in range(120):
        _, writer = await cluster.connect()
        writer.write(unfinished)
    await until(lambda: len(cluster.door.clients) >= 80)
    assert (await talk(cluster.ports["edge"], request("GET", "Connection: close"))).endswith(b"eu")


async def test_a_forwarded_request_whose_client_leaves_is_counted(cluster):
    await cluster.run(service={"frontdoor": {"mode": "proxy"}}, handlers={"eu": never_answers})
    _, writer = await cluster.connect()
    writer.write(request())
    await until(lambda: cluster.servers["eu"].connections)
    writer.close()
    await until(lambda: not cluster.door.proxy.active)
    [pool] = cluster.door.proxy.pools
    assert cluster.counters.read("gslb_http_requests_total", pool=pool, code="499") == 1
