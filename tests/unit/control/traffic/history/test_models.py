"""The steps of a request for the history of servers."""

import pytest

from gslb.control.traffic.history.models import STEPS_MAX, HistoryRequest


@pytest.mark.parametrize("duration_s", [-60, 0, 3600, 3601, 3659, 86_400, 10**9])
def test_any_time_range_fits_into_a_reply(duration_s):
    request = HistoryRequest(119.5, 119.5 + duration_s)
    assert request.start_s == 60
    assert request.to_s < request.start_s + (STEPS_MAX + 1) * request.step_s


def test_the_last_hour_has_a_step_for_each_minute():
    assert HistoryRequest(30, 3630).step_s == 60
