"""When a node stops counting as one that answers."""

import pytest

from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.problems.component import ProblemList
from gslb.control.status.component import ClusterMonitor
from gslb.control.status.history.component import History
from gslb.health.overrides.override_map import Overrides
from gslb.health.regions.probe_options import ProbeOptions
from gslb.model import State, Status
from tests.support.control.members import hear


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
        context, plans, Status, regions, servers, members, overrides, problems, history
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
