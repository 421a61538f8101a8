"""Who can't reach a region that others can."""

import pytest

from gslb.control.health.problems.observers import observers_differ
from gslb.model import State
from gslb.model.problems import Subject

UP, DOWN = State.UP, State.DOWN


@pytest.mark.parametrize(
    ("views", "reasons", "text"),
    [
        (
            {"edge-1": UP, "edge-2": DOWN, "eu-west": UP},
            {"edge-2": "Connection refused"},
            'edge-2 can\'t reach ap-south: "Connection refused" (2 others can)',
        ),
        ({"edge-1": UP, "edge-2": DOWN}, {}, "edge-2 can't reach ap-south: 1 other can"),
        (
            {"edge-1": UP, "edge-2": DOWN, "eu-west": DOWN},
            {"eu-west": "status 503"},
            'edge-2 and eu-west can\'t reach ap-south: "status 503" (1 other can)',
        ),
    ],
)
def test_the_observers_that_differ_are_named_with_what_they_have_met(views, reasons, text):
    problem = observers_differ(Subject(region="ap-south"), views, reasons)
    assert (problem.rule, problem.subject.name, problem.text) == (
        "health_uncertain",
        "ap-south",
        text,
    )
