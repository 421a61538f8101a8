"""One fault is one incident, whatever rules report it, and whatever operators do meanwhile."""

import math
from dataclasses import replace

import pytest

from gslb.control.status.history.absences import absences, failures_before
from gslb.control.status.history.incidents import Incidents
from gslb.control.status.history.models import PastOverride
from tests.support.control.cluster_facts import event
from tests.unit.control.status.history.spillover_events import move, problem, traffic

DAY_S = 86_400
NOW_S = 9 * DAY_S
# The drain at 120 ends the spillover, and then the errors.
UNTIL_THE_DRAIN = (
    problem("region_degraded", "page", 100, 121),
    problem("error_rate", "page", 102, 131),
)


def override(from_s, to_s=None, target="eu", action="drain"):
    return PastOverride(
        target=target, action=action, author="ada", reason="", from_unix_s=from_s, to_unix_s=to_s
    )


def override_event(at_s, state, target="eu"):
    return event(at_s, "override", subject=target, state=state, text=f"{state} {target}")


def tell(problems, overrides=(), events=(), from_s=0, moments=()):
    return Incidents(problems, from_s, math.inf, overrides).tell(events, moments, NOW_S)


def times(*arguments, **options):
    return [(one.from_unix_s, one.to_unix_s) for one in tell(*arguments, **options)[0]]


def lines(incident, *phases):
    return [(one.at_unix_s, one.text) for one in incident.summary if one.phase in phases]


def test_an_incident_lasts_while_another_rule_takes_over():
    periods = problem("region_degraded", "page", 100, 112), problem("error_rate", "page", 113, 500)
    [incident], _ = tell(periods)
    assert (incident.text, incident.to_unix_s) == ("region_degraded", 500)


@pytest.mark.parametrize("end_s", [200, 3 * DAY_S])
@pytest.mark.parametrize("from_s", [0, 190])
def test_errors_that_return_after_a_drain_continue_their_incident(end_s, from_s):
    problems = *UNTIL_THE_DRAIN, problem("error_rate", "page", end_s + 8, end_s + 40)
    assert times(problems, [override(120, end_s)], from_s=from_s) == [(100, end_s + 40)]


@pytest.mark.parametrize(
    ("overrides", "count"),
    [
        pytest.param([override(120, 150), override(150, 900, action="down")], 1, id="replaced"),
        pytest.param([override(120, 900, "www@e?")], 1, id="a service, by a pattern"),
        pytest.param([override(120, 900, action="weight:0")], 1, id="no weight"),
        pytest.param([override(120, 900, "us")], 2, id="another region"),
        pytest.param([override(120, 900, "eu/web/web-1")], 2, id="one server"),
        pytest.param([override(500, 900)], 2, id="set after the end"),
        pytest.param([override(120, 700)], 2, id="served well in between"),
    ],
)
def test_only_an_override_that_has_hidden_a_fault_joins_its_two_parts(overrides, count):
    assert len(times([*UNTIL_THE_DRAIN, problem("error_rate", "page", 905)], overrides)) == count


def test_a_ticket_of_a_week_joins_no_outages():
    outages = [problem("region_down", "page", day * DAY_S, day * DAY_S + 60) for day in (2, 5)]
    assert len(times([problem("region_degraded", "ticket", 100), *outages])) == 3


def test_a_page_that_lasts_for_days_joins_no_outages():
    outages = [(day * DAY_S, day * DAY_S + 60) for day in (2, 5)]
    losses = [problem("region_down", "page", *one) for one in outages]
    assert times([problem("error_rate", "page", 100), *losses]) == [(100, None), *outages]


@pytest.mark.parametrize(
    ("level", "from_s", "to_s", "expected"),
    [
        ("ticket", 165, None, [(100, 160), (165, None)]),
        ("ticket", 95, None, [(95, None), (100, 160)]),
        ("ticket", 165, 200, [(100, 200)]),
        ("page", 165, None, [(100, None)]),
        ("page", 95, 900, [(95, 900)]),
    ],
)
def test_a_lasting_ticket_does_not_prolong_an_outage(level, from_s, to_s, expected):
    problems = problem("region_down", "page", 100, 160), problem("latency", level, from_s, to_s)
    assert times(sorted(problems, key=lambda one: one.from_unix_s)) == expected


def test_the_summary_names_the_overrides_and_the_return_of_the_fault():
    problems = *UNTIL_THE_DRAIN, problem("error_rate", "page", 208, 240)
    overrides = [
        override(50, target="eu/web/old"),
        override(110, 115, "us/web/web-1"),
        override(111, target="us", action="weight:200"),
        override(120, 200),
        override(300, 400),
    ]
    [incident], _ = tell(problems, overrides)
    assert incident.overrides == overrides[2:4]
    assert lines(incident, "detection", "move", "end") == [
        (100, "page: region_degraded"),
        (208, "page: it returned when the override had ended"),
        (111, "override: weight:200 us by ada, still active"),
        (120, "override: drain eu by ada, for 80 s"),
        (240, "it ended after 2 min"),
    ]


def test_a_drain_is_neither_a_repair_nor_a_return_of_clients():
    spillover_ends = event(121, "spillover", node="eu/a", subject="eu", state="ended")
    [incident], _ = tell(
        UNTIL_THE_DRAIN, [override(120)], [override_event(120, "drain"), spillover_ends]
    )
    assert lines(incident, "end") == [
        (131, "it ended after 31 s, while an override kept clients away")
    ]


@pytest.mark.parametrize("at_s", [205, 280, 2 * DAY_S])
def test_a_drain_after_the_end_of_an_incident_leaves_it_unchanged(at_s):
    outage = [problem("region_down", "page", 100, 200)]
    events = [move(103, "eu", "us"), move(202, "us", "eu")]
    maintenance = [
        override_event(at_s, "drain"),
        move(at_s + 3, "eu", "us"),
        override_event(at_s + 30, "auto"),
        move(at_s + 33, "us", "eu"),
    ]
    before, _ = tell(outage, [], events)
    assert tell(outage, [override(at_s, at_s + 30)], events + maintenance) == (before, maintenance)


@pytest.mark.parametrize(
    ("from_s", "to_s", "count"), [(98, 101, 1), (199, 203, 1), (199, None, 2), (500, 503, 2)]
)
def test_a_brief_disagreement_about_a_lost_region_is_no_incident(from_s, to_s, count):
    problems = (
        problem("region_down", "page", 100, 200),
        problem("health_uncertain", "ticket", from_s, to_s),
    )
    assert len(times(problems)) == count


def test_the_cause_of_a_lasting_incident_has_the_figures_of_its_beginning():
    details = {"rule": "error_rate", "alert_level": "page", "headline": "15 %"}
    began = event(100, "problem", subject="eu", state="began", text="15 %: 500", details=details)
    [incident], _ = tell(
        [replace(problem("error_rate", "page", 100), headline="99 %")], [], [began]
    )
    assert incident.text == "99 %"
    assert lines(incident, "cause", "detection") == [(100, "15 %: 500"), (100, "page: 15 %")]


def test_the_title_of_past_errors_has_no_figure():
    [incident], _ = tell([replace(problem("error_rate", "page", 100, 200), headline="15 %")])
    assert incident.text == "requests to eu failed"


def test_the_impact_has_one_sum_for_each_service():
    again = [replace(moment, at_s=moment.at_s + 200) for moment in traffic(0, 200)]
    moments = [*traffic(0, 200), *again]
    [incident], _ = tell([problem("error_rate", "page", 100, 330)], moments=moments)
    assert lines(incident, "impact") == [
        (105, "www in eu: 50 % errors seen by clients, about 200 of 400 requests")
    ]


def test_an_incident_that_is_older_than_the_stored_traffic_says_so():
    [incident], _ = tell([problem("region_down", "page", 100, 3 * DAY_S)])
    assert lines(incident, "impact", "end")[1:] == [
        (None, "unknown: this history keeps the traffic for only a day"),
        (3 * DAY_S, "it ended after 3 days"),
    ]


@pytest.mark.parametrize(
    ("earlier", "target", "counts"),
    [
        (problem("error_rate", "page", 100, 131), "eu", True),
        (problem("region_degraded", "ticket", 100, 121), "www@eu", True),
        (problem("error_rate", "ticket", 100), "eu", False),
        (problem("error_rate", "page", 10, 50), "eu", False),
        (problem("error_rate", "page", 100, region="us"), "eu", False),
        (problem("error_rate", "page", 100), "eu/web/web-1", False),
        (problem("region_down", "page", 100, 121), "eu", False),
    ],
)
def test_which_problems_the_end_of_a_drain_may_bring_back(earlier, target, counts):
    [absence] = absences([override(120, target=target)])
    assert bool(failures_before(absence, [earlier])) is counts
