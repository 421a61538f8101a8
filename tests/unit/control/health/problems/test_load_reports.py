"""When the lack of load reports is a problem."""

import pytest

from gslb.balancer.server_stats import ServerStats
from gslb.control.health.problems.load_reports import MissingReports


@pytest.mark.parametrize(
    ("reports", "served", "now", "is_missing"),
    [
        pytest.param(0, 50, 5.0, False, id="new"),
        pytest.param(0, 50, 15.0, True, id="never reported"),
        pytest.param(0, 0, 86_400.0, False, id="standby"),
        pytest.param(7, 1, 86_400.0, False, id="idle again"),
        pytest.param(7, 50, 170.0, False, id="still valid"),
        pytest.param(7, 50, 190.0, True, id="expired"),
    ],
)
def test_load_reports_are_missing_only_after_requests_without_a_valid_one(
    reports, served, now, is_missing
):
    detector = MissingReports("eu-west", "web")
    assert not any(detector.find(reports, 1000, 0.0))
    assert any(detector.find(reports, 1000 + served, now)) == is_missing
    assert not any(detector.find(reports + 1, 1000 + served, now))


def test_an_idle_or_failing_server_need_not_report():
    detector = MissingReports("eu-west", "web")
    for count in (0, 50):
        servers = {
            "busy": ServerStats(answers=count, cpu=0.5),
            "backup": ServerStats(answers=1000),
            "failing": ServerStats(answers=count, errors=count),
        }
        assert not any(detector.find_sole_reporter(servers))
