"""A split that has lost most of its weight forwards those requests, and its canary keeps its own."""

import time
from collections import Counter
from dataclasses import replace

import pytest

from gslb.balancer.sessions.session import Session, seal, tag
from gslb.model import Factor, RegionStatus, ServicePool, State, TrafficWeight
from tests.integration.balancer.proxy.frontdoor_cluster import NAMES, WWW, Cluster, request
from tests.support.proxy.proxy_harness import OK, parsed, talk

WEB_DOWN = {"web/s": State.DOWN}
STICKY = {"sticky": {"by": "cookie"}}


class Splits(Cluster):
    """The server of web answers with its region's name, and the others with that of their pool."""

    async def begin(self, weights=None, route=(), pool=(), balancer=(), **options):
        self._weights = weights or {"web": 90, "canary": 10}
        self._others = {
            name: await self.backend(reply=OK.replace(b"ok", name[:2].upper().encode()))
            for name in self._weights.keys() - {"web"}
        }
        routes = [{"match": {}, "pools": self._weights, **dict(route)}]
        self._settings = {"routes": routes, **dict(balancer)}, dict(pool)
        await self.run(**options)
        self.region_sees("eu", servers=WEB_DOWN)
        return self

    def plan(self, region=None, **options):
        balancer, pool = self._settings
        pools = {
            name: {"servers": [{"id": "s", "host": "127.0.0.1", "port": server.port}], **pool}
            for name, server in {"web": self.servers[region or "eu"], **self._others}.items()
        }
        return super().plan(region, balancer=balancer | {"pools": pools}, **options)

    async def visit(self, *fields, jar=None, method="GET", host=WWW):
        """Send a request to eu. Return who has served it: a region's web, or CA for a canary."""
        cookies = [f"Cookie: {'; '.join(f'{k}={v}' for k, v in jar.items())}"] if jar else []
        body = b"order" if method == "POST" else b""
        message = request(method, *fields, *cookies, "Connection: close", body=body, host=host)
        data = await talk(self.ports["eu"], message)
        response = parsed(data)
        for line in response.msg.get_all("Set-Cookie", ()) if jar is not None else ():
            name, _, value = line.partition(";")[0].partition("=")
            jar[name] = value
        return data[-2:].decode() if response.status == 200 else response.status

    async def shares(self, count=20, **options):
        return Counter([await self.visit(**options) for _ in range(count)])

    def forwarded(self, name="eu"):
        return self.region_counters[name].read("gslb_region_failover_total", result="proxied")

    def cookie(self, pool, region, **more):
        server = tag(b"shared", pool, "s")
        session = replace(Session(b"123456789", region, server, int(time.time()) - 5), **more)
        name = self.regions["eu"][1].balancer.pools[pool].sticky.name
        return {name: seal(session, b"shared", pool).decode()}


@pytest.fixture
async def splits(tmp_path, backend):
    cluster = Splits(tmp_path, backend)
    yield cluster.begin
    for stop in cluster.stops:
        stop()


def regions(**states):
    return {name: RegionStatus(states.get(name, State.UP)) for name in NAMES}


@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_the_requests_of_the_lost_pool_go_to_the_next_region(splits, method):
    cluster = await splits()
    # Of the 20 requests that ap gets, its own canary has 2.
    assert await cluster.shares(22, method=method) == {"ap": 18, "CA": 4}
    assert cluster.forwarded() == 20

    cluster.region_sees("eu")
    assert await cluster.shares() == {"eu": 18, "CA": 2}


@pytest.mark.parametrize(
    ("weights", "forwarded"),
    [
        ({"web": 3, "canary": 1}, 0),
        ({"web": 16, "canary": 4}, 16),
        ({"web": 15, "canary": 4, "beta": 1}, 0),
        ({"web": 16, "canary": 2, "beta": 2}, 16),
        ({"web": 9, "canary": 1, "blue": 0}, 18),
    ],
)
async def test_a_quarter_of_the_weight_is_enough_to_take_over(splits, weights, forwarded):
    cluster = await splits(weights)
    assert (await cluster.shares()).keys() <= {"ap", "CA", "BE"}
    assert cluster.forwarded() == forwarded


async def test_the_requests_of_a_lost_canary_stay(splits):
    cluster = await splits()
    cluster.region_sees("eu", servers={"canary/s": State.DOWN})
    assert await cluster.shares() == {"eu": 20}


async def test_a_key_keeps_its_pool(splits):
    cluster = await splits(route={"by": "header:X-User"})
    users = [f"X-User: {number}" for number in range(40)]
    during = [await cluster.visit(user) for user in users]
    assert cluster.forwarded() == during.count("ap") < len(users)
    cluster.region_sees("eu")
    assert [await cluster.visit(user) for user in users] == [o.replace("ap", "eu") for o in during]


@pytest.mark.rule(19)
@pytest.mark.parametrize("state", [State.DOWN, State.DRAINING])
async def test_the_canary_is_the_last_resort_without_another_region(splits, state):
    cluster = await splits()
    cluster.region_sees("eu", servers=WEB_DOWN, regions=regions(us=state, ap=state))
    assert await cluster.shares() == {"CA": 20}
    assert cluster.forwarded() == 0


@pytest.mark.parametrize(
    "options",
    [
        {"balancer": {"region_failover": "refuse"}},
        {"balancer": {"region_failover": "redirect"}},
        {"service": {"spillover": "off"}},
        {"service": {"failback": "manual"}},
        {"service": {"steering": ["leader"], "check": {"type": "http", "path": "/primary"}}},
    ],
    ids=["refuse", "redirect", "spillover off", "manual failback", "leader"],
)
async def test_the_canary_gets_what_may_not_be_forwarded(splits, options):
    cluster = await splits(**options)
    assert await cluster.shares() == {"CA": 20}
    assert cluster.forwarded() == 0


async def test_a_pool_that_refuses_connections_is_lost_without_any_check(splits):
    cluster = await splits(pool={"restart_timeout": "0s"})
    cluster.region_sees("eu")
    await cluster.servers["eu"].stop()
    await cluster.visit()
    before = cluster.forwarded()
    await cluster.shares()
    assert cluster.forwarded() - before == 18


@pytest.mark.rule(25)
async def test_a_host_with_a_route_of_its_own_stays(splits):
    wiki = {"match": {"host": "wiki.example.org"}, "pools": {"web": 90, "canary": 10}}
    cluster = await splits(balancer={"routes": [wiki, {"match": {}, "pool": "web"}]})
    assert await cluster.shares(host="wiki.example.org") == {"CA": 20}
    assert cluster.forwarded() == 0


@pytest.mark.rule(39)
async def test_only_the_regions_of_the_service_get_its_requests(splits):
    order = [{"failover": {"order": ["eu", "us"]}}]
    cluster = await splits(service={"regions": ["eu", "us"], "steering": order})
    assert (await cluster.shares()).keys() == {"us", "CA"}


@pytest.mark.parametrize("method", ["GET", "POST"])
async def test_a_request_that_no_other_region_takes_returns_to_the_canary(splits, method):
    limit = {"limits": {"all": {"rate": "20/h", "burst": 20}}}
    cluster = await splits(route={"limits": ["all"]}, balancer=limit)
    cluster.kill("ap")
    cluster.region_sees("us", servers=WEB_DOWN | {"canary/s": State.DOWN})
    assert await cluster.shares(21, method=method) == {"CA": 20, 429: 1}  # each has counted once


async def test_an_unreachable_region_is_not_tried_again_and_again(splits):
    cluster = await splits()
    cluster.kill("ap")
    cluster.kill("us")
    assert await cluster.shares() == {"CA": 20}
    assert cluster.forwarded() <= 2


async def test_a_request_is_forwarded_only_once(splits):
    cluster = await splits()
    cluster.region_sees("ap", servers=WEB_DOWN)
    assert await cluster.shares() == {"CA": 20}
    assert cluster.forwarded("ap") == 0


@pytest.mark.rule(20)
@pytest.mark.parametrize(("full", "served"), [({"ap"}, {"us", "CA"}), ({"ap", "us"}, {"CA"})])
async def test_a_region_without_room_in_that_pool_gets_nothing(splits, full, served):
    cluster = await splits()
    full_regions = {ServicePool(WWW, "web"): frozenset(full)}
    cluster.region_sees("eu", servers=WEB_DOWN, full_regions=full_regions)
    assert (await cluster.shares()).keys() == served


@pytest.mark.rule(20)
@pytest.mark.parametrize(("empty", "served"), [(["ap"], {"us", "CA"}), (["ap", "us"], {"CA"})])
@pytest.mark.parametrize("factor", ["weight", "passive_health"])
async def test_a_region_without_traffic_weight_gets_nothing(splits, empty, served, factor):
    cluster = await splits()
    status = RegionStatus(State.UP, traffic_weight=TrafficWeight(**{factor: Factor(0.0)}))
    cluster.region_sees("eu", servers=WEB_DOWN, regions=regions() | dict.fromkeys(empty, status))
    assert (await cluster.shares()).keys() == served


async def test_users_keep_their_version(splits):
    cluster = await splits(pool=STICKY)
    assert await cluster.shares(jar=cluster.cookie("canary", "eu")) == {"CA": 20}
    assert cluster.forwarded() == 0

    for _ in range(20):
        await cluster.visit(jar=cluster.cookie("web", "eu"))
    assert cluster.forwarded() == 20
    assert await cluster.shares(jar=cluster.cookie("web", "eu")) == {"ap": 20}


async def test_the_users_of_a_region_that_is_down_do_not_end_up_at_the_canary(splits):
    cluster = await splits(pool=STICKY)
    cluster.region_sees("eu", servers=WEB_DOWN, regions=regions(us=State.DOWN))
    for _ in range(20):
        assert await cluster.visit(jar=cluster.cookie("web", "us")) == "ap"


async def test_a_session_does_not_fail_back_to_the_canary(splits):
    cluster = await splits(pool={"sticky": {"by": "cookie", "failback": "1m"}})
    home = {"home": "eu", "home_tag": tag(b"shared", "web", "s")}
    jar = cluster.cookie("web", "ap", moved=int(time.time()) - 600, moves=1, **home)
    assert await cluster.shares(jar=jar) == {"ap": 20}

    cluster.region_sees("eu")
    assert await cluster.visit(jar=jar) == "eu"
