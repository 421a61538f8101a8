import pytest

from gslb.common.json_documents import to_json
from gslb.control.history.sums import Sums
from gslb.control.history.timeline import POINTS_MAX, Moment, moments, time_series

SERVICES = ("www", "api")


def sums(node, at_s, requests, failed=(0, 0), p95_us=(10_000, 30_000)):
    return Sums(node, at_s, SERVICES, [list(requests), list(failed), list(p95_us)])


def test_all_nodes_and_services_of_a_minute_are_one_moment():
    rows = [
        sums("eu/a", 60, (60, 0)),
        sums("us/a", 120, (0, 0)),
        sums("eu/b", 60, (30, 30), (0, 12)),
    ]
    first, second = moments(rows, 60)
    assert first == Moment(
        90.0, 2.0, pytest.approx(0.1), pytest.approx(0.03, rel=0.05), {"eu": 2.0}
    )
    assert second == Moment(150.0, 0.0, None, None, {"us": 0.0})


def test_series_have_a_value_for_each_moment():
    found = time_series(
        [Moment(1.0, 2.0, 0.1, 0.2, {"eu": 2.0}), Moment(2.0, 0.0, None, None, {"us": 0.0})],
        0.0,
        3.0,
    )
    assert to_json(found) == {
        "from_unix_s": 0.0,
        "to_unix_s": 3.0,
        "times": [1.0, 2.0],
        "requests_per_s": [2.0, 0.0],
        "failed_share": [0.1, None],
        "p95_s": [0.2, None],
        "queries_per_s": [None, None],
        "regions": {"eu": [2.0, None], "us": [None, 0.0]},
        "truncated_regions": [],
    }


def test_many_moments_are_thinned_out_and_the_newest_stays():
    times = time_series(
        [Moment(float(at), 0.0, None, None, {}) for at in range(2000)], 0, 999
    ).times
    assert len(times) <= POINTS_MAX
    assert times[-1] == 999.0
