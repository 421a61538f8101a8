"""Which problems and events the history joins into one incident, and which it leaves apart."""

import math

import pytest

from gslb.control.status.history.incidents import PROBLEMS_MAX, find_incidents
from gslb.control.status.history.models import PastProblem
from tests.support.control.cluster_facts import event


def problem(rule, level, from_s, to_s=None, region="eu"):
    return PastProblem(
        rule=rule,
        component=region,
        region=region,
        text=rule,
        level=level,
        from_unix_s=from_s,
        to_unix_s=to_s,
    )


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
