"""Explains the answer for one client, using the same engine as DNS and the front door.

The admin API passes the node's Status and health evidence. Without a running node, `gslb explain`
passes neither.

The engine only says which regions a client gets now. To show what it would get otherwise, this module
asks again with assumed states. For example, a client in Berlin gets us-east while eu-west is down. With
all regions up, it would get eu-west, which therefore has *rank* 1. Without that, it would get us-east,
which has rank 2. The summary says why the first wasn't chosen: "This client is sent to us-east, and is
served there: eu-west is down." A region that the client may not get, as outside its fence, is
*excluded*, and has no rank.
"""

import ipaddress
import math
from collections.abc import Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from gslb.admin.explanation import (
    FRONT_DOOR,
    ExplainedAnswer,
    ExplainedRegion,
    ExplainError,
    Explanation,
    NamedLocation,
    SteeringNote,
)
from gslb.common.json_documents import json_fields
from gslb.common.text import some_names
from gslb.config.files.zone_names import zone_of
from gslb.edge.dns.answers import resolve
from gslb.edge.dns.wire import AAAA, CLASS_IN, A
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zones import Zones
from gslb.health.regions.evidence import RegionEvidence
from gslb.health.regions.region_reports import RegionReports
from gslb.model import (
    Client,
    Decision,
    Leadership,
    Location,
    Plan,
    RegionStatus,
    Service,
    State,
    Status,
    World,
    service_key,
)
from gslb.steering import engine
from gslb.steering.claims import status_for_claims
from gslb.steering.families import has_only_standby_chains
from gslb.steering.geo.locate import Locator
from gslb.steering.hashing import UNIT_BITS, client_unit
from gslb.steering.policies.nearest import Nearest
from gslb.steering.restrictions import follows_leader
from gslb.steering.spillover import spillover_limits
from gslb.steering.traffic_weight import excess, spills_over, traffic_weight_of

EXACT_RANKS = 24  # see `_allowed_order`
# The answers to explain, with their address families.
KINDS: tuple[tuple[str, int | None], ...] = (("A", 4), ("AAAA", 6), (FRONT_DOOR, None))
# The stages of the trace that exclude a region whatever its health: step 1 of the model in
# docs/reference/health.md.
EXCLUDING_STAGES = frozenset({"address", "fence", "leader", "failback", "claim"})
# These stages say what an answer has, and not why its region is preferred to another.
_NO_REASONS = frozenset({"address", "health", "share", "limit", "answer"})
PRIVATE_SUBNET_NOTE = (
    "This applies to queries and requests that come from this private address. If a public resolver "
    "passes it on as the client subnet, DNS steers by the resolver's address: use that as the client."
)


class CompiledZones:
    """Caches the zones of the last Plan. They are compiled on demand: large ones take 50 ms."""

    def __init__(self) -> None:
        self._compiled: tuple[Plan, Zones] | None = None

    def of(self, plan: Plan) -> Zones:
        if self._compiled is None or self._compiled[0] is not plan:
            self._compiled = plan, Zones(plan.zones.values(), plan.services.values())
        return self._compiled[1]


@dataclass(frozen=True, slots=True)
class ExplainInput:
    """The inputs of an explanation.

    Attributes:
        evidence: By region, the evidence for its state.
        offline: Whether there is only a configuration, and no running node.
        pool_reports: What the regions report about their pools.
        forwarding_regions: Returns the regions that forward requests of a service as spillover.
        doubts: See `Facts.doubts`.
        domain_of: The service that serves the queried name as a customer's domain, if any.
    """

    world: World
    locator: Locator
    evidence: Mapping[str, RegionEvidence] = field(default_factory=dict)
    offline: bool = False
    zones: CompiledZones = field(default_factory=CompiledZones)
    pool_reports: RegionReports = field(default_factory=dict)
    forwarding_regions: Callable[[str], Collection[str]] = lambda _: ()
    doubts: Mapping[str, str] = field(default_factory=dict)
    domain_of: str | None = None


def parse_client(text: str) -> tuple[ipaddress.IPv4Network | ipaddress.IPv6Network, int]:
    """Return a client's prefix, and its address as an integer.

    Raises:
        ExplainError: If the text is not an IP address or prefix.
    """
    try:
        network = ipaddress.ip_network(text, strict=False)
    except ValueError:
        raise ExplainError(
            f"{text!r} is not an IP address or prefix: write 81.2.69.142 or 203.0.113.0/24"
        ) from None
    return network, int(network.network_address)


def explain(inputs: ExplainInput, name: str, client_text: str, now: float) -> Explanation:
    """Return a client's location, the reasons for and against each region, and the answers.

    Args:
        inputs: The Plan, the Status and the locator to use.
        name: The queried host name.
        client_text: The client's address or prefix.
        now: The current Unix time.

    Raises:
        ExplainError: If the service is unknown or the client is invalid.
    """
    plan = inputs.world.plan
    status = inputs.world.status
    query_name = name.rstrip(".").lower()
    service, is_followed = find_service(name, inputs)
    prefix, address = parse_client(client_text)
    family = prefix.version
    length = prefix.prefixlen
    network, _ = inputs.locator.locate(address, family)
    location = network.location
    _, views, scope = inputs.locator.find(service.name, address, family, length)
    client = Client(client_unit(address, family), location, family=family)

    answers: dict[str, ExplainedAnswer] = {}
    decisions: dict[int | None, Decision] = {}
    # The front door knows only the names of services and their `aliases`.
    has_front_door = plan.listeners and not is_followed
    for kind, answer_family in KINDS if has_front_door else KINDS[:-1]:
        decision = engine.decide(service, views, client, answer_family, status, now)
        decisions[answer_family] = decision
        scope_used = max(scope, UNIT_BITS[family]) if decision.hashed else scope
        answers[kind] = _answer(
            service, decision, answer_family, scope_used, plan.below(query_name)
        )
    if FRONT_DOOR in answers and plan.balancer is None:
        mode = "proxy" if inputs.domain_of else plan.forwarding.mode_of(service.name)
        answers[FRONT_DOOR] = replace(answers[FRONT_DOOR], mode=mode)

    named_location = None
    if location:
        named_location = NamedLocation(
            **json_fields(location), name=inputs.locator.location_name(address, family)
        )
    # The table explains the first answer that has an address.
    shown = next((key for key, one in decisions.items() if not one.is_nodata), 4)
    steering = _Steering(service, views, client, shown, status_for_claims(service, status))
    regions = _regions(steering, decisions[shown], inputs.evidence)
    by_leader = {}
    if inputs.offline and follows_leader(service.chain):
        by_leader = _by_leader(service, views, client)
    # With the scope 0 and without a hash, all resolvers get this same answer.
    is_ignored = inputs.locator.ignored_scope(service.name, address, family) and any(
        answer.scope for answer in answers.values()
    )
    return Explanation(
        offline=inputs.offline,
        name=service.name,
        via=query_name if is_followed else None,
        client=str(prefix) if length != prefix.max_prefixlen else str(prefix.network_address),
        location=named_location,
        networks=network.cidrs,
        asn=network.asn or None,
        asn_organization=inputs.locator.holder(address, family),
        stale=status.stale,
        regions=regions,
        summary=_summary(steering, decisions[shown], regions, inputs),
        reason=_reason(decisions[shown], regions),
        answers=answers,
        family_notes=_zone_notes(service, plan) or _family_notes(service, status, decisions),
        addresses_by_leader=by_leader,
        claim_note=_claim_note(query_name, service, inputs) or "",
        subnet_note=PRIVATE_SUBNET_NOTE if is_ignored else "",
    )


def _claim_note(name: str, service: Service, inputs: ExplainInput) -> str | None:
    """Say whose claims apply. A name without any is answered too, which hides a mistake."""
    if not service.takes_claims:
        return None
    if inputs.offline:
        return "Claims are not considered: only a running node knows them."
    if service.claims:
        regions = ", ".join(claim.region for claim in service.claims)
        return f"{name} follows the claims of {regions}."
    return (
        f"No region claims {name}, so all regions count, even those without its pods. "
        "`gslb zone claims` lists refused claims."
    )


def find_service(name: str, inputs: ExplainInput) -> tuple[Service, bool]:
    """Return a name's service with its claims, and whether only CNAME or ALIAS records lead to it.

    Raises:
        ExplainError: If the name leads to no service.
    """
    name = name.rstrip(".").lower()
    world, zones = inputs.world, inputs.zones
    plan = world.plan
    service = plan.services.get(inputs.domain_of or plan.service_of(name))
    if service is not None and (
        not service.is_wildcard or _is_covered(name, service, zones.of(plan))
    ):
        return service.with_claims(world.status.claims_for(name, service.name)), False
    zones.of(plan).set_claims(world.status.claims)
    if (followed := _follow_records(name, zones.of(plan))) is not None:
        return followed, True
    if service is not None:
        raise ExplainError(
            f"{name} is not covered by {service.name}: it has records, or names below it do"
        )
    service_names = ", ".join(sorted(plan.services)) or "none"
    raise ExplainError(f"{name!r} is not a service; known: {service_names}")


def _follow_records(name: str, zones: Zones) -> Service | None:
    """Return the service to which our zones resolve a name, if any."""
    try:
        wire = wire_name(name)
    except ValueError:
        return None
    for record_type in (A, AAAA):
        steered = resolve(zones, wire, record_type, CLASS_IN).steered
        if steered is not None:
            return steered[0]
    return None


def _by_leader(
    service: Service, views: tuple[Hashable, ...], client: Client
) -> dict[str, list[str]]:
    """For each region, return the addresses that the client may get if that region is the leader.

    The configuration alone doesn't determine the leader.
    """
    by_leader: dict[str, list[str]] = {}
    for region in service.regions:
        status = Status(leaders={service.name: Leadership(region.name)})
        addresses: list[str] = []
        for family in (4, 6):
            decision = engine.decide(service, views, client, family, status, 0.0)
            # With `limit`, one answer may have only some of them.
            addresses += engine.shared_addresses(decision.regions, family, engine.ADDRESSES_MAX)
        by_leader[region.name] = list(addresses or region.names)
    return by_leader


def _is_covered(name: str, wildcard: Service, zones: Zones) -> bool:
    """Return whether a wildcard matches a name. Names that exist in the zone don't (RFC 4592)."""
    if not name.endswith(wildcard.name[1:]):
        return True  # it is an alias
    try:
        wire = wire_name(name)
    except ValueError:
        return False
    zone = zones.find(wire)
    node = zone.node(wire) if zone is not None and zone.cut(wire) is None else None
    return zone is None or (node is not None and node.service is wildcard)


def _zone_notes(service: Service, plan: Plan) -> list[str]:
    """Return a note if the edges don't answer DNS queries for a service."""
    if zone_of(service.name, plan.zones) is not None:
        return []
    return ["its name is in none of the zones, so only the front door steers its clients"]


def _family_notes(
    service: Service, status: Status, decisions: Mapping[int | None, Decision]
) -> list[str]:
    """Return notes on where IPv4 and IPv6 may lead to different regions, or why they can't."""
    if service.is_ipv4:
        return ["no client gets IPv6 addresses (`families: ipv4`)"]
    if service.ipv4_only:
        note = (
            f"no client gets IPv6 addresses, since {', '.join(service.ipv4_only)} has none "
            "(`families: together`)"
        )
        return [note]
    notes = []
    in_dns = [region for region in service.regions if not region.is_redirect_only]
    for family in (6, 4):
        regions = service.without(family)
        if decisions[family].outcome == "withheld":
            notes.append(
                f"no client gets IPv{family} addresses now, since a region that serves has none "
                "that works"
            )
        elif regions and not has_only_standby_chains(service):
            notes.append(
                f"{some_names(regions)}: no IPv{family} address, so clients get those of another "
                "region, and may go there"
            )
        if lost := [one.name for one in in_dns if status.is_family_down(one, family)]:
            notes.append(f"{', '.join(lost)}: down for IPv{family}, see `gslb status`")
    return notes


def _answer(
    service: Service, decision: Decision, family: int | None, scope: int, below: str
) -> ExplainedAnswer:
    """Describe one answer.

    Args:
        service: The queried service.
        decision: The decision of the engine.
        family: 4 or 6, or None for the front door.
        scope: The ECS scope of a positive answer. A negative one has scope 0 (RFC 7871 §7.4).
        below: The part of the queried name that a wildcard matches. See `Plan.below`.
    """
    rankings = decision.alternatives or (decision.regions,)
    if family is None:
        rotation = [
            [service.url_of(region).replace("*", below, 1) for region in ranking[:1]]
            for ranking in rankings
        ]
    else:
        turns = (turn for ranking in rankings for turn in engine.rotations(ranking, family))
        shared = (engine.shared_addresses(turn, family, decision.address_limit) for turn in turns)
        rotation = [list(decision.addresses or addresses) for addresses in shared]
    first = rotation[0]
    return ExplainedAnswer(
        outcome=decision.outcome,
        regions=[region.name for region in decision.regions],
        addresses=first if family else [],
        url=first[0] if first and not family else None,
        ttl_s=decision.ttl_s,
        scope=scope if first and family else 0,
        hashed=decision.hashed,
        alternatives=len(rotation) if len(rotation) > 1 else 0,
        rotation=rotation,
        valid_until=decision.valid_until if math.isfinite(decision.valid_until) else None,
    )


def _nearest_policy(service: Service, location: Location | None) -> Nearest:
    """Return the `nearest` that ranks this client's regions, or else one with the defaults."""
    for policy in reversed(engine.chain_at(service, location)):
        if isinstance(policy, Nearest):
            return policy
    return Nearest()


class _Steering(NamedTuple):
    """The arguments of `engine.decide` for the answer that the table explains."""

    service: Service
    views: tuple[Hashable, ...]
    client: Client
    family: int | None
    status: Status


def _regions(
    steering: _Steering, decision: Decision, evidence: Mapping[str, RegionEvidence]
) -> list[ExplainedRegion]:
    """Describe each region of the service by the steps of the model in docs/reference/health.md."""
    service, _, client, _, status = steering
    selected = {region.name for region in decision.regions}
    excluded_by = {
        note.region: note.stage
        for note in decision.trace
        if not note.kept and note.stage in EXCLUDING_STAGES
    }
    order = _allowed_order(steering, excluded_by.keys())
    ranks = {name: rank for rank, name in enumerate(order, 1)}
    notes: dict[str, list[SteeringNote]] = {}
    for note in decision.trace:
        notes.setdefault(note.region, []).append(SteeringNote(note.stage, note.kept, note.reason))
    unknown = RegionStatus(State.UNKNOWN, "no evidence yet")
    nearest = _nearest_policy(service, client.location)
    rows = []
    for region in service.regions:
        name = region.name
        health = status.of(service.name, name) or unknown
        region_status = status.regions.get(name, health)
        if service.name in status.leaders:  # only the leader check counts
            health = status.leaders[service.name].checks.get(name, health)
        traffic_weight = traffic_weight_of(service, name, status)
        distance_km = nearest.measure_km(client.location, region) if client.location else None
        rows.append(
            ExplainedRegion(
                name=name,
                distance_km=None if distance_km is None else round(distance_km),
                rank=ranks.get(name),
                excluded_by=excluded_by.get(name, ""),
                state=health.state,
                votes_up=health.votes[0],
                votes=health.votes[1],
                traffic_weight=traffic_weight,
                total_weight=round(traffic_weight.total, 4),
                reason=health.reason,
                forced=bool(health.forced),
                region_state=region_status.state,
                evidence=evidence.get(name, {}),
                selected=name in selected,
                notes=notes.get(name, []),
            )
        )
    return sorted(rows, key=lambda row: row.rank or math.inf)


def _allowed_order(steering: _Steering, excluded: Collection[str]) -> list[str]:
    """Return the regions in the order in which the client would get them if all were healthy.

    A policy may keep only some regions, so this marks the chosen ones as down, and asks again.
    Doing that for each of 500 regions would take seconds. So after EXACT_RANKS, the regions that
    an answer has no room for follow in their present order, which ignores later ties.
    """
    service, views, client, family, status = steering
    service = replace(service, claims=())  # their readiness is a matter of health
    states = dict.fromkeys(excluded, RegionStatus(State.DOWN))
    remaining = {region.name: None for region in service.regions if region.name not in excluded}
    for name in remaining:
        health = status.of(service.name, name)
        is_draining = health is not None and health.state is State.DRAINING
        states[name] = RegionStatus(State.DRAINING if is_draining else State.UP)

    order: list[str] = []
    while remaining:
        assumed = Status(regions=states, addresses=status.addresses)
        decision = engine.decide(service, views, client, family, assumed, 0.0)
        names = [region.name for region in decision.regions]
        if len(order) >= EXACT_RANKS:
            names += [note.region for note in decision.trace if note.stage in {"limit", "answer"}]
        for name in [name for name in dict.fromkeys(names) if name in remaining] or list(remaining):
            order.append(name)
            states[name] = RegionStatus(State.DOWN)
            del remaining[name]
    return order


def _summary(
    steering: _Steering,
    decision: Decision,
    regions: Sequence[ExplainedRegion],
    inputs: ExplainInput,
) -> str:
    """Say where the client is sent, who serves it, and why it doesn't get its first region."""
    selected = [region for region in regions if region.selected]
    if decision.addresses:
        return "This client is sent to the fallback: all regions are down."
    if not selected:
        return "This client gets no region."
    text = f"This client is sent to {' or '.join(region.name for region in selected)}"
    if selected[0].state is State.DOWN:
        return f"{text} as a last resort (fail open): no region that it may use is up."
    name = selected[0].name
    doubt = inputs.doubts.get(service_key(steering.service.name, name))
    if doubt and not selected[0].forced:
        return (
            f"{text}, because its loss isn't proven: {doubt}. "
            f"If the region is lost, run `gslb drain {name}` on this edge's host."
        )
    has_all_clients = selected[0].traffic_weight.passive_health.value >= 1.0
    if (other := _forwarded_to(steering, selected[0], regions, inputs.pool_reports)) is not None:
        text += f", which forwards its requests to {other}"
    elif has_all_clients and selected[0].name in inputs.forwarding_regions(steering.service.name):
        # As in a small outage (health/passive/outage.py), whose networks only the region knows.
        text += ", which forwards its requests if they fail there"
    else:
        text += ", and is served there"
    if held := [region.name for region in regions if region.excluded_by == "failback"]:
        return f"{text}. Held for manual failback: {', '.join(held)}."
    first = regions[0]
    return f"{text}." if first.selected else f"{text}: {first.name} {_why_not(first)}."


def _reason(decision: Decision, regions: Sequence[ExplainedRegion]) -> str:
    """Say what the policies have seen in the first region of the answer, such as its distance."""
    if not decision.regions:
        return ""
    chosen = next(region for region in regions if region.name == decision.regions[0].name)
    reasons = [note.reason for note in chosen.notes if note.kept and note.stage not in _NO_REASONS]
    text = "; ".join(dict.fromkeys(reasons)) or "first in order"
    if chosen.state is State.DOWN:
        return f"no permitted region is up, so it is the last resort: {text}"
    if not regions[0].selected:  # the policies have ranked only the regions that were left
        return f"{regions[0].name} {_why_not(regions[0])}; of the others: {text}"
    return text


def _why_not(region: ExplainedRegion) -> str:
    if region.state is not State.UP:
        is_planned = region.forced and region.state is State.DOWN
        return "is taken out by an override" if is_planned else f"is {region.state.value}"
    note = next((note for note in region.notes if not note.kept), None)
    if note is None or note.stage in {"share", "overflow"}:
        return "has a reduced traffic weight"
    return f"is passed over ({note.reason})"


def _forwarded_to(
    steering: _Steering,
    region: ExplainedRegion,
    regions: Sequence[ExplainedRegion],
    reports: RegionReports,
) -> str | None:
    """Return the region to which `region` forwards the client as spillover, if any."""
    unit = steering.client.unit
    key = steering.status.spillover_key

    def is_forwarded(row: ExplainedRegion) -> bool:
        return spills_over(row.traffic_weight.passive_health.value, row.name, unit, key)

    def is_full(row: ExplainedRegion) -> bool:
        # `Status.full_regions` is empty at an edge. Without a path, any pool may be the client's.
        pools = reports.get(row.name, {}).get(steering.service.name, ())
        return any(pool.is_full for pool in pools)

    if not is_forwarded(region):
        return None
    up = [row for row in regions if row.rank and row.state is State.UP]
    with_room = [
        row.name
        for row in up
        if not is_forwarded(row)
        and not is_full(row)
        and excess(row.traffic_weight, row.name, unit, key) is None
    ]
    limits = spillover_limits(steering.service, steering.views, [row.name for row in up])
    allowed = limits.destinations(with_room, is_outage=region.traffic_weight.is_outage)
    overflow = steering.service.overflow.get(region.name, ())
    return next((name for name in (*overflow, *with_room) if name in allowed), None)
