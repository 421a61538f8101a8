"""Tells the standbys of an active-passive service from the region that gets its clients."""

from __future__ import annotations

from collections.abc import Iterable

from gslb.model import Candidate, Client, Policy, Service, State
from gslb.steering.engine import Ranking
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.fence import Fence
from gslb.steering.policies.tiers import Tiers
from gslb.steering.restrictions import follows_leader


def has_manual_failback(service: Service) -> bool:
    """Whether a region of this service may be held. A `leader` needs no failback."""
    return service.is_active_passive and not follows_leader(service.chain)


def without_standbys(chain: Iterable[Policy], ranking: Ranking) -> Ranking:
    """Only `tiers` and `failover` treat all clients alike, and so make a region a standby."""
    for policy in chain:
        if isinstance(policy, (Tiers, Failover)):
            ranking = policy.apply(ranking, None, Client(0)).candidates
        elif not isinstance(policy, Fence):
            return ranking
    return (min(ranking, key=lambda candidate: candidate.state is State.UNKNOWN),)


def is_configured_standby(service: Service, region: str) -> bool:
    """Whether a service has a manual failback, and prefers another region while all are up."""
    if not has_manual_failback(service) or service.home or service.takes_claims:
        return False
    ranking = tuple(Candidate(one, State.UP) for one in service.regions)
    preferred = {candidate.region.name for candidate in without_standbys(service.chain, ranking)}
    return region in service.region_names - preferred
