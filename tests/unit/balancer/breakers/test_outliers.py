from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.breakers.outliers import HOSTS_MIN, REQUESTS_MIN, OutlierDetector
from gslb.model import OutlierRule

IDS = [f"s{i}" for i in range(10)]
RULE = OutlierRule(max_ejected=0.3)


def detector(rule=RULE, ids=IDS) -> OutlierDetector:
    return OutlierDetector(rule, ids, 0.0)


def failed(outliers: OutlierDetector, server: str, count: int, gateway: bool = False) -> str:
    return outliers.observe(
        server, 0, count, (count, count if gateway else 0), count if gateway else 0, 0.0
    )


def test_failures_in_a_row_deserve_ejection():
    outliers = detector()
    assert failed(outliers, "s0", 4) == ""
    assert failed(outliers, "s0", 1) == "5 failures in a row"
    assert failed(outliers, "s0", 4) == ""


def test_gateway_failures_have_a_row_of_their_own():
    outliers = detector(replace(RULE, consecutive_5xx=0, consecutive_gateway_failures=3))
    assert failed(outliers, "s0", 2, gateway=True) == ""
    assert failed(outliers, "s0", 1) == ""  # a plain 500 ends the row
    assert failed(outliers, "s0", 2, gateway=True) == ""
    assert failed(outliers, "s0", 1, gateway=True) == "3 gateway failures in a row"
    assert failed(outliers, "s0", 2, gateway=True) == ""


@pytest.mark.parametrize(("errors", "gateway"), [(0, 0), (1, 0), (0, 1)])
def test_a_limit_of_1_ejects_at_once_and_0_never(errors, gateway):
    outliers = detector(replace(RULE, consecutive_5xx=errors, consecutive_gateway_failures=gateway))
    assert bool(failed(outliers, "s0", 1, gateway=True)) == bool(errors or gateway)


def test_success_resets_consecutive_5xx_and_gateway_failures():
    outliers = detector()
    failed(outliers, "s0", 4, gateway=True)
    assert outliers.observe("s0", 1, 0, (0, 0), 0, 0.0) == ""
    assert failed(outliers, "s0", 4, gateway=True) == ""


@pytest.mark.parametrize("durations_s", [(120, 240, 300, 300), (600, 600)])
def test_an_ejection_lasts_longer_each_time_up_to_a_limit(durations_s):
    outliers = detector(replace(RULE, base_ejection_s=durations_s[0], interval_s=1e6))
    now = 0.0
    for lasts in durations_s:
        assert outliers.eject("s0", "reason", IDS, now)
        outliers.tick(now + lasts - 0.1, IDS)
        assert "s0" in outliers.reason
        assert not outliers.is_due(now + lasts - 0.1)
        assert outliers.is_due(now + lasts)
        outliers.tick(now + lasts, IDS)
        assert "s0" not in outliers.reason
        now += lasts


def test_healthy_intervals_reset_the_ejection_backoff():
    outliers = detector(replace(RULE, base_ejection_s=30.0, interval_s=10.0))
    outliers.eject("s0", "reason", IDS, 0.0)
    outliers.tick(30.0, IDS)
    for tens in range(4, 10):
        outliers.tick(tens * 10.0, IDS)
    assert outliers.eject("s0", "reason", IDS, 100.0)
    outliers.tick(130.0, IDS)
    assert "s0" not in outliers.reason  # 30 s again, not 60


@pytest.mark.parametrize(("healthy_intervals", "lasts_s"), [(0, 90.0), (1, 60.0), (9, 30.0)])
def test_each_interval_in_the_pool_forgives_one_ejection(healthy_intervals, lasts_s):
    outliers = detector(replace(RULE, base_ejection_s=30.0, interval_s=100.0))
    outliers.eject("s0", "reason", IDS, 0.0)
    outliers.tick(30.0, IDS)
    outliers.eject("s0", "reason", IDS, 50.0)
    outliers.tick(100.0, IDS)  # this interval ends during the second ejection
    for now in range(110, 111 + 100 * healthy_intervals, 10):
        outliers.tick(now, IDS)
    outliers.eject("s0", "reason", IDS, now)
    outliers.tick(now + lasts_s - 1, IDS)
    assert "s0" in outliers.reason
    outliers.tick(now + lasts_s, IDS)
    assert "s0" not in outliers.reason


def test_a_server_returns_from_an_ejection_without_its_old_failures():
    outliers = detector(replace(RULE, base_ejection_s=5.0, consecutive_gateway_failures=5))
    outliers.observe("s0", 1, REQUESTS_MIN, (4, 4), 4, 0.0)
    outliers.eject("s0", "reason", IDS, 0.0)
    assert failed(outliers, "s0", 9) == ""
    outliers.tick(5.0, IDS)
    assert failed(outliers, "s0", 4, gateway=True) == ""
    interval(outliers, dict.fromkeys(IDS[1:], 1.0))
    assert outliers.reason == {}


@pytest.mark.parametrize(
    ("servers", "share", "allowed"),
    [(10, 0.3, 3), (10, 0.1, 1), (3, 0.1, 1), (2, 0.1, 1), (1, 1.0, 0), (10, 0.0, 0)],
)
def test_max_ejected_limits_concurrent_ejections(servers, share, allowed):
    outliers = detector(replace(RULE, max_ejected=share), IDS[:servers])
    assert outliers.allowed == allowed
    assert (
        sum(outliers.eject(server, "reason", IDS[:servers], 0.0) for server in IDS[:servers])
        == allowed
    )


def test_the_last_server_that_is_left_stays():
    outliers = detector(replace(RULE, max_ejected=1.0))
    assert not outliers.eject("s0", "reason", ["s0"], 0.0)
    assert outliers.eject("s0", "reason", ["s0", "s1"], 0.0)


def interval(
    outliers: OutlierDetector, rates: dict[str, float], requests: int = REQUESTS_MIN
) -> None:
    for server, rate in rates.items():
        good = round(rate * requests)
        outliers.observe(server, good, requests - good, (0, 0), 0, 0.0)
    outliers.tick(10.0, IDS)


def test_success_rate_outlier_is_ejected():
    outliers = detector()
    interval(outliers, dict.fromkeys(IDS[1:], 0.99) | {"s0": 0.5})
    assert outliers.reason == {"s0": "success rate 50.0%, the pool's 94.1%"}


def test_success_rates_are_those_of_all_reports_in_one_interval():
    outliers = detector()
    for now, failures in ((10.0, 0), (20.0, 25)):
        for _ in range(2):
            for server in IDS:
                bad = failures if server == "s0" else 0
                outliers.observe(server, 50 - bad, bad, (0, 0), 0, now - 1)
        assert (outliers.is_due(now - 1), outliers.is_due(now)) == (False, True)
        outliers.tick(now, IDS)
    assert outliers.reason == {"s0": "success rate 50.0%, the pool's 95.0%"}


def test_failures_in_an_earlier_interval_make_no_outlier():
    outliers = detector()
    outliers.observe("s0", 1, REQUESTS_MIN - 2, (0, 0), 0, 0.0)
    outliers.tick(10.0, IDS)
    for server in IDS:
        outliers.observe(server, REQUESTS_MIN, 0, (0, 0), 0, 15.0)
    outliers.tick(20.0, IDS)
    assert outliers.reason == {}


def test_one_of_two_outliers_stays_if_they_are_the_last_servers():
    outliers = detector(replace(RULE, success_rate_stdev=1.0))
    for server in IDS:
        outliers.observe(server, REQUESTS_MIN, 900 if server in IDS[:2] else 0, (0, 0), 0, 0.0)
    outliers.tick(10.0, IDS[:2])
    assert len(outliers.reason) == 1


def test_no_success_rate_ejection_with_too_few_servers_or_requests():
    outliers = detector(ids=IDS[: HOSTS_MIN - 1])
    interval(outliers, dict.fromkeys(IDS[1 : HOSTS_MIN - 1], 1.0) | {"s0": 0.0})
    assert outliers.reason == {}
    outliers = detector()
    interval(outliers, dict.fromkeys(IDS[1:], 1.0) | {"s0": 0.0}, REQUESTS_MIN - 1)
    assert outliers.reason == {}


def test_all_alike_bad_is_no_outlier():
    outliers = detector()
    interval(outliers, dict.fromkeys(IDS, 0.2))
    assert outliers.reason == {}


def test_a_factor_of_0_compares_nobody():
    outliers = detector(replace(RULE, success_rate_stdev=0.0))
    interval(outliers, dict.fromkeys(IDS[1:], 1.0) | {"s0": 0.0})
    assert outliers.reason == {}


def test_new_plans_keep_what_is_known():
    outliers = detector()
    outliers.eject("s0", "reason", IDS, 0.0)
    outliers.eject("s1", "reason", IDS, 0.0)
    outliers.configure(RULE, [*IDS[1:], "new"])
    outliers.tick(1.0, IDS)
    assert outliers.reason == {"s1": "reason"}
    assert failed(outliers, "s0", 9) == ""  # unknown now
    assert failed(outliers, "new", 5) != ""


@given(
    st.lists(st.tuples(st.sampled_from(IDS), st.booleans(), st.floats(0, 20)), max_size=80),
    st.floats(0, 1),
)
def test_never_more_out_than_allowed(events, share):
    outliers = detector(replace(RULE, max_ejected=share))
    now = 0.0
    for server, good, pause in events:
        now += pause
        available = [one_id for one_id in IDS if one_id not in outliers.reason]
        if outliers.is_due(now):
            outliers.tick(now, available)
        reason = outliers.observe(
            server, int(good), int(not good) * 5, (0 if good else 5, 0), 0, now
        )
        if reason:
            outliers.eject(server, reason, available, now)
        assert len(outliers.reason) <= outliers.allowed
