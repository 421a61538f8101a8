"""Fixed scenarios in the simulator. Each must also keep all invariants."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.simulation.scenario import Action, Scenario, Step
from tests.simulation.topology import Topology
from tests.simulation.trace import NEAREST

ROOT = Path(__file__).resolve().parents[2]


def simulate(*steps, edge_count=2, region_count=3):
    """Return the trace as JSON. The simulator replaces the clock, so it needs its own process."""
    scenario = Scenario(1, Topology(edge_count, region_count), steps)
    command = [sys.executable, "-m", "tests.simulation", "--json", "--scenario", scenario.to_json()]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.stdout, done.stderr
    trace = json.loads(done.stdout)
    assert trace["violations"] == [], "\n".join(trace["log"])
    return trace


def regions_of_berlin(trace):
    """The regions that edge-1 has answered, without repetitions."""
    regions = []
    for answer in trace["answers"]:
        query = answer["edge"], answer["service"], answer["client"]
        if query == ("edge-1", NEAREST, "berlin") and answer["regions"] != regions[-1:]:
            regions += answer["regions"]
    return regions


def notified(trace, rule):
    return [alert["status"] for alert in trace["notifications"] if alert["rule"] == rule]


def test_a_killed_region_is_left_and_used_again_in_the_same_way_for_the_same_seed():
    kill = Step(Action.KILL, "dublin", at_s=20, for_s=10)
    first, second = (simulate(kill, edge_count=1, region_count=2) for _ in range(2))
    assert regions_of_berlin(first) == ["dublin", "virginia", "dublin"]
    assert notified(first, "region_down") == ["firing", "resolved"]
    assert first["digest"] == second["digest"]


@pytest.mark.slow
@pytest.mark.parametrize("action", [Action.FREEZE, Action.ISOLATE])
def test_a_silent_region_is_left_while_the_store_is_down(action):
    trace = simulate(Step(Action.KILL, "redis", 20, 30), Step(action, "dublin", 30, 10))
    assert regions_of_berlin(trace) == ["dublin", "mumbai", "dublin"]


@pytest.mark.slow
def test_a_drain_and_a_rolling_restart_send_no_alert():
    trace = simulate(
        Step(Action.DRAIN, "dublin", 20, 40),
        Step(Action.RESTART, "edge-1", 25, 10),
        Step(Action.RESTART, "edge-2", 40, 10),
    )
    assert regions_of_berlin(trace) == ["dublin", "mumbai", "dublin"]
    assert trace["notifications"] == []


@pytest.mark.slow
def test_an_edge_that_alone_cannot_reach_a_region_keeps_answering_it():
    trace = simulate(Step(Action.PARTITION, "edge-1", 20, 20, peer="dublin"))
    assert regions_of_berlin(trace) == ["dublin"]
