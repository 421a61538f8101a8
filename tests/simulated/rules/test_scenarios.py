"""Fixed scenarios in the simulator. Each must also keep all invariants."""

import json
import subprocess
import sys
from dataclasses import asdict
from itertools import groupby
from pathlib import Path

import pytest

from gslb.config.schema.services import FAILOVER_DELAY_S
from tests.simulation.invariant_steering import stall_s
from tests.simulation.invariants import violations
from tests.simulation.known_defects import assert_no_violations, known_defect
from tests.simulation.scenario import (
    EXPIRES,
    SKIP_CANARY,
    Action,
    Feature,
    Scenario,
    Step,
    generate,
)
from tests.simulation.simulation import Simulation
from tests.simulation.topology import Topology
from tests.simulation.trace import LEADER, MANUAL, NEAREST

ROOT = Path(__file__).resolve().parents[3]


def play(new_cluster, *steps, features=(), seed=1, **size):
    """Play a scenario, check all invariants, and return the trace."""
    scenario = Scenario(seed, Topology(**size), steps, features)
    trace = Simulation(scenario, new_cluster(seed, **asdict(scenario.topology))).run()
    assert violations(scenario, trace) == []
    return trace


def regions_of_berlin(trace, service=NEAREST):
    """The regions that edge-1 has answered, without repetitions."""
    regions = []
    for answer in trace.answers:
        is_wanted = (answer.edge, answer.service, answer.client) == ("edge-1", service, "berlin")
        if is_wanted and list(answer.regions) != regions[-1:]:
            regions += answer.regions
    return regions


@pytest.mark.slow
@pytest.mark.long
def test_the_command_gives_the_same_run_for_the_same_seed():
    scenario = Scenario(1, Topology(), (Step(Action.KILL, "dublin", at_s=20, for_s=10),)).to_json()
    command = [sys.executable, "-m", "tests.simulation", "--json", *("--scenario", scenario) * 2]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr or done.stdout[:2000]
    first, second = map(json.loads, done.stdout.splitlines())
    assert first["digest"] == second["digest"]


@pytest.mark.rule(11)
def test_a_killed_region_is_left_and_used_again(new_cluster):
    death = Step(Action.KILL, "dublin", at_s=20, for_s=FAILOVER_DELAY_S + 3)
    trace = play(new_cluster, death, features=(Feature.MANUAL_FAILBACK,))
    assert regions_of_berlin(trace) == ["dublin", "virginia", "dublin"]
    assert regions_of_berlin(trace, MANUAL) == ["dublin", "virginia", "dublin"]
    assert [command.arguments for command in trace.commands] == [("undrain", f"{MANUAL}@dublin")]
    alerts = [alert.status for alert in trace.notifications if alert.rule == "region_down"]
    assert alerts == ["firing", "resolved"]


@pytest.mark.long
@pytest.mark.parametrize("action", [Action.FREEZE, Action.ISOLATE])
def test_a_silent_region_is_left_while_the_store_is_down(new_cluster, action):
    silence = Step(action, "dublin", 26, 10 + stall_s(action))
    trace = play(new_cluster, Step(Action.KILL, "redis", 20, silence.for_s + 10), silence)
    assert regions_of_berlin(trace) == ["dublin", "virginia", "dublin"]


@pytest.mark.long
def test_one_of_two_hosts_loses_power_and_its_clients_leave(new_cluster):
    steps = (Step(Action.POWER_OFF, host, 20, 15) for host in ("virginia", "edge-2", "redis-2"))
    trace = play(new_cluster, *steps, edge_count=2, store_count=2, shares_hosts=True)
    assert regions_of_berlin(trace) == ["dublin"]
    during = {
        answer.regions
        for answer in trace.answers
        if answer.client == "new-york" and 26 < answer.at_s < 35
    }
    assert during == {("dublin",)}


@pytest.mark.long
def test_planned_work_of_all_kinds_is_accepted_and_sends_no_alert(new_cluster):
    trace = play(
        new_cluster,
        Step(Action.DEPLOY_NODES, "dublin", 20, 0),
        Step(Action.DEPLOY_SERVERS, "virginia", 20, 0),
        Step(Action.RELOAD, "", 20, 0),
        Step(Action.WEIGHT, "dublin-web-1", 22, 5, amount=25, variant=EXPIRES),
        Step(Action.RESTART, "edge-2", 25, 10),
        Step(Action.SWITCHOVER, "dublin", 50, 3),
        features=tuple(Feature),
        edge_count=2,
    )
    assert all(step.accepted for step in trace.steps)
    assert regions_of_berlin(trace) == ["dublin", "virginia", "dublin"]
    assert regions_of_berlin(trace, LEADER) == ["virginia", "dublin"]
    assert trace.notifications == []


@pytest.mark.long
def test_open_connections_follow_a_switchover_and_the_way_back_without_redis(new_cluster):
    trace = play(
        new_cluster,
        Step(Action.SWITCHOVER, "dublin", 20, 4),
        Step(Action.KILL, "redis", 28, 14),
        Step(Action.SWITCHOVER, "virginia", 32, 4),
        features=(Feature.LEADER,),
    )
    assert {visit.status for visit in trace.connected_visits} == {200}
    for node in ("dublin-a", "virginia-a"):
        visits = (one for one in trace.connected_visits if one.node == node and one.at_s < 42)
        regions = groupby(Topology().region_of(visit.server) for visit in visits)
        assert [region for region, _ in regions] == ["virginia", "dublin", "virginia"]


@pytest.mark.long
def test_a_node_that_was_dead_during_a_rollback_ends_with_the_same_configuration(new_cluster):
    trace = play(new_cluster, Step(Action.ROLLBACK, "", 20, 5), Step(Action.KILL, "dublin", 23, 6))
    assert any("a rollback of this node" in line for line in trace.log)


@pytest.mark.long
def test_bad_configurations_are_refused_even_by_an_edge_that_restarts(new_cluster):
    trace = play(
        new_cluster,
        Step(Action.BAD_RELOAD, "", 20, 4, variant="invalid"),
        Step(Action.KILL, "edge-1", 21, 1),
        Step(Action.BAD_RELOAD, "", 26, 4, variant="moves"),
        Step(Action.KILL, "edge-1", 28, 1),
        Step(Action.BAD_RELOAD, "", 32, 1, variant="check"),
    )
    assert not any(step.accepted for step in trace.steps if step.action is Action.BAD_RELOAD)
    assert regions_of_berlin(trace) == ["dublin"]


@pytest.mark.long
def test_a_full_disk_is_reported_and_an_override_works_despite_it(new_cluster):
    trace = play(
        new_cluster, Step(Action.FILL_DISK, "edge-1", 20, 75), Step(Action.DRAIN, "dublin", 22, 5)
    )
    assert regions_of_berlin(trace) == ["dublin", "virginia", "dublin"]
    assert any("No space left on device" in line for line in trace.log)
    assert "resource_shortage" in {alert.rule for alert in trace.notifications}


@pytest.mark.long
def test_two_applies_at_once_a_replay_and_a_rollback_end_with_one_version(new_cluster):
    trace = play(
        new_cluster,
        Step(Action.APPLY, "", 20, 0, variant=SKIP_CANARY),
        Step(Action.APPLY, "", 20, 0, variant=SKIP_CANARY),
        Step(Action.FORGE, "", 25, 3, peer="dublin-a", variant="replayed"),
        Step(Action.UNDO_APPLY, "", 30, 2),
    )
    assert sorted(command.exit_code for command in trace.commands[:2]) == [0, 1]
    assert [one.exit_code for one in trace.commands if one.arguments[0] == "rollback"] == [0]


@pytest.mark.long
def test_claims_keep_changing_while_an_edge_restarts_without_redis(new_cluster):
    trace = play(
        new_cluster,
        Step(Action.KILL, "redis", at_s=40, for_s=10),
        Step(Action.KILL, "edge-1", at_s=42, for_s=2),
        features=(Feature.CLAIMS,),
    )
    late = {answer.regions for answer in trace.claimed_answers if answer.at_s > 55}
    assert late == {("dublin",), ("virginia",)}


@pytest.mark.long
def test_a_region_keeps_its_clients_while_a_balancer_drops_a_dead_node(new_cluster):
    loss = Step(Action.POWER_OFF, "dublin-a", at_s=20, for_s=20)
    size = {"nodes_per_region": 2, "has_balancers": True}
    trace = play(new_cluster, loss, features=(Feature.MANUAL_FAILBACK,), **size)
    assert regions_of_berlin(trace) == regions_of_berlin(trace, MANUAL) == ["dublin"]


@pytest.mark.long
@pytest.mark.slow
def test_a_region_without_servers_is_preferred_to_one_that_is_drained_and_off(new_cluster):
    drained = Step(Action.DRAIN, "dublin", at_s=17, for_s=48)  # it first waits 3 s for reports
    off = Step(Action.POWER_OFF, "dublin", at_s=22, for_s=40)
    no_servers = (Step(Action.KILL, name, 22, 40) for name in Topology().servers_of("virginia"))
    trace = play(new_cluster, drained, off, *no_servers)
    during = (one for one in trace.answers if off.at_s - 1 < one.at_s < off.until_s)
    assert {answer.regions for answer in during} == {("virginia",)}


@pytest.mark.long
@known_defect("the status says `ok` while the region doesn't respond")
def test_the_status_does_not_call_a_region_healthy_whose_only_node_crawls(new_cluster):
    scenario = generate(25)
    trace = Simulation(scenario, new_cluster(scenario.seed, **asdict(scenario.topology))).run()
    assert_no_violations(violations(scenario, trace), known={"verdicts_are_true"})
