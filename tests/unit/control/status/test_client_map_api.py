"""Requests for the map share one result if their services are steered alike."""

from dataclasses import replace

from gslb.control.status import client_map_api as client_map
from gslb.control.status.client_map import ClientGroup
from gslb.model import Leadership, Location, Plan, Region, RegionStatus, Service, State, Status
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.restrictions import group_key

REGIONS = {name: Region(name, Location(0, 0), ("192.0.2.1",), (), "") for name in ("eu", "us")}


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
    clients = client_map.ClientMap(node.context, node.plans, node.publisher, node.members, dict)
    for name in services:
        await clients.find()
        await clients.find(name)
    assert computed_for == [None, "s0", "s7", "s9", "reversed", "overflows", "f0", "f2"]


def test_a_region_node_shows_clients_at_the_leader_that_its_checks_find(new_node):
    node = new_node("eu-west/a")
    clients = client_map.ClientMap(
        node.context, node.plans, node.publisher, node.members, lambda: {"db": Leadership("us")}
    )
    assert clients.status.leaders["db"].region == "us"
