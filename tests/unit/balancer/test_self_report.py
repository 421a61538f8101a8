"""What a region says about itself."""

import json
from dataclasses import replace

import pytest

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.pool import PoolState
from gslb.balancer.self_report import healthy_capacity, is_bypassed, self_report, spare_pools
from gslb.model import (
    AccessPolicy,
    Balancer,
    ForwardAuth,
    Pool,
    RegionFailoverRule,
    Route,
    Server,
    Service,
    State,
    Status,
)
from tests.support.measuring.counted_work import ExecutedLines


def pool(name: str, *weights: int) -> Pool:
    servers = tuple(
        Server(f"{name}-{i}", "192.0.2.1", 80, weight=weight) for i, weight in enumerate(weights, 1)
    )
    return Pool(name, servers, algorithm=None)


def report_of(
    routes: list[Route], pools: list[Pool], status: Status, draining: bool = False
) -> dict:
    return json.loads(
        self_report(Balancer("eu", tuple(routes), {p.name: p for p in pools}), status, draining)
    )


API = Route("api", path="/api/*")
WEB = Route("web")


def test_up_with_its_capacity():
    down = Status(
        servers={"web/web-1": State.DOWN, "web/web-2": State.UNKNOWN, "other/web-3": State.DOWN},
        healthy=0.5,
    )
    assert report_of([API, WEB], [pool("api", 1), pool("web", 2, 1)], down) == {
        "region": "eu",
        "state": "up",
        "servers": {"up": 2, "total": 3},
        "healthy": 0.5,
    }


@pytest.mark.parametrize(
    ("routes", "down_pool", "state"),
    [
        ([API, WEB], "api", "up"),  # a path is lost, not the region
        ([API, WEB], "web", "no_servers"),
        ([API], "api", "no_servers"),  # no route takes any path: every pool counts
        # a service is lost
        ([Route("api", ("a",), ""), Route("web", ("b",), "/*")], "api", "no_servers"),
        ([], "api", "no_servers"),
    ],
)
def test_no_servers(routes, down_pool, state):
    status = Status(servers={f"{down_pool}/{down_pool}-1": State.DOWN})
    assert report_of(routes, [pool("api", 1), pool("web", 1)], status)["state"] == state


def test_with_region_failover_the_loss_of_one_service_is_not_the_loss_of_the_region():
    routes = (Route("api", ("a",), ""), Route("web", ("b",), "/*"))
    failover = RegionFailoverRule(services={"a": Service("a", (), ())})
    balancer = Balancer(
        "eu", routes, {name: pool(name, 1) for name in ("api", "web")}, region_failover=failover
    )
    api_down = {"api/api-1": State.DOWN}
    both = {"api/api-1": State.DOWN, "web/web-1": State.DOWN}
    assert json.loads(self_report(balancer, Status(servers=api_down)))["state"] == "up"
    assert json.loads(self_report(balancer, Status(servers=both)))["state"] == "no_servers"


def test_draining_comes_first_and_a_weight_of_0_is_no_server():
    web_down = Status(servers={"web/web-1": State.DOWN})
    assert report_of([WEB], [pool("web", 1)], web_down, draining=True)["state"] == "draining"
    assert report_of([WEB], [pool("web", 1)], Status(draining=True))["state"] == "draining"
    drained = replace(web_down, draining=True)
    report = report_of([WEB], [pool("web", 1)], drained)
    assert (report["state"], report["has_servers"]) == ("draining", False)
    assert report_of([WEB], [pool("web", 0)], Status())["state"] == "no_servers"
    assert healthy_capacity(Balancer("eu", (WEB,), {"web": pool("web")}), Status()) == 0.0


@pytest.mark.parametrize(
    ("panic", "state", "capacity"), [("fail", "no_servers", 0.0), ("all", "up", 0.5)]
)
def test_a_region_that_can_answer_only_503_has_no_servers(panic, state, capacity):
    """Two of four servers are up, and requests get none: fewer than `panic_threshold`."""
    web = replace(pool("web", 1, 1, 1, 1), panic_threshold=0.6, panic=panic)
    down = {"web/web-1": State.DOWN, "web/web-2": State.DOWN}
    report = report_of([WEB], [web], Status(servers=down))
    assert report["state"] == state
    assert healthy_capacity(Balancer("eu", (WEB,), {"web": web}), Status(servers=down)) == capacity
    pool_state = PoolState(replace(web, algorithm=RoundRobin()), down)
    assert bool(pool_state.usable) is (state == "up"), "the same rule"


@pytest.mark.parametrize(
    ("routes", "down_pool", "expected"),
    [
        ([API, WEB], "api", ("up", 1.0)),
        ([API, WEB], "web", ("no_servers", 0.0)),
        ([API, Route("web", path="/web/*")], "web", ("no_servers", 0.0)),
        ([Route("api")], "api", ("up", 1.0)),
    ],
)
def test_a_pool_with_a_role_does_not_count(routes, down_pool, expected):
    pools = {"api": replace(pool("api", 1), role="primary"), "web": pool("web", 1)}
    balancer = Balancer("eu", tuple(routes), pools)
    status = Status(servers={f"{down_pool}/{down_pool}-1": State.DOWN})
    state = json.loads(self_report(balancer, status))["state"]
    assert (state, healthy_capacity(balancer, status)) == expected


SIGN_ON = AccessPolicy(auth=ForwardAuth("sso", "/auth"))
SIGN_IN = Route("sso", path="/oauth2/*")


@pytest.mark.parametrize(
    ("routes", "down_pool", "state"),
    [
        ([replace(WEB, access=SIGN_ON)], "sso", "no_servers"),
        ([SIGN_IN, replace(WEB, access=SIGN_ON)], "web", "no_servers"),
        ([replace(API, access=SIGN_ON), WEB], "sso", "up"),  # a path is lost, not the region
        ([replace(API, access=SIGN_ON)], "sso", "no_servers"),
        ([replace(API, access=SIGN_ON)], "api", "no_servers"),  # signing on alone serves nobody
    ],
)
def test_a_route_needs_its_sign_on_pool(routes, down_pool, state):
    pools = {name: pool(name, 1) for name in ("api", "web", "sso")}
    failover = RegionFailoverRule("proxy", {"www": Service("www", (), ())})
    balancer = Balancer("eu", tuple(routes), pools, region_failover=failover)
    status = Status(servers={f"{down_pool}/{down_pool}-1": State.DOWN})
    assert json.loads(self_report(balancer, status))["state"] == state
    assert "sso" not in spare_pools(balancer, status)
    assert not is_bypassed("sso", balancer, status)


def test_the_work_for_a_report_does_not_grow_with_routes_to_the_same_pools():
    def lines_for(count):
        routes = tuple(Route("web", (f"{number}.test",)) for number in range(count))
        balancer = Balancer("eu", routes, {"web": pool("web", 1)})
        first = self_report(balancer, Status())
        with ExecutedLines() as lines:
            assert self_report(balancer, Status()) == first
        return lines.count

    assert lines_for(1000) == lines_for(1)
