"""Finds the overrides of a Plan's servers, weights and claimed names. resolution.py has the states."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from gslb.health.overrides.index import OverrideIndex
from gslb.health.overrides.kinds import (
    Override,
    StateOverride,
    Weight,
    requested_state,
    states_in,
    weights_in,
)
from gslb.model import Factor, Plan, ServerKey, State, service_key
from gslb.model.steering import ClaimReadiness, Claims, RegionClaim


class ServerOverrides(NamedTuple):
    """The overrides that apply to a region node's servers, for those that have one."""

    states: Mapping[ServerKey, StateOverride]
    weights: Mapping[ServerKey, Weight]


def server_keys(plan: Plan) -> list[ServerKey]:
    """Return the servers of a region node's Plan. An edge has none."""
    if plan.balancer is None:
        return []
    pools = plan.balancer.pools.values()
    return [ServerKey(pool.name, server.id) for pool in pools for server in pool.servers]


def overrides_by_server(active: Collection[Override], region: str, plan: Plan) -> ServerOverrides:
    """Return the overrides of the servers in the Plan of a node of `region`."""
    keys = server_keys(plan) if active else []

    def by_server[Kind: Override](index: OverrideIndex[Kind]) -> dict[ServerKey, Kind]:
        return {key: override for key in keys if (override := index.of_server(region, *key))}

    states, weights = OverrideIndex(states_in(active)), OverrideIndex(weights_in(active))
    return ServerOverrides(by_server(states), by_server(weights))


def weight_factors(active: Iterable[Override], plan: Plan) -> dict[str, Factor]:
    """Return the weights that overrides set, by region and by `service@region`."""
    index = OverrideIndex(weights_in(active))
    weights = {name: weight for name in plan.regions if (weight := index.latest(name))}
    weights |= index.of_pairs(plan.services.values())
    return {key: Factor(weight.factor, weight.text) for key, weight in weights.items()}


def apply_to_claims(
    active: Iterable[Override], plan: Plan, claims: Mapping[str, Claims]
) -> Mapping[str, Claims]:
    """Apply the overrides for single names. Those for a whole service are in `Status.services`."""
    active = [override for override in active if override.parsed_target.service]
    if not active:
        return claims
    state_index = OverrideIndex(states_in(active))
    weight_index = OverrideIndex(weights_in(active))

    def for_name[Kind: Override](index: OverrideIndex[Kind], name: str, region: str) -> Kind | None:
        override = index.latest(service_key(name, region))
        if override is None or override is index.latest(service_key(plan.service_of(name), region)):
            return None
        return override

    def overridden(name: str, claim: RegionClaim) -> RegionClaim:
        override = for_name(state_index, name, claim.region)
        if "*" not in name and name in plan.services:
            override = state_index.latest(service_key(name, claim.region))
        # A drain keeps a region as the last choice, which it must not become without endpoints.
        if override is not None:
            state = requested_state(override)
            if state is not State.DRAINING or claim.readiness is not ClaimReadiness.NONE:
                reason = f"an override sets it to {state.value} for this name: {override.text}"
                claim = RegionClaim(claim.region, reason=reason, forced=state)
        if weight := for_name(weight_index, name, claim.region):
            reason = f"an override gives it {weight.factor:.0%} of its clients: {weight.text}"
            claim = claim._replace(weight=weight.factor, reason=claim.reason or reason)
        return claim

    return {name: tuple(overridden(name, claim) for claim in each) for name, each in claims.items()}
