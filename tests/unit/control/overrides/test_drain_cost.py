"""Who has to log in again if a region drains: those who then come to a region that can't forward them."""

from dataclasses import replace

import pytest

from gslb.control.overrides.drain_cost import SessionRule, drain_cost
from gslb.control.overrides.models import LostLogins
from gslb.model import Location, Plan, Region, RegionStatus, Service, State, Status
from gslb.steering.geo.locate import Locator
from gslb.steering.hashing import client_unit
from gslb.steering.policies.cidr import Cidr
from gslb.steering.policies.failover import Failover

EU, FRA, US = (
    Region(name, Location(50.0, 8.0), (f"192.0.2.{number}",), (), f"https://{name}.example.com")
    for number, name in enumerate(("eu", "fra", "us"), 1)
)
WWW = "www.example.com"
SESSION_RULE = SessionRule({"web"}, {"web", "api"})
TEN = [client_unit((10 << 24) + (number << 8), 4) for number in range(10)]
THREE = [client_unit((11 << 24) + (number << 8), 4) for number in range(3)]


def cost(drained, *order, rules, recent=None, move_sessions=False, down=(), chain=(), eu=EU):
    regions = {region.name: region for region in (eu, FRA, US)}
    service = Service(WWW, tuple(regions[name] for name in order), (Failover(order), *chain))
    home = Service(f"{drained}.example.com", service.regions, (Failover(order),), home=drained)
    plan = Plan("c", 1, regions, {member.name: member for member in (service, home)}, {})
    status = Status(
        regions={name: RegionStatus(State.DOWN if name in down else State.UP) for name in order}
    )
    recent = {WWW: TEN} if recent is None else recent
    names = {f"{name}@{drained}" for name in plan.services}
    return drain_cost(
        plan,
        Locator(None, plan.services),
        status,
        replace(status, regions={**status.regions, drained: RegionStatus(State.DRAINING)}),
        recent,
        names,
        rules,
        move_sessions=move_sessions,
    )


def test_users_of_a_region_with_another_balancer():
    [drain_cost] = cost("fra", "fra", "eu", rules={"eu": SESSION_RULE})
    assert (drain_cost.region, drain_cost.networks) == ("fra", 10)
    assert "another balancer serves fra" in drain_cost.reason


def test_users_who_come_to_a_region_that_can_not_forward_them():
    assert cost("eu", "eu", "us", "fra", rules={"eu": SESSION_RULE, "us": SESSION_RULE}) == []
    reason = "fra can't forward them to eu"
    assert cost("eu", "eu", "fra", "us", rules={"eu": SESSION_RULE, "us": SESSION_RULE}) == [
        LostLogins("eu", reason, 10)
    ]
    assert cost(
        "eu", "eu", "us", "fra", rules={"eu": SESSION_RULE, "us": SESSION_RULE}, down=["us"]
    ) == [LostLogins("eu", reason, 10)]
    refusing = SessionRule({"web"}, {"api"})
    assert (
        cost("eu", "eu", "us", rules={"eu": SESSION_RULE, "us": refusing})[0].reason
        == "us can't forward them to eu"
    )
    in_clear = replace(EU, url="http://eu.example.com")
    assert (
        "HTTPS"
        in cost("eu", "eu", "us", rules={"eu": SESSION_RULE, "us": SESSION_RULE}, eu=in_clear)[
            0
        ].reason
    )
    assert cost("us", "us", "eu", rules={"eu": SESSION_RULE, "us": SESSION_RULE}, eu=in_clear) == []


@pytest.mark.parametrize(("drained", "expected"), [("fra", 3), ("eu", 10), ("us", 0)])
def test_only_the_networks_that_are_there_count(drained, expected):
    by_network = Cidr({"11.0.0.0/8": ("fra",)})
    costs = cost(
        drained, "eu", "fra", "us", rules={}, recent={WWW: TEN + THREE}, chain=[by_network]
    )
    assert [entry.networks for entry in costs] == [expected] * bool(expected)


def test_without_known_networks_there_is_a_reason_but_no_number():
    assert [
        entry.networks for entry in cost("fra", "fra", "eu", rules={"eu": SESSION_RULE}, recent={})
    ] == [0]


def test_a_region_whose_clients_are_not_known_has_users_all_the_same():
    """Those who asked lately are all in another one."""
    by_network = Cidr({"10.0.0.0/8": ("eu",)})
    [drain_cost] = cost("fra", "fra", "eu", rules={"eu": SESSION_RULE}, chain=[by_network])
    assert (drain_cost.region, drain_cost.networks) == ("fra", 0)


def test_sessions_that_have_to_leave():
    rules = {"eu": SESSION_RULE, "us": SESSION_RULE}
    assert cost("eu", "eu", "us", rules=rules, move_sessions=True) == [
        LostLogins("eu", "their sessions must move out of eu", 10)
    ]


def test_draining_a_region_without_sticky_sessions_has_no_cost():
    assert cost("eu", "eu", "fra", rules={"eu": SessionRule()}, move_sessions=True) == []
