"""Runs the real decision on other facts, for previews, `explain` and the safety rules.

These need a state for every region, but a region node can't probe its own from outside, as clients reach
it. Its Status therefore lacks that region, and the methods here say what they assume instead. Adding it
to the Status would change what the workers and the last resort decide.
"""

import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from functools import cache, partial

from gslb.balancer.self_report import has_servers
from gslb.control.dns.claims.component import ClaimSync
from gslb.control.health.leader_monitor import LeaderMonitor
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.resolution import Facts, resolve
from gslb.control.overrides.safety import FailingServices, drained_spares
from gslb.control.plans.component import Plans
from gslb.control.problems.stays import FindSpares
from gslb.control.traffic.models import TRAFFIC
from gslb.health.regions.region_reports import (
    PoolReport,
    mean_of_nodes,
    passive_health_factor,
    pool_reports,
)
from gslb.model import OverrideTarget, PoolSpillover, RegionStatus, Service, State, Status
from gslb.runtime.publisher import Publisher
from gslb.steering.traffic_weight import WeightEvidence


class WhatIf:
    """Answers which Status an edge would have, with the health that this node sees.

    Nothing is saved, logged or published.

    Attributes:
        observed: The facts of the last evaluation. The evaluator sets them.
    """

    def __init__(
        self,
        plans: Plans,
        publisher: Publisher,
        overrides: OverrideControl,
        regions: RegionMonitor,
        leaders: LeaderMonitor,
        served_last: Callable[[], Mapping[str, tuple[str, ...]]],
        claims: ClaimSync,
    ) -> None:
        self.observed = Facts(plans.plan)
        self._plans = plans
        self._overrides = overrides
        self._publisher = publisher
        self._regions = regions
        self._leaders = leaders
        self._served_last = served_last
        self._claims = claims

    def facts(self) -> Facts:
        """Return the current facts for all regions. A region node takes its own to be up."""
        plan = self._plans.plan
        unknown = RegionStatus(State.UNKNOWN)
        regions = {name: self.observed.regions.get(name, unknown) for name in plan.regions}
        if plan.balancer is not None:
            here = plan.balancer.region
            has_fault = self._publisher.status.draining and here not in self._overrides.draining()
            regions[here] = RegionStatus(State.DRAINING if has_fault else State.UP)
        return replace(
            self.observed,
            plan=plan,
            regions=regions,
            overrides=self._overrides.active(),
            claims=self._claims.names,
        )

    def failing(self, *, with_brief: bool = True) -> FailingServices:
        """Return the services that are failing in each region that reports on its requests.

        Args:
            with_brief: Whether failures count that haven't lasted for `outage.for`.
        """

        def counts(pool: PoolReport | PoolSpillover) -> bool:
            return pool.is_failing and (with_brief or not pool.is_brief)

        health = self._regions.health
        failing = {
            region: {name for name, rows in pools.items() if any(map(counts, rows))}
            for region, pools in health.pool_reports.items()
        }
        # The requests that a drained region forwards say nothing about its own servers.
        reports = [(peer.region, peer.get(TRAFFIC)) for peer in health.peers.values()]
        idle = {region for region, report in reports if report and report.requests_per_s == 0}
        idle -= {region for region, report in reports if report and report.requests_per_s}
        failing = {name: own for name, own in failing.items() if own or name not in idle}
        if (balancer := self._plans.plan.balancer) is not None:
            status = self._publisher.status
            own = {key.service for key, pool in status.pool_spillover.items() if counts(pool)} - {
                ""
            }
            # `facts` takes this region to be up, also without servers. Only its sole node knows that.
            is_alone = all(peer.region != balancer.region for peer in health.peers.values())
            if is_alone and not has_servers(balancer, status):
                services = self._plans.plan.services.values()
                own |= {service.name for service in services if not service.tcp_pool}
            failing[balancer.region] = own | failing.get(balancer.region, set())
        return failing

    def failing_pools(self) -> dict[str, set[str]]:
        """Return the pools in which the requests of any service fail, by region."""
        pools = {
            region: {row.pool for rows in by_service.values() for row in rows if row.is_failing}
            for region, by_service in self._regions.health.pool_reports.items()
        }
        if (balancer := self._plans.plan.balancer) is not None:
            own = self._publisher.status.pool_spillover
            pools.setdefault(balancer.region, set()).update(
                key.pool for key in own if own[key].is_failing
            )
        return {region: names for region, names in pools.items() if names}

    def served_services(self, region: str) -> set[str]:
        """Return those of a region's busiest services that its own servers serve without errors."""
        peers = self._regions.health.peers.values()
        reports = [one for peer in peers if peer.region == region and (one := peer.get(TRAFFIC))]
        rows = [row for one in reports for row in one.services or ()]
        forwarded = {row.service for one in reports for row in one.forwarded}
        return {row.service for row in rows if not row.error_rate} - forwarded

    def reported_at(self) -> dict[str, float]:
        """Return when `failing` was last brought up to date, by region, on the monotonic clock."""
        now = time.monotonic()
        times = self._regions.health.reported_at(now)
        if (balancer := self._plans.plan.balancer) is not None:
            times[balancer.region] = now
        return times

    def drained_spares(self) -> FindSpares:
        """Return a function that finds those of a service. It may be called for hundreds."""
        return cache(partial(drained_spares, self.facts(), self.failing()))

    def current(self) -> Status:
        """Return the current Status, with a region node's own region and all leaders."""
        is_edge = self._plans.plan.balancer is None
        return self._publisher.status if is_edge else self.status(self.facts())

    def as_edges_may_see_it(self) -> Status:
        """Like `current`, but a region node judges its own region by its servers and its requests."""
        status, facts = self._publisher.status, self.facts()
        if (balancer := facts.plan.balancer) is None:
            return status
        regions = dict(facts.regions)
        if not has_servers(balancer, status):
            regions[balancer.region] = RegionStatus(State.DOWN, "this node has no usable server")
        reports = mean_of_nodes([pool_reports(status.pool_spillover)], [None])
        factors = {name: passive_health_factor(rows) for name, rows in reports.items()}
        own = WeightEvidence(
            status.healthy, by_service={name: one for name, one in factors.items() if one}
        )
        evidence = {**facts.evidence, balancer.region: own}
        return self.status(replace(facts, regions=regions, evidence=evidence))

    def status(self, facts: Facts) -> Status:
        """Return the Status that these facts lead to."""
        status = resolve(facts, self._publisher.status)
        served_last = {
            service: names
            for service, names in self._served_last().items()
            if service in facts.plan.services
            and _stays(facts.plan.services[service], names, status)
        }
        last_resort = self._regions.find_last_resort(status, time.monotonic()) | served_last
        return replace(status, last_resort=last_resort, leaders=self._leaders.assume(status))

    def without(self, region: str) -> Status:
        """Return the Status that would result if a region were silent for longer than any delay."""
        facts = self.facts()
        elsewhere = {key for key in facts.services if OverrideTarget.parse(key).region != region}
        status = self.status(
            replace(
                facts,
                regions={**facts.regions, region: RegionStatus(State.DOWN, "assumed to be down")},
                services={key: facts.services[key] for key in elsewhere},
                kept={key for key in facts.kept if OverrideTarget.parse(key).region != region},
            )
        )
        last_resort = {
            key: tuple(name for name in names if name != region)
            for key, names in status.last_resort.items()
        }
        return replace(status, last_resort=last_resort)


def _stays(service: Service, lost: Collection[str], status: Status) -> bool:
    """Whether the clients that wait in `lost` regions would stay: none is held, and no other is up."""
    held = status.held.get(service.name, ())
    others = (status.of(service.name, name) for name in service.region_names.difference(held))
    return set(lost).isdisjoint(held) and not any(one and one.state is State.UP for one in others)
