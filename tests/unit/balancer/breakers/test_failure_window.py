import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.breakers.failure_window import BUCKETS, ERROR_RATE_WINDOW_S, FailureWindow
from gslb.model import BreakerRule


def trigger(**options) -> FailureWindow:
    return FailureWindow(BreakerRule(**options))


def test_failures_in_a_row():
    window = trigger(failures=3)
    assert [window.add(0, 1, 1, 0.0) for _ in range(3)] == ["", "", "3 failures in a row"]


def test_a_success_ends_the_row():
    window = trigger(failures=3)
    assert window.add(0, 2, 2, 0.0) == ""
    assert window.add(1, 0, 0, 0.0) == ""
    assert window.add(0, 2, 2, 0.0) == ""
    assert window.run == 2


def test_a_batch_has_its_last_failures_in_a_row():
    assert trigger(failures=3).add(5, 3, 2, 0.0) == ""
    assert trigger(failures=3).add(5, 3, 3, 0.0) == "3 failures in a row"


def test_within_a_window_successes_do_not_matter():
    window = trigger(failures=3, window_s=10.0)
    assert [window.add(9, 1, 0, float(second)) for second in range(3)] == [
        "",
        "",
        "3 failures within 10s",
    ]


def test_what_left_the_window_counts_no_more():
    window = trigger(failures=3, window_s=10.0)
    window.add(0, 2, 2, 0.0)
    assert window.add(0, 1, 1, 10.0) == ""
    assert window.add(0, 2, 2, 10.5) == "3 failures within 10s"


def test_a_share_of_errors_needs_enough_requests():
    window = trigger(failures=0, error_rate=0.5)
    assert window.add(4, 5, 0, 0.0) == ""
    assert window.add(5, 5, 0, 1.0) == ""  # 19
    assert window.add(0, 1, 1, 2.0) == f"11 of 20 requests failed within {ERROR_RATE_WINDOW_S:.0f}s"


def test_error_rate_below_the_threshold_does_not_trip():
    assert trigger(failures=0, error_rate=0.5).add(60, 40, 40, 0.0) == ""


def test_all_successes_count_against_an_error_rate_and_end_a_row():
    window = trigger(failures=3, error_rate=0.4)
    assert not any(window.add(2, 1, 1, 0.0) for _ in range(9))


def test_with_an_error_rate_one_failure_in_a_row_can_still_be_enough():
    assert trigger(failures=1, error_rate=0.5).add(9, 1, 1, 0.0)


def test_successes_never_trip_it():
    window = trigger(failures=0, error_rate=0.1)
    window.add(0, 19, 19, 0.0)
    assert window.add(1, 0, 0, 0.0) == ""


def test_clear_resets_the_failure_count():
    window = trigger(failures=2, window_s=10.0)
    window.add(0, 1, 1, 0.0)
    window.clear()
    assert (window.add(0, 1, 1, 0.1), window.run) == ("", 1)


@given(st.lists(st.tuples(st.integers(0, 3), st.integers(0, 3), st.floats(0, 3)), max_size=60))
def test_the_window_counts_what_a_slow_count_does(batches):
    """Against all results with their times; a window begins with the bucket that its oldest part is in."""
    failure_window = trigger(failures=6, window_s=5.0)
    window = 5.0
    now = 0.0
    seen = []
    for successes, failures, pause in batches:
        now += pause
        seen.append((int(now / (window / BUCKETS)), failures))
        expected = sum(count for bucket, count in seen if bucket > seen[-1][0] - BUCKETS)
        assert bool(failure_window.add(successes, failures, failures, now)) == (
            failures > 0 and expected >= 6
        )


@pytest.mark.parametrize("rule", [{}, {"window_s": 60.0}, {"error_rate": 0.5}])
def test_memory_is_bounded(rule):
    window = trigger(failures=10_000, **rule)
    for number in range(2_000):
        window.add(1, 1, 0, number * 0.1)
    assert len(window._buckets) <= BUCKETS
