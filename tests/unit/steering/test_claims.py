"""Claims narrow the regions, but break neither a fence nor failing open."""

from itertools import product

import pytest

from gslb.model import Client, ClientNetwork, Location, Region, RegionStatus, Service, State, Status
from gslb.model.steering import ClaimReadiness, RegionClaim
from gslb.steering.claims import status_for_claims, with_claim
from gslb.steering.engine import decide, views
from gslb.steering.policies.fence import Fence
from gslb.steering.traffic_weight import traffic_weight_of
from tests.support.health.traffic_weights import traffic_weight_with

BERLIN = Location(52.5, 13.4, country="DE")
REGIONS = (
    Region("a", BERLIN, ipv4=("192.0.2.1",), ipv6=("2001:db8::1",), url=""),
    Region("b", BERLIN, ipv4=("192.0.2.2",), ipv6=(), url=""),
)


def answer(readiness, states=("up", "up"), chain=(), family=4):
    pairs = zip("ab", readiness, strict=True)
    claims = tuple(RegionClaim(name, ClaimReadiness(level)) for name, level in pairs if level)
    service = Service("*.test", REGIONS, chain, takes_claims=True).with_claims(claims)
    health = {name: RegionStatus(State(state)) for name, state in zip("ab", states, strict=True)}
    client_views = views(service, ClientNetwork(BERLIN))
    decision = decide(service, client_views, Client(0), family, Status(regions=health), 0.0)
    return "".join(region.name for region in decision.regions)


@pytest.mark.parametrize(
    ("readiness", "states", "expected"),
    [
        (("some", "all"), ("up", "up"), "b"),
        (("some", "all"), ("up", "down"), "a"),
        (("some", "all"), ("up", "draining"), "a"),
        (("none", "some"), ("up", "draining"), "b"),
        (("none", "all"), ("up", "down"), "b"),
        ((None, "none"), ("up", "down"), "b"),
    ],
)
def test_the_order_of_preference(readiness, states, expected):
    assert answer(readiness, states) == expected


def test_claims_always_leave_an_answer_inside_the_fence():
    fence = Fence(countries={"DE": ("b",)})
    for readiness in product((None, *ClaimReadiness), repeat=2):
        for states in product(State, repeat=2):
            assert answer(readiness, states)
            assert answer(readiness, states, (fence,)) == "b"


def test_ipv6_never_leads_to_a_region_without_the_name():
    assert answer((None, "all"), family=6) == ""
    assert answer(("none", "all"), family=6) == ""


def test_sessions_see_a_region_without_the_name_as_down():
    service = Service("*.test", REGIONS, (), takes_claims=True).with_claims((RegionClaim("b"),))
    status = status_for_claims(service, Status(regions=dict.fromkeys("ab", RegionStatus(State.UP))))
    assert [status.of("*.test", region).state for region in "ab"] == [State.DOWN, State.UP]


def test_an_override_and_the_share_of_a_claim_apply_to_its_name():
    claims = RegionClaim("a", forced=State.DOWN), RegionClaim("b", share=0.5)
    service = Service("*.test", REGIONS, (), takes_claims=True).with_claims(claims)
    regions = dict.fromkeys(
        "ab", RegionStatus(State.UP, traffic_weight=traffic_weight_with(slow_start=0.5))
    )
    status = status_for_claims(service, Status(regions=regions))
    assert status.of("*.test", "a") == RegionStatus(State.DOWN, "", forced=State.DOWN)
    assert traffic_weight_of(service, "b", status).total == 0.25


def test_the_drain_of_a_name_does_not_revive_a_region_that_is_down():
    claim = RegionClaim("a", forced=State.DRAINING)
    assert with_claim(claim, RegionStatus(State.UP)).state is State.DRAINING
    assert with_claim(claim, RegionStatus(State.DOWN)).state is State.DOWN
