"""The shares that regions report for their pools apply to single services."""

from gslb.health.region_reports import PoolReport
from gslb.health.service_shares import with_pool_shares
from gslb.model import Plan, RegionStatus, Service, ShareCause, Spillover, State, Status

PLAN = Plan("test", 1, {}, {name: Service(name, (), ()) for name in ("www", "api")}, {})
PLAN.services["primary"] = Service("primary", (), (), spillover=Spillover.OFF)


def report(service, dns_share=0.25, *, is_outage=False):
    return PoolReport(service, "web", 1.0, 0.02, dns_share, ShareCause.SLOW, 0.0, is_outage)


def applied(health, service="www", **fields):
    reports = {"eu": {service: [report(service, **fields)]}}
    return with_pool_shares(Status(regions={"eu": health}), PLAN, reports)


def test_only_the_reported_service_gets_the_share_and_its_reason():
    status = applied(RegionStatus(State.UP, "all see it up"))
    assert status.of("api", "eu").share == 1.0
    expected = RegionStatus(State.UP, "all see it up; it is slow in its pool web", share=0.25)
    assert status.of("www", "eu") == expected
    assert applied(RegionStatus(State.UP), is_outage=True).of("www", "eu").outage_share == 0.25


def test_a_lower_share_holds():
    assert applied(RegionStatus(State.UP, share=0.1)).of("www", "eu").share == 0.1


def test_a_forged_report_neither_empties_a_region_nor_moves_a_service_without_spillover():
    assert applied(RegionStatus(State.UP), dns_share=0.0).of("www", "eu").share == 0.1
    assert not applied(RegionStatus(State.UP), service="primary", dns_share=0.0).services


def test_an_override_a_failed_region_and_an_unknown_service_get_no_share():
    assert not applied(RegionStatus(State.UP, forced=True)).services
    assert not applied(RegionStatus(State.DOWN)).services
    assert not applied(RegionStatus(State.UP), service="removed").services


def test_a_share_does_not_bring_back_a_service_that_is_down_and_other_rows_still_count():
    rows = {service: [report(service)] for service in ("removed", "api", "www")}
    down = RegionStatus(State.DOWN)
    status = Status(regions={"eu": RegionStatus(State.UP)}, services={"api@eu": down})
    status = with_pool_shares(status, PLAN, {"eu": rows})
    assert (status.of("api", "eu"), status.of("www", "eu").share) == (down, 0.25)
