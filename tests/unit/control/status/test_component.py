"""When a node stops counting as one that answers, and what health would say without an override."""

import json
import time

import pytest

from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.server_monitor import ServerMonitor
from gslb.control.problems.component import ProblemList
from gslb.control.status.component import ClusterMonitor
from gslb.control.status.history.component import History
from gslb.health.overrides import Overrides
from gslb.health.regions.probe_options import ProbeOptions
from gslb.model import State, Status
from tests.support.control.members import hear
from tests.support.control.overrides import set_override
from tests.support.health.votes import hear_votes


def monitor_of(node):
    context, plans, publisher, members = node.context, node.plans, node.publisher, node.members
    regions = RegionMonitor(context, plans, publisher, members, lambda: None)
    regions.health.configure([] if context.region else ["eu-west"], ProbeOptions())
    servers = ServerMonitor(publisher)
    servers.configure(plans.plan)
    overrides = Overrides(context.node)
    problems = ProblemList(context, plans, publisher, [], members, set)
    history = History(context, members)
    return ClusterMonitor(
        context, plans, publisher, regions, servers, members, overrides, problems, history
    )


@pytest.mark.parametrize(
    ("state", "age_s", "node_state"),
    [
        (State.UP, 9.0, "up"),
        (State.UP, 11.0, "unreachable"),
        (State.DOWN, 1.0, "up"),
        (State.DOWN, 4.0, "unreachable"),
    ],
)
def test_a_node_is_unreachable_sooner_if_its_region_is_down(new_node, state, age_s, node_state):
    edge = new_node()
    edge.members.connected_at = 0.0
    monitor = monitor_of(edge)
    monitor._regions.health.evaluated = {"eu-west": state}
    hear(edge.members, "eu-west/a", {}, 0.0)
    assert monitor._nodes(age_s)["eu-west/a"].state == node_state


@pytest.mark.parametrize("name", ["edge-1", "eu-west/a"], ids=["at an edge", "in the region"])
@pytest.mark.parametrize(
    ("state", "text"), [("up", "healthy"), ("no_servers", "its check fails: no servers left")]
)
def test_a_region_that_answers_probes_is_healthy_only_if_it_has_servers(
    new_node, monkeypatch, name, state, text
):
    monkeypatch.setattr(time, "monotonic", lambda: 100.0)
    report = {"region": "eu-west", "state": state}
    node = new_node(name)
    monitor = monitor_of(node)
    health = monitor._regions.health
    hear_votes(health, "edge-2", {"regions": {"eu-west": "up"}}, 100.0)
    for at in range(90, 101):
        health.record_probe("eu-west", True, "status 200", json.dumps(report).encode(), at)
    node.members.own = report if node.context.region else {}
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
    new_node, monkeypatch, has_servers, text
):
    """Its self-report is "draining" in either case."""
    monkeypatch.setattr(time, "monotonic", lambda: 100.0)

    def forced_down(node):
        monitor = monitor_of(node)
        now_ms = node.context.now_ms()
        set_override(monitor._overrides, "eu-west", "down", reason="", author="ada", now_ms=now_ms)
        return monitor

    edge = forced_down(new_node())
    for at in range(90, 101):
        edge._regions.health.record_probe(
            "eu-west", True, "status 200", b'{"region": "eu-west", "state": "draining"}', at
        )
    hear(edge._members, "eu-west/gone", {"overridden_health": {"eu-west": ["up", ""]}}, 0.0)
    for number, has in enumerate(has_servers):
        node = new_node(f"eu-west/{number}")
        servers = dict.fromkeys(map(str, node.plans.servers()), State.UP if has else State.DOWN)
        node.publisher.status = Status(servers=servers)
        hear(edge._members, node.context.node, forced_down(node).report(), 100.0)
    assert edge._describe_health("eu-west") == text
