"""Compares two Plans: which clients move to another region, and which names lose answers."""

from collections.abc import Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import partial

from gslb.common.remarks import Remark, about
from gslb.control.plans.comparison.answers import (
    Names,
    Recent,
    Regions,
    SampleAnswers,
    address_types,
    answers,
    sample_size,
)
from gslb.edge.dns.hidden_names import hidden_names, names_beside
from gslb.edge.dns.records import type_name
from gslb.edge.dns.wire import AAAA, CNAME, A, decode_name, suffixes
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import OverrideTarget, Plan, service_of
from gslb.model.findings import ConfigFinding
from gslb.steering.geo.locate import Locator

# The description of a move names at most this many countries.
COUNTRIES_SHOWN = 5
# The description of a service names at most this many moves.
MOVES_SHOWN = 3
# The kinds of addresses that a region can have. See `_address_kind`.
URL = -1
HOST_NAME = 0
IPV4 = 4
IPV6 = 6
NO_REGION = "nowhere"
REGION_REMOVED = "this region is removed"
NEW_NAMESERVERS = "its name servers change"
NO_ALIAS = (
    "no service has it in its `aliases` any more, so regions can't match its requests to a service"
)
_ROUNDING_TOLERANCE = 1e-6
_WILDCARD_LABEL = b"\1*"  # the label `*` in wire format


@dataclass(frozen=True, slots=True)
class Move:
    """The clients that move from the region `old` to the region `new`.

    Attributes:
        share: Their share of all clients.
        countries: That share split by country, largest first.
        is_estimate: Whether the clients are those of the even sample, and not real ones.
    """

    old: str
    new: str
    share: float
    countries: Mapping[str, float]
    is_estimate: bool

    def __str__(self) -> str:
        """Return a text such as `eu-west → us-east 12.0% (DE 7.0%, FR 5.0%)`."""
        return f"{self.old} → {self.new} {self.share_text} ({self.top_countries})"

    @property
    def share_text(self) -> str:
        return f"{'an estimated ' if self.is_estimate else ''}{self.share:.1%}"

    @property
    def top_countries(self) -> str:
        """The largest countries, such as `DE 7.0%, FR 5.0%`."""
        parts = [f"{country or 'unknown'} {share:.1%}" for country, share in self.countries.items()]
        if len(parts) > COUNTRIES_SHOWN:
            parts = [*parts[:COUNTRIES_SHOWN], "…"]
        return ", ".join(parts)


@dataclass(frozen=True, slots=True)
class NewAddresses:
    """The addresses that a region or the name servers of a zone lose, and those that they gain.

    Attributes:
        replaced: Whether all clients of one address family get new addresses. A mistake in these
            would make the region or the zone unreachable.
    """

    lost: tuple[str, ...]
    new: tuple[str, ...]
    replaced: bool

    def __str__(self) -> str:
        """Return a text such as `its clients would get 192.0.2.11 instead of 192.0.2.10`."""
        if not self.new:
            return f"its clients would no longer get {', '.join(self.lost)}"
        instead = f" instead of {', '.join(self.lost)}" if self.lost else ", too"
        return f"its clients would get {', '.join(self.new)}{instead}"


@dataclass(frozen=True, slots=True)
class Comparison:
    """The differences between two Plans.

    Attributes:
        moves: By service, the clients that move, largest move first.
        lost: By name, the record types that are no longer answered.
        regions: The removed regions.
        recent: By service, the number of recent subnets that were compared. Other services were
            compared with the even sample.
        aliases: The public names that no longer belong to any service.
        addresses: The regions whose addresses change.
        nameservers: The zones whose name servers change.
        added: By kind ("region", "zone" or "service"), the names that are new.
        removed: The same for the zones and services that are gone. What clients lose is in `lost`.
        hidden: By name, the record that now keeps a wildcard service from answering for it.
    """

    moves: Mapping[str, tuple[Move, ...]]
    lost: Mapping[str, tuple[str, ...]]
    regions: tuple[str, ...]
    recent: Mapping[str, int] = field(default_factory=dict)
    aliases: tuple[str, ...] = ()
    addresses: Mapping[str, NewAddresses] = field(default_factory=dict)
    nameservers: Mapping[str, NewAddresses] = field(default_factory=dict)
    added: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    removed: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    hidden: Mapping[str, str] = field(default_factory=dict)

    def effects(self) -> Iterator[Remark]:
        """Yield a short description of each change."""
        yield from about(self.regions, REGION_REMOVED)
        for region, change in self.addresses.items():
            yield Remark(region, str(change))
        for zone, change in self.nameservers.items():
            yield Remark(zone, f"{NEW_NAMESERVERS}: {change}")
        yield from self._unanswered()
        yield from about(self.aliases, NO_ALIAS)
        for service, moves in self.moves.items():
            yield Remark(service, "; ".join(map(str, moves)))
        # These come last, because a preview shows only the first lines.
        for kind, names in self.removed.items():
            yield from about(names, f"this {kind} is removed")
        for kind, names in self.added.items():
            yield from about(names, f"this {kind} is new")

    def _unanswered(self) -> Iterator[Remark]:
        for name, types in self.lost.items():
            yield Remark(name, f"no longer answered for {', '.join(types)}")
        for name, cause in self.hidden.items():
            yield Remark(name, f"loses its addresses: {cause} hides the wildcard")

    def large_changes(self, moves_max: float) -> Iterator[ConfigFinding]:
        """Yield the changes that an operator must accept.

        Args:
            moves_max: The share of a service's clients that may move without confirmation.
        """
        for region in self.regions:
            yield _finding("region-removed", region, REGION_REMOVED)
        for region, change in self.addresses.items():
            if change.replaced:
                yield _finding("new-addresses", region, str(change))
        for zone, change in self.nameservers.items():
            if change.replaced:
                yield _finding("new-nameservers", zone, f"{NEW_NAMESERVERS}: {change}")
        for remark in self._unanswered():
            yield _finding("no-answer", remark.subject, remark.text)
        for name in self.aliases:
            yield _finding("alias-removed", name, NO_ALIAS)

        for service, moves in self.moves.items():
            # Clients that would get no region at all need confirmation, however few they are.
            share = sum(move.share for move in moves)
            loses_clients = any(move.new == NO_REGION for move in moves)
            if share > moves_max + _ROUNDING_TOLERANCE or loses_clients:
                largest = "; ".join(map(str, moves[:MOVES_SHOWN]))
                count = self.recent.get(service)
                clients = f"an estimated {share:.0%} of its clients"
                if count:
                    clients = f"{share:.0%} of the {count} networks that queried it recently"
                text = f"{clients} move (at most {moves_max:.0%} may): {largest}"
                yield _finding("no-region" if loses_clients else "clients-move", service, text)


def _finding(kind: str, subject: str, text: str) -> ConfigFinding:
    return ConfigFinding.of(kind, subject, text=f"{subject}: {text}")


def compare_plans(
    old: Plan, old_locator: Locator, new: Plan, new_locator: Locator, recent: Recent | None = None
) -> Comparison:
    """Compare two Plans. Services that are equal in both are skipped."""
    recent = recent or {}

    # Another GeoIP database can move the clients of any service, even of an unchanged one.
    is_same_geo = old.geo_stamp == new.geo_stamp
    changed = [
        name
        for name, service in new.services.items()
        if name in old.services and not (is_same_geo and service == old.services[name])
    ]
    size = sample_size([plan.services[name] for name in changed for plan in (old, new)])

    names_differ = _names_key(old) != _names_key(new)

    # Only a zone whose records have changed can lose names, so skip the others. But whether a
    # new service hides a name from a wildcard depends on the records that are already there.
    unchanged = set()
    may_hide = new.services.keys() - old.services.keys() and any(
        name[0] == "*" for name in old.services
    )
    if old.zones.keys() == new.zones.keys() and not may_hide:
        unchanged = {
            name for name, zone in new.zones.items() if zone.image == old.zones[name].image
        }

    answers_of = partial(
        answers,
        size=size,
        services=changed,
        recent=recent,
        names=names_differ,
        skipped_zones=unchanged,
    )
    return compare(answers_of(old, old_locator), answers_of(new, new_locator))


def _names_key(plan: Plan) -> object:
    """Return a key that is equal for Plans that answer the same names."""
    families = {name: address_types(service) for name, service in plan.services.items()}
    return families, {name: zone.image.digest for name, zone in plan.zones.items()}


def compare(old: SampleAnswers, new: SampleAnswers) -> Comparison:
    """Compare the answers that two Plans give to the same clients."""
    removed = _only_in(old, new)
    removed_regions = removed.pop("region", ())
    removed_aliases = sorted(
        name
        for name, service in old.hosts.items()
        if name != service and not service_of(name, new.hosts)
    )

    return Comparison(
        moves={service: moves for service, moves in _service_moves(old, new).items() if moves},
        lost=dict(_lost_names(old.names, new.names)),
        regions=removed_regions,
        recent={service: len(networks) for service, networks in old.recent.items()},
        aliases=tuple(removed_aliases),
        addresses=dict(_new_addresses(_all_addresses(old, new), _all_addresses(new, old))),
        nameservers=dict(_new_addresses(old.nameservers, new.nameservers)),
        added=_only_in(new, old),
        removed=removed,
        hidden=_newly_hidden(old, new),
    )


def _newly_hidden(old: SampleAnswers, new: SampleAnswers) -> dict[str, str]:
    """Return the names that a wildcard service stops answering for, each with the cause."""
    origins = set(map(wire_name, new.nameservers))
    services = set(old.hosts.values()) & set(new.hosts.values())
    wildcards = [wire_name(name) for name in services if name[0] == "*"]
    wildcards = [name for name in wildcards if not origins.isdisjoint(suffixes(name))]
    existed = names_beside(wildcards, old.names)
    beside = names_beside(wildcards, new.names)
    created = {name: owner for name, owner in beside.items() if name not in existed}
    return {one.name: one.cause for one in sorted(hidden_names(created, new.names))}


def _only_in(sample: SampleAnswers, other: SampleAnswers) -> dict[str, tuple[str, ...]]:
    """Return the regions, zones and services that `other` lacks, by kind."""
    by_kind = {
        "region": sample.regions - other.regions,
        "zone": sample.nameservers.keys() - other.nameservers.keys(),
        "service": set(sample.hosts.values()) - set(other.hosts.values()),
    }
    return {kind: tuple(sorted(names)) for kind, names in by_kind.items() if names}


def _service_moves(old: SampleAnswers, new: SampleAnswers) -> dict[str, tuple[Move, ...]]:
    """Return the moves of each service that both Plans have."""
    countries = [
        before or after for before, after in zip(old.countries, new.countries, strict=True)
    ]

    # Of the even sample, only the clients with a country count, unless there are none.
    counted = [index for index, country in enumerate(countries) if country] or range(len(countries))

    moves: dict[str, tuple[Move, ...]] = {}
    cache: dict[tuple[int, int], tuple[Move, ...]] = {}
    for service in sorted(old.services.keys() & new.services.keys()):
        before = old.services[service]
        after = new.services[service]

        # Recent clients are real ones, so they all count, even those without a location.
        if service in old.recent:
            pairs = zip(old.recent[service].values(), new.recent[service].values(), strict=True)
            recent_countries = (old_country or new_country for old_country, new_country in pairs)
            moves[service] = _summarize_moves(
                list(zip(recent_countries, before, after, strict=True)), is_estimate=False
            )
            continue

        # Services that are steered alike share one tuple, so their moves are computed only once.
        key = (id(before), id(after))
        if key not in cache:
            clients = [(countries[index], before[index], after[index]) for index in counted]
            cache[key] = _summarize_moves(clients, is_estimate=True)
        moves[service] = cache[key]
    return moves


def _all_addresses(sample: SampleAnswers, other: SampleAnswers) -> Mapping[str, tuple[str, ...]]:
    """Return the addresses in `sample`, extended to each `service@region` that only `other` has.

    In `sample`, such a service uses the addresses of the region.
    """
    addresses = {**sample.addresses}
    for name in other.addresses.keys() - sample.addresses.keys():
        target = OverrideTarget.parse(name)
        if target.service in sample.hosts and target.region in sample.addresses:
            addresses[name] = tuple(
                address
                for address in sample.addresses[target.region]
                if _address_kind(address) != URL
            )
    return addresses


def _new_addresses(
    old: Mapping[str, tuple[str, ...]], new: Mapping[str, tuple[str, ...]]
) -> Iterator[tuple[str, NewAddresses]]:
    """Yield the name and the change of each entry whose addresses differ."""
    for name in sorted(old.keys() & new.keys()):
        lost = tuple(address for address in old[name] if address not in new[name])
        gained = tuple(address for address in new[name] if address not in old[name])
        if not lost and not gained:
            continue

        # The addresses count as replaced if none of the old ones of some kind remains. A change
        # of a URL never counts.
        kept_kinds = {_address_kind(address) for address in old[name] if address in new[name]}
        kept_kinds.add(URL)
        loses_kind = any(_address_kind(address) not in kept_kinds for address in lost)
        yield name, NewAddresses(lost, gained, replaced=bool(gained) and loses_kind)


def _address_kind(address: str) -> int:
    """Return whether an address is a URL, a HOST_NAME, or an IPV4 or IPV6 address."""
    if "//" in address:
        return URL
    if ":" in address:
        return IPV6
    return IPV4 if address.rpartition(".")[2].isdigit() else HOST_NAME


def _summarize_moves(
    clients: list[tuple[str, Regions, Regions]], *, is_estimate: bool
) -> tuple[Move, ...]:
    """Return the moves of clients, each given as its country and its regions before and after."""
    # Count the clients that move between each pair of regions, by country.
    moved: dict[tuple[str, str], dict[str, float]] = {}
    for country, before, after in clients:
        if before != after:
            for pair, part in moved_parts(before or (NO_REGION,), after or (NO_REGION,)).items():
                by_country = moved.setdefault(pair, {})
                by_country[country] = by_country.get(country, 0.0) + part

    # Convert the counts to shares of all clients.
    moves = []
    for (old, new), by_country in moved.items():
        largest_first = sorted(by_country.items(), key=lambda item: -item[1])
        countries = {country: part / len(clients) for country, part in largest_first}
        moves.append(
            Move(old, new, sum(by_country.values()) / len(clients), countries, is_estimate)
        )
    return tuple(sorted(moves, key=lambda move: -move.share))


def moved_parts[T](before: Sequence[T], after: Sequence[T]) -> dict[tuple[T, T], float]:
    """Return the shares of one client's requests that move, by old and new region.

    The client gets each of its regions in turn.
    """
    changes = {
        name: after.count(name) / len(after) - before.count(name) / len(before)
        for name in (*before, *after)
    }

    # Divide the loss of each region among the regions that gain, in proportion to their gains.
    gains = {name: change for name, change in changes.items() if change > 0}
    total = sum(gains.values())
    losses = {name: -change for name, change in changes.items() if change < 0}
    return {
        (old, new): loss * gain / total
        for old, loss in losses.items()
        for new, gain in gains.items()
    }


def _lost_names(old: Names, new: Names) -> Iterator[tuple[str, tuple[str, ...]]]:
    """Yield the names and record types that `old` answers and `new` doesn't."""
    # A name that only has others below it exists too, and hides a wildcard (RFC 4592 §2.2.2).
    parents = {name[name[0] + 1 :] for name in new}
    empty: Names = {ancestor: frozenset() for parent in parents for ancestor in suffixes(parent)}
    new = {**empty, **new}

    for name, types in old.items():
        if types == new.get(name):
            continue

        answered = _answered_types(name, new)

        # A CNAME answers queries of every type, so nothing is lost.
        if CNAME in answered:
            continue

        # Replacing a CNAME with address records doesn't count as a loss.
        if answered & {A, AAAA}:
            answered = answered | {CNAME}

        lost = sorted(types - answered)
        if lost:
            yield decode_name(name).rstrip("."), tuple(map(type_name, lost))


def _answered_types(name: bytes, names: Names) -> AbstractSet[int]:
    """Return the record types of a name, or else those of the wildcard at its closest encloser."""
    if name in names:
        return names[name]

    # The search ends at the first ancestor that exists: wildcards above it don't apply.
    for ancestor in list(suffixes(name))[1:]:
        if _WILDCARD_LABEL + ancestor in names:
            return names[_WILDCARD_LABEL + ancestor]
        if ancestor in names:
            break
    return frozenset()
