"""Users get what promises.py says, through the faults of disturbances.py."""

import math
from dataclasses import asdict

import pytest

from tests.simulation.disturbance_player import play
from tests.simulation.disturbances import (
    RANDOM_EVENTS,
    TIMES,
    UNDETECTED,
    all_violations,
    generate,
    parse,
    terms_of,
    violations,
)
from tests.simulation.known_defects import assert_no_violations, known_defect
from tests.simulation.promises import ABOUT_WRITES


def played(new_cluster, name):
    scenario = parse(name)
    return scenario, play(scenario, new_cluster(scenario.seed, **asdict(scenario.topology)))


def long(*names):
    return [pytest.param(name, marks=pytest.mark.long) for name in names]


@pytest.mark.long
def test_a_write_is_sent_unless_its_client_has_given_up(new_cluster):
    assert violations(*played(new_cluster, "restart:4:patience_s=3:uploads")) == []


@pytest.mark.long
def test_a_drain_during_the_failover_delay_leaves_no_writes_at_the_primary(new_cluster):
    assert violations(*played(new_cluster, "restart:9:event=drain:event_s=5:manual:sticky")) == []


@pytest.mark.parametrize(
    "name",
    long(
        "database:45:manual:static=4:polls:patience_s=30",
        "database:76:check=shallow:patience_s=120:quiet_s=130",
        "stall:170:event=restart:event_s=100:patience_s=30",
        "freeze:40:manual:proxy:patience_s=120",
        "restart:20:flaps:manual",
    ),
)
def test_a_lasting_outage_is_acted_on(new_cluster, name):
    assert violations(*played(new_cluster, name)) == []


@pytest.mark.parametrize(
    "name",
    [
        "crash:20:manual",
        *long(
            "restart:4:death=restart:pause_s=3",
            "slow:15:death=uplink:pause_s=-1:service_check",
            "freeze:7:death=crash:pause_s=3",
        ),
    ],
)
def test_a_short_fault_moves_and_pages_nobody_unless_a_loss_follows(new_cluster, name):
    assert violations(*played(new_cluster, name)) == []


@pytest.mark.long
def test_requests_wait_for_a_restart_behind_a_proxy_that_closes_connections(new_cluster):
    scenario, trace = played(new_cluster, "close:4")
    assert violations(scenario, trace) == []
    # The server may have read those that were on their way.
    assert [one for one in trace.requests if one.has_failed and one.at_s > scenario.fault_s] == []


@pytest.mark.long
@known_defect("the page takes 80 s, not 75 s, and the status has errors that no client has seen")
def test_a_dead_application_behind_a_proxy_that_passes_tcp_checks_pages_in_time(new_cluster):
    found = violations(*played(new_cluster, "27"))
    assert_no_violations(found, known={"an_outage_pages", "figures_are_true"})


def test_no_known_limit_concerns_writes():
    excused = {limit.invariant for limit in UNDETECTED.values()}
    assert not excused & {invariant.__name__ for invariant in ABOUT_WRITES}


@pytest.mark.parametrize("entry", UNDETECTED)
@pytest.mark.long
def test_a_known_limit_still_exists(new_cluster, entry):
    limit = UNDETECTED[entry]
    scenario, trace = played(new_cluster, limit.example)
    assert limit.invariant in {one.invariant for one in all_violations(scenario, trace)}
    assert violations(scenario, trace) == []


def test_the_name_of_a_random_scenario_replays_it():
    for scenario in map(generate, range(300)):
        assert parse(str(scenario)) == scenario


def test_a_search_draws_every_fault_and_event():
    scenarios = [*map(generate, range(300))]
    short = {one.fault for one in scenarios if terms_of(one).unmoved_until_s == math.inf}
    lasting = {one.fault for one in scenarios if one.outage.paged_s <= one.outage.until_s}
    assert short == set(TIMES)
    assert lasting == set(TIMES)  # a slow application is lost afterwards
    assert {one.event for one in scenarios} == {None, *RANDOM_EVENTS}


def test_a_wrong_name_lists_the_options():
    with pytest.raises(SystemExit, match=r"options: .*manual"):
        parse("restart:3:manuel")
    with pytest.raises(SystemExit, match="a switch takes no value"):
        parse("restart:3:manual=False")
