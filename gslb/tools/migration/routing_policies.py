"""Flattens a tree of Route 53 records into a route: tiers of endpoints for one location.

A record with a routing policy may be an alias of other such records. For the clients in one
location, geolocation records only define an order of preference, like failover records. Most trees
therefore mean: use the first tier that has a healthy endpoint, and choose within it by weight or by
distance. A tree that means something else is reported as a difference.

Source: Amazon Route 53 Developer Guide, "How Amazon Route 53 chooses records when health checking
is configured" and "How health checks work in complex Amazon Route 53 configurations".
"""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fractions import Fraction
from itertools import chain, zip_longest
from typing import Literal, NamedTuple

from gslb.errors import GslbError
from gslb.model import Location
from gslb.steering.geo.centroids import continent
from gslb.tools.migration.aws_regions import AWS_REGIONS
from gslb.tools.migration.health_checks import Condition, HealthChecks
from gslb.tools.migration.notes import ImportNotes
from gslb.tools.migration.route53 import AwsGeoLocation, RecordSet

ADDRESS_TYPES = frozenset({"A", "AAAA", "CNAME"})
# The maximum length of a chain of aliases.
DEPTH_MAX = 32
# The limit on visits to record sets. A set counts once for each location, and for each alias that
# points to it.
VISITS_MAX = 500_000

TierPolicy = Literal["weighted", "latency", "geoproximity", "multivalue"]


class GeoScope(NamedTuple):
    """The location of a geolocation record.

    `kind` is the matching option of the policy `geo`, such as "countries".
    """

    kind: str
    code: str = ""

    def with_parents(self) -> list[GeoScope]:
        """Return this location and those that contain it, the smallest first."""
        if self.kind == "subdivisions":
            return [self, *GeoScope("countries", self.code.partition("-")[0]).with_parents()]
        if self.kind == "countries":
            return [self, GeoScope("continents", continent(self.code)), EVERYWHERE]
        return [self, EVERYWHERE] if self.kind == "continents" else [self]


EVERYWHERE = GeoScope("default")


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The answer of one record, and the conditions for its health.

    Attributes:
        targets: Addresses, or one host name. Empty if a CNAME points to a name that has no
            addresses of the queried family.
        is_cname: Whether clients get a CNAME to the target.
        conditions: All of these must hold for the endpoint to be healthy.
        location: The location of a latency or geoproximity record above the endpoint.
        bias: The bias of that record.
        label: The suggested name for the endpoint's region.
        ttl_s: The TTL of the answer.
    """

    targets: tuple[str, ...]
    is_cname: bool = False
    conditions: tuple[Condition, ...] = ()
    location: Location | None = None
    bias: int = 0
    label: str = field(default="", compare=False)
    ttl_s: int = field(default=0, compare=False)


@dataclass(frozen=True, slots=True)
class Tier:
    """Weighted endpoints, and the policy that chooses among the healthy ones.

    With `latency` and `geoproximity`, the weights apply among the endpoints in one location, and
    the weight 0 marks the standby of that location.
    """

    weights: Mapping[Endpoint, Fraction]
    policy: TierPolicy = "weighted"


@dataclass(frozen=True, slots=True)
class TierList:
    """A route: clients get the first tier that has a healthy endpoint, or else the first tier.

    If `keeps_clients` is true, the records above the route consider it healthy even while all of
    its endpoints are down.
    """

    tiers: tuple[Tier, ...]
    keeps_clients: bool = False

    @classmethod
    def to(cls, endpoint: Endpoint) -> TierList:
        """Create a route to a single endpoint."""
        return cls((Tier({endpoint: Fraction(1)}),))

    @property
    def endpoints(self) -> list[Endpoint]:
        return list(dict.fromkeys(endpoint for tier in self.tiers for endpoint in tier.weights))

    @property
    def can_fail(self) -> bool:
        """Whether the records above the route may consider it unhealthy."""
        return not self.keeps_clients and all(endpoint.conditions for endpoint in self.endpoints)

    def map(self, change: Callable[[Endpoint], Endpoint]) -> TierList:
        """Return the same route with `change` applied to each endpoint."""
        tiers = []
        for tier in self.tiers:
            weights = ((change(endpoint), weight) for endpoint, weight in tier.weights.items())
            tiers.append(_make_tier(weights, tier.policy))
        return replace(self, tiers=tuple(tiers))


class _Query(NamedTuple):
    """The queried name and type (A or AAAA), the client's location, and the aliases followed."""

    service: str
    type: str
    scope: GeoScope
    path: tuple[str, ...] = ()


class RoutingPolicies:
    """Evaluates the routing policies of a zone's address records.

    Attributes:
        names: The names that have a routing policy.
    """

    def __init__(self, sets: Iterable[RecordSet], checks: HealthChecks, notes: ImportNotes) -> None:
        self._record_sets: dict[str, dict[str, list[RecordSet]]] = {}  # by name and type
        self._by_location: dict[tuple[str, str, GeoScope], RecordSet] = {}
        steered: dict[str, None] = {}
        for record in sets:
            if record.type in ADDRESS_TYPES:
                self._record_sets.setdefault(record.name, {}).setdefault(record.type, []).append(
                    record
                )
                if record.policy:
                    steered[record.name] = None
                if record.geolocation is not None:
                    scope = _location_of(record.geolocation)
                    self._by_location[record.name, record.type, scope] = record

        self.names = list(steered)
        self._checks = checks
        self._notes = notes
        self._visits_left = VISITS_MAX

    def scopes(self, name: str) -> list[GeoScope]:
        """List the locations that a name's records and their targets distinguish.

        The first one is always EVERYWHERE.
        """
        scopes = {EVERYWHERE: None}
        seen = {name}
        pending = [name]
        while pending:
            for record in chain.from_iterable(self._record_sets[pending.pop()].values()):
                self._count_visit(name)
                if record.geolocation is not None:
                    scopes[_location_of(record.geolocation)] = None
                target = _target_name(record)
                if target in self._record_sets and target not in seen:
                    seen.add(target)
                    pending.append(target)
        return list(scopes)

    def route(self, name: str, kind: str, scope: GeoScope) -> TierList:
        """Compute the route for a name, the type A or AAAA, and the clients in one location.

        Raises:
            GslbError: If the tree of records is too large or is invalid.
        """
        return self._group_route(name, _Query(name, kind, scope))

    def _count_visit(self, service: str, count: int = 1) -> None:
        self._visits_left -= count
        if self._visits_left < 0:
            raise GslbError(f"{service}: the zone's aliases lead to more than {VISITS_MAX} records")

    def _add_difference(self, query: _Query, problem: str, result: str) -> None:
        self._notes.add_difference(query.service, problem, result)

    # One record

    def _record_route(self, record: RecordSet, query: _Query) -> TierList:
        """Return the route below one record, with that record's health checks added.

        If the record points to another name in the zone, the route of that name is followed.
        """
        target = _target_name(record)
        conditions = [self._checks.of_record(record, self._resolve_in_zone)]

        if target in self._record_sets:
            self._notes.add(
                "its records were copied to the names that point to it: keep the copies in sync",
                target,
            )
            route = self._group_route(target, query)
            if not record.evaluates_target:
                route = _without_health(route)
        else:
            if record.evaluates_target:
                conditions.append(self._checks.of_alias_target(record))
            targets = (target,) if target else record.values
            route = TierList.to(
                Endpoint(targets, is_cname=record.type == "CNAME", ttl_s=record.ttl_s)
            )

        own_conditions = tuple(condition for condition in conditions if condition is not None)
        # A health check on this record lets the route fail, even if the records below can't.
        if own_conditions:
            route = replace(route, keeps_clients=False)

        # Don't repeat a check that is both on an alias and on all records below it.
        if all(endpoint.conditions == own_conditions for endpoint in route.endpoints):
            own_conditions = ()
        self._count_visit(query.service, 1 + len(route.endpoints))

        def below_record(endpoint: Endpoint) -> Endpoint:
            return replace(
                endpoint,
                conditions=(*own_conditions, *endpoint.conditions),
                label=endpoint.label or record.identifier,
                ttl_s=endpoint.ttl_s if record.alias else min(endpoint.ttl_s, record.ttl_s),
            )

        return route.map(below_record)

    def _resolve_in_zone(self, host: str) -> str | None:
        """Resolve a host name to an address or an external name; None if a policy is involved."""
        for _ in range(DEPTH_MAX):
            by_type = self._record_sets.get(host, {})
            # Route 53 checks host names only over IPv4.
            group = by_type.get("A") or by_type.get("CNAME")
            if not group:
                return host
            if group[0].policy:
                return None
            if not _target_name(group[0]):
                return group[0].values[0] if len(group[0].values) == 1 else host
            host = _target_name(group[0])
        return None

    # The records of one name and type

    def _group_route(self, name: str, query: _Query) -> TierList:
        """Return the route for all records of a name, according to their routing policy."""
        if name in query.path or len(query.path) >= DEPTH_MAX:
            self._add_difference(
                query,
                "its aliases form a loop, or the chain is too long",
                "these aliases are left out",
            )
            return TierList(())

        query = query._replace(path=(*query.path, name))
        group = self._record_sets[name].get(query.type) or self._record_sets[name].get("CNAME")
        if not group:
            return TierList.to(Endpoint(()))

        policy = group[0].policy
        if policy == "GeoLocation":
            return self._failover_route(self._for_location(group, query), query)
        if any(record.policy != policy for record in group):
            raise GslbError(f"{name}: its {group[0].type} records have different routing policies")
        if policy == "Weight":
            return self._by_weight(group, query)
        if policy in {"Region", "GeoProximityLocation"}:
            return self._by_distance(group, query)
        if policy == "MultiValueAnswer":
            endpoints = [
                endpoint
                for record in group
                for endpoint in self._record_route(record, query).endpoints
            ]
            return TierList((Tier(dict.fromkeys(endpoints, Fraction(1)), "multivalue"),))

        # The remaining policies are imported as failover, with the default or primary record first.
        if policy == "CidrRoutingConfig":
            problem = f"the records of {name} choose by networks that aren't in the export"
            self._add_difference(
                query, problem, "all clients get the default record until you add the policy `cidr`"
            )
        return self._failover_route(sorted(group, key=lambda record: not record.is_default), query)

    def _for_location(self, group: Sequence[RecordSet], query: _Query) -> Sequence[RecordSet]:
        """Return the geolocation records that apply to the client, the most specific first."""
        keys = ((group[0].name, group[0].type, scope) for scope in query.scope.with_parents())
        records = [self._by_location[key] for key in keys if key in self._by_location]
        if not records:
            problem = (
                f"{group[0].name} has no default location, "
                "so Route 53 gives other clients no answer"
            )
            self._add_difference(query, problem, "they get the first record that is healthy")
        return records or group

    def _failover_route(self, records: Sequence[RecordSet], query: _Query) -> TierList:
        """Return a route that prefers these records in the given order."""
        return self._first_healthy((self._record_route(record, query) for record in records), query)

    def _first_healthy(self, routes: Iterator[TierList], query: _Query) -> TierList:
        """Concatenate routes. Those after a route that can't fail are never used or evaluated."""
        tiers: list[Tier] = []
        for route in routes:
            # A first route that keeps its clients makes all later ones irrelevant. In a later
            # position, it has no exact equivalent.
            if route.keeps_clients and not tiers:
                return route
            if route.keeps_clients:
                problem = (
                    f"a standby of {query.path[-1]} leads to checked records, "
                    "but doesn't evaluate their health"
                )
                self._add_difference(
                    query,
                    problem,
                    "clients get the primary instead of the standby while all are down",
                )

            tiers += route.tiers
            if route.tiers and not route.can_fail:
                break
        return TierList(tuple(tiers))

    def _by_weight(self, group: Sequence[RecordSet], query: _Query) -> TierList:
        """Route by weight. Records with the weight 0 share clients evenly if all others fail."""
        weighted = [record for record in group if record.weight]
        standbys = [record for record in group if not record.weight]
        routes = (
            self._merge_weighted(records, query) for records in (weighted, standbys) if records
        )
        return self._first_healthy(routes, query)

    def _merge_weighted(self, records: Sequence[RecordSet], query: _Query) -> TierList:
        """Merge the routes of weighted records, tier by tier."""
        routes = [self._record_route(record, query) for record in records]
        if len(routes) == 1:
            return routes[0]

        for record, route in zip(records, routes, strict=True):
            self._check_branch(record, route, query, is_flat=len(route.tiers) <= 1)

        # Join the first tiers of all routes, then their second tiers, and so on.
        tiers = []
        for same_rank in zip_longest(*(route.tiers for route in routes)):
            weights = [
                (endpoint, share * (record.weight or 1))
                for record, tier in zip(records, same_rank, strict=True)
                if tier is not None
                for endpoint, share in _shares(tier)
            ]
            tiers.append(_make_tier(weights, "weighted"))
        return TierList(tuple(tiers))

    def _by_distance(self, group: Sequence[RecordSet], query: _Query) -> TierList:
        """Route by distance.

        All endpoints below a record get its location, so they tie and share its clients by weight.
        """
        if len(group) == 1:
            return self._record_route(group[0], query)

        policy: TierPolicy = "geoproximity"
        if group[0].policy == "Region":
            policy = "latency"
            self._notes.add(
                "Route 53 chooses the region with the lowest latency, gslb the nearest",
                query.service,
            )

        # There is only one tier. Each record's standbys join it with the weight 0.
        weights: list[tuple[Endpoint, Fraction]] = []
        for record in group:
            route = self._with_location(self._record_route(record, query), record, query)
            if not route.tiers:
                continue

            standbys = [
                endpoint for endpoint in route.endpoints if endpoint not in route.tiers[0].weights
            ]
            self._check_branch(record, route, query, is_flat=len(standbys) <= 1)
            weights += [
                *_shares(route.tiers[0]),
                *((endpoint, Fraction(0)) for endpoint in standbys),
            ]
        return TierList((_make_tier(weights, policy),) if weights else ())

    def _with_location(self, route: TierList, record: RecordSet, query: _Query) -> TierList:
        """Give all endpoints of a route the location and the bias of `record`."""
        if record.coordinates is None:
            location = AWS_REGIONS.get(record.aws_region)
        else:
            location = Location(*record.coordinates)
        if location is None:
            problem = f"the location of {record.title} is unknown"
            self._add_difference(
                query, problem, "its region is located by its address, if that is possible"
            )

        label = record.aws_region if len(route.endpoints) == 1 else ""
        return route.map(
            lambda endpoint: replace(
                endpoint, location=location, bias=record.bias, label=label or endpoint.label
            )
        )

    def _check_branch(
        self, record: RecordSet, route: TierList, query: _Query, *, is_flat: bool
    ) -> None:
        """Report a weighted or latency record whose route can't be merged with its siblings'."""
        if route.keeps_clients:
            problem = (
                f"{record.title} leads to checked records, "
                "but keeps its clients if all of them are down"
            )
            self._add_difference(query, problem, "its clients then get the other records")

        if not is_flat or any(
            tier.policy != "weighted" and len(tier.weights) > 1 for tier in route.tiers
        ):
            problem = f"{record.title} leads to a routing policy that gslb can't nest there"
            self._add_difference(
                query,
                problem,
                "its records are merged with those of the others: compare the answers",
            )


def _make_tier(weights: Iterable[tuple[Endpoint, Fraction]], policy: TierPolicy) -> Tier:
    """Build a tier. An endpoint that occurs more than once gets the sum of its weights."""
    total: dict[Endpoint, Fraction] = {}
    for endpoint, weight in weights:
        total[endpoint] = total.get(endpoint, Fraction(0)) + weight
    return Tier(total, policy)


def _shares(tier: Tier) -> list[tuple[Endpoint, Fraction]]:
    """Return the endpoints of a tier, with weights that are normalized to a sum of 1."""
    total = sum(tier.weights.values()) or 1
    return [(endpoint, weight / total) for endpoint, weight in tier.weights.items()]


def _without_health(route: TierList) -> TierList:
    """Make a route always healthy, as seen by a CNAME or an alias without EvaluateTargetHealth."""
    if len(route.endpoints) == 1:
        return TierList.to(replace(route.endpoints[0], conditions=()))
    return replace(route, keeps_clients=True) if route.tiers and route.can_fail else route


def _target_name(record: RecordSet) -> str:
    """Return the name that an alias or a CNAME points to; "" for addresses."""
    if record.alias:
        return record.alias
    if record.type == "CNAME":
        return record.values[0].removesuffix(".").lower()
    return ""


def _location_of(geolocation: AwsGeoLocation) -> GeoScope:
    country = geolocation.country_code
    if country == "*":
        return EVERYWHERE
    if geolocation.subdivision_code:
        return GeoScope("subdivisions", f"{country}-{geolocation.subdivision_code}")
    if country:
        return GeoScope("countries", country)
    return GeoScope("continents", geolocation.continent_code or "")
