"""The version of the maps, and how often they are calculated."""

from dataclasses import replace

import pytest

from gslb.control.status import client_map_api as client_map
from gslb.control.status.client_groups import ClientGroup
from gslb.model import (
    Leadership,
    Location,
    Plan,
    Region,
    RegionStatus,
    Service,
    State,
    Status,
    TrafficWeight,
)
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.restrictions import group_key
from tests.support.health.traffic_weights import traffic_weight_with

REGIONS = {name: Region(name, Location(0, 0), ("192.0.2.1",), (), "") for name in ("eu", "us")}
UP = RegionStatus(State.UP)
HEALTHY = Status(regions=dict.fromkeys(REGIONS, UP), leaders={"db": Leadership("eu")})


class Clock:
    now = 1000.0

    def monotonic(self):
        return self.now


@pytest.fixture
def clock(monkeypatch):
    monkeypatch.setattr(client_map, "time", clock := Clock())
    return clock


def client_map_of(node):
    service = Service("www", tuple(REGIONS.values()), (Failover(("eu", "us")),))
    node.plans.plan, node.publisher.status = Plan("c", 1, REGIONS, {"www": service}, {}), HEALTHY
    return client_map.ClientMap(
        node.context, node.plans, node.members, lambda: node.publisher.status
    )


def with_eu(**changes):
    return replace(HEALTHY, regions={**HEALTHY.regions, "eu": replace(UP, **changes)})


def weighted(weight):
    return replace(
        HEALTHY, services={"www@eu": replace(UP, traffic_weight=traffic_weight_with(weight=weight))}
    )


@pytest.mark.parametrize(
    ("status", "is_new"),
    [
        (with_eu(state=State.DOWN), True),
        (with_eu(state=State.DRAINING), True),
        (with_eu(traffic_weight=TrafficWeight(dns_passive_health=0.5)), True),
        (weighted(0.5), True),
        (replace(HEALTHY, leaders={"db": Leadership("us")}), True),
        (replace(HEALTHY, leaders={"db": Leadership("eu", is_cut_off=True)}), True),
        (with_eu(reason="2 of 3 see it up", changes_in_s=2.0), False),
        (replace(HEALTHY, servers={"web/web-1": State.DOWN}), False),
    ],
)
def test_the_version_changes_only_if_clients_may_move(new_node, clock, status, is_new):
    node = new_node()
    clients = client_map_of(node)
    version = clients.version()
    clock.now += 60
    node.publisher.status = status
    assert (clients.version() != version) is is_new


def test_a_new_plan_is_a_new_version(new_node, clock):
    node = new_node()
    clients = client_map_of(node)
    version = clients.version()
    clock.now += 60
    node.plans.plan = replace(node.plans.plan, generation=2)
    assert clients.version() != version


@pytest.mark.parametrize(("map_s", "maps_per_minute"), [(0.0, 60), (0.75, 20)])
async def test_weights_that_keep_changing_cause_limited_work(
    new_node, clock, monkeypatch, map_s, maps_per_minute
):
    calculated_for = []

    def client_groups(plan, locator, networks, before, current, service) -> list[ClientGroup]:
        clock.now += map_s
        calculated_for.append(current)
        return []

    monkeypatch.setattr(client_map, "client_groups", client_groups)
    node = new_node()
    clients = client_map_of(node)
    end = clock.now + 60
    while clock.now < end:
        node.publisher.status = weighted((end - clock.now) / 60)
        await clients.find("www")
        clock.now += 0.25
    assert len(calculated_for) == maps_per_minute

    clock.now += client_map.KEEP_MAX_S
    await clients.find("www")
    assert calculated_for[-1] == node.publisher.status, "the last change is not lost"


async def test_services_that_are_steered_alike_share_one_result(new_node, monkeypatch):
    computed_for = []

    def client_groups(*arguments) -> list[ClientGroup]:
        computed_for.append(arguments[-1])
        return []

    monkeypatch.setattr(client_map, "client_groups", client_groups)
    usual = Service("", tuple(REGIONS.values()), (Failover(("eu", "us")),))
    services = {f"s{number}": replace(usual, name=f"s{number}") for number in range(30)}
    services["reversed"] = replace(usual, name="reversed", chain=(Failover(("us", "eu")),))
    services["overflows"] = replace(usual, name="overflows", overflow={"eu": ("us",)})
    fenced = replace(usual, chain=(Fence(countries={"DE": ("eu",)}), *usual.chain))
    services |= {name: replace(fenced, name=name) for name in ("f0", "f1", "f2")}
    status = Status(
        regions=dict.fromkeys(REGIONS, RegionStatus(State.UP)),
        services={"s7@eu": RegionStatus(State.DOWN)},
        last_resort={"s9": ("us",), group_key("f2", ["eu"]): ("eu",)},
    )
    node = new_node()
    node.plans.plan, node.publisher.status = Plan("c", 1, REGIONS, services, {}), status
    clients = client_map.ClientMap(
        node.context, node.plans, node.members, lambda: node.publisher.status
    )
    for name in services:
        await clients.find()
        await clients.find(name)
    assert computed_for == [None, "s0", "s7", "s9", "reversed", "overflows", "f0", "f2"]
