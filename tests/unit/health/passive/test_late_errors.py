"""Late errors count only in a row, and only at a server that doesn't report its failures."""

import math

import pytest

from gslb.health.passive.late_errors import ERRORS_S, PAUSE_S, LateErrors


@pytest.mark.parametrize(
    ("errors", "slow_answers", "ago_s", "are_confirmed"),
    [
        pytest.param(0, 0, 0, True, id="no responses"),
        pytest.param(1, 10, 0, True, id="a rare error"),
        pytest.param(2, 10, 0, False, id="a full server"),
        pytest.param(1, 0, ERRORS_S - 1, False, id="one with few clients"),
        pytest.param(2, 10, ERRORS_S, True, id="it was full earlier"),
    ],
)
def test_requests_that_get_errors_explain_those_of_the_check(
    errors, slow_answers, ago_s, are_confirmed
):
    late_errors = LateErrors()
    late_errors.record_responses(-ago_s, errors=errors, slow_answers=slow_answers)
    late_errors.record_check(0, is_late_error=True)
    assert not late_errors.are_confirmed
    late_errors.record_check(0, is_late_error=True)
    assert late_errors.are_confirmed is are_confirmed


@pytest.mark.parametrize("is_late_error", [False, True])
def test_only_a_late_error_cuts_the_pause_short(is_late_error):
    late_errors = LateErrors()
    late_errors.begin_check(0)
    late_errors.record_check(5, is_late_error=is_late_error)
    assert late_errors.is_check_due(5, -math.inf) is is_late_error
    assert late_errors.is_check_due(PAUSE_S, 5) is is_late_error
    assert late_errors.is_check_due(PAUSE_S, -math.inf)
