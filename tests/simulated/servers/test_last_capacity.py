"""No check, breaker or client takes away the last servers that work (rule 19)."""

import asyncio
import http.client
import random

import pytest
from aiohttp import web

from gslb.health.checks.http import HttpCheck
from gslb.health.server_verdict import SLOW_GRACE_S
from tests.simulation.applications import Application, Shop
from tests.simulation.cluster import address
from tests.simulation.config_edits import remove_redis
from tests.simulation.helpers import (
    BERLIN,
    NEW_YORK,
    SERVERS_LOST_S,
    alert_at_once,
    configure,
    dns_region,
    node_status,
    query,
    region_states,
    share_cookie_key,
    start,
    start_without_edge,
)
from tests.simulation.http_clients import (
    Browser,
    SteadyClient,
    request,
    responding_servers,
    serving_region,
)
from tests.simulation.processes import current_process
from tests.simulation.programs import HTTP_PORT
from tests.simulation.trace import NEAREST

POOL = "balancer/pools/web"
API = "api.example.com"
REGIONS = ("dublin", "virginia")
FIRST, SECOND, THIRD = "dublin-web-1", "dublin-web-2", "dublin-web-3"
DOWN_S = SERVERS_LOST_S + 1.5  # by then, all nodes know that a pool's last servers are down


class Site(Application):
    """Has two threads, and a queue for 2 s of work in which its health check waits, too.

    Attributes:
        work_s: How long a page takes.
        is_ready: Otherwise the check gets 503, without waiting.
        check_s: How long the check takes after it has left the queue.
    """

    work_s = 0.0
    is_ready = True
    check_s = 0.0
    _waiting = 0

    async def main(self):
        self._threads = asyncio.Semaphore(2)
        await super().main()

    async def respond(self, request):
        is_check = request.path == "/health"
        if request.path == "/drop":
            request.transport.close()
        if (is_check and not self.is_ready) or self._waiting * self.work_s >= 4:
            return web.Response(status=503)

        self._waiting += 1
        async with self._threads:
            self._waiting -= 1
            await asyncio.sleep(0 if is_check else self.work_s)
        await asyncio.sleep(self.check_s if is_check else 0)
        return web.Response(text=self.host.name)


class UnreadyShop(Shop):
    is_ready = True

    async def respond(self, request):
        if request.path == "/health" and not self.is_ready:
            return web.Response(status=503)
        if request.path == "/drop":
            await (response := web.StreamResponse(headers={"Content-Length": "9"})).prepare(request)
            request.transport.close()
            return response
        return await super().respond(request)


def prepare(new_cluster, pool=None, service=None, *, has_redis=True, **topology):
    cluster = new_cluster(**topology)
    configure(cluster, **service or {})
    if not has_redis or len(cluster.topology.regions) == 1:
        remove_redis(cluster)
    for region in cluster.topology.regions:
        cluster.file(f"{region}.yaml").update(POOL, **pool or {})
    return cluster


def run(cluster):
    """Start the cluster, and let every server pass a check."""
    if len(cluster.topology.regions) == 1:
        start_without_edge(cluster)
    else:
        start(cluster)
    cluster.wait(2.5)
    return cluster


def fail_checks(cluster, *regions, path="/health"):
    for region in regions:
        for name in cluster.topology.servers_of(region):
            cluster.servers[name].statuses[path] = 503


def replace_servers(cluster, program):
    return {name: cluster.add(name, program) for name in cluster.topology.servers}


def servers_down(cluster):
    servers = node_status(cluster, "dublin")["servers"]
    return {key.removeprefix("web/") for key, server in servers.items() if server["state"] != "up"}


# Checks that fail everywhere


@pytest.mark.parametrize("has_redis", [True, False])
@pytest.mark.parametrize("apart_s", [0, 0.7, DOWN_S])
def test_no_request_fails_while_the_checks_fail_in_one_region_after_another(
    new_cluster, has_redis, apart_s
):
    cluster = run(prepare(new_cluster, has_redis=has_redis, round_trip_s=0.3))
    clients = [SteadyClient(cluster, region) for region in REGIONS]
    for region in REGIONS:
        fail_checks(cluster, region)
        cluster.wait(apart_s if region == REGIONS[0] else DOWN_S + 2)

    assert [client.failures for client in clients] == [[], []]
    assert [client.region for client in clients] == [*REGIONS]
    assert region_states(cluster) == dict.fromkeys(REGIONS, "down")


@pytest.mark.long
def test_no_request_fails_if_the_code_of_a_check_has_a_bug(new_cluster, monkeypatch):
    evaluate = HttpCheck.evaluate

    def with_bug(check, reply):
        return reply.json() if check.path == "/health" else evaluate(check, reply)

    cluster = run(prepare(new_cluster))
    clients = [SteadyClient(cluster, region) for region in REGIONS]
    monkeypatch.setattr(HttpCheck, "evaluate", with_bug)
    cluster.wait(30)

    assert [client.failures for client in clients] == [[], []]
    assert cluster.logged("dublin", "pool web: fails open")
    assert all("no attribute 'json'" in logged for logged in cluster.trace.exceptions)
    cluster.trace.exceptions.clear()


def test_regions_that_fail_open_page_and_follow_when_all_down(new_cluster):
    service = {"when_all_down": {"fallback": ["192.0.2.99"]}}
    cluster = prepare(new_cluster, service=service)
    alert_at_once(cluster, "region_down")
    fail_checks(run(cluster), *REGIONS)
    cluster.wait(DOWN_S)
    assert serving_region(cluster, "dublin") == "dublin"
    assert query()[0] == ["192.0.2.99"]
    assert cluster.logged("dublin", "pool web: fails open")
    cluster.until(lambda: cluster.firing() & {"region_down", "all_regions_down"}, within_s=15)

    cluster.servers[SECOND].statuses["/health"] = 200
    cluster.until(lambda: cluster.logged("dublin", "no longer fails open"), DOWN_S)
    assert set(responding_servers(cluster)) == {SECOND}


@pytest.mark.parametrize(("mode", "served_by"), [("proxy", "virginia"), ("refuse", "")])
def test_a_region_whose_checks_fail_alone_serves_nobody(new_cluster, mode, served_by):
    cluster = prepare(new_cluster)
    cluster.file("dublin.yaml").update("balancer", region_failover=mode)
    fail_checks(run(cluster), "dublin")
    cluster.wait(DOWN_S)
    assert dns_region(cluster) == "virginia"
    assert serving_region(cluster, "dublin") == served_by
    forged = request(cluster, "dublin", **{"X-Gslb-Hop": "1;from=virginia;servers=none"})
    assert forged.status == 421

    fail_checks(cluster, "virginia")
    cluster.wait(DOWN_S)
    assert serving_region(cluster, "dublin") == "dublin"


def with_api(new_cluster, pool=None, **service):
    """Return a cluster with a second service, whose pool checks `/api-health`."""
    cluster = prepare(new_cluster, pool)
    share_cookie_key(cluster)
    cluster.file("gslb.yaml").add(f"services/{API}", {"regions": REGIONS, **service})
    for region in REGIONS:
        file = cluster.file(f"{region}.yaml")
        settings = file.get()
        balancer = settings["balancer"]
        health = {"type": "http", "path": "/api-health"}
        balancer["pools"]["api"] = balancer["pools"]["web"] | {"health": health}
        balancer["routes"].insert(0, {"match": {"host": API}, "pool": "api"})
        file.write(settings)
    return run(cluster)


def test_a_forwarded_request_fails_open_if_its_first_region_has_no_servers(new_cluster):
    cluster = with_api(new_cluster)
    cluster.kill(FIRST, SECOND)
    fail_checks(cluster, "virginia", path="/api-health")
    cluster.wait(SERVERS_LOST_S)
    assert cluster.get("dublin", host=API).body.startswith(b"virginia")


def test_the_check_of_a_service_does_not_fail_open(new_cluster):
    cluster = with_api(new_cluster, check={"type": "http", "path": "/"})
    fail_checks(cluster, *REGIONS, path="/api-health")
    cluster.wait(2 * DOWN_S)
    states = {key: entry["state"] for key, entry in node_status(cluster)["services"].items()}
    assert states == {f"{API}@{region}": "down" for region in REGIONS}
    assert cluster.get("dublin", host=API).body.startswith(b"dublin")


def test_a_region_whose_checks_fail_serves_the_clients_that_no_other_region_can(new_cluster):
    fence = {"fence": {"countries": {"DE": ["dublin"]}}}
    cluster = prepare(new_cluster, service={"steering": [fence, "nearest"]})
    cluster.file("dublin.yaml").update("balancer", trusted_proxies=[f"{address('clients')}/32"])
    fail_checks(run(cluster), "dublin")
    cluster.wait(DOWN_S)

    def region_of(subnet):
        reply = request(cluster, "dublin", **{"X-Forwarded-For": subnet.replace("0/24", "1")})
        return cluster.topology.region_of(reply.body.decode())

    assert (region_of(BERLIN), region_of(NEW_YORK)) == ("dublin", "virginia")
    # These requests return from a region that has only just died.
    for victims in (cluster.topology.servers_of("virginia"), ["virginia"]):
        cluster.kill(*victims)
        assert region_of(NEW_YORK) == "dublin"


def test_sessions_keep_their_servers_while_a_pool_fails_open(new_cluster):
    cluster = prepare(new_cluster, {"sticky": {"by": "cookie"}}, region_count=1)
    shops = replace_servers(cluster, UnreadyShop)
    browsers = [Browser(run(cluster))] + [Browser(cluster) for _ in range(5)]
    assert {browser.visit("dublin") for browser in browsers} == {1}
    for shop in shops.values():
        shop.is_ready = False
    cluster.wait(DOWN_S)
    assert servers_down(cluster) == {FIRST, SECOND}
    assert {browser.visit("dublin") for browser in browsers} == {1}
    assert Browser(cluster).visit("dublin", "dublin") == 1


def test_a_pool_fails_open_only_if_it_fails_in_all_regions_even_for_its_sessions(new_cluster):
    cluster = with_api(new_cluster, {"sticky": {"by": "cookie"}})
    browser = Browser(cluster, host=API)
    browser.visit("virginia", "dublin")
    assert browser.server.startswith("virginia")
    fail_checks(cluster, "virginia", path="/api-health")
    cluster.wait(DOWN_S)
    browser.visit("dublin")
    assert browser.server.startswith("dublin")

    fail_checks(cluster, "dublin", path="/api-health")
    cluster.wait(DOWN_S)
    assert region_states(cluster) == dict.fromkeys(REGIONS, "up")
    assert [cluster.get(region, host=API).status for region in REGIONS] == [200, 200]


def test_a_region_does_not_fail_open_while_another_waits_for_its_failback(new_cluster):
    cluster = prepare(new_cluster, service={"steering": ["failover"]})
    cluster.file("dublin.yaml").add("failback", "after 10m")
    fail_checks(run(cluster), "dublin")
    cluster.wait(DOWN_S)
    cluster.servers[FIRST].statuses["/health"] = 200
    cluster.until(lambda: region_states(cluster)["dublin"] == "draining", 2 * DOWN_S)

    fail_checks(cluster, "virginia")
    cluster.wait(DOWN_S)
    assert dns_region(cluster) == "dublin"
    assert cluster.get("virginia").body.decode() == FIRST
    # The drained region doesn't fail open either.
    fail_checks(cluster, "dublin")
    cluster.wait(DOWN_S)
    assert cluster.get("dublin").status == 503


@pytest.mark.parametrize("pool", [{"panic": "fail"}, {"role": "primary"}], ids=["panic", "role"])
def test_a_strict_pool_never_fails_open(new_cluster, pool):
    cluster = prepare(new_cluster, pool, has_redis=False)
    for region in REGIONS:
        cluster.file(f"{region}.yaml").update("balancer", timeouts={"primary": "0s"})
    start_without_edge(cluster)
    cluster.wait(DOWN_S)
    assert cluster.get("dublin").status == 200
    fail_checks(cluster, *REGIONS)
    cluster.wait(DOWN_S)
    assert cluster.get("dublin").status == 503


def test_a_tcp_pool_never_fails_open(new_cluster):
    cluster = prepare(new_cluster, region_count=1)
    listen = [f"0.0.0.0:{HTTP_PORT}", {"address": "0.0.0.0:5432", "tcp": "web"}]
    cluster.file("dublin.yaml").update("balancer", listen=listen)
    fail_checks(run(cluster), "dublin")
    cluster.wait(DOWN_S)
    assert cluster.get("dublin").status == 503


def test_only_servers_that_have_worked_and_that_nobody_has_removed_fail_open(new_cluster):
    cluster = prepare(new_cluster, {}, region_count=1, servers_per_region=4)
    good, never_ready, dead, drained = cluster.topology.servers
    cluster.servers[never_ready].statuses["/health"] = 503
    run(cluster)
    cluster.kill(dead)
    cluster.output("drain", f"dublin/web/{drained}", on="dublin")
    fail_checks(cluster, "dublin")
    cluster.wait(DOWN_S)
    assert len(servers_down(cluster)) == 4
    assert set(responding_servers(cluster)) == {good}
    assert not cluster.metric('gslb_http_retries_total{pool="web"}', on="dublin")

    cluster.kill("dublin")
    cluster.start("dublin")
    cluster.wait(DOWN_S)
    assert set(responding_servers(cluster)) == {good}


# Busy servers


async def send_requests(per_s):
    """Send requests to dublin at random times, without waiting for the responses."""

    async def send():
        reader, writer = await asyncio.open_connection(address("dublin-a"), HTTP_PORT)
        writer.write(f"GET / HTTP/1.1\r\nHost: {NEAREST}\r\nConnection: close\r\n\r\n".encode())
        await reader.read()
        writer.close()

    chance = random.Random(1)
    while True:
        current_process.get().start(send())
        await asyncio.sleep(chance.expovariate(per_s))


def overloaded(new_cluster, pool=None, **region):
    """Return a cluster whose three servers get more requests than they can queue, and those."""
    cluster = prepare(new_cluster, pool, region_count=1, servers_per_region=3)
    cluster.file("dublin.yaml").update("", **region)
    sites = replace_servers(cluster, Site)
    run(cluster)
    for site in sites.values():
        site.work_s = 0.8
    current_process.get().start(send_requests(per_s=11))  # they can serve 7.5
    return cluster, sites


@pytest.mark.rule(15, 19)
def test_busy_servers_stay_up(new_cluster):
    cluster, _ = overloaded(new_cluster)
    cluster.wait(40)
    assert not cluster.logged("dublin", "is down")
    assert cluster.logged("dublin", "pool web: busy")


@pytest.mark.parametrize("settings", [{"pool": {"panic": "fail"}}, {"failback": "manual"}])
def test_the_checks_of_busy_servers_count_in_a_strict_pool_or_with_a_manual_failback(
    new_cluster, settings
):
    cluster, _ = overloaded(new_cluster, **settings)
    cluster.until(lambda: servers_down(cluster), within_s=20)


def test_in_a_busy_pool_a_server_that_hangs_or_is_not_ready_goes_down(new_cluster):
    cluster, sites = overloaded(new_cluster)
    cluster.wait(5)
    cluster.freeze(FIRST)
    cluster.until(lambda: servers_down(cluster) == {FIRST}, within_s=SLOW_GRACE_S + DOWN_S)
    sites[SECOND].is_ready = False
    cluster.until(lambda: SECOND in servers_down(cluster), within_s=20)


def test_a_check_that_hangs_counts_if_the_other_servers_are_fast(new_cluster):
    cluster = prepare(new_cluster, region_count=1)
    sites = replace_servers(cluster, Site)
    run(cluster)
    SteadyClient(cluster, "dublin")
    sites[FIRST].work_s = 0.8
    cluster.wait(DOWN_S)
    sites[FIRST].check_s = 5
    cluster.until(lambda: servers_down(cluster) == {FIRST}, within_s=6)


# Breakers


@pytest.mark.parametrize(
    "pool",
    [
        {},
        {"panic": "fail", "panic_threshold": "100%"},
    ],
    ids=["breaker", "panic"],
)
def test_a_url_that_drops_connections_takes_out_no_pool(new_cluster, pool):
    breaker = {"failures": 5, "open_for": "3s"}
    cluster = prepare(
        new_cluster, {"breaker": breaker, **pool}, has_redis=False, servers_per_region=3
    )
    replace_servers(cluster, Site)
    run(cluster)
    for _ in range(4):
        for region in REGIONS:
            for _ in range(15):
                assert cluster.get(region, "/drop").status == 502
            assert serving_region(cluster, region) == region
        cluster.wait(1)
    assert cluster.logged("dublin", "breaker half_open")


def test_truncated_responses_do_not_cut_sessions_off_from_their_region(new_cluster):
    cluster = prepare(new_cluster, {"sticky": {"by": "cookie"}}, has_redis=False)
    share_cookie_key(cluster)
    replace_servers(cluster, UnreadyShop)
    run(cluster)
    user, attacker = Browser(cluster), Browser(cluster)
    assert user.visit("virginia") == attacker.visit("virginia") == 1
    for _ in range(6):
        with pytest.raises((OSError, http.client.HTTPException)):
            request(cluster, "dublin", path="/drop", Cookie=attacker.cookie_header)
    assert user.visit("dublin") == 1
