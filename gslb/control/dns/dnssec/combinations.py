"""Lists the sets of addresses that are worth signing in the background.

These are the healthy addresses of a region that has unhealthy ones, too, and the answers of the
policy `limit`. They follow from the configuration and from health, never from queries: otherwise a
client could keep the signer busy.
"""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import combinations, islice, product

from gslb.edge.dns.wire import RRset, address_set
from gslb.model import TTL_MAX_S, Client, Leadership, RegionStatus, Service, Status
from gslb.model.dnssec import DynamicContent
from gslb.steering.engine import ADDRESSES_MAX, address_choices, decide, policies, shared_addresses
from gslb.steering.policies.limit import Limit

# The combinations of one zone take up to 20 MB, and 15 s to sign. Eight of 24 regions would give
# 735,471 for a single name.
COMBINATIONS_MAX = 200_000

# The views of all classes of clients (see steering/geo/locate.py), by the name of the service.
ClientClasses = Mapping[str, Sequence[tuple[Hashable, ...]]]


def has_limit(service: Service) -> bool:
    """Whether an answer may have several regions, or only some addresses of one."""
    return any(isinstance(policy, Limit) for policy in policies(service))


def health_for_combinations(
    status: Status, content: DynamicContent, *, with_states: bool
) -> Status:
    """Reduce a Status to what combinations depend on, so that the signer runs only if that changes.

    Args:
        status: The current Status.
        content: That of the zone. The addresses in it are signed already.
        with_states: Whether the zone has a service with the policy `limit`.
    """
    addresses = {
        name: replace(usable, ttl_s=TTL_MAX_S) for name, usable in status.addresses.items()
    }
    if not with_states:
        return Status(addresses=dict(addresses.items() - content.addresses.items()))
    return Status(
        regions=_without_details(status.regions),
        services=_without_details(status.services),
        last_resort=status.last_resort,
        held=status.held,
        addresses=addresses,
        leaders={
            name: Leadership(leader.region, "", _without_details(leader.checks))
            for name, leader in status.leaders.items()
        },
        geo_missing=status.geo_missing,
    )


def _without_details(states: Mapping[str, RegionStatus]) -> dict[str, RegionStatus]:
    return {
        name: RegionStatus(
            health.state, forced=health.forced, traffic_weight=health.traffic_weight.for_steering()
        )
        for name, health in states.items()
    }


def partly_healthy_sets(steered_names: Mapping[bytes, Service], status: Status) -> Iterator[RRset]:
    """Yield the usable addresses of each region for which they differ from the configured ones."""
    for owner, service in steered_names.items():
        for region in service.regions:
            current = status.with_addresses(region)
            if current is region:
                continue
            variants = dict.fromkeys((current, current.for_internal_clients()))
            for variant, family in product(variants, (4, 6)):
                addresses = shared_addresses((variant,), family, ADDRESSES_MAX)
                if len(addresses) > 1:
                    yield address_set(owner, family, int(service.ttl_max_s), addresses)


class LimitedAnswers:
    """Iterates over the answers of a zone's services that have the policy `limit`.

    Each name and address family gets an equal share of COMBINATIONS_MAX.

    Attributes:
        incomplete: After the iteration, the services that have more answers than their share.
    """

    def __init__(
        self, steered_names: Mapping[bytes, Service], classes: ClientClasses, status: Status
    ) -> None:
        self._questions = [
            (owner, service, family)
            for owner, service in steered_names.items()
            for family in (4, 6)
            if service.name in classes and service.has(family)
        ]
        self._classes = classes
        self._status = status
        self.incomplete: set[str] = set()

    def __iter__(self) -> Iterator[RRset]:
        share = COMBINATIONS_MAX // max(1, len(self._questions))
        # Steering is slow, and many services differ only in their names.
        by_behavior: dict[Hashable, list[frozenset[str]]] = {}
        for owner, service, family in self._questions:
            key = self._behavior(service), family
            if key not in by_behavior:
                by_behavior[key] = list(islice(self._distinct_answers(service, family), share + 1))
            answers = by_behavior[key]
            if len(answers) > share:
                self.incomplete.add(service.name)
            for addresses in answers[:share]:
                yield address_set(owner, family, int(service.ttl_max_s), addresses)

    def _behavior(self, service: Service) -> Hashable:
        """Return a value that is equal for services whose clients get the same addresses."""
        status = self._status
        health = tuple(status.of(service.name, region.name) for region in service.regions)
        special = status.leaders, status.last_resort, status.held
        is_special = any(service.name in by_service for by_service in special)
        settings = repr(service if is_special else replace(service, name="", urls={}))
        return settings, bool(service.standby_chains), health

    def _distinct_answers(self, service: Service, family: int) -> Iterator[frozenset[str]]:
        seen = set()
        for answer in self._answers(service, family):
            if answer and answer not in seen:
                seen.add(answer)
                yield answer

    def _answers(self, service: Service, family: int) -> Iterator[frozenset[str]]:
        """Yield the addresses that each class of clients gets."""
        hashed_limits = set()
        for views in self._classes[service.name]:
            decision = decide(service, views, Client(0), family, self._status, 0.0)
            for ranking in decision.alternatives or (decision.regions,):
                yield from address_choices(ranking, family, decision.address_limit)
            if decision.hashed:
                hashed_limits.add(decision.address_limit)

        # A hash can choose any regions. Small combinations come first, because they are also the
        # substitutes for the large ones.
        regions = [self._status.with_addresses(region) for region in service.regions]
        regions = [region for region in regions if region.addresses(family)]
        size_max = max(policy.regions for policy in policies(service) if isinstance(policy, Limit))
        for size in range(1, size_max + 1):
            # An answer has no more regions than addresses.
            for address_limit in sorted(limit for limit in hashed_limits if limit >= size):
                for chosen in islice(combinations(regions, size), COMBINATIONS_MAX):
                    yield from address_choices(chosen, family, address_limit)
