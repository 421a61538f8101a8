"""Decides where a client may go when a region that is up can't serve all of its clients.

DNS, the front door and the forwarding between regions all follow these rules:

- A region of weight 0 gets no spillover.
- A client stays within the regions of its `geo`, `cidr` or `asn` rule, except in an outage.
- Which networks leave first depends on a secret of the cluster. Otherwise a stranger could choose
  networks that are certain to take part in a trial, and so decide its result.
"""

import hmac
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from typing import NamedTuple

from gslb.model import Policy, Service, TrafficWeight
from gslb.steering.policies.weighted import Weighted
from gslb.steering.region_rules import RulePolicy
from gslb.steering.traffic_weight import Excess, excess


def spillover_key(secrets: Sequence[str]) -> int:
    """Derive the key for `unit_share` from the first secret. Without one, the key is public."""
    secret = secrets[0].encode() if secrets else b""
    return int.from_bytes(hmac.digest(secret, b"gslb spillover", "sha256")[:8])


class SpilloverLimits(NamedTuple):
    """What the policies of a service say about the regions of one client.

    Attributes:
        assigned: The regions that its rules name, or all if it has no rule.
        zero_weight: Those that have the weight 0 in the policy `weighted`.
    """

    assigned: frozenset[str]
    zero_weight: frozenset[str]

    def destinations(self, regions: Iterable[str], *, is_outage: bool) -> frozenset[str]:
        """Return those of `regions` to which the client may spill over."""
        weighted = frozenset(regions) - self.zero_weight
        return weighted if is_outage else weighted & self.assigned


def zero_weight_regions(chain: Iterable[Policy]) -> frozenset[str]:
    """Return the regions to which a chain gives the weight 0."""
    weights = (policy.weights for policy in chain if isinstance(policy, Weighted))
    return frozenset(name for each in weights for name, weight in each.items() if not weight)


def has_spillover_limits(service: Service) -> bool:
    """Whether some clients of a service may spill over to only some of its regions."""
    chains = service.chain, *service.chains_by_location.values()
    has_rules = any(isinstance(policy, RulePolicy) for chain in chains for policy in chain)
    return has_rules or any(map(zero_weight_regions, chains))


def spillover_limits(
    service: Service, views: tuple[Hashable, ...], usable: Collection[str]
) -> SpilloverLimits:
    """Return the limits for a client.

    Args:
        service: The service that it has asked for.
        views: The result of `engine.views`, or its end without those for fences and addresses.
        usable: The regions that aren't down or drained. As in steering, a rule that names none of
            them is skipped.
    """
    located = (own for location, own in service.chains_by_location.items() if location in views)
    chain = next(located, service.chain)
    assigned = frozenset(usable)
    for policy, view in zip(chain, views[len(views) - len(chain) :], strict=True):
        if isinstance(policy, RulePolicy):
            named = (assigned.intersection(names) for _, names in policy.matching_rules(view))
            assigned = next(filter(None, named), assigned)
    return SpilloverLimits(assigned, zero_weight_regions(chain).intersection(usable))


def destinations_by_region(
    traffic_weights: Mapping[str, TrafficWeight], limits: SpilloverLimits, unit: int, key: int
) -> dict[str, frozenset[str]]:
    """Return the regions that have no room for a client, each with those to which it may go.

    Args:
        traffic_weights: Those of all usable regions.
        limits: The limits for this client.
        unit: Its `client_unit`.
        key: `Status.spillover_key`.
    """
    causes = {
        name: excess(traffic_weight, name, unit, key)
        for name, traffic_weight in traffic_weights.items()
    }
    with_room = frozenset(name for name, cause in causes.items() if cause is None)
    within_weight = frozenset(name for name, cause in causes.items() if cause is not Excess.WEIGHT)

    destinations = {
        Excess.WEIGHT: with_room or within_weight,
        Excess.OUTAGE: limits.destinations(with_room, is_outage=True),
        Excess.LOAD: limits.destinations(with_room, is_outage=False),
    }
    return {name: destinations[cause] for name, cause in causes.items() if cause is not None}
