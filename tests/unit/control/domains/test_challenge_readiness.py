"""Whose confirmation an HTTP challenge needs, and what a shared challenge may contain."""

from dataclasses import replace

import pytest

from gslb.control.cluster.members import ALIVE_S, DISCOVERY_S
from gslb.control.domains.challenge_readiness import (
    CHALLENGES,
    CHALLENGES_MAX,
    ChallengeNodes,
    answered_regions,
)
from gslb.model import Leadership, RegionStatus, State, Status
from gslb.steering.policies.fence import Fence
from gslb.steering.restrictions import group_key
from tests.support.control.members import hear

SERVICE = "app.example.com"
REGIONS = ["eu-west", "us-east", "ap-south"]
RESPONSE = f"{'t' * 43}.{'k' * 43}"
NOW = 1000.0
CONFIRMS = {"answered_challenges": ["id"]}
FENCE = Fence(countries={"DE": ("eu-west",)})
DOWN = RegionStatus(State.DOWN)
ALL_DOWN = dict.fromkeys(REGIONS, DOWN)


def new_edge(new_node):
    services = {SERVICE: {"regions": REGIONS}}
    edges = {
        "edge-1": {},
        "edge-2": {"frontdoor": {"listen": ["127.0.0.1:8080"]}},
        "edge-3": {},
    }
    edge = new_node(services=services, edge={}, edges=edges)
    edge.members.connected_at = NOW - DISCOVERY_S
    return edge


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        pytest.param(Status(), REGIONS, id="unknown"),
        pytest.param(
            Status(regions={"us-east": RegionStatus(State.DRAINING)}), REGIONS, id="drained"
        ),
        pytest.param(Status(regions={"us-east": DOWN}), ["eu-west", "ap-south"], id="down"),
        pytest.param(
            Status(services={f"{SERVICE}@us-east": DOWN}),
            ["eu-west", "ap-south"],
            id="service down",
        ),
        pytest.param(Status(regions={"eu-west": DOWN}), REGIONS, id="down inside a fence"),
        pytest.param(Status(regions=ALL_DOWN), REGIONS, id="all down"),
        pytest.param(
            Status(
                regions=ALL_DOWN,
                last_resort={SERVICE: ("us-east",), group_key(SERVICE, ["eu-west"]): ("eu-west",)},
            ),
            ["eu-west", "us-east"],
            id="last resort",
        ),
        pytest.param(
            Status(regions={"us-east": DOWN}, leaders={SERVICE: Leadership("us-east")}),
            REGIONS,
            id="last leader",
        ),
    ],
)
def test_a_challenge_needs_the_regions_that_dns_may_answer(new_node, status, expected):
    service = replace(new_edge(new_node).plans.plan.services[SERVICE], chain=(FENCE,))
    assert [region.name for region in answered_regions(service, status)] == expected


def judge(edge, heard, silent=(), **options):
    """Judge eu-west and the front door. Unless `heard` says otherwise, they confirm."""
    for node, report in dict(silent).items():
        hear(edge.members, node, report, NOW - ALIVE_S - 1)
    for node, report in ({"eu-west/a": CONFIRMS, "edge-2": CONFIRMS} | heard).items():
        if node not in silent:
            hear(edge.members, node, report, NOW)
    regions = edge.plans.plan.services[SERVICE].regions[:1]
    nodes = ChallengeNodes(edge.plans.config, edge.members)
    result = nodes.readiness(regions, "id", NOW, **options)
    return "; ".join(result.obstacles), [region.name for region in result.in_doubt]


STOPPED = {"stopped_by": "ada"}
UNCONFIRMED = {"answered_challenges": ["other"]}


@pytest.mark.parametrize(
    ("heard", "silent", "obstacle", "in_doubt"),
    [
        pytest.param({}, {}, "", [], id="all confirm"),
        pytest.param({"us-east/a": {}, "edge-3": {}}, {}, "", [], id="others don't"),
        pytest.param(
            {"eu-west/b": UNCONFIRMED},
            {},
            "eu-west/b hasn't confirmed the challenge",
            [],
            id="slow node",
        ),
        pytest.param(
            {"edge-2": UNCONFIRMED},
            {},
            "edge-2 hasn't confirmed the challenge",
            [],
            id="slow front door",
        ),
        pytest.param(
            {"eu-west/a": {}},
            {},
            "eu-west/a is starting, or has an older version or configuration",
            [],
            id="older node",
        ),
        pytest.param(
            {},
            {"eu-west/a": CONFIRMS},
            "DNS may lead to eu-west, but none of its nodes reports",
            [],
            id="silent region",
        ),
        pytest.param({}, {"eu-west/b": CONFIRMS}, "", ["eu-west"], id="silent second node"),
        pytest.param({"eu-west/b": STOPPED}, {}, "", ["eu-west"], id="stopping second node"),
        pytest.param({}, {"eu-west/b": STOPPED}, "", [], id="stopped second node"),
        pytest.param({}, {"edge-2": {}}, "", [], id="silent front door"),
    ],
)
def test_a_challenge_waits_for_the_nodes_that_a_ca_may_reach(
    new_node, heard, silent, obstacle, in_doubt
):
    assert judge(new_edge(new_node), heard, silent) == (obstacle, in_doubt)


def test_a_silent_front_door_delays_a_domain_whose_addresses_lead_there(new_node):
    obstacle, _ = judge(new_edge(new_node), {}, {"edge-2": {}, "edge-3": {}}, at_front_door=True)
    assert obstacle == "the front door of edge-2 doesn't report"


def test_an_edge_without_redis_trusts_no_earlier_confirmation(new_node):
    edge = new_edge(new_node)
    edge.members.connected_at = None
    assert judge(edge, {}) == ("edge-1 has no steady connection to Redis", [])


@pytest.mark.parametrize("response", [f"{RESPONSE}\n", f"../{RESPONSE}", "t" * 43, "t." + "k" * 43])
def test_a_challenge_with_a_malformed_response_is_dropped(response):
    assert CHALLENGES.parse([["id", "a.test", SERVICE, response]]) == ()


def test_an_edge_can_share_only_a_limited_number_of_challenges():
    rows = [["id", "a.test", SERVICE, RESPONSE]] * (CHALLENGES_MAX + 1)
    assert len(CHALLENGES.parse(rows)) == CHALLENGES_MAX
