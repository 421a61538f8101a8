"""The summary of an incident says no more than the history knows."""

import re

import pytest

from gslb.control.availability.models import ReportQuery
from gslb.control.status.history.milestones import milestones
from gslb.control.status.history.models import Incident
from gslb.control.status.history.timeline import Moment
from tests.support.control.cluster_facts import event
from tests.unit.control.status.history.spillover_events import (
    PERIODS,
    SPILLOVER,
    problem,
    traffic,
)

INCIDENT = Incident(text="eu fails", level="page", from_unix_s=100, to_unix_s=300)


@pytest.mark.parametrize(
    ("moments", "text"),
    [
        ([], "unknown: no requests were counted in eu"),
        ([Moment(150, 0, None, None, {"eu": 0})], "unknown: no requests were counted in eu"),
        (traffic(0, 999, failing="us"), "errors were measured only in us"),
        (traffic(250, 999), "this covers only 60 s of the incident"),
    ],
)
def test_the_impact_claims_only_what_was_counted(moments, text):
    lines = milestones(INCIDENT, PERIODS[:1], SPILLOVER, moments, 999)
    assert [line.text for line in lines if line.phase == "impact"][-1].startswith(text)


def test_without_events_the_problem_is_the_cause_and_no_move_is_claimed():
    cause, _, moved, *_ = milestones(INCIDENT, PERIODS[:1], [], [], 999)
    assert (cause.text, moved.text) == ("region_degraded", "no move of clients was recorded")


def test_an_incident_without_a_region_says_nothing_about_moves():
    lines = milestones(INCIDENT, [problem("capacity_short", "page", 100, region=None)], [], [], 999)
    assert "move" not in {line.phase for line in lines}


@pytest.mark.parametrize("moments", [[], traffic(125, 999), traffic(0, 999)])
@pytest.mark.parametrize("first_rule", ["region_down", "error_rate"])
def test_the_loss_of_a_region_never_reads_as_harmless(moments, first_rule):
    began = event(150, "problem", subject="eu", state="began", details={"rule": "region_down"})
    events = [] if first_rule == "region_down" else [began]
    lines = milestones(INCIDENT, [problem(first_rule, "page", 100, 300)], events, moments, 999)
    first, *others = (line.text for line in lines if line.phase == "impact")
    assert first == (
        "requests that never reached eu aren't counted here; "
        "`gslb report --from 1970-01-01T00:01Z --to 1970-01-01T00:06Z` estimates them"
    )
    assert "normal" not in " ".join(others)
    begin, end = re.findall(r"1970\S+Z", first)
    assert ReportQuery.model_validate({"from": begin, "to": end}).period(999) == (60, 360)
