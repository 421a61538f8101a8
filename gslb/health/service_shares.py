"""Applies the shares that regions report for their pools to the services that use these."""

from __future__ import annotations

from dataclasses import replace
from itertools import chain

from gslb.health.region_reports import RegionReports
from gslb.health.share_controller import DNS_ONLY_STEP
from gslb.model import Plan, State, Status, service_key


def with_pool_shares(
    status: Status,
    plan: Plan,
    reports: RegionReports,
    spill: float,
) -> Status:
    """Return the Status with the share of each service in each region that sends clients away.

    Args:
        status: Has the states by health and overrides. An override takes precedence.
        plan: The current Plan.
        reports: By region, what it reports about its pools.
        spill: `probe.spill`.
    """
    services = dict(status.services)
    for region, by_service in reports.items():
        for report in chain.from_iterable(by_service.values()):
            # A self-report isn't signed, so no row may do what its region never would.
            service = plan.services.get(report.service)
            if report.share >= 1.0 or service is None or service.is_active_passive:
                continue
            key = service_key(report.service, region)
            health = services.get(key) or status.regions.get(region)
            if health is None or health.forced or health.state is not State.UP:
                continue
            reason = (
                f"{health.reason}; it {report.cause.predicate}, and its pool {report.pool} "
                f"keeps {report.share:.0%} of these clients"
            )
            share = min(health.share, max(1.0 - spill, report.dns_share, DNS_ONLY_STEP))
            services[key] = replace(health, share=share, reason=reason)
    return replace(status, services=services)
