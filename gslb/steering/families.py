"""Finds the primaries of a service whose clients mustn't reach a standby by another address family.

Browsers prefer IPv6. If a standby alone has it, and AAAA queries were steered on their own, it would
get most clients while the primary is up. `engine.decide` withholds that family instead.

A resolver gives an empty answer to all its clients (rule 11), so this module looks at no single
client. It runs only the policies that treat all clients alike, and tries each rule of `geo`. It never
runs a plug-in, whose classes of clients can't be listed.
"""

from collections.abc import Iterable
from dataclasses import replace

from gslb.model import Candidate, Client, Policy, Service, State
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.geo import Geo
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.tiers import Tiers
from gslb.steering.policies.weighted import Weighted

_Ranking = tuple[Candidate, ...]  # the best candidate first


def with_standbys(service: Service, *, apart: bool) -> Service:
    """Return the service with its `standby_chains`. `apart` stands for `families: apart`."""
    if len(service.regions) < 2 or not (service.has(4) and service.has(6)):
        return service
    chains = {
        repr(chain): chain
        for chain in (service.chain, *service.chains_by_location.values())
        if service.is_active_passive or (not apart and isinstance(_last_ranking(chain), Failover))
    }
    return replace(service, standby_chains=tuple(chains.values()))


def with_placeholder_addresses(service: Service) -> Service:
    """Give a placeholder to each region whose addresses are known only at run time."""
    regions = (
        replace(one, ipv4=("192.0.2.1",)) if one.names and not one.ipv4 else one
        for one in service.regions
    )
    return replace(service, regions=tuple(regions))


def has_only_standby_chains(service: Service) -> bool:
    """Return whether no client at all gets another region because its own lacks a family."""
    chains = service.chain, *service.chains_by_location.values()
    return all(chain in service.standby_chains for chain in chains)


def names_with_standbys(services: Iterable[Service]) -> list[str]:
    """Return what a digest of services needs besides their `repr`, which lacks `standby_chains`.

    All other zones keep the serials and the signatures that version 0.4.0 has given them.
    """
    return [service.name for service in services if service.standby_chains]


def _last_ranking(chain: Iterable[Policy]) -> Policy | None:
    """Return the policy that ranks all regions last, and so replaces the earlier rankings."""
    rankings = [policy for policy in chain if isinstance(policy, (Failover, Nearest, Weighted))]
    return rankings[-1] if rankings else None


def primaries(chain: tuple[Policy, ...], pool: _Ranking, family: int) -> set[_Ranking]:
    """Return the regions of `pool` that serve, for each group of clients that a chain tells apart."""
    rankings = {pool}
    size = 1
    for policy in chain:
        if isinstance(policy, (Tiers, Failover)):
            rankings = {policy.apply(one, None, Client(0)).candidates for one in rankings}
        elif isinstance(policy, Geo):
            rankings = {kept for one in rankings for kept in _by_rule(policy, one, family)}
        elif isinstance(policy, Limit):
            size = policy.regions

    # Unless the chain has a fixed order, each region that is left may have clients.
    is_ordered = isinstance(_last_ranking(chain), Failover) or all(
        isinstance(policy, (Fence, Geo, Tiers, Limit)) for policy in chain
    )
    return {up_first(one)[:size] for one in rankings} if is_ordered else rankings


def _by_rule(geo: Geo, ranking: _Ranking, family: int) -> Iterable[_Ranking]:
    """Yield what each rule leaves of a ranking.

    A rule without a region of the family has no standby for it: its clients follow the next rule.
    """
    by_name = {candidate.region.name: candidate for candidate in ranking}
    yield tuple(by_name[name] for name in geo.default if name in by_name) or ranking
    for rule in {*geo.subdivisions.values(), *geo.countries.values(), *geo.continents.values()}:
        kept = tuple(by_name[name] for name in rule if name in by_name)
        if has_family(kept, family):
            yield kept


def has_family(candidates: Iterable[Candidate], family: int) -> bool:
    """Return whether any of these regions has an address of the family."""
    return any(candidate.region.addresses(family) for candidate in candidates)


def up_first(ranking: _Ranking) -> _Ranking:
    """Move the regions that are UNKNOWN behind those that are UP."""
    for candidate in ranking:
        if candidate.state is State.UNKNOWN:
            return tuple(sorted(ranking, key=lambda candidate: candidate.state is State.UNKNOWN))
    return ranking
