"""The settings of routes, from the configuration file to the client, over HTTP/1.1 and HTTP/2.

These are access rules, body size limits, timeouts, headers with variables, and logged headers.
"""

import asyncio
import contextlib
import json
import time
from functools import partial

import pytest

from gslb.balancer.routing.access import AccessControl
from gslb.errors import ConfigError
from gslb.http import region_hop
from gslb.model import AccessPolicy, Route, State, Status, World
from tests.integration.balancer.proxy.configured_region import INSIDE, Region, route
from tests.integration.balancer.proxy.frontdoor_cluster import CLIENT, NAMES, WWW, abort, request
from tests.support.clocks.async_wait import until
from tests.support.proxy.proxy_harness import (
    OK,
    fields_of,
    one_response,
    plan_of,
    pool_of,
    read_head,
    talk,
)

pytestmark = pytest.mark.quick_clock

PROXY = "127.0.0.11"  # in the allowed network, as proxies often are
OUTSIDE = "127.0.1.1"
INTERNAL = "127.0.0.0/28"
HSTS = {"set": {"Strict-Transport-Security": "max-age=1"}}
SHORT = "200ms"
LONG = "1h"
KIB = 1024


@pytest.fixture(params=[False, True], ids=["http1", "http2"])
async def region(request, tmp_path, start, backend):
    new_region = Region(tmp_path, start, backend, request.param)
    async with new_region.cleanup:
        yield new_region


ADMIN = ["/admin", "/admin/*"]
ADMIN_SPELLINGS = "/admin.json", "/ADMIN", "/admin;x", "//x/admin"


def refusing(status=403, **match):
    return {"match": match, "respond": {"status": status}}


@pytest.mark.parametrize("status", [401, 403, 404])
async def test_a_route_that_refuses_covers_other_spellings(region, status, caplog):
    await region.run(refusing(status, path=ADMIN), route("/*"))
    for path in "/admin", "/admin/":
        assert await region.status(path) == status, path
    for path in ADMIN_SPELLINGS:
        assert await region.status(path) == 403, path
    assert region.server.heads == []
    assert "refused by the rules of the route /admin" in caplog.text
    for path in "/administrator", "/admin.css", "//about", "/a;jsessionid=1":
        assert await region.status(path) == 200, path


async def test_an_exception_from_a_refusal_covers_other_spellings(region):
    staff = {"x-staff": "1"}
    exception = {"match": {"path": ADMIN, "headers": staff}, "pool": "web"}
    await region.run(exception, refusing(path=ADMIN), route("/*"))
    for path in "/admin/", *ADMIN_SPELLINGS:
        assert await region.status(path, staff) == 200, path
        assert await region.status(path) == 403, path


async def test_an_exception_that_leads_elsewhere_opens_no_spelling(region):
    staff = {"x-staff": "1"}
    exception = {"match": {"path": ADMIN, "headers": staff}, "respond": {"body": "moved"}}
    await region.run(exception, refusing(path=ADMIN), route("/*"))
    for path in ADMIN_SPELLINGS:
        assert await region.status(path, staff) == 403, path


async def test_a_refusal_of_other_clients_or_hosts_closes_no_path(region):
    site = {"match": {"host": WWW}, "pool": "web"}
    await region.run(refusing(headers={"user-agent": "bot"}), site, refusing(404))
    for path in ADMIN_SPELLINGS:
        assert await region.status(path) == 200, path


async def test_several_hosts_and_paths(region):
    match = {"host": ["a.test", "*.b.test"], "path": ["/old/*", "/older/*"]}
    await region.run({"match": match, "pool": "web", "rewrite": {"prefix": "/new/"}})
    assert await region.status("/old/1", host="a.test") == 200
    assert await region.status("/older/2", host="x.b.test") == 200
    assert await region.status("/old/3", host="c.test") == 404
    assert await region.status("/other", host="a.test") == 404
    assert [head.split()[1] for head in region.server.heads] == [b"/new/1", b"/new/2"]


async def test_an_error_page_replaces_the_body_of_our_own_errors(region, tmp_path):
    settings = {"error_pages": {404: "404.html"}, "response_headers": HSTS}
    (tmp_path / "404.html").write_text("<p>Sorry")
    await region.run(route("/a"), reply=OK.replace(b"200 OK", b"404 Not Found"), **settings)
    reply = await region.ask("/b")
    assert (reply.status, reply.body) == (404, b"<p>Sorry")
    assert reply.fields["content-type"] == "text/html; charset=utf-8"
    assert reply.fields["x-gslb-error"] == "no_route"
    assert "strict-transport-security" in reply.fields
    assert (await region.ask("/a")).body == b"ok"

    (tmp_path / "404.html").write_text("<p>New")
    region.running.proxy.swap(World(region.plan(route("/a"), **settings), Status()))
    assert (await region.ask("/b")).body == b"<p>New"


CORS = {"set": {"Access-Control-Allow-Origin": "{header:Origin}"}}
ORIGIN = "https://app.test"


async def test_our_own_errors_get_the_headers_of_their_route(region):
    unfit = ("Cache-Control", "CDN-Cache-Control", "Content-Type", "Content-Disposition")
    edits = {"set": CORS["set"] | dict.fromkeys(unfit, "route")}
    await region.run(
        route("/api", response_headers=edits, limits=["once"], deny=[OUTSIDE]),
        limits={"once": {"rate": "1/h", "burst": 1}},
        response_headers=HSTS,
    )
    await region.server.stop()
    connection = await region.connect()
    for status, options in (
        (403, {"source": OUTSIDE}),
        (502, {}),
        (429, {"connection": connection}),
    ):
        reply = await region.ask("/api", {"origin": ORIGIN}, **options)
        assert (reply.status, reply.fields["access-control-allow-origin"]) == (status, ORIGIN)
        assert "strict-transport-security" in reply.fields
        assert [reply.fields.get(name.lower()) for name in unfit] == [
            "no-store",
            None,
            "application/json",
            None,
        ]

    for path in ("/missing", "/%zz"):
        reply = await region.ask(path, {"origin": ORIGIN}, connection=connection)
        assert "access-control-allow-origin" not in reply.fields


async def test_a_refused_grpc_call_gets_the_headers_of_its_route(tmp_path, start, backend):
    region = Region(tmp_path, start, backend, is_http2=True)
    async with region.cleanup:
        await region.run(route("/*", response_headers={"set": {"X-A": "route"}}, deny=[INSIDE]))
        reply = await region.ask("/a.B/C", {"content-type": "application/grpc"}, body=[])
    assert (reply.status, reply.fields["grpc-status"], reply.fields["x-a"]) == (200, "14", "route")
    assert reply.fields["content-type"] == "application/grpc"


async def run_with_pages(cluster, **balancer):
    pages = {status: f"{status}.html" for status in (502, 503)}
    for status, name in pages.items():
        (cluster.folder / name).write_text(f"<p>{status}")
    routes = [route("/*", response_headers=CORS)]
    await cluster.run(
        pool={"restart_timeout": "100ms"},
        balancer={"error_pages": pages, "routes": routes, **balancer},
    )


@pytest.mark.parametrize("region_failover", ["refuse", "proxy"])
@pytest.mark.parametrize(
    ("status", "reason"), [(503, "no_healthy_server"), (502, "connect_failed")]
)
async def test_the_error_of_the_last_region_reaches_the_visitors_of_the_front_door(
    cluster, region_failover, status, reason
):
    await run_with_pages(cluster, region_failover=region_failover)
    for name in NAMES:
        if status == 503:
            cluster.region_sees(name, servers={"web/s": State.DRAINING})
        else:
            await cluster.servers[name].stop()

    found, fields, body = await cluster.ask("POST", f"Origin: {ORIGIN}")
    assert (found, body) == (status, b"<p>%d" % status)
    assert (fields["x-gslb-error"], fields["cache-control"]) == (reason, "no-store")
    assert fields["access-control-allow-origin"] == ORIGIN


async def test_the_json_of_the_last_region_has_the_status_that_the_visitor_gets(cluster):
    await cluster.run()
    for name in NAMES:
        cluster.region_sees(name, servers={"web/s": State.DRAINING})
    status, _, body = await cluster.ask("POST")
    assert (status, json.loads(body)["status"]) == (503, 503)


async def test_an_edge_that_reaches_no_region_sends_their_error_page(cluster):
    await run_with_pages(cluster)
    for name in NAMES:
        cluster.kill(name)
    status, fields, body = await cluster.ask("POST")
    assert (status, fields["content-type"], body) == (502, "text/html; charset=utf-8", b"<p>502")


@pytest.mark.parametrize("origin", ["", "http://app.internal", "http://127.0.0.1:{port}"])
async def test_a_redirect_gets_the_stripped_prefix_back(region, origin):
    await region.run(route("/app/*", rewrite={"prefix": "/"}, host="app.internal"), route("/*"))
    location = origin.format(port=region.server.port) + "/login"
    region.server.reply = OK.replace(b"200 OK", f"302 Found\r\nLocation: {location}".encode())
    connection = await region.connect()
    without_prefix = "/login" if "{port}" in origin else location
    for path, expected in (("/a", without_prefix), ("/app/a", "/app/login")) * 2:
        assert (await region.ask(path, connection=connection)).fields["location"] == expected


# Allow and deny


async def test_a_refused_client_gets_403_and_no_other_route(region):
    many = [f"10.{index // 128}.{index % 128 * 2}.0/24" for index in range(2000)]
    await region.run(
        {"match": {"path": "/admin/*", "method": "PUT"}, "pool": "web"},
        route("/admin/*", allow=[*many, INTERNAL], deny=[PROXY]),
        route("/*"),
    )
    forged = {"x-forwarded-for": INSIDE, "x-real-ip": INSIDE, "forwarded": f"for={INSIDE}"}
    for path in ("/admin/x", "/%61dmin/x", "/ADMIN/x", "/admin/..%2fx"):
        reply = await region.ask(path, forged, source=OUTSIDE)
        assert (reply.status, reply.fields["x-gslb-error"]) == (403, "forbidden")
    assert await region.status("/admin/x", {"x-gslb-hop": "check"}, source=OUTSIDE) == 403
    assert await region.status("/admin/x", source=PROXY) == 403
    assert region.server.heads == []
    assert region.running.count("gslb_http_refused_total", code="403") == 6

    assert await region.status("/admin/x") == 200
    connection = await region.connect(OUTSIDE)
    paths = "/a", "/b", "/admin/x", "/c"
    statuses = [await region.status(path, connection=connection) for path in paths]
    assert statuses == [200, 200, 403, 200]


OTHER_SPELLINGS = "//x/admin", "///x/admin", "/\\x/admin", "/admin.json", "/ADMIN/", "/admin;x"
NEIGHBOURS = "/administrator", "/admin-guide", "/p/admin%2Fa", "/bucket//admin", "/a;jsessionid=1"


async def test_a_path_must_pass_the_rules_of_each_route_that_a_server_may_read(region):
    await region.run(route("/admin", allow=[INTERNAL]), route("/*"))
    for path in OTHER_SPELLINGS:
        assert await region.status(path, source=OUTSIDE) == 403, path
        assert await region.status(path) == 200, path
    for path in NEIGHBOURS:
        assert await region.status(path, source=OUTSIDE) == 200, path
    sent = [head.split()[1].decode() for head in region.server.heads]
    assert sent == [*OTHER_SPELLINGS, *NEIGHBOURS]


@pytest.mark.parametrize("rule", [{"deny": [OUTSIDE]}, {"limits": ["few"]}])
async def test_the_log_names_the_other_route_that_refuses_a_request(region, rule, caplog):
    limits = {"few": {"rate": "1/h", "burst": 1}}
    await region.run(route("/admin", **rule), route("/*"), limits=limits)
    for path in ("/admin", "/admin", "/ADMIN", "/Admin"):
        await region.status(path, source=OUTSIDE)
    lines = [one for one in caplog.records if "rules of the route /admin:" in one.getMessage()]
    assert [(line.path, line.client) for line in lines] == [("/ADMIN", OUTSIDE)]


async def test_a_rewrite_turns_no_open_path_into_a_restricted_one(region):
    admin = route("/app/admin", allow=[INTERNAL], rewrite={"path": "/admin"})
    await region.run(admin, route("/app/*", rewrite={"prefix": "/"}))
    assert await region.status("/app///x/admin", source=OUTSIDE) == 403
    assert await region.status("/app///x/admin") == 200
    assert [head.split()[1] for head in region.server.heads] == [b"//x/admin"]


@pytest.mark.parametrize("origin", ["", f"http://{WWW}"], ids=["origin-form", "absolute-form"])
async def test_other_spellings_are_refused_through_the_front_door_too(cluster, origin):
    await cluster.run(balancer={"routes": [route("/admin", deny=[CLIENT]), route("/*")]})
    for path in OTHER_SPELLINGS:
        assert await cluster.who("POST", target=origin + path) == 403, path
    for path in NEIGHBOURS:
        assert await cluster.who("POST", target=origin + path) == "eu", path


async def test_an_absolute_target_is_read_like_any_other(start, backend):
    routes = (
        Route("web", path="/admin", access=AccessPolicy(requires_certificate=True)),
        Route("web"),
    )
    running = await start(plan_of(pool_of([await backend()]), routes=routes))
    for path in OTHER_SPELLINGS:
        sent = request("GET", "Connection: close", target=f"http://{WWW}{path}")
        assert (await talk(running.port, sent)).startswith(b"HTTP/1.1 403 "), path


@pytest.mark.parametrize("key", ["client_ip", "route", "path"])
async def test_no_common_spelling_evades_the_limit_of_a_route(region, key):
    limits = {"few": {"rate": "1/h", "burst": 2, "key": key}}
    await region.run(route("/admin", limits=["few"]), route("/*"), limits=limits)
    assert [await region.status(path) for path in ("/admin", "/Admin")] == [200, 200]
    for path in ("/admin", "/ADMIN", "/admin/", "/admin.json", "/admin;x", "//admin", "/./admin"):
        assert await region.status(path) == 429, path
    assert await region.status("/admin.1.json") == 429
    for path in (*NEIGHBOURS, "//app.js", "/admin.css", "/admin.js"):
        assert await region.status(path) == 200, path


async def test_no_spelling_uses_up_the_limit_of_a_route_whose_conditions_it_does_not_meet(region):
    private = route("/export", limits=["few"])
    private["match"]["headers"] = {"X-Office": "yes"}
    limits = {"few": {"rate": "1/h", "burst": 1, "key": "route"}}
    await region.run(private, route("/*"), limits=limits)
    assert [await region.status("/EXPORT") for _ in range(2)] == [200, 200]
    assert (await region.ask("/export", {"x-office": "yes"})).status == 200


async def test_a_request_counts_once_in_a_limit_of_several_routes(region):
    limits = {name: {"rate": "1/h", "burst": 2} for name in ("own", "other")}
    routes = route(["/a", "/a*"], limits=["own", "other"]), route("/*", limits=["own"])
    await region.run(*routes, limits=limits)
    assert [await region.status("/A") for _ in range(3)] == [200, 200, 429]


async def test_different_paths_have_different_keys(region):
    limits = {"each": {"rate": "1/h", "burst": 1, "key": "path"}}
    await region.run(route("/*", limits=["each"]), limits=limits)
    for path in ("/john.doe", "/john.smith", "/s/aB", "/s/Ab", "/1%25a", "/1%25b", "//a", "//b"):
        assert await region.status(path) == 200, path
    assert await region.status("/s/./%61B") == 429


async def test_the_balancers_rule_covers_everything_but_the_self_report(region):
    fixed = {"match": {"path": "/fixed"}, "respond": {}}
    await region.run(fixed, route("/a"), allow=[INTERNAL])
    paths = "/a", "/fixed", "/missing", "/.well-known/gslb"
    assert [await region.status(path, source=OUTSIDE) for path in paths] == [403, 403, 403, 200]
    assert [await region.status(path) for path in paths] == [200, 200, 404, 200]

    headers = {"content-length": "9", "expect": "100-continue"}
    reply = await region.ask("/a", headers, source=OUTSIDE, body=[], ends=False)
    assert (reply.status, reply.interim) == (403, [])


@pytest.mark.parametrize(
    ("header", "statuses"),
    [
        (
            "X-Forwarded-For",
            {
                "2001:db8::1": 200,
                f"::ffff:{INSIDE}": 200,
                "2001:db9::1": 403,
                f"{INSIDE}, {OUTSIDE}": 403,
                "unknown": 403,
            },
        ),
        # The client has sent the quotation mark, and the proxy has extended its line.
        ("Forwarded", {f"for={INSIDE}": 200, f'", for={OUTSIDE}': 403}),
    ],
)
async def test_the_client_behind_a_trusted_proxy_counts(region, header, statuses):
    allow = [INTERNAL, "2001:db8::/32"]
    await region.run(route("/*", allow=allow), trusted_proxies=[PROXY], real_ip_header=header)
    for value, status in statuses.items():
        assert await region.status("/", {header.lower(): value}, source=PROXY) == status, value


@pytest.mark.parametrize("header", ["CF-Connecting-IP", "X-Real-IP", "X-Client-IP"])
async def test_any_header_can_name_the_client(region, header):
    routes = route("/in", allow=[INTERNAL]), route("/*")
    await region.run(*routes, trusted_proxies=[PROXY], real_ip_header=header)
    name = header.lower()
    assert await region.status("/in", {name: OUTSIDE}, source=PROXY) == 403
    assert await region.status("/in", {name: "unknown"}, source=PROXY) == 403
    assert await region.status("/in", {name: INSIDE}, source=OUTSIDE) == 403

    forged = {name.replace("-", "_"): "192.0.2.66", "x-forwarded-for": "192.0.2.66"}
    await region.ask("/in", {name: INSIDE, **forged}, source=PROXY)
    await region.ask("/", {name: "192.0.2.66"}, source=OUTSIDE)
    await region.ask("/", forged, source=OUTSIDE)
    assert not any(b"192.0.2.66" in head for head in region.server.heads)
    assert [
        (fields[name], fields["x-real-ip"], fields["x-forwarded-for"])
        for fields in map(fields_of, region.server.heads)
    ] == [(INSIDE, INSIDE, f"{INSIDE}, {PROXY}"), *[(OUTSIDE,) * 3] * 2]


@pytest.mark.parametrize("trusts_any", [False, True])
async def test_a_proxy_may_forward_only_configured_hosts_by_default(region, trusts_any):
    named = {"match": {"host": ["shop.test", "*.apps.test"]}, "pool": "web"}
    settings = {"trust_forwarded_host": True} if trusts_any else {}
    await region.run(named, route("/*"), trusted_proxies=[PROXY], **settings)

    async def passed_on(host, source=PROXY):
        await region.ask("/", {"x-forwarded-host": host}, source=source)
        return fields_of(region.server.heads[-1])["x-forwarded-host"]

    assert await passed_on("Shop.test:8443") == "Shop.test:8443"
    assert await passed_on("shop.test", source=OUTSIDE) == WWW
    for host in "evil.example", "evil.apps.test":
        assert await passed_on(host) == (host if trusts_any else WWW)


async def test_a_proxy_may_forward_the_name_of_a_service(cluster):
    await cluster.run(balancer={"trusted_proxies": ["127.0.0.1"]})
    sent = request("GET", f"X-Forwarded-Host: {WWW}", "Connection: close", host="origin.test")
    await talk(cluster.ports["eu"], sent)
    assert fields_of(cluster.servers["eu"].heads[0])["x-forwarded-host"] == WWW


async def test_any_header_can_name_the_client_at_the_front_door(cluster):
    door = {"trusted_proxies": [CLIENT], "real_ip_header": "Fastly-Client-IP"}
    door["response_headers"] = {"set": {"X-For": "{client}"}}
    await cluster.run(balancer={"allow": [INTERNAL, CLIENT]}, door=door)
    inside = f"Fastly-Client-IP: {INSIDE}"
    assert (await cluster.ask("GET", inside))[1]["x-for"] == INSIDE
    assert await cluster.who("POST", inside) == "eu"
    assert fields_of(cluster.servers["eu"].heads[0])["x-real-ip"] == INSIDE
    assert await cluster.who("POST", f"Fastly-Client-IP: {OUTSIDE}") == 403
    assert await cluster.who("POST", inside, inside) == 403


@pytest.mark.parametrize(("value", "client"), [(INSIDE, INSIDE), ("unknown", "0.0.0.0")])
async def test_another_region_gets_the_client_that_any_header_names(cluster, value, client):
    trusting = {"trusted_proxies": ["127.0.0.1"], "real_ip_header": "CF-Connecting-IP"}
    await cluster.run(balancer={"region_failover": "proxy", **trusting})
    cluster.region_sees("eu", draining=True)
    reader, writer = await asyncio.open_connection("127.0.0.1", cluster.ports["eu"])
    cluster.stops.append(partial(abort, writer))
    writer.write(request("GET", f"CF-Connecting-IP: {value}"))
    assert (await one_response(reader))[2] == b"ap"
    assert fields_of(cluster.servers["ap"].heads[0])["cf-connecting-ip"] == client


@pytest.mark.parametrize(
    "header", ["Host", "X-Forwarded-Proto", "X-Gslb-Hop", "Client-Cert", "a.b"]
)
async def test_a_header_with_another_meaning_cant_name_the_client(region, header):
    with pytest.raises(ConfigError, match="can't name the client"):
        await region.run(route("/*"), real_ip_header=header)


async def test_the_client_behind_an_edge_counts_and_goes_to_no_other_region(cluster):
    routes = [route("/out", allow=["127.0.0.1"]), route("/in", allow=[CLIENT]), route("/*")]
    await cluster.run(balancer={"routes": routes})
    assert await cluster.who("POST", target="/in") == "eu"
    assert await cluster.who("POST", target="/out") == 403

    cluster.region_sees("eu", draining=True)
    assert await cluster.who("POST", target="/in") == "ap"
    other_region = cluster.regions["ap"][0].runtime
    last_number = other_region.number
    assert await cluster.who("POST", target="/out") == 403
    assert other_region.number == last_number


async def test_an_edge_never_stands_in_for_an_unknown_client(cluster):
    """The edge and the trusted proxy in front of it are both in the allowed network."""
    await cluster.run(balancer={"allow": ["127.0.0.0/24"]}, door={"trusted_proxies": [CLIENT]})
    assert await cluster.who("POST", f"X-Forwarded-For: {INSIDE}") == "eu"
    assert await cluster.who("POST", "X-Forwarded-For: unknown") == 403

    client = region_hop.RegionHop(INSIDE.encode(), b"http")
    reader, writer = await asyncio.open_connection("127.0.0.1", cluster.ports["eu"])
    cluster.stops.append(partial(abort, writer))
    for secret, status in ((b"shared", 200), (b"other", 403)):
        writer.write(region_hop.sign(request(), region_hop.EDGE, client, secret, int(time.time())))
        assert (await one_response(reader))[0] == status


# Body sizes

LIMITED = (
    route("/route", max_body_size="1KiB"),
    route("/large", max_body_size="200KiB"),
    route("/unlimited", max_body_size="unlimited"),
    route("/pool"),
    {"match": {}, "pool": "plain"},
)


@pytest.mark.parametrize("is_chunked", [False, True])
async def test_the_closest_body_size_limit_applies_to_the_byte(region, is_chunked):
    await region.run(*LIMITED, pool={"max_body_size": "4KiB"}, max_body_size="2KiB")

    async def post(path, size, *, ends=True):
        parts = [b"x" * min(100, size - start) for start in range(0, size, 100)][:40]
        parts += [b"x" * (size - 4000)] * (size > 4000)
        if is_chunked:
            return await region.ask(path, body=parts, ends=ends)
        return await region.ask(path, {"content-length": str(size)}, body=parts * ends, ends=ends)

    for path, limit in (("/route", KIB), ("/", 2 * KIB), ("/pool", 4 * KIB), ("/large", 200 * KIB)):
        assert (await post(path, limit)).status == 200
        reply = await post(path, limit + 1, ends=False)
        assert (reply.status, reply.fields["x-gslb-error"]) == (413, "body_too_large")
    assert (await post("/unlimited", 300 * KIB)).status == 200
    assert [len(body) // KIB for body in region.server.bodies] == [1, 2, 4, 200, 300]


async def test_a_large_body_is_refused_if_it_comes_with_its_head(region):
    await region.run(*LIMITED)
    assert await region.status("/route", body=[b"x" * 1025]) == 413
    assert await region.status("/route", {"content-length": "1025"}, body=[b"x" * 1025]) == 413
    assert region.server.heads == []


async def test_a_client_is_not_asked_for_a_body_that_is_too_large(region, caplog):
    await region.run(*LIMITED)
    headers = {"content-length": "1025", "expect": "100-continue"}
    reply = await region.ask("/route", headers, body=[], ends=False)
    assert (reply.status, reply.interim) == (413, [])
    (record,) = (record for record in caplog.records if record.name == "gslb.limits")
    assert (record.limit, record.key) == ("body_size", "balancer.routes.max_body_size")


async def test_a_server_gets_no_more_of_a_streamed_body_than_the_limit(tmp_path, start, backend):
    received = bytearray()

    async def collect(backend, reader, writer):
        await read_head(reader)
        while data := await reader.read(65_536):
            received.extend(data)

    region = Region(tmp_path, start, backend, is_http2=False)
    async with region.cleanup:
        await region.run(*LIMITED, handler=collect, pool={"buffer": False})
        reader, writer = await region.connect()
        chunk = b"400\r\n" + b"x" * KIB + b"\r\n"
        writer.write(request("POST", "Transfer-Encoding: chunked", target="/route") + chunk)
        await until(lambda: received == chunk)
        writer.write(b"1\r\nx\r\n0\r\n\r\n")
        assert (await one_response(reader))[0] == 413
        await until(lambda: not region.server.writers)
    assert received == chunk


async def test_the_regions_body_size_limit_applies_behind_an_edge(cluster):
    await cluster.run(balancer={"routes": LIMITED[:2]})
    assert await cluster.who("POST", target="/large", body=b"x" * 200 * KIB) == "eu"
    assert await cluster.who("POST", target="/route", body=b"x" * 200 * KIB) == 413


# Timeouts


def stalling(first: bytes, rest: bytes, go_on: asyncio.Event):
    """Return a server that sends `first`, and `rest` after `go_on`. It answers /now at once."""

    async def handler(backend, reader, writer):
        while b" /now " in (head := await read_head(reader)):
            writer.write(OK)
        backend.heads.append(head)
        writer.write(first)
        await go_on.wait()
        writer.write(rest)

    return handler


@pytest.mark.parametrize("is_reused", [False, True], ids=["new", "reused"])
@pytest.mark.parametrize("is_raised", [False, True], ids=["lowered", "raised"])
@pytest.mark.parametrize(("key", "sent"), [("first_byte", 0), ("idle", -1), ("total", 0)])
@pytest.mark.slow
async def test_a_route_raises_or_lowers_a_timeout(region, key, sent, is_raised, is_reused):
    """The patient request begins first, and is still served after the other has timed out."""
    go_on = asyncio.Event()
    own, inherited = (LONG, SHORT) if is_raised else (SHORT, LONG)
    await region.run(
        route("/own", timeouts={key: own}),
        route("/now", timeouts={key: LONG}),
        route("/*"),
        handler=stalling(OK[:sent], OK[sent:], go_on),
        timeouts={key: inherited},
    )

    async def ask(path):
        """With `is_reused`, both connections have served another route before."""
        connection = await region.connect()
        if is_reused:
            assert await region.status("/now", connection=connection) == 200
        return await region.ask(path, connection=connection)

    patient = asyncio.create_task(ask("/own" if is_raised else "/"))
    await until(lambda: len(region.server.heads) == 1)
    timed_out = await ask("/" if is_raised else "/own")
    if key == "idle":
        assert not timed_out.ended
    else:
        assert timed_out.fields["x-gslb-error"] == f"{key}_timeout"
    go_on.set()
    assert (await patient).body == b"ok"


async def test_a_pools_timeout_applies_to_uploads_and_is_named_in_the_log(region, caplog):
    await region.run(route("/*"), pool={"timeouts": {"idle": SHORT}}, timeouts={"idle": LONG})
    assert await region.status("/", {"content-length": "2"}, body=[b"x"], ends=False) == 408
    (record,) = (record for record in caplog.records if record.name == "gslb.limits")
    assert record.key == "balancer.pools.web.timeouts.idle"


async def test_a_routes_connect_timeout(tmp_path, start, backend):
    """The server never completes a TLS handshake."""

    async def silent(backend, reader, writer):
        await reader.read()

    region = Region(tmp_path, start, backend, is_http2=False)
    async with region.cleanup:
        await region.run(
            route("/*", timeouts={"connect": SHORT}),
            handler=silent,
            pool={"tls": {"verify": False}},
            timeouts={"connect": LONG, "first_byte": LONG},
        )
        assert (await region.ask("/")).fields["x-gslb-error"] == "connect_timeout"


@pytest.mark.parametrize("is_raised", [False, True], ids=["lowered", "raised"])
async def test_a_routes_tunnel_timeout(tmp_path, start, backend, is_raised):
    async def echo(backend, reader, writer):
        await read_head(reader)
        writer.write(b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        while data := await reader.read(100):
            writer.write(data)

    async def tunnel(path):
        reader, writer = await region.connect()
        writer.write(request("GET", "Connection: Upgrade", "Upgrade: websocket", target=path))
        assert (await one_response(reader))[0] == 101
        return reader, writer

    own, inherited = ("1h", "1s") if is_raised else ("1s", "1h")
    region = Region(tmp_path, start, backend, is_http2=False)
    async with region.cleanup:
        routes = route("/own", timeouts={"tunnel": own}), route("/*")
        await region.run(*routes, handler=echo, timeouts={"tunnel": inherited})
        reader, writer = await tunnel("/own" if is_raised else "/")
        impatient, _ = await tunnel("/" if is_raised else "/own")
        with contextlib.suppress(ConnectionError):
            assert await impatient.read() == b""
        writer.write(b"\x81\x00")
        assert await reader.readexactly(2) == b"\x81\x00"


async def test_a_reload_changes_the_settings_of_an_open_connection(region):
    await region.run(route("/*"))
    connection = await region.connect()
    for settings, status in (({}, 200), ({"deny": [INSIDE]}, 403), ({}, 200)):
        region.running.proxy.swap(World(region.plan(route("/*", **settings)), Status()))
        assert await region.status("/", connection=connection) == status


async def test_an_upload_is_screened_once_unless_a_reload_replaces_its_route(region, monkeypatch):
    screened = []
    refusal = AccessControl.refusal
    monkeypatch.setattr(
        AccessControl,
        "refusal",
        lambda *args, **more: screened.append(args) or refusal(*args, **more),
    )
    await region.run(route("/*", deny=[OUTSIDE]))

    async def upload(meanwhile):
        reader, writer = await asyncio.open_connection("127.0.0.1", region.running.port)
        region.cleanup.callback(abort, writer)
        writer.write(request("PUT", "Content-Length: 1", "Expect: 100-continue"))
        assert (await read_head(reader)).startswith(b"HTTP/1.1 100")
        meanwhile()
        writer.write(b"x")
        return (await one_response(reader))[0]

    assert await upload(lambda: None) == 200
    assert len(screened) == 1

    denying = World(region.plan(route("/*", deny=["127.0.0.1"])), Status())
    assert await upload(lambda: region.running.proxy.swap(denying)) == 403


# Headers


async def test_variables(region):
    variables = {
        "X-Client": "{client}",
        "X-Url": "{method} {scheme}://{host}{target}",
        "X-Json": '{{"tenant": "{header:X-Tenant}"}}',
        "X-User": "{cookie:user}",
    }
    await region.run(
        {"match": {"path": "/ip"}, "respond": {"headers": {"X-Ip": "{client}", "X-B": "{{}}"}}},
        route(
            "/*",
            rewrite={"path": "/new"},
            request_headers={"set": variables},
            response_headers={"add": {"X-Served": "{region} {request_id} {path}"}},
        ),
        trusted_proxies=[PROXY],
    )
    forwarded = {"x-forwarded-for": "2001:db8::1", "x-forwarded-proto": "https"}
    headers = {**forwarded, "x-tenant": "a\tb", "x-client": "forged", "x-user": "forged"}
    reply = await region.ask("/a?b=%0d%0a", headers, source=PROXY)
    fields = fields_of(region.server.heads[0])
    assert fields["x-client"] == "2001:db8::1"
    assert fields["x-url"] == f"GET https://{WWW}/a?b=%0d%0a"
    assert fields["x-json"] == '{"tenant": "a b"}'
    assert "x-user" not in fields
    assert reply.fields["x-served"] == f"eu {fields['x-request-id']} /a"

    reply = await region.ask("/ip", forwarded)
    assert (reply.fields["x-ip"], reply.fields["x-b"]) == (INSIDE, "{}")


async def test_response_headers_for_all_routes(region):
    await region.run(
        route("/served"),
        route("/own", response_headers={"set": {"X-A": "route"}}),
        route("/denied", deny=[INSIDE]),
        {"match": {"path": "/moved"}, "redirect": {"to": "/"}},
        {"match": {"path": "/fixed"}, "respond": {"headers": {"X-A": "route"}}},
        reply=OK.replace(b"Date", b"Server: s\r\nX-A: server\r\nDate"),
        response_headers={
            "set": {**HSTS["set"], "X-A": "{client}", "Cache-Control": "public"},
            "remove": ["Server"],
        },
    )
    expected = {
        "/served": (200, INSIDE, "public"),
        "/own": (200, "route", "public"),
        "/moved": (302, INSIDE, "public"),
        "/fixed": (200, "route", "public"),
        "/denied": (403, INSIDE, "no-store"),
        "/missing": (404, INSIDE, "no-store"),
        "/%zz": (400, INSIDE, "no-store"),
    }
    for path, values in expected.items():
        reply = await region.ask(path)
        assert (reply.status, reply.fields["x-a"], reply.fields["cache-control"]) == values
        assert reply.fields["strict-transport-security"] == "max-age=1"
        assert "server" not in reply.fields


@pytest.mark.parametrize(
    "reply",
    [
        OK,
        OK.replace(b"200 OK", b"503 Busy"),
        b"HTTP/1.1 200 OK\r\nDate: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
    ],
    ids=["plain", "parsed", "chunked"],
)
async def test_constant_headers_for_all_routes_are_added_once_and_need_no_rule(region, reply):
    await region.run(
        route("/served"),
        route("/own", response_headers={"add": {"X-B": "route"}}),
        route("/rewritten", rewrite={"path": "/"}),
        route("/compressed", compression={}),
        {"match": {"path": "/fixed"}, "respond": {"body": "ok"}},
        reply=reply.replace(b"Date", b"SERVER: s\r\nx_a: server\r\nServer-Id: 1\r\nDate"),
        response_headers={"set": {"X-A": "all"}, "add": {"X-Once": "1"}, "remove": ["Server"]},
    )
    assert len(region.running.proxy._rules._router.find(WWW, "/served").steps) == 1

    for path in ("/served", "/served", "/own", "/rewritten", "/compressed", "/fixed"):
        reader, writer = await asyncio.open_connection("127.0.0.1", region.running.port)
        region.cleanup.callback(abort, writer)
        writer.write(request(target=path))
        assert (await read_head(reader)).count(b"\r\nX-Once: 1\r\n") == 1

        answer = await region.ask(path)
        assert (answer.fields["x-a"], answer.body) == ("all", b"ok")
        assert not {"server", "x_a"} & answer.fields.keys()
        assert ("server-id" in answer.fields) is (path != "/fixed")


async def test_a_session_cookie_stays_private_despite_the_headers_for_all_routes(region):
    for_all = {"set": {"Cache-Control": "no-cache"}}
    await region.run(route("/*"), pool={"sticky": {"by": "cookie"}}, response_headers=for_all)
    reader, writer = await asyncio.open_connection("127.0.0.1", region.running.port)
    region.cleanup.callback(abort, writer)
    writer.write(request())
    head = await read_head(reader)
    assert b"\r\nCache-Control: no-cache\r\nCache-Control: private\r\nSet-Cookie: " in head


async def test_a_response_from_another_region_gets_no_constant_headers_here(cluster):
    await cluster.run(
        balancer={"response_headers": {"add": {"X-Once": "1"}}, "region_failover": "proxy"}
    )
    cluster.region_sees("eu", draining=True)
    reader, writer = await asyncio.open_connection("127.0.0.1", cluster.ports["eu"])
    cluster.stops.append(partial(abort, writer))
    writer.write(request())
    head = await read_head(reader)
    assert head.startswith(b"HTTP/1.1 200")
    assert head.count(b"X-Once") == 1


async def test_each_response_of_a_cluster_has_the_headers_of_one_node(cluster):
    balancer = {"response_headers": {"add": {"X-By": "{region}"}}, "region_failover": "redirect"}
    door = {"response_headers": {"add": {"X-By": "edge for {client}"}}}
    await cluster.run(balancer=balancer, door=door)
    cluster.region_sees("eu", draining=True)
    edge = f"edge for {CLIENT}"
    reader, writer = await cluster.connect()
    for method, expected in (("GET", (302, edge)), ("POST", (200, "ap")), ("GET", (302, edge))):
        writer.write(request(method))
        status, fields, _ = await one_response(reader)
        assert (status, fields["x-by"]) == expected
    status, fields, _ = await cluster.ask(host="unknown.test")
    assert (status, fields["x-by"]) == (421, edge)

    reader, writer = await asyncio.open_connection("127.0.0.1", cluster.ports["eu"])
    cluster.stops.append(partial(abort, writer))
    writer.write(request())
    status, fields, _ = await one_response(reader)
    assert (status, fields["x-by"]) == (302, "eu")


# The access log


async def lines_of(file, count):
    await until(lambda: file.exists() and file.read_bytes().count(b"\n") >= count)
    return file.read_text().splitlines()


async def test_the_log_has_user_agent_and_referer(region, tmp_path):
    file = tmp_path / "access.log"
    template = '{status} "{referer}" "{user_agent}"'
    await region.run(route("/a"), access_log={"file": str(file), "format": template})
    connection = await region.connect()
    await region.ask("/a", {"user-agent": 'a"\tb', "referer": "/" * 9000}, connection=connection)
    await region.ask("/a", connection=connection)
    await region.ask("/a", {"user-agent": "upload"}, body=[b"x"], connection=connection)
    await region.ask("/missing", {"user-agent": "lost"}, connection=connection)
    await region.ask("/%zz", connection=connection)
    assert await lines_of(file, 5) == [
        f'200 "{"/" * 512}" "a\\"\\tb"',
        '200 "" ""',
        '200 "" "upload"',
        '404 "" "lost"',
        '400 "" ""',
    ]


async def test_the_log_has_the_variables_of_routes(region, tmp_path):
    file = tmp_path / "access.log"
    template = '{region} {scheme} {path} "{header:traceparent}" {cookie:user} {query:q} {status}'
    routes = route("/a", rewrite={"path": "/new"}, request_headers={"remove": ["Traceparent"]})
    await region.run(routes, access_log={"file": str(file), "format": template})
    await region.ask("/a?q=1&token=secret", {"traceparent": '00-"\t-01', "cookie": "user=ann"})
    await region.ask("/missing?token=secret")
    assert await lines_of(file, 2) == [
        'eu http /a "00-\\"\\t-01" ann 1 200',
        'eu http /missing ""   404',
    ]


async def test_the_front_doors_log_has_variables(cluster, tmp_path):
    file = tmp_path / "access.log"
    await cluster.run(door={"access_log": {"file": str(file), "format": "{path} {header:X-A}"}})
    await cluster.ask("GET", "X-A: redirected")
    await cluster.ask("POST", "X-A: forwarded")
    assert sorted(await lines_of(file, 2)) == ["/a forwarded", "/a redirected"]


async def test_the_front_doors_log_has_user_agent(cluster, tmp_path):
    file = tmp_path / "access.log"
    await cluster.run(door={"access_log": {"file": str(file), "format": "json_extended"}})
    await cluster.ask("GET", "User-Agent: redirected")
    await cluster.ask("POST", "User-Agent: forwarded")
    await cluster.ask("GET", "User-Agent: refused", host="unknown.test")
    entries = map(json.loads, await lines_of(file, 3))
    assert {entry["user_agent"]: entry["status"] for entry in entries} == {
        "redirected": 302,
        "forwarded": 200,
        "refused": 421,
    }
