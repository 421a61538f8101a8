"""Which problems and events the history joins into one incident, and which it leaves apart."""

import math
from dataclasses import replace

import pytest

from gslb.control.status.history.incidents import PROBLEMS_MAX, Incidents
from gslb.model.units import iso_time
from tests.support.control.cluster_facts import event
from tests.unit.control.status.history.spillover_events import (
    PERIODS,
    SPILLOVER,
    move,
    problem,
    traffic,
    weight,
)


def find_incidents(problems, events, from_s, to_s, moments=()):
    return Incidents(problems, from_s, to_s).tell(events, moments, 999)


def entries(*problems, to_s=math.inf):
    incidents, _ = find_incidents(problems, [], 0, to_s)
    return [(one.text, one.level, one.from_unix_s, one.to_unix_s) for one in incidents]


@pytest.mark.parametrize("to_s", [150, 999])
def test_a_ticket_that_becomes_a_page_lasts(to_s):
    periods = problem("servers_down", "ticket", 100, 200), problem("servers_down", "page", 200)
    assert entries(*periods, to_s=to_s) == [("servers_down", "page", 100, None)]


def test_a_page_that_becomes_a_ticket_says_since_when():
    periods = problem("servers_down", "page", 100, 200), problem("servers_down", "ticket", 100)
    [incident], _ = find_incidents(periods, [], 0, 999)
    assert (incident.to_unix_s, incident.ticket_from_unix_s) == (None, 200)


def test_errors_belong_to_the_failover_that_follows_them():
    periods = problem("error_rate", "page", 100, 900), problem("region_down", "page", 800, 900)
    assert entries(*periods) == [("region_down", "page", 100, 900)]


@pytest.mark.parametrize(
    "other",
    [
        pytest.param(problem("error_rate", "page", 500, 600, "us"), id="another region"),
        pytest.param(problem("config_refused", "ticket", 500, 600), id="not about traffic"),
        pytest.param(problem("removed_rule", "page", 500, 600), id="of an older version"),
        pytest.param(problem("servers_down", "ticket", 100, 600), id="much older"),
        pytest.param(problem("servers_down", "ticket", 500), id="goes on"),
        pytest.param(problem("region_down", "page", 640, 650), id="a second outage"),
    ],
)
def test_another_fault_is_another_incident(other):
    assert len(entries(problem("region_down", "page", 500, 600), other)) == 2


def test_a_lasting_ticket_takes_only_the_events_of_its_beginning():
    cause = event(99, "server", node="eu/a")
    unrelated = [
        event(100, "server", node="us/a"),
        event(100, "certificate", node="eu/a"),
        event(900, "server", node="eu/a"),
    ]
    ticket = problem("servers_down", "ticket", 100)
    [incident], others = find_incidents([ticket], [cause, *unrelated], 0, 999)
    assert (incident.steps, others) == ([cause], unrelated)


def test_the_limit_keeps_the_pages():
    tickets = [problem("latency", "ticket", 100, region=f"r{number}") for number in range(999)]
    found = entries(*tickets, problem("latency", "page", 200, 201))
    assert (len(found), found[-1]) == (PROBLEMS_MAX, ("latency", "page", 200, 201))


def record(at_s, state, level="page", **details):
    details |= {"rule": "region_down", "alert_level": level}
    return event(at_s, "problem", subject="eu", state=state, text=state, details=details)


def change(at_s, state):
    return event(at_s, subject="eu", state=state, text=state)


def steps(*events):
    [incident], _ = find_incidents([problem("region_down", "page", 100, 200)], events, 0, 999)
    return [(step.at, step.text) for step in incident.steps]


def test_a_loss_has_the_time_of_its_detection_and_later_levels_keep_their_own():
    events = change(100, "down"), record(102, "began", "ticket"), record(125, "began")
    assert steps(*events) == [(100, "ticket: began"), (125, "page: began")]


def test_an_end_is_left_out_only_if_the_recovery_of_the_region_has_told_it():
    ended = record(230, "ended", ended_at=iso_time(200))
    assert steps(change(199, "up"), ended) == [(199, "up")]
    assert steps(change(150, "up"), ended) == [(150, "up"), (200, "ended")]


def test_the_moves_of_a_return_are_merged_unless_clients_leave_again():
    moves = move(201, "us", "eu"), move(214, "us", "eu"), move(227, "eu", "us")
    assert steps(*moves, move(240, "us", "eu")) == [
        (201, "clients returned to eu in 2 steps within 13 s"),
        (227, "to us"),
        (240, "to eu"),
    ]


def test_the_steps_of_a_flapping_region_are_all_kept():
    changes = [change(100 + 10 * index, state) for index, state in enumerate(["down", "up"] * 3)]
    assert steps(*changes) == [(one.at, one.text) for one in changes]


def test_a_problem_that_a_node_records_again_is_one_step():
    assert steps(record(100, "began"), record(150, "began")) == [(100, "page: began")]


@pytest.mark.parametrize(
    ("to_s", "events", "title"),
    [(200, [], "eu is down"), (None, [record(100, "began")], "eu is down"), (None, [], "details")],
)
def test_the_title_has_details_only_if_they_are_current_and_in_no_step(to_s, events, title):
    down = replace(problem("region_down", "page", 100, to_s), text="details", headline="eu is down")
    [incident], _ = find_incidents([down], events, 0, 999)
    assert incident.text == title


def test_a_spillover_and_its_return_are_each_told_once():
    [incident], others = find_incidents(PERIODS, SPILLOVER, 0, 999)
    assert others == []
    assert [(step.at, step.text) for step in incident.steps] == [
        (99, "trial (and 1 more)"),
        (100, "page: eu fails"),
        (101, "spillover begins"),
        (160, "0.25 (and 1 more)"),
        (163, "to us"),
        (200, "clients returned to eu in 7 steps within 220 s"),
        (220, "ticket: eu fails"),
    ]


@pytest.mark.parametrize("from_s", [0, 290])
def test_the_summary_tells_the_whole_incident_in_any_range(from_s):
    [incident], _ = find_incidents(PERIODS, SPILLOVER, from_s, 999, traffic(0, 999))
    assert [(line.phase, line.at_unix_s, line.text) for line in incident.summary] == [
        ("cause", 99, "eu: its requests fail"),
        ("detection", 100, "page: region_degraded"),
        ("move", 101, "spillover begins"),
        ("move", 163, "to us"),
        ("impact", 105, "www in eu: 50 % errors seen by clients, about 100 of 200 requests"),
        ("end", 200, "clients began to return"),
        ("end", 220, "the page became a ticket"),
        ("end", 300, "it ended after 3 min"),
    ]


def test_clients_of_another_region_do_not_return_to_one_that_fails():
    drained = move(150, "us", "eu")
    _, others = find_incidents(PERIODS, [*SPILLOVER[:4], drained], 0, 999)
    assert others == [drained]


@pytest.mark.parametrize("rule", ["region_down", "region_degraded"])
def test_a_failing_region_has_the_move_of_its_clients_to_one_that_is_recovering(rule):
    failure = problem(rule, "page", 250, region="us")
    events = [weight(200, "www", "kept"), move(252, "us", "eu")]
    (_, incident), _ = find_incidents([*PERIODS, failure], events, 0, 999)
    assert [line.text for line in incident.summary if line.phase == "move"] == ["to eu"]


def test_a_return_stays_one_although_the_other_region_fails_soon_afterwards():
    failure = problem("region_down", "page", 250, region="us")
    events = [weight(200, "www", "kept"), move(240, "us", "eu")]
    (_, incident), others = find_incidents([*PERIODS, failure], events, 0, 999)
    assert incident.steps == others == []
