"""Applies the shares that regions report for their pools to the services that use these."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain

from gslb.health.region_reports import RegionReports
from gslb.health.share_controller import DNS_ONLY_STEP
from gslb.model import Plan, Spillover, State, Status, service_key


def with_pool_shares(status: Status, plan: Plan, reports: RegionReports) -> Status:
    """Return the Status with the share of each service in each region that sends clients away.

    Args:
        status: Has the states by health and overrides. An override takes precedence.
        plan: The current Plan.
        reports: By region, what it reports about its pools.
    """
    services = dict(status.services)
    for region, by_service in reports.items():
        for report in chain.from_iterable(by_service.values()):
            # A self-report isn't signed, so no row may do what its region never would.
            service = plan.services.get(report.service)
            if report.share >= 1.0 or service is None or service.spillover is Spillover.OFF:
                continue
            key = service_key(report.service, region)
            health = services.get(key) or status.regions.get(region)
            if health is None or health.forced or health.state is not State.UP:
                continue
            reason = f"it {report.cause.predicate} in its pool {report.pool}"
            share = max(report.dns_share, DNS_ONLY_STEP)
            services[key] = health.limited_to(share, reason, is_outage=report.is_outage)
    return replace(status, services=services)
