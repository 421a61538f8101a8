"""The estimate of the requests that never arrived."""

import pytest

from gslb.control.availability.outages import Outages, Steering

WWW = "www.example.com"
START_S = 1_800_000_000
BEGIN_S = 120


def missing(rates_at, down, *, regions=("a", "b"), in_dns=False, hourly=None):
    """Play the steps around some outages, and return the estimate by region.

    `rates_at` gives the rates of the regions that report, by the seconds since the outages began.
    `down` has the end of each region's outage.
    """
    outages = Outages()
    steering = {WWW: Steering(regions, ttl_s=10)}
    found = {}
    for at_s in range(-BEGIN_S, max(down.values()) + 300, 10):
        now_s = START_S + at_s
        for region, end_s in down.items():
            if at_s == 0:
                outages.begin(region, now_s, now_s, hourly or {}, is_new=True)
            elif at_s == end_s:
                outages.end(region, now_s)
            elif in_dns and region in outages.lasting:
                outages.answered(WWW, region, now_s)
        for region, rate in rates_at(at_s).items():
            outages.count(region, now_s, now_s + 10, {WWW: 10 * rate} if rate else {})
        found |= {
            (one.minute_s, one.region): one for one in outages.estimates(steering, now_s + 10)
        }
    return {
        region: round(
            sum(one.missing.get(WWW, 0) for one in found.values() if one.region == region)
        )
        for region in down
    }


def during(end_s, rates, after=None):
    usual = {"a": 20, "b": 20}
    return lambda at_s: usual if at_s < 0 else rates if at_s < end_s else after or usual


@pytest.mark.parametrize(
    ("rates", "expected"),
    [
        pytest.param({"b": 30}, 300, id="half of the clients move"),
        pytest.param({"b": 40}, 0, id="a front door sends all of them elsewhere"),
        pytest.param({"b": 60}, 0, id="the other region has a surge"),
        pytest.param({"b": 5}, 600, id="never more than the region would have got"),
        pytest.param({"a": 0, "b": 20}, 600, id="a firewall keeps only the clients out"),
        pytest.param({}, 600, id="the other region does not report"),
    ],
)
def test_the_estimate_is_the_shortfall_of_all_regions(rates, expected):
    assert missing(during(30, rates), {"a": 30}) == {"a": expected}


def test_the_expected_rate_is_the_mean_of_before_and_after():
    assert missing(during(30, {"b": 30}, after={"a": 0, "b": 50}), {"a": 30}) == {"a": 450}


def test_two_unreachable_regions_share_the_shortfall_for_as_long_as_it_lasts():
    assert missing(during(1800, {}), {"a": 1800, "b": 1800}) == {"a": 36_000, "b": 36_000}


@pytest.mark.parametrize(
    ("rate", "in_dns", "seconds"),
    [
        pytest.param(39, False, 60, id="a small shortfall is chance once the TTL has passed"),
        pytest.param(30, False, 600, id="a large one counts for ten minutes"),
        pytest.param(39, True, 1800, id="any counts while DNS answers with the region"),
    ],
)
def test_a_long_outage_is_not_blamed_for_a_quiet_night(rate, in_dns, seconds):
    found = missing(during(1800, {"b": rate}), {"a": 1800}, in_dns=in_dns)
    assert found == {"a": (40 - rate) * seconds}


def test_switching_off_a_drained_region_loses_no_requests():
    def rates_at(at_s):
        return {"b": 30} if 0 <= at_s < 60 else {"a": 0, "b": 40}

    assert missing(rates_at, {"a": 60}, hourly={WWW: 20}) == {"a": 0}


def test_a_rarely_used_service_is_estimated_from_its_hourly_rate():
    def rates_at(at_s):
        return {} if 0 <= at_s < 1000 else {"a": 0}

    assert missing(rates_at, {"a": 1000}, regions=("a",), hourly={WWW: 0.01}) == {"a": 10}


def test_the_idle_start_of_a_new_cluster_does_not_hide_an_outage():
    def rates_at(at_s):
        if at_s < -10:
            return {-30: {"a": 0, "b": 0}, -20: {"a": 5, "b": 5}}.get(at_s, {})
        return during(30, {"b": 30})(at_s)

    assert missing(rates_at, {"a": 30}) == {"a": 300}


@pytest.mark.parametrize(
    ("before", "rates", "is_new", "is_complete"),
    [
        pytest.param(20, {"b": 30}, True, True, id="steady traffic"),
        pytest.param(0, {"b": 0}, True, False, id="no requests before"),
        pytest.param(3, {"b": 30}, True, False, id="the traffic has just begun"),
        pytest.param(20, {"b": 30}, False, False, id="the edge has started in the outage"),
        pytest.param(20, {}, True, False, id="Redis is down, too"),
    ],
)
def test_an_estimate_without_a_basis_is_incomplete(before, rates, is_new, is_complete):
    outages = Outages()
    for region in ("a", "b"):
        outages.count(region, START_S - 120, START_S, {WWW: 120 * before})
    outages.begin("a", START_S, START_S, {}, is_new=is_new)
    for region, rate in rates.items():
        outages.count(region, START_S, START_S + 30, {WWW: 30 * rate})
    [estimate] = outages.estimates({WWW: Steering("ab", ttl_s=10)}, START_S + 35)
    assert estimate.is_complete is is_complete


def test_one_step_of_traffic_is_no_basis_for_an_estimate():
    outages = Outages()
    outages.count("a", START_S - 10, START_S, {WWW: 36})
    outages.begin("a", START_S + 9, START_S + 9, {}, is_new=True)
    [estimate] = outages.estimates({WWW: Steering("a", ttl_s=10)}, START_S + 25)
    assert not estimate.is_complete


def test_traffic_that_began_late_in_an_idle_minute_is_no_basis_for_an_estimate():
    outages = Outages()
    for region in ("a", "b"):
        outages.count(region, START_S - 70, START_S - 10, {})
        outages.count(region, START_S - 10, START_S, {WWW: 20})
    outages.begin("a", START_S + 9, START_S + 9, {}, is_new=True)
    outages.count("b", START_S, START_S + 40, {WWW: 160})
    [estimate] = outages.estimates({WWW: Steering("ab", ttl_s=10)}, START_S + 45)
    assert not estimate.is_complete
