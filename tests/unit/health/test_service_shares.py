"""The shares that regions report for their pools apply to single services."""

import pytest

from gslb.health.region_reports import PoolReport
from gslb.health.service_shares import with_pool_shares
from gslb.model import Plan, RegionStatus, Service, ShareCause, State, Status

PLAN = Plan("test", 1, {}, {name: Service(name, (), ()) for name in ("www", "api")}, {})
PLAN.services["primary"] = Service("primary", (), (), is_active_passive=True)


def applied(health, spill=1.0, service="www", dns_share=0.25):
    reports = {"eu": {service: [PoolReport(service, "web", 1.0, 0.02, dns_share, ShareCause.SLOW)]}}
    return with_pool_shares(Status(regions={"eu": health}), PLAN, reports, spill)


def test_only_the_reported_service_gets_the_share_and_its_reason():
    status = applied(RegionStatus(State.UP, "all see it up"))
    assert status.of("api", "eu").share == 1.0
    assert status.of("www", "eu") == RegionStatus(
        State.UP,
        "all see it up; it is slow, and its pool web keeps 2% of these clients",
        share=0.25,
    )


@pytest.mark.parametrize(
    ("before", "spill", "share"), [(0.1, 1.0, 0.1), (1.0, 0.4, 0.6), (1.0, 0.0, 1.0)]
)
def test_a_lower_share_and_the_operators_limit_hold(before, spill, share):
    assert applied(RegionStatus(State.UP, share=before), spill).of("www", "eu").share == share


def test_a_forged_report_neither_empties_a_region_nor_moves_an_active_passive_service():
    assert applied(RegionStatus(State.UP), dns_share=0.0).of("www", "eu").share == 0.1
    assert not applied(RegionStatus(State.UP), service="primary", dns_share=0.0).services


def test_an_override_a_failed_region_and_an_unknown_service_get_no_share():
    assert not applied(RegionStatus(State.UP, forced=True)).services
    assert not applied(RegionStatus(State.DOWN)).services
    assert not applied(RegionStatus(State.UP), service="removed").services


def test_a_share_does_not_bring_back_a_service_that_is_down_and_other_rows_still_count():
    rows = {
        service: [PoolReport(service, "web", 1.0, 0.02, 0.25, ShareCause.SLOW)]
        for service in ("removed", "api", "www")
    }
    down = RegionStatus(State.DOWN)
    status = Status(regions={"eu": RegionStatus(State.UP)}, services={"api@eu": down})
    status = with_pool_shares(status, PLAN, {"eu": rows}, 1.0)
    assert (status.of("api", "eu"), status.of("www", "eu").share) == (down, 0.25)
