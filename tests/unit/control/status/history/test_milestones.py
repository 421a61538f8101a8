"""The summary of an incident says no more than the history knows."""

import pytest

from gslb.control.status.history.milestones import milestones
from gslb.control.status.history.models import Incident
from gslb.control.status.history.timeline import Moment
from tests.unit.control.status.history.spillover_events import (
    PERIODS,
    SPILLOVER,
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
