"""When a node stops counting as one that answers, and what health would say without an override."""

import json
import time
from types import SimpleNamespace

import pytest

from gslb.control.cluster.members import Members
from gslb.control.status.component import ClusterMonitor
from gslb.health.overrides import Overrides
from gslb.health.probe_options import ProbeOptions
from gslb.health.region_view import RegionHealth
from gslb.model import State
from tests.support.members import hear
from tests.support.votes import hear_votes


@pytest.mark.parametrize(
    ("state", "age_s", "node_state"),
    [
        (State.UP, 9.0, "up"),
        (State.UP, 11.0, "unreachable"),
        (State.DOWN, 1.0, "up"),
        (State.DOWN, 4.0, "unreachable"),
    ],
)
def test_a_node_is_unreachable_sooner_if_its_region_is_down(state, age_s, node_state):
    members = Members("edge-1", has_store=True)
    members.connected_at = 0.0
    monitor = ClusterMonitor(
        context=SimpleNamespace(node="edge-1", region="", unix_s=lambda: 1e9),
        plans=SimpleNamespace(),
        regions=SimpleNamespace(
            health=SimpleNamespace(evaluated={"eu-west": state}, isolated=False)
        ),
        members=members,
        publisher=None,
        servers=None,
        overrides=None,
        problems=None,
        history=None,
    )
    hear(members, "eu-west/a", {}, 0.0)
    assert monitor._nodes(age_s)["eu-west/a"].state == node_state


@pytest.mark.parametrize("own_region", ["", "eu-west"], ids=["at an edge", "in the region"])
@pytest.mark.parametrize(
    ("state", "text"), [("up", "healthy"), ("no_servers", "its check fails: no servers left")]
)
def test_a_region_that_answers_probes_is_healthy_only_if_it_has_servers(
    monkeypatch, own_region, state, text
):
    monkeypatch.setattr(time, "monotonic", lambda: 100.0)
    report = {"region": "eu-west", "state": state}
    health = RegionHealth("here", ProbeOptions(), own_region)
    health.configure([] if own_region else ["eu-west"], ProbeOptions())
    hear_votes(health, "edge-2", {"regions": {"eu-west": "up"}}, 100.0)
    for at in range(90, 101):
        health.record_probe("eu-west", True, "status 200", json.dumps(report).encode(), at)
    members = Members("here", has_store=True)
    members.own = report if own_region else {}
    monitor = ClusterMonitor(
        context=SimpleNamespace(region=own_region),
        regions=SimpleNamespace(health=health),
        members=members,
        plans=None,
        publisher=None,
        servers=None,
        overrides=None,
        problems=None,
        history=None,
    )
    assert monitor._describe_health("eu-west") == text


@pytest.mark.parametrize(
    ("has_servers", "text"),
    [
        ([True], "healthy"),
        ([False], "its check fails: no servers left"),
        ([False, True], "healthy"),
        ([], "it answers probes"),
    ],
    ids=["servers", "none", "one node has servers", "no node reports"],
)
def test_the_nodes_of_a_region_that_is_forced_down_say_whether_it_has_servers(
    monkeypatch, has_servers, text
):
    """Its self-report is "draining" in either case."""
    monkeypatch.setattr(time, "monotonic", lambda: 100.0)
    overrides = Overrides("edge-1")
    overrides.set("eu-west", "down", reason="", author="ada", now_ms=1000)
    health = RegionHealth("edge-1", ProbeOptions())
    health.configure(["eu-west"], ProbeOptions())
    for at in range(90, 101):
        health.record_probe(
            "eu-west", True, "status 200", b'{"region": "eu-west", "state": "draining"}', at
        )

    def monitor(region, servers=None):
        return ClusterMonitor(
            context=SimpleNamespace(region=region, now_ms=lambda: 2000),
            regions=SimpleNamespace(health=health),
            members=Members("here", has_store=True),
            servers=servers,
            overrides=overrides,
            plans=None,
            publisher=None,
            problems=None,
            history=None,
        )

    edge = monitor("")
    hear(edge._members, "eu-west/gone", {"overridden_health": {"eu-west": "healthy"}}, 0.0)
    for number, has in enumerate(has_servers):
        report = monitor("eu-west", SimpleNamespace(has_servers=lambda has=has: has)).report()
        hear(edge._members, f"eu-west/{number}", report, 100.0)
    assert edge._describe_health("eu-west") == text
