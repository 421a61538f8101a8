"""What regions report about their pools."""

import json

import pytest

from gslb.health.regions.region_reports import (
    POOLS,
    POOLS_BYTES_MAX,
    PoolReport,
    for_probes,
    is_worse,
    mean_of_nodes,
    pool_reports,
)
from gslb.model import PoolSpillover, ServicePool, SpilloverCause


def test_the_worst_pools_come_first_and_fit_into_a_probe():
    weights = {
        ServicePool(f"{n}.example.com", "web"): PoolSpillover(0.5, weight=n / 300)
        for n in range(300)
    }
    reports = pool_reports(weights)
    assert POOLS.parse(json.loads(json.dumps(reports))) == tuple(reports)
    fitting = for_probes(reports)
    assert [report.service for report in fitting[:2]] == ["0.example.com", "1.example.com"]
    assert 30 < len(fitting) < 300
    assert len(json.dumps(fitting)) <= POOLS_BYTES_MAX


def test_a_trial_and_an_unknown_service_are_not_reported_as_moves():
    weights = {
        ServicePool("www", "web"): PoolSpillover(0.5, weight=0.8, is_trial=True),
        ServicePool("", "web"): PoolSpillover(0.5, weight=0.1),
    }
    assert [(report.service, report.weight) for report in pool_reports(weights)] == [("www", 1.0)]


def report(score=0.0, failed=0.0, *, is_full=False):
    return PoolReport("www", "web", score, 1.0, 1.0, SpilloverCause.ERRORS, failed, False, is_full)


@pytest.mark.parametrize(("others", "is_full"), [(1, True), (2, False)])
def test_a_region_is_full_if_half_of_its_nodes_are(others, is_full):
    [mean] = mean_of_nodes([[report(is_full=True)]] + [[]] * others, [5] * (1 + others))["www"]
    assert mean.is_full is is_full


@pytest.mark.parametrize(
    ("there", "here", "expected"),
    [
        pytest.param(report(is_full=True), report(0.3), True, id="full"),
        pytest.param(report(0.1, 0.1), report(), True, id="writes fail"),
        pytest.param(report(0.3, 0.02), report(), False, id="slow pages"),
        pytest.param(report(0.1, 0.1), report(0.3), False, id="cold here"),
        pytest.param(report(0.5, 0.5), report(0.1, 0.1), False, id="errors here"),
        pytest.param(report(is_full=True), report(is_full=True), False, id="both full"),
    ],
)
def test_another_region_is_worse_only_while_this_one_does_well(there, here, expected):
    assert is_worse([there], [here]) is expected


@pytest.mark.parametrize("rates", [[10, 20, 0], [0, 0, 0], [90, 1, None]], ids=str)
def test_one_node_of_a_region_moves_only_its_part_of_the_clients(rates):
    sick = PoolReport("www", "web", 1.0, 0.0, 0.25, SpilloverCause.SLOW, 0.6, True, False)
    [mean] = mean_of_nodes([[sick, sick], [], []], rates)["www"]
    assert (mean.score, mean.failed, mean.weight) == pytest.approx((1 / 3, 0.2, 2 / 3))
    assert (mean.dns_weight, mean.cause, mean.is_outage) == (0.75, SpilloverCause.SLOW, True)
