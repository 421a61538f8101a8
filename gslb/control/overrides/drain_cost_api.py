"""The endpoint `GET /drain-cost`, which `gslb drain` calls first. drain_cost.py computes it."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace

from gslb.admin.handlers import Operations
from gslb.admin.request_schema import DrainCostQuery
from gslb.config.schema.config import Config
from gslb.control.overrides.drain_cost import SessionRule, drain_cost
from gslb.control.overrides.models import DrainCost
from gslb.control.overrides.what_if import WhatIf
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import locator_of
from gslb.errors import ChangeRefused
from gslb.health.overrides.kinds import Drain
from gslb.health.overrides.targets import matches, parse_target
from gslb.model import OverrideTarget, Plan, RegionStatus, State, Status, service_key
from gslb.model.steering import Claims, RegionClaim
from gslb.runtime.component import Component
from gslb.steering.claims import with_claim


class DrainCosts(Component):
    """Computes the cost of drains. Only an edge knows the recent client networks."""

    def __init__(self, plans: Plans, what_if: WhatIf) -> None:
        self._plans = plans
        self._what_if = what_if
        # One at a time: any user of this host may request one, and it takes a second of CPU time.
        self._lock = asyncio.Lock()

    def add_routes(self, api: Operations) -> None:
        api.get("/drain-cost", "Estimate which users a drain would log out", self._get_drain_cost)

    async def _get_drain_cost(self, query: DrainCostQuery) -> DrainCost:
        try:
            target = parse_target(query.target)
        except ValueError as error:
            raise ChangeRefused(str(error), 400, "target") from None
        return await self.find(target, move_sessions=query.move_sessions == "yes")

    async def find(self, target: OverrideTarget, *, move_sessions: bool) -> DrainCost:
        """Return what a drain of `target` would cost. Raises ChangeRefused or GeoError."""
        plan = self._plans.plan
        rules = _session_rules(self._plans.config)
        facts = self._what_if.facts()
        status = self._what_if.status(facts)
        drained = _drained_pairs(plan, status.claims, target)
        recent = self._plans.recent.networks()
        is_region = any(matches(str(target), region) for region in plan.regions)
        if not drained and not is_region and not target.pool:
            raise ChangeRefused(
                f"unknown target {str(target)!r}: it matches no region or service", 404, "target"
            )

        overrides = [*facts.overrides, *_drains(target, drained)]
        after = self._what_if.status(replace(facts, overrides=overrides, claims={}))

        def find() -> DrainCost:
            lost_logins = drain_cost(
                plan,
                locator_of(plan),
                status,
                after,
                recent,
                drained,
                rules,
                move_sessions=move_sessions,
            )
            moved = () if move_sessions else _held_services(plan, after, drained)
            stranded = _stranded_names(plan, status, target)
            return DrainCost(lost_logins, stranded, moved, _staying_services(plan, drained))

        async with self._lock:
            # The drain of a server costs nothing, because the server keeps its sessions.
            return await asyncio.to_thread(find) if drained else DrainCost(())


def _drains(target: OverrideTarget, drained: frozenset[str]) -> list[Drain]:
    """Return the drain of `target`, and those of the services whose claimed names it matches."""
    of_claims = [pair for pair in drained if target.service and not matches(str(target), pair)]
    return [Drain(target=one, stamp=(0, 0, "")) for one in (str(target), *of_claims)]


def _held_services(plan: Plan, after: Status, drained: frozenset[str]) -> list[str]:
    return sorted(
        name
        for name, regions in after.held.items()
        if not plan.services[name].home
        and any(service_key(name, one) in drained for one in regions)
    )


def _staying_services(plan: Plan, drained: frozenset[str]) -> list[str]:
    """Return the services whose only region is drained. No rule refuses that: see safety.py."""
    return sorted(
        name
        for name, service in plan.services.items()
        if not service.home
        and len(service.regions) == 1
        and service_key(name, service.regions[0].name) in drained
    )


def _stranded_names(plan: Plan, status: Status, target: OverrideTarget) -> list[str]:
    """Return the claimed names whose last usable region is `target`, also during its drain."""
    pattern = str(target)

    def state_of(service: str, claim: RegionClaim) -> State:
        return with_claim(
            claim, status.of(service, claim.region) or RegionStatus(State.UNKNOWN)
        ).state

    def is_drained(name: str, service: str, region: str) -> bool:
        keys = region, service_key(service, region), service_key(name, region)
        return any(matches(pattern, key) for key in keys)

    stranded = []
    for name, claims in status.claims.items():
        service = plan.service_of(name)
        leaving: set[State] = set()
        staying: set[State] = set()
        for claim in claims:
            states = leaving if is_drained(name, service, claim.region) else staying
            states.add(state_of(service, claim))
        if leaving - {State.DOWN} and not staying & {State.UP, State.UNKNOWN}:
            stranded.append(name)
    return sorted(stranded)


def _drained_pairs(
    plan: Plan, claims: Mapping[str, Claims], target: OverrideTarget
) -> frozenset[str]:
    """Return what an override of this target drains, as `service@region`.

    A claimed name counts as its service.
    """
    pattern = str(target)
    pairs = {
        service_key(name, region.name): region.name
        for name, service in plan.services.items()
        for region in service.regions
    }
    drained = {
        pair for pair, region in pairs.items() if matches(pattern, region) or matches(pattern, pair)
    }
    if target.service:
        drained.update(
            service_key(plan.service_of(name), claim.region)
            for name, each in claims.items()
            for claim in each
            if matches(pattern, service_key(name, claim.region))
        )
    return frozenset(drained)


def _session_rules(config: Config) -> dict[str, SessionRule]:
    """Return how each `gslb region` handles sessions."""
    rules = {}
    for name, balancer in config.balancers.items():
        sticky = {
            pool: settings.sticky
            for pool, settings in balancer.pools.items()
            if settings.sticky is not None
        }
        can_forward = balancer.region_failover != "refuse" and bool(config.secrets.cookie)
        rules[name] = SessionRule(
            sticky.keys(),
            {pool for pool, settings in sticky.items() if settings.forward and can_forward},
        )
    return rules
