"""`match.client` uses the address that `allow` does, by whichever way a request comes."""

import pytest

from tests.integration.balancer.proxy.frontdoor_cluster import CLIENT, Cluster, request
from tests.support.proxy.proxy_harness import parsed, talk

PROXY, STRANGER = "127.0.0.5", "127.0.0.6"
OFFICE = {"client": [CLIENT, PROXY, "127.0.0.1"]}  # the nodes connect from the last one
CORS = {"origins": ["https://app.example.com"]}
MAINTENANCE = [
    {"match": OFFICE | {"method": "GET"}, "pool": "web", "cors": CORS},
    {"match": {}, "respond": {"status": 503}},
]
BAD_SIGNATURE = "X-Gslb-Hop: forged"


@pytest.fixture
async def cluster(tmp_path, backend):
    cluster = Cluster(tmp_path, backend)
    yield cluster
    for stop in cluster.stops:
        stop()


async def run(cluster, routes):
    trusted = {"trusted_proxies": [PROXY]}
    service = {"http": {"routes": routes}}
    await cluster.run(service=service, door={"mode": "proxy", **trusted}, balancer=trusted)


async def ask(cluster, node, source, *fields, method="GET", target="/"):
    sent = request(method, *fields, "Connection: close", target=target)
    return parsed(await talk(cluster.ports[node], sent, source=source))


@pytest.mark.parametrize("way", ["direct", "front door", "drain"])
async def test_only_the_verified_client_matches(cluster, way):
    await run(cluster, MAINTENANCE)
    cluster.region_sees("eu", draining=way == "drain")
    node = "edge" if way == "front door" else "eu"
    assert (await ask(cluster, node, CLIENT)).whole == (b"ap" if way == "drain" else b"eu")
    for source, fields, status in (
        (STRANGER, (), 503),
        (STRANGER, (f"X-Forwarded-For: {CLIENT}", f"X-Real-IP: {CLIENT}"), 503),
        (PROXY, (f"X-Forwarded-For: {CLIENT}",), 200),
        (PROXY, (f"X-Forwarded-For: {CLIENT}, {STRANGER}",), 503),
        (PROXY, ("X-Forwarded-For: unknown",), 503),
    ):
        assert (await ask(cluster, node, source, *fields)).status == status, (source, fields)


async def test_a_preflight_gets_the_route_of_its_client(cluster):
    await run(cluster, MAINTENANCE)
    fields = f"Origin: {CORS['origins'][0]}", "Access-Control-Request-Method: GET"
    for source, more, status in (
        (CLIENT, (), 204),
        (STRANGER, (), 503),
        (CLIENT, (BAD_SIGNATURE,), 503),
    ):
        assert (await ask(cluster, "eu", source, *fields, *more, method="OPTIONS")).status == status


@pytest.mark.parametrize("target", ["/admin", "/admin/users", "/ADMIN"])
async def test_a_client_cannot_avoid_a_guard_by_hiding_its_address(cluster, target):
    refusal = {"match": {"path": "/admin", "client": [STRANGER]}, "respond": {"status": 403}}
    await run(cluster, [refusal, {"match": {}, "pool": "web"}])
    assert (await ask(cluster, "eu", CLIENT, target=target)).status == 200
    assert (await ask(cluster, "eu", STRANGER, target=target)).status == 403
    assert (await ask(cluster, "eu", STRANGER, BAD_SIGNATURE, target=target)).status == 403
    assert (await ask(cluster, "eu", STRANGER, BAD_SIGNATURE)).status == 200
