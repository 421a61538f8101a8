"""Which regions an edge reports as lost."""

from dataclasses import replace

import pytest

from gslb.control.health.problems.regions import (
    RegionLosses,
    cluster_capacity_short,
    missing_evidence,
)
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.region_view import RegionHealth
from gslb.model import (
    Location,
    Region,
    RegionStatus,
    Service,
    State,
    Status,
)
from tests.support.health.traffic_weights import traffic_weight_with


def test_a_region_that_starts_with_the_edge_is_not_lost():
    status = Status(regions={"eu": RegionStatus(State.DOWN), "us": RegionStatus(State.UP)})
    losses = RegionLosses()

    def lost(is_starting, restored=()):
        return [
            problem.subject.name
            for problem in losses.update(status, (), restored, 0.0, is_starting=is_starting)
        ]

    assert lost(True) == []
    status.regions["us"] = RegionStatus(State.DOWN)
    assert lost(True) == ["us"], "it was up"
    assert lost(False) == ["eu", "us"], "it should have started by now"
    assert lost(True, restored={"eu"}) == ["eu", "us"], "it is known from before a restart"


@pytest.mark.parametrize(
    ("delay_s", "left_s", "level"),
    [
        (25, {"a@eu": 1, "b@eu": 1}, "ticket"),
        (25, {"a@eu": 10}, None),  # the clients of b have moved
        (600, {"a@eu": 590, "b@eu": 590}, "ticket"),
        (600, {"a@eu": 590, "b@eu": 575}, None),
    ],
)
def test_a_failover_delay_postpones_the_page_by_at_most_its_default(delay_s, left_s, level):
    region = Region("eu", Location(0, 0), (), (), "")
    services = [Service(name, (region,), (), failover_delay_s=delay_s) for name in "ab"]
    services.append(Service("eu.example.com", (region,), (), home="eu", users=("a", "b")))
    status = Status(regions={"eu": RegionStatus(State.DOWN)}, failovers_in_s=left_s)
    [problem] = RegionLosses().update(status, services, (), 0.0, is_starting=False)
    assert problem.level == level


@pytest.mark.parametrize(
    ("large", "is_short"),
    [
        (RegionStatus(State.UP), False),
        (RegionStatus(State.DOWN), True),
        (RegionStatus(State.UP, traffic_weight=traffic_weight_with(slow_start=0.1)), True),
        (RegionStatus(State.DOWN, forced=State.DOWN), False),
        (RegionStatus(State.DRAINING), False),
    ],
)
def test_capacity_that_was_taken_out_on_purpose_is_not_missing(large, is_short):
    region = Region("", Location(0, 0), (), (), "")
    regions = {"large": replace(region, capacity=900), "small": replace(region, capacity=100)}
    status = Status(regions={"large": large, "small": RegionStatus(State.UP)})
    assert bool(list(cluster_capacity_short(regions, status, 0.5))) is is_short


@pytest.mark.parametrize(("is_starting", "rules"), [(True, []), (False, ["health_uncertain"])])
def test_a_stale_state_is_normal_at_the_start(is_starting, rules):
    health = RegionHealth("edge-1", ProbeOptions())
    problems = missing_evidence(health, Status(stale=True), is_edge=True, is_starting=is_starting)
    assert [problem.rule for problem in problems] == rules
