"""The figures of a window: rates, shares, percentiles."""

from itertools import accumulate

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from gslb.common.metrics import SECONDS, TIMES
from gslb.common.telemetry import Counters
from gslb.control.traffic.latency import percentile
from gslb.control.traffic.summary import (
    PoolSample,
    TrafficSample,
    summary,
)


def sample(at, times=(), errors=0):
    """A sample after answers that took `times`, `errors` of them 5xx."""
    counters = Counters([0] * (len(TIMES) + 2), {})
    for seconds in times:
        counters.observe(0, seconds)
    return TrafficSample(at, {"web": PoolSample(len(times), errors, counters.cells)})


def test_the_figures_are_those_of_the_window():
    old, new = sample(10.0, [0.2] * 10), sample(20.0, [0.2] * 10 + [0.02] * 20, errors=5)
    found = summary(old, new, {"web": 3, "api": 1})
    assert found.window_s == 10.0
    assert (found.total_requests, found.requests_per_second) == (30, 2.0)
    assert found.success_rate == 0.75
    assert found.average_response_time == pytest.approx(0.02)
    assert found.p50 == found.p95 == found.p99 == pytest.approx(0.02, rel=0.05)
    assert (found.active_servers, found.pools["web"].active_servers) == (4, 3)
    assert found.pools["web"].total_requests == 30


def test_without_answers_there_is_no_rate_of_success():
    found = summary(sample(1.0), sample(1.0), {})
    assert (found.total_requests, found.requests_per_second) == (0, 0.0)
    assert [
        getattr(found, key)
        for key in ("success_rate", "average_response_time", "p50", "p95", "p99")
    ] == [None] * 5


def test_the_total_of_the_region_keeps_the_requests_of_a_removed_pool():
    one = PoolSample(1, 0, (1,) + (0,) * (len(TIMES) + 1))
    found = summary(TrafficSample(0, {"old": one}), TrafficSample(1, {"new": one}, removed=1), {})
    assert (found.total_requests, found.requests_per_second) == (2, 1.0)
    assert list(found.pools) == ["new"]


# buckets from 250 to 500 ms made 0.375 s and more of it, and that paged somebody
@given(st.lists(st.floats(TIMES[0], TIMES[-1]), min_size=1, max_size=200))
@example([0.1] * 90 + [0.27] * 10)
def test_percentiles_differ_from_the_true_ones_by_less_than_5_percent(times):
    found = summary(TrafficSample(0, {}), sample(1, times), {})
    for name, percent in ("p50", 50), ("p95", 95), ("p99", 99):
        true = sorted(times)[-(-len(times) * percent // 100) - 1]
        assert getattr(found, name) == pytest.approx(true, rel=0.05)


def test_percentiles_rise_and_stop_at_the_bounds():
    sums = list(accumulate(range(len(TIMES) + 1)))
    found = [percentile(sums, share / 100) for share in range(1, 101)]
    assert found == sorted(found)
    assert percentile([0] * len(TIMES) + [4], 0.5) == TIMES[-1]
    assert percentile([4] * (len(TIMES) + 1), 0.5) == TIMES[0]
    assert percentile([0] * (len(TIMES) + 1), 0.5) is None


def test_the_buckets_of_metrics_are_sums_of_the_fine_ones():
    assert set(SECONDS) < set(TIMES)
    assert list(TIMES) == sorted(set(TIMES))
