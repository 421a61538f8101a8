"""The figures and texts in the report of a live drill."""

import pytest

from gslb.health.drill_counts import DrillCounts, Example, Symptom
from gslb.tools.drill.judge import Fault
from gslb.tools.drill.live_report import StepRequests, describe_fault


def test_a_step_has_the_percentiles_of_its_response_times():
    counts = DrillCounts()
    assert StepRequests.of(counts).median_s is None
    for after_s in [0.02] * 9 + [3.0]:
        counts.add_response("east", after_s)
    step = StepRequests.of(counts)
    assert (step.median_s, step.p95_s) == pytest.approx((0.02, 3.0), rel=0.06)


def test_a_path_from_a_client_is_quoted():
    example = Example("east", "/;rm", 500)
    fault = Fault("www", Symptom.SERVER_ERROR, 0.01, 0.5, example, is_widespread=True)
    assert describe_fault(fault) == 'east answers "/;rm" with 500 (www, 5xx: from 1 % to 50 %)'
