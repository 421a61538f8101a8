import pytest

from gslb.common.json_documents import to_json
from gslb.control.status.history.timeline import FailureRate, Moment, period_traffic, time_series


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
        "error_rate": [0.1, None],
        "p95_s": [0.2, None],
        "queries_per_s": [None, None],
        "regions": {"eu": [2.0, None], "us": [None, 0.0]},
    }


def moment(at_s, error_rate=0.0):
    failures = (FailureRate("www", "eu/a", 10.0, error_rate, "eu"),) if error_rate else ()
    return Moment(at_s, 10.0, error_rate, 0.1, {"eu": 10.0}, failures=failures)


def test_separate_outages_are_listed_separately_and_the_worst_first():
    shares = {100: 0.1, 500: 0.2, 505: 0.4}
    moments = [moment(at_s, shares.get(at_s, 0.0)) for at_s in range(0, 1000, 5)]
    assert [
        (one.from_unix_s, one.to_unix_s, one.failed, one.requests)
        for one in period_traffic(moments, None).failures
    ] == [(500, 505, 30, 100), (100, 100, 5, 50)]


@pytest.mark.parametrize(("subject", "count"), [("www", 1), ("eu", 1), ("api", 0), ("us", 0)])
def test_failures_are_filtered_by_service_or_region(subject, count):
    assert len(period_traffic([moment(0, 0.5)], subject).failures) == count


def test_time_without_reports_is_not_counted():
    isolated = [Moment(at_s, 0.0, None, None, {}) for at_s in range(10, 500, 5)]
    moments = [moment(0), moment(5), *isolated, moment(500), moment(505)]
    assert period_traffic(moments, None).counted == [(0, 5), (500, 505)]
