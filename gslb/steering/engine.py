"""The steering engine: decides which regions answer for a service, and why.

DNS, the front door and `explain` all use it. docs/reference/steering.md#evaluation-order describes the
steps. Each step adds its notes to the trace.

Four outcomes have no address. The first two are the same for all clients (rule 11):

- "no_address" is NODATA: no region has an address of the family.
- "withheld" is NODATA until the next failover: the regions that serve lack the family.
- "unresolved" is an error: the host name of a region's target has never been resolved.
- "restricted" is an error: the client may get none of the regions that have an address.

A region that can take only a share of its clients is a candidate for that share, which is chosen by
a hash of the client (steering/traffic_weight.py). steering/spillover.py decides where the others may go.

A client's network has an effect only through `views`. Equal views, hash units and statuses give
equal decisions, apart from the texts of the trace.
"""

import ipaddress
import itertools
import math
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache
from typing import cast

from gslb.model import (
    Candidate,
    Client,
    ClientNetwork,
    Decision,
    Location,
    Note,
    Policy,
    PolicyResult,
    Region,
    RegionStatus,
    Service,
    State,
    Status,
    WhenAllDown,
)
from gslb.model.identifiers import service_key
from gslb.model.steering import ALTERNATIVES_MAX
from gslb.steering.claims import claimants, is_claimed_by_any, most_ready, status_for_claims
from gslb.steering.contained_policy import contained
from gslb.steering.families import has_family, has_only_standby_chains, primaries, up_first
from gslb.steering.restrictions import (
    Restriction,
    fence_views,
    fenced_groups,
    fences,
    follows_leader,
    group_key,
    restriction,
    without_held,
)
from gslb.steering.spillover import destinations_by_region, spillover_limits
from gslb.steering.traffic_weight import traffic_weight_of

# An answer contains at most this many addresses, unless a `limit` policy sets a lower number.
ADDRESSES_MAX = 8
# The longest rotation of addresses. Only an answer with several regions of different sizes, such as
# five and seven, would need more. Some of its addresses then get one turn more than others.
TURNS_MAX = 24
FALLBACKS_CACHED = 1024
_NO_EVIDENCE = RegionStatus(State.UNKNOWN, "no evidence yet")
# The states in which a region can be answered, the preferred ones first. Each group has the outcome
# that a decision gets if it uses the group.
_STATES_BY_OUTCOME = (("steered", (State.UP, State.UNKNOWN)), ("draining", (State.DRAINING,)))

Ranking = tuple[Candidate, ...]  # the best candidate first


def policies(service: Service) -> Iterator[Policy]:
    """Iterate over the policies of all chains of a service."""
    return itertools.chain(service.chain, *service.chains_by_location.values())


def views(service: Service, network: ClientNetwork) -> tuple[Hashable, ...]:
    """Classify a client's network for the policies of a service.

    The result depends only on the Plan, so it can be computed in advance for every network (see
    gslb.steering.geo.prefixes).

    Returns:
        In this order:

        1. For each fence, the client's location.
        2. If regions have internal addresses, the names of those for which the client is internal.
        3. If the service has `by_location`, the location whose chain applies.
        4. One view for each policy of the client's chain.
    """
    chain = service.chain
    leading_views = list(fence_views(service, network))

    if has_internal(service):
        internal_regions = tuple(
            region.name
            for region in service.regions
            if region.internal is not None
            and not set(region.internal.networks).isdisjoint(network.cidrs)
        )
        leading_views.append(internal_regions)

    if service.chains_by_location:
        location = _location_key(service, network.location)
        chain = service.chains_by_location.get(location, chain)
        leading_views.append(location)

    return *leading_views, *(
        contained(policy).classify(network, service.regions) for policy in chain
    )


def public_views(service: Service, views: tuple[Hashable, ...]) -> tuple[Hashable, ...]:
    """Return `views` for a client that gets none of the internal addresses which `service` has."""
    position = len(fence_views(service, ClientNetwork()))
    return *views[:position], (), *views[position + 1 :]


def has_internal(service: Service) -> bool:
    """Return whether a region of the service has addresses for internal clients."""
    return any(region.internal is not None for region in service.regions)


def chain_at(service: Service, location: Location | None) -> tuple[Policy, ...]:
    """Return the policies for the clients at a location."""
    return service.chains_by_location.get(_location_key(service, location), service.chain)


def _location_key(service: Service, location: Location | None) -> str:
    """Return the most specific key of `chains_by_location` that matches, or ""."""
    if location is None:
        return ""
    subdivision = f"subdivision {location.country}-{location.subdivision}"
    keys = subdivision, f"country {location.country}", f"continent {location.continent}"
    return next((key for key in keys if key in service.chains_by_location), "")


def decide(
    service: Service,
    views: tuple[Hashable, ...],
    client: Client,
    family: int | None,
    status: Status,
    now: float,
) -> Decision:
    """Choose the regions for one client.

    Args:
        service: The requested service.
        views: The result of `views()` for the client's network and this service.
        client: Its hash unit affects the decision; its location only appears in the trace.
        family: 4 or 6. None at the front door, where a region needs a URL instead of an address.
        status: The status of the regions. A missing region is UNKNOWN.
        now: The time in seconds, on the clock of `Decision.valid_until`.

    Returns:
        The decision. Its trace has a note for every region.
    """
    notes: list[Note] = []
    restricted = restriction(service, views, status, for_dns=family is not None)
    if service.name in status.leaders:
        status = _with_leader_checks(service.name, status)

    # Start with the regions that the client can reach, and is allowed to use.
    candidates, lost, views = _reachable_candidates(
        service, views[len(fences(service.chain)) :], client, family, status, notes
    )
    if not candidates or (service.claims and not is_claimed_by_any(service, candidates)):
        regions = map(status.with_addresses, service.regions)
        unresolved = any(region.names and not (region.ipv4 or region.ipv6) for region in regions)
        outcome = "unresolved" if unresolved else "no_address"
        return Decision(service.name, outcome, (), int(service.ttl_max_s), trace=tuple(notes))

    if family is not None and _withholds(service, family, candidates, status):
        reason = f"IPv{family} is withheld: a region that serves has no working address of it"
        notes.extend(
            Note("answer", one.region.name, kept=False, reason=reason) for one in candidates
        )
        ttl_s, valid_until = _ttl_and_expiry(service, service.regions, status, now)
        return Decision(
            service.name, "withheld", (), ttl_s, valid_until=valid_until, trace=tuple(notes)
        )

    # A primary that lacks the family ends this answer, too, when it returns.
    follows_all = service.standby_chains and len(candidates) < len(service.regions)

    # Later steps must not see the regions that the client may not get.
    last_resort = _last_resort(service, restricted, status)
    candidates, restricted, status = _narrow(service, candidates, restricted, status, notes)
    if not candidates:
        return Decision(service.name, "restricted", (), int(service.ttl_min_s), trace=tuple(notes))
    candidates = _with_lost_family(service, candidates, lost)

    watched = service.regions if follows_all else [one.region for one in candidates]
    ttl_s, valid_until = _ttl_and_expiry(service, watched, status, now)
    # Use the shortest TTL if the set of permitted regions may change.
    if restricted is not None and restricted.may_change:
        ttl_s = min(ttl_s, math.ceil(service.ttl_min_s))

    # Keep the healthiest of them. If all are down, the fallback addresses may answer instead.
    outcome, pool = _select_pool(service, candidates, status, last_resort)
    _add_health_notes(
        notes,
        candidates,
        pool,
        outcome,
        service,
        status,
        family=family or client.family,
        next_best=bool(last_resort),
    )
    # A restricted client never gets the fallback, which may be outside its permitted regions.
    if (
        outcome == "all_down"
        and service.when_all_down is WhenAllDown.FALLBACK
        and restricted is None
    ):
        fallback = addresses_of_family(service.fallback, family)
        if fallback:
            reason = "all regions are down: DNS returns the fallback addresses"
            notes.extend(
                Note("answer", candidate.region.name, kept=False, reason=reason)
                for candidate in candidates
            )
            return Decision(
                service.name,
                outcome,
                (),
                ttl_s,
                valid_until=valid_until,
                addresses=fallback[:ADDRESSES_MAX],
                trace=tuple(notes),
            )

    # Remove the regions that are too full for this client, and let the policies rank the others.
    ranked, substitutes, hashed = _shed_full_regions(service, pool, views, client, status, notes)
    if len(ranked) < len(pool):
        up = frozenset(candidate.region.name for candidate in pool if candidate.state is State.UP)
        full = up.difference(candidate.region.name for candidate in ranked)
        client = replace(client, full=full)
    ranked = most_ready(service, ranked, notes)
    rankings, results = _run_chain(service, ranked, views, client, notes)
    if substitutes:
        rankings = [
            # The trace follows the first ranking.
            _apply_overflow(ranking, substitutes, notes if index == 0 else [])
            for index, ranking in enumerate(rankings)
        ]

    # Each region contributes at least one address, so the address limit also limits the regions.
    address_limit = min(
        (result.address_limit for result in results if result.address_limit), default=ADDRESSES_MAX
    )
    reason = f"an answer contains {address_limit} addresses"
    notes.extend(
        Note("answer", candidate.region.name, kept=False, reason=reason)
        for candidate in rankings[0][address_limit:]
    )
    rankings = [ranking[:address_limit] for ranking in rankings]

    # The answer must not be cached for longer than the addresses that it contains.
    for owner in {candidate.region.owner for ranking in rankings for candidate in ranking}:
        if owner in status.addresses:
            ttl_s = min(ttl_s, status.addresses[owner].ttl_s)

    alternatives: tuple[tuple[Region, ...], ...] = ()
    if len(rankings) > 1:
        alternatives = tuple(
            tuple(candidate.region for candidate in ranking) for ranking in rankings
        )
    return Decision(
        service.name,
        outcome,
        tuple(candidate.region for candidate in rankings[0]),
        ttl_s,
        hashed=hashed or any(result.hashed for result in results),
        valid_until=min(valid_until, *(result.valid_until for result in results), math.inf),
        alternatives=alternatives,
        address_limit=address_limit,
        trace=tuple(notes),
    )


def is_withheld(service: Service, family: int, status: Status) -> bool:
    """Return whether all clients get an empty answer, because a primary lacks the family."""
    if not service.standby_chains:
        return False
    decision = decide(service, views(service, ClientNetwork()), Client(0), family, status, 0.0)
    return decision.outcome == "withheld"


def _last_resort(service: Service, restricted: Restriction | None, status: Status) -> Sequence[str]:
    """Return the regions that have been chosen for these clients because none is usable."""
    for_all = status.last_resort.get(service.name, ())
    if restricted is None:
        return for_all
    return status.last_resort.get(group_key(service.name, restricted.regions), for_all)


def _narrow(
    service: Service,
    candidates: list[Candidate],
    restricted: Restriction | None,
    status: Status,
    notes: list[Note],
) -> tuple[list[Candidate], Restriction | None, Status]:
    """Apply a restriction, the holds and the claims.

    Returns:
        The remaining candidates, the restriction with the holds, and the Status with the claims.
    """
    candidates = _permitted(candidates, restricted, notes)
    not_held = without_held(service, restricted, status)
    candidates = _permitted(candidates, not_held, notes)

    # If no region inside a client's fence claims the name, it is steered like an unclaimed one.
    if service.claims and is_claimed_by_any(service, candidates):
        candidates = claimants(service, candidates, notes)
        status = status_for_claims(service, status)
    return candidates, not_held or restricted, status


def _withholds(service: Service, family: int, capable: Sequence[Candidate], status: Status) -> bool:
    """Return whether all clients get an empty answer, although the regions `capable` have the family.

    Dual-stack clients then use the other family. For those with only IPv6, a resolver with DNS64 makes
    an address from the A record, which it does only if there is no AAAA record (RFC 6147 §5.1.1).
    """
    if len(capable) == len(service.regions) and not (
        family == 6
        and status.addresses
        and any(status.is_family_down(one.region, 6) for one in capable)
    ):
        return False
    if not service.standby_chains and (
        family == 4 or (not service.claims and any(one.state is State.UP for one in capable))
    ):
        return False

    outcome = _outcome_without(service, family, status)
    if outcome is None:
        return False
    has_fallback = addresses_of_family(service.fallback, family)
    if outcome == "all_down" and has_fallback and not status.held.get(service.name):
        return False
    if service.is_active_passive or (family == 6 and outcome != "all_down"):
        return True
    # Failed checks never take IPv4 away (rule 1), nor IPv6 if all regions are down (rule 6). So the
    # family must also be missing while no region is known to have failed.
    return _outcome_without(service, family, Status(addresses=status.addresses)) is not None


def _outcome_without(service: Service, family: int, status: Status) -> str | None:
    """If the regions that serve lack a family, return the outcome with which they do; else None.

    Fences and locations may give groups of clients different primaries. One without IPv6 is enough,
    if all have IPv4. IPv4 counts as missing only if all lack it, since few clients can do without.
    """
    everybody = restriction(service, (), status, for_dns=True)
    outcome, pool = _serving_pool(service, family, everybody, status)
    if not service.standby_chains:
        return outcome if outcome != "all_down" and not has_family(pool, family) else None

    fenced = (Restriction(group, "", "") for group in fenced_groups(service))
    pools = {pool, *(_serving_pool(service, family, group, status)[1] for group in fenced)} - {()}
    lacking = []
    for one_pool, chain in itertools.product(pools, service.standby_chains):
        working = _with_working_family(service, family, one_pool, status)
        for serving in primaries(chain, one_pool, family):
            if family == 6 and not has_family(serving, 4):
                return None
            lacking.append(working.isdisjoint(serving))

    if family == 6:
        return outcome if any(lacking) else None
    return outcome if lacking and all(lacking) and has_only_standby_chains(service) else None


def _serving_pool(
    service: Service, family: int, restricted: Restriction | None, status: Status
) -> tuple[str, Ranking]:
    """Like `_select_pool` for the clients with this restriction, whatever their address family.

    If only draining regions are left with `family`, these keep their rank, because they still forward.
    """
    candidates = [
        Candidate(region, (status.of(service.name, region.name) or _NO_EVIDENCE).state)
        for region in map(status.with_addresses, service.regions)
        if region.ipv4 or region.ipv6
    ]
    last_resort = _last_resort(service, restricted, status)
    candidates, _, status = _narrow(service, candidates, restricted, status, [])
    if service.standby_chains:
        lost = {one.region.name for one in candidates if _has_lost(service, one.region, 4, status)}
        candidates = _with_lost_family(service, candidates, lost)
    outcome, pool = _select_pool(service, candidates, status, last_resort)
    alive = [one for one in candidates if one.state is not State.DOWN]
    capable = [one for one in alive if one.region.addresses(family)]
    only_drains = {one.state for one in capable} == {State.DRAINING}
    if only_drains and outcome == "steered" and not service.is_active_passive:
        kept = [Candidate(one.region, State.UP) for one in alive if one in pool or one in capable]
        _, pool = _select_pool(service, kept, status, ())
    if service.standby_chains:
        weighted = (
            one for one in pool if traffic_weight_of(service, one.region.name, status).in_dns
        )
        pool = tuple(weighted) or pool
    return outcome, most_ready(service, pool, [])


def _with_working_family(
    service: Service, family: int, pool: Ranking, status: Status
) -> set[Candidate]:
    """Return the candidates with addresses of a family, if possible only those that answer there."""
    capable = {one for one in pool if one.region.addresses(family)}
    if service.is_active_passive:
        return capable
    return {one for one in capable if not _has_lost(service, one.region, family, status)} or capable


def _has_lost(
    service: Service, region: Region, family: int, status: Status, *, is_internal: bool = False
) -> bool:
    """Return whether a region is down for one address family. An override takes precedence."""
    return (
        status.is_family_down(region, family, is_internal=is_internal)
        and not (status.of(service.name, region.name) or _NO_EVIDENCE).forced
    )


def _follows_ipv4(service: Service, views: tuple[Hashable, ...]) -> bool:
    """Return whether a client leaves its primary with the IPv4 clients, whatever its own family.

    `views` begin with that for `by_location`, if the service has it.
    """
    if not service.standby_chains:
        return False
    location = cast("str", views[0]) if service.chains_by_location else ""
    return service.chains_by_location.get(location, service.chain) in service.standby_chains


def _with_leader_checks(service: str, status: Status) -> Status:
    """Return the Status for a `leader` service: its own check replaces the regions' health."""
    checks = {
        service_key(service, region): check
        for region, check in status.leaders[service].checks.items()
    }
    return replace(status, services=checks, last_resort={})


def _reachable_candidates(
    service: Service,
    views: tuple[Hashable, ...],
    client: Client,
    family: int | None,
    status: Status,
    notes: list[Note],
) -> tuple[list[Candidate], set[str], tuple[Hashable, ...]]:
    """Find the regions that have an address of the family or, at the front door, a URL.

    Returns:
        These regions as candidates, the names of those that are down for the client's address
        family, and `views` without the view for internal addresses.
    """
    # The service's `families` setting may rule out IPv6 for all of its regions.
    if family == 6 and service.ipv4_only:
        if service.is_ipv4:
            reason = "`families: ipv4`"
        else:
            names = ", ".join(service.ipv4_only)
            reason = f"`families: together`, and there is no IPv6 address of {names}"
        notes.extend(
            Note("address", region.name, kept=False, reason=reason) for region in service.regions
        )
        return [], set(), views

    regions = [status.with_addresses(region) for region in service.regions]
    home = next((region for region in regions if region.name == service.home), None)
    # The name of a region must not lead to another region merely because it lacks one address
    # family. Hide the addresses of all regions, so that the answer is NODATA.
    if (
        home is not None
        and (home.ipv4 or home.ipv6)
        and family is not None
        and not home.addresses(family)
    ):
        regions = [replace(region, ipv4=(), ipv6=()) for region in regions]

    # Clients in a region's internal networks get its internal addresses.
    internal_regions: Collection[str] = ()
    if has_internal(service):
        internal_regions = dict.fromkeys(cast("tuple[str, ...]", views[0]))  # an ordered set
        views = views[1:]
        notes.extend(
            Note("address", name, kept=True, reason="the client gets its internal addresses")
            for name in internal_regions
        )
        regions = [
            region.for_internal_clients() if region.name in internal_regions else region
            for region in regions
        ]

    if family is not None and status.addresses:
        notes.extend(_omitted_addresses(service, regions, family, internal_regions))

    candidates = []
    lost = set()
    follows_ipv4 = bool(status.addresses) and _follows_ipv4(service, views)
    own_family = family or client.family
    for region in regions:
        reachable = region.url if family is None else region.addresses(family)
        if reachable:
            health = status.of(service.name, region.name) or _NO_EVIDENCE
            candidates.append(Candidate(region, health.state))

            # A region can be down for one address family only.
            if status.addresses:
                is_internal = family is not None and region.name in internal_regions
                # A download mirror is skipped by the clients whose family it lacks.
                needed = 4 if follows_ipv4 and not region.is_redirect_only else own_family
                if _has_lost(service, region, needed, status, is_internal=is_internal):
                    lost.add(region.name)
            if region.alias and family is not None:
                reason = (
                    f"a CNAME to {region.alias} answers for it, unless the name has other records"
                )
                notes.append(Note("address", region.name, kept=True, reason=reason))
        else:
            missing = "no URL" if family is None else f"no IPv{family} address"
            if region.names and not (region.ipv4 or region.ipv6):
                missing = f"no address of {', '.join(region.names)} is known"
            if region.is_redirect_only:
                missing = "a download mirror gets only redirects"
            notes.append(Note("address", region.name, kept=False, reason=missing))
    return candidates, lost, views


def _omitted_addresses(
    service: Service, regions: Sequence[Region], family: int, internal_regions: Collection[str]
) -> Iterator[Note]:
    """Yield a note for each of `regions` that lacks some of its configured addresses."""
    for configured, current in zip(service.regions, regions, strict=True):
        whole = (
            configured.for_internal_clients() if current.name in internal_regions else configured
        )
        usable = current.addresses(family)
        omitted = [address for address in whole.addresses(family) if address not in usable]
        if usable and omitted:
            reason = f"without {', '.join(omitted)}: down or draining"
            yield Note("address", current.name, kept=True, reason=reason)


def _with_lost_family(
    service: Service, candidates: list[Candidate], lost: Collection[str]
) -> list[Candidate]:
    """Mark the regions as down that have lost the client's address family, if that helps.

    It doesn't if no other region is usable: the client may then still get through by the other
    family. An active-passive service is never split, so its clients don't move by family.
    """
    if not lost or service.is_active_passive:
        return candidates
    others = {candidate.state for candidate in candidates if candidate.region.name not in lost}
    if others.isdisjoint((State.UP, State.UNKNOWN)):
        return candidates
    return [
        Candidate(candidate.region, State.DOWN) if candidate.region.name in lost else candidate
        for candidate in candidates
    ]


def _permitted(
    candidates: Sequence[Candidate], restricted: Restriction | None, notes: list[Note]
) -> list[Candidate]:
    """Return the candidates that the client may get, and add a note for each other one."""
    permitted = []
    for candidate in candidates:
        name = candidate.region.name
        if restricted is None or name in restricted.regions:
            permitted.append(candidate)
        else:
            notes.append(Note(restricted.policy, name, kept=False, reason=restricted.reason))
    return permitted


def shared_addresses(regions: Iterable[Region], family: int, limit: int) -> tuple[str, ...]:
    """Return up to `limit` addresses for an answer, divided evenly between its regions.

    The addresses are in the order of the regions. If a region has fewer addresses than its share,
    the others get more. An address that several regions have appears once.
    """
    ranks: dict[str, tuple[int, int]] = {}
    for position, region in enumerate(regions):
        for rank, address in enumerate(region.addresses(family)):
            ranks.setdefault(address, (rank, position))

    # If there are too many, keep the first address of each region, then the second, and so on.
    if len(ranks) <= limit:
        return tuple(ranks)
    kept = set(sorted(ranks, key=ranks.__getitem__)[:limit])
    return tuple(address for address in ranks if address in kept)


def rotations(regions: Sequence[Region], family: int) -> list[tuple[Region, ...]]:
    """Return the regions for successive answers: in each, their addresses begin with the next one.

    Many resolvers keep the order of the records, and most clients use the first address. Only the
    first ADDRESSES_MAX addresses of a region take part. The others are spares, so that an answer
    without `limit` always has the same set, and needs only one DNSSEC signature.
    """
    in_use = [region.addresses(family)[:ADDRESSES_MAX] for region in regions]
    turns = min(math.lcm(*map(len, filter(None, in_use))), TURNS_MAX)

    def rotate(region: Region, addresses: tuple[str, ...], turn: int) -> Region:
        if len(addresses) < 2:
            return region
        first = turn % len(addresses)
        rotated = addresses[first:] + addresses[:first]
        return replace(region, ipv4=rotated) if family == 4 else replace(region, ipv6=rotated)

    return [tuple(map(rotate, regions, in_use, itertools.repeat(turn))) for turn in range(turns)]


def address_choices(regions: Sequence[Region], family: int, limit: int) -> list[frozenset[str]]:
    """Return the different sets of addresses that the `rotations` of these regions give."""
    all_fit = sum(len(region.addresses(family)) for region in regions) <= limit
    turns = [regions] if all_fit else rotations(regions, family)
    return list(dict.fromkeys(frozenset(shared_addresses(turn, family, limit)) for turn in turns))


def destination_key(status: Status) -> tuple[object, ...]:
    """Return the parts of a Status that decide which regions and addresses a client gets."""
    regions, services = (
        {name: (one.state, one.forced, one.traffic_weight.for_steering()) for name, one in statuses}
        for statuses in (status.regions.items(), status.services.items())
    )
    leaders = {name: (one.region, one.is_cut_off) for name, one in status.leaders.items()}
    others = status.last_resort, status.addresses, status.held, status.may_be_held
    return regions, services, leaders, status.spillover_key, status.geo_missing, *others


def steering_key(status: Status) -> tuple[object, ...]:
    """Return the parts of a Status that decisions depend on, without texts and ages.

    To `destination_key` it adds what decides TTLs, and the sessions and retries of a proxy. A Status
    keeps its generation as long as this key doesn't change.
    """
    regions, services = (
        {name: (one.changes_in_s, one.session_share, one.is_only_slow) for name, one in statuses}
        for statuses in (status.regions.items(), status.services.items())
    )
    leaders = {
        name: (one.is_settled, [(check.state, check.changes_in_s) for check in one.checks.values()])
        for name, one in status.leaders.items()
    }
    return destination_key(status), regions, services, leaders


def _run_chain(
    service: Service, pool: Ranking, views: tuple[Hashable, ...], client: Client, notes: list[Note]
) -> tuple[Sequence[Ranking], list[PolicyResult]]:
    """Apply the client's chain of policies to `pool`.

    Returns:
        The rankings to answer with, and the results of all policies. There are several rankings
        only if a policy returns `alternatives`.
    """
    rankings: Sequence[Ranking] = (pool,)
    results = []
    chain = service.chain

    if service.chains_by_location:
        location = cast("str", views[0])
        views = views[1:]
        if location:
            chain = service.chains_by_location[location]
            reason = f"the policies for {location} decide"
            notes.extend(
                Note("by_location", candidate.region.name, kept=True, reason=reason)
                for candidate in pool
            )

    for policy, view in zip(chain, views, strict=True):
        next_rankings: list[Ranking] = []
        for index, ranking in enumerate(rankings):
            result = contained(policy).apply(ranking, view, client)
            results.append(result)

            # The trace follows only the first ranking.
            if index == 0:
                notes.extend(result.notes)
            if not result.candidates:
                reason = "the policy excludes all regions, so it is ignored"
                notes.append(Note(policy.name, ranking[0].region.name, kept=True, reason=reason))

            # A policy that keeps no region is ignored, so that the answer is never empty.
            next_rankings.extend(
                up_first(kept or ranking) for kept in result.alternatives or (result.candidates,)
            )
        rankings = next_rankings[:ALTERNATIVES_MAX]

    # Unless a policy has set an address limit, an answer contains only the best region.
    if not any(result.address_limit for result in results):
        first, *rest = rankings[0]
        notes.append(
            Note(
                "answer",
                first.region.name,
                kept=True,
                reason="first: an answer contains one region",
            )
        )
        for candidate in rest:
            if candidate.state is first.state:
                reason = "an answer contains one region"
            else:
                reason = "regions that are up are preferred to unknown ones"
            notes.append(Note("answer", candidate.region.name, kept=False, reason=reason))
        rankings = [ranking[:1] for ranking in rankings]
    return rankings, results


def _select_pool(
    service: Service, candidates: Sequence[Candidate], status: Status, last_resort: Sequence[str]
) -> tuple[str, Ranking]:
    """Return the outcome, and the candidates that the policies choose from.

    The name of a region is answered with that region alone, as long as it is usable.
    """
    outcome, pool = _best_available(service, candidates, status, last_resort)
    home = tuple(candidate for candidate in pool if candidate.region.name == service.home)
    return outcome, home or pool


def _best_available(
    service: Service, candidates: Sequence[Candidate], status: Status, last_resort: Sequence[str]
) -> tuple[str, Ranking]:
    """Return the outcome, and the candidates in the best state that any of them has."""
    # If a last resort has been chosen for the service, it takes precedence over the states.
    if last_resort:
        names = set(last_resort)
        chosen = tuple(candidate for candidate in candidates if candidate.region.name in names)
        if chosen:
            return "all_down", chosen

    for outcome, states in _STATES_BY_OUTCOME:
        tier = tuple(candidate for candidate in candidates if candidate.state in states)
        if tier:
            return outcome, tier

    # All regions are down. Answer anyway, but avoid those that an operator has taken out.
    def forced(candidate: Candidate) -> State | None:
        return (status.of(service.name, candidate.region.name) or _NO_EVIDENCE).forced

    pool = (
        tuple(candidate for candidate in candidates if not forced(candidate))
        or tuple(candidate for candidate in candidates if forced(candidate) is not State.DOWN)
        or tuple(candidates)
    )
    if service.when_all_down is WhenAllDown.PRIMARY:
        pool = pool[:1]
    return "all_down", pool


def _shed_full_regions(
    service: Service,
    pool: Ranking,
    views: tuple[Hashable, ...],
    client: Client,
    status: Status,
    notes: list[Note],
) -> tuple[Ranking, Mapping[str, Candidate], bool]:
    """Remove the regions that have no room for this client, if it may go to another one.

    A full region is not a candidate, unless the service names another region for its overflow. In
    that case the policies rank the full region, and its substitute takes its position in the
    answer.

    Each region has its own hash, so the clients that leave it spread over all other regions, and
    the same clients stay when its traffic weight changes. Akamai and NS1 shed load in this way: moving all
    clients at once would overload the next region, too.

    Returns:
        The candidates, the substitutes by the name of the full region, and whether the result
        depends on the client's hash.
    """
    candidates = {candidate.region.name: candidate for candidate in pool}
    traffic_weights = {name: traffic_weight_of(service, name, status) for name in candidates}
    limited = [
        name for name, traffic_weight in traffic_weights.items() if traffic_weight.in_dns < 1.0
    ]

    # There is nothing to shed if no region is full, or if there is no other region to go to.
    if len(pool) < 2 or not limited:
        return pool, {}, False

    limits = spillover_limits(service, views, candidates)
    leaving = destinations_by_region(traffic_weights, limits, client.unit, status.spillover_key)

    # Add a note for each full region. If the client has to leave it, look for a substitute among
    # its overflow regions.
    substitutes: dict[str, Candidate] = {}
    for name in limited:
        destinations = leaving.get(name)
        if destinations is None:
            result = "this client stays"
        elif not destinations:
            result = "no other region has capacity for this client"
        else:
            result = "this client goes to another region"
            for other in service.overflow.get(name, ()):
                if other in destinations and candidates[other].state is State.UP:
                    substitutes[name] = candidates[other]
                    result = f"this client goes to {other}"
                    break
        notes.append(Note("share", name, not destinations, result))

    removed = {name for name, destinations in leaving.items() if destinations} - substitutes.keys()
    # Otherwise a rule or a tier could prefer a region of weight 0 to the destinations.
    if any(leaving[name].isdisjoint(limits.zero_weight) for name in removed & limits.assigned):
        reason = "weight 0: it gets no spillover"
        zero_weight = sorted(limits.zero_weight - removed)
        notes.extend(Note("share", name, kept=False, reason=reason) for name in zero_weight)
        removed.update(zero_weight)
    return tuple(candidates[name] for name in candidates if name not in removed), substitutes, True


def _apply_overflow(
    ranking: Ranking, substitutes: Mapping[str, Candidate], notes: list[Note]
) -> Ranking:
    """Replace each full region in `ranking` with its substitute."""
    for candidate in ranking:
        name = candidate.region.name
        if name in substitutes:
            other = substitutes[name].region.name
            notes.append(Note("overflow", name, kept=False, reason=f"{other} takes this client"))
            notes.append(Note("overflow", other, kept=True, reason=f"takes this client of {name}"))

    # A substitute may be in the ranking already. Keep only its first position.
    return tuple(
        dict.fromkeys(substitutes.get(candidate.region.name, candidate) for candidate in ranking)
    )


def _add_health_notes(
    notes: list[Note],
    candidates: Iterable[Candidate],
    pool: Ranking,
    outcome: str,
    service: Service,
    status: Status,
    *,
    family: int,
    next_best: bool,
) -> None:
    """Add a note about the health of each candidate, and whether it is in `pool`."""
    if outcome == "draining":
        if_kept = "; only draining regions are left"
    elif outcome != "all_down":
        if_kept = ""
    elif follows_leader(service.chain):
        if_kept = "; it was the last single leader"
    elif next_best:
        if_kept = "; no region is up, and this one is the next best"
    else:
        if_kept = "; all are down"

    in_pool = {candidate.region.name for candidate in pool}
    if_removed = ""
    if service.home in in_pool:
        if_removed = f"; this is the name of {service.home}"

    for candidate in candidates:
        name = candidate.region.name
        health = status.of(service.name, name) or _NO_EVIDENCE
        kept = name in in_pool
        reason = f"{health.state.value}: {health.reason}" if health.reason else health.state.value
        # The states differ only if the region is down for the client's address family.
        if candidate.state is not health.state:
            lost = 4 if status.is_family_down(candidate.region, 4) else family
            reason = f"down for IPv{lost}: none of its addresses answers"
            if candidate.region.is_redirect_only:
                reason = f"no working IPv{family} address"
        notes.append(Note("health", name, kept, reason + (if_kept if kept else if_removed)))


def _ttl_and_expiry(
    service: Service, regions: Iterable[Region], status: Status, now: float
) -> tuple[int, float]:
    """Return the TTL of the answer, and the time at which the decision expires.

    Both end at the next possible change of a region's state. As in gdnsd, the time until that
    change is clamped between a minimum and the configured TTL.
    """
    changes_in_s = []
    for region in regions:
        health = status.of(service.name, region.name) or _NO_EVIDENCE
        if health.changes_in_s is not None:
            changes_in_s.append(health.changes_in_s)

    if not changes_in_s:
        return int(service.ttl_max_s), math.inf

    # With the arguments in this order, a NaN gives the minimum.
    ttl_s = min(service.ttl_max_s, max(service.ttl_min_s, min(changes_in_s)))
    return min(math.ceil(ttl_s), int(service.ttl_max_s)), now + ttl_s


@lru_cache(maxsize=FALLBACKS_CACHED)
def addresses_of_family(addresses: tuple[str, ...], family: int | None) -> tuple[str, ...]:
    """Return the addresses of `family`. The front door gets none: it can't redirect to them."""
    return tuple(
        address
        for address in dict.fromkeys(addresses)
        if ipaddress.ip_address(address).version == family
    )
