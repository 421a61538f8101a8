"""A service's `response_headers` and `cors` reach the responses that gslb makes without its servers."""

import asyncio

import pytest

from gslb.balancer.routing.route_fields import route_edit
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.https_redirect import HttpsRedirect
from gslb.model import State
from tests.integration.balancer.proxy.frontdoor_cluster import CLIENT, NAMES, WWW, request
from tests.support.clocks.steady_loop import now_s
from tests.support.proxy.proxy_harness import one_response

APP = "https://app.example.com"
ORIGIN = f"Origin: {APP}"
HTTP = {
    "response_headers": {
        "set": {
            "X-Site": "{host}",
            "Strict-Transport-Security": "max-age=60",
            "Cache-Control": "max-age=9",
        }
    },
    "cors": {"origins": ["https://*.example.com"]},
    "routes": [
        {"match": {"path": "/own"}, "pool": "web", "cors": "none", "response_headers": {}},
        {"match": {"path": "/a"}, "pool": "web"},
    ],
}
SERVICE = {"http": HTTP, "aliases": ["shop.example.com"]}


async def ask(cluster, *fields, at="edge", method="GET", **parts):
    reader, writer = await asyncio.open_connection(
        "127.0.0.1", cluster.ports[at], local_addr=(CLIENT, 0)
    )
    writer.write(request(method, *fields, **parts))
    status, found, _ = await one_response(reader)
    writer.close()
    return status, found


def has_fields(found):
    return "x-site" in found, found.get("access-control-allow-origin") == APP


@pytest.mark.parametrize(
    "top", [{}, {"tracing": {"endpoint": "http://127.0.0.1:4318"}}], ids=["untraced", "traced"]
)
async def test_the_redirects_of_a_front_door_have_the_fields_of_the_route(cluster, top):
    await cluster.run(service=SERVICE, door={"mode": "redirect"}, top=top)
    status, found = await ask(cluster, host="shop.example.com")
    assert (status, found["x-site"], found["cache-control"]) == (
        302,
        "shop.example.com",
        "no-store",
    )
    assert has_fields((await ask(cluster, ORIGIN))[1]) == (True, True)
    assert has_fields((await ask(cluster, ORIGIN, target="/own"))[1]) == (False, False)
    assert has_fields((await ask(cluster, ORIGIN, host="other.test"))[1]) == (False, False)


@pytest.mark.parametrize("scheme", ["http", "https"])
async def test_a_front_door_without_regions_has_the_fields_but_hsts_only_with_tls(cluster, scheme):
    await cluster.run(service=SERVICE, door={"trusted_proxies": [CLIENT]})
    for name in NAMES:
        cluster.kill(name)
    status, found = await ask(cluster, ORIGIN, f"X-Forwarded-Proto: {scheme}")
    assert (status >= 500, has_fields(found)) == (True, (True, True))
    assert ("strict-transport-security" in found) == (scheme == "https")


async def test_a_path_without_a_route_gets_a_404_that_a_page_can_read(cluster):
    await cluster.run(service=SERVICE)
    status, found = await ask(cluster, ORIGIN, target="/missing")
    assert (status, has_fields(found)) == (404, (True, True))
    asks = "Access-Control-Request-Method: PUT"
    status, found = await ask(cluster, ORIGIN, asks, method="OPTIONS", target="/missing")
    assert (status, has_fields(found)) == (204, (True, True))


async def test_the_redirect_to_another_region_has_the_fields(cluster):
    await cluster.run(service=SERVICE, balancer={"region_failover": "redirect"})
    cluster.region_sees("eu", servers={"web/s": State.DOWN})
    status, found = await ask(cluster, ORIGIN, at="eu")
    assert (status // 100, has_fields(found)) == (3, (True, True))


@pytest.mark.parametrize("region", ["eu", None], ids=["region", "edge"])
async def test_the_redirect_to_https_has_the_fields_but_no_hsts(cluster, region):
    await cluster.run(service=SERVICE)
    redirect = HttpsRedirect(lambda _: None, cluster.door.protocol, clock=now_s)
    redirect.swap("https", [WWW], ())
    redirect.edit_for_route = route_edit(cluster.plan(region, service=SERVICE))
    listener = await asyncio.get_running_loop().create_server(redirect.protocol, "127.0.0.1", 0)
    cluster.stops += listener.close, redirect.close
    cluster.ports["plain"] = listener.sockets[0].getsockname()[1]
    status, found = await ask(cluster, ORIGIN, at="plain")
    assert (status, has_fields(found)) == (301, (True, True))
    assert "strict-transport-security" not in found


async def test_a_client_with_too_many_connections_at_a_proxy_can_read_its_error(
    cluster, monkeypatch
):
    await cluster.run(service=SERVICE, balancer={"trusted_proxies": [CLIENT]})
    monkeypatch.setattr(ClientConnections, "attribute", lambda *_: False)
    status, found = await ask(cluster, ORIGIN, "X-Forwarded-For: 192.0.2.7", at="eu")
    assert (status, has_fields(found)) == (503, (True, True))


async def test_the_fast_redirect_of_a_plain_request_has_the_same_fields(cluster):
    rules = {"set": {"X-Site": "www", "Strict-Transport-Security": "max-age=60"}}
    static = {
        "match": {"path": "/s/*"},
        "pool": "web",
        "response_headers": {"set": {"X-Static": "1"}, "when": "success"},
    }
    http = HTTP | {"response_headers": rules, "routes": [static, {"match": {}, "pool": "web"}]}
    await cluster.run(service={"http": http})
    assert cluster.door.redirects.service_host(WWW.encode()).plain_schemes
    (_, plain), (_, parsed) = await ask(cluster), await ask(cluster, "Connection: keep-alive, x")
    assert (plain["x-site"], plain["vary"]) == ("www", "Origin")
    assert plain | {"date": ""} == parsed | {"date": ""}
