"""Adds claimed names to the zones in which they must be real names.

An edge steers a name below a wildcard by `Status.claims` alone. Secondaries can't, and validating
resolvers would answer it from the cached wildcard as long as an NSEC record denies it (RFC 8198).
"""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from gslb.common.fair_share import max_min_shares
from gslb.edge.dns.wire import suffixes
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import count_labels
from gslb.edge.dns.zones import NO_UPDATES
from gslb.model import Zone, ZoneUpdates
from gslb.model.steering import Claims, NamespacesByName

# Each change costs a transfer, so secondaries get the changes of claims at this interval.
BATCH_S = 10
# Each dynamic update waits while the signer goes through all claimed names. These limits are for one
# zone, and include the names between a claimed name and its wildcard.
NAMES_MAX = 20_000
NAMESPACE_NAMES_MAX = 10_000
SIGNATURES_MAX = 300_000  # they take the signer 1 s for each change, and 300 MB
# The signer gets this many new names at a time, so that updates and the names of other namespaces
# don't wait for thousands.
NEW_NAMES_MAX = 500
NEW_NAMES_PER_BATCH = 1000  # the same for a zone with secondaries
_STATIC = ("static_claims",)  # in place of a namespace

# Names in wire form, by namespace. A name is listed under each namespace that claims it.
_Names = dict[str, list[bytes]]


class SignedClaims(NamedTuple):
    """The claimed names of a zone that the signer has finished, and the cost of a name."""

    names: frozenset[bytes] = frozenset()
    signatures_per_name: int = 1


_UNSIGNED = SignedClaims()


class ZoneClaims:
    """Follows the claims for the zones that are signed or have secondaries.

    Attributes:
        for_secondaries: The claims of the last batch. Secondaries can't apply shares.
        full_namespaces: Those that a limit has cut, by zone.
    """

    def __init__(self) -> None:
        self.for_secondaries: Mapping[str, Claims] = {}
        self.full_namespaces: dict[str, list[str]] = {}
        self._claims: Mapping[str, Claims] = {}
        self._namespaces: NamespacesByName = {}
        self._signed: Mapping[str, SignedClaims] = {}
        self._wire_names: dict[str, bytes] = {}  # kept, because encoding all names is slow
        self._wanted: dict[str, _Names] = {}  # by zone
        self._by_zone: dict[str, frozenset[bytes]] = {}
        self._takes_all = True
        self.configure({})

    def configure(self, zones: Mapping[str, Zone]) -> None:
        """Apply the zones of a new Plan."""
        self._zones = zones
        self._has_secondaries = any(zone.secondaries for zone in zones.values())
        self._is_signed = any(zone.dnssec for zone in zones.values())
        self._batch = -1
        self._choose_names()
        self._advance(is_new_batch=True)

    def observe(
        self,
        claims: Mapping[str, Claims],
        namespaces: NamespacesByName,
        signed: Mapping[str, SignedClaims],
        unix_s: float,
    ) -> bool:
        """Take note of the current claims, and return whether a zone may have changed.

        Args:
            claims: As in `Status.claims`.
            namespaces: Those that have made the claims.
            signed: For each signed zone.
            unix_s: The time of day.
        """
        has_changed = False
        self._namespaces = namespaces
        if self._is_signed and claims is not self._claims:
            has_changed = claims.keys() != self._claims.keys()
            self._claims = claims

        # By the time of day, all edges make the same batches, and so share their serials.
        batch = int(unix_s // BATCH_S)
        is_new_batch = self._has_secondaries and batch != self._batch
        if is_new_batch:
            self._batch = batch
            reduced = {each: _without_shares(each) for each in set(claims.values())}
            current = {name: reduced[each] for name, each in claims.items()}
            if current != self.for_secondaries:
                self.for_secondaries = current
                has_changed = True

        previous = self._signed
        self._signed = signed
        if has_changed or _costs(signed) != _costs(previous):
            self._choose_names()
        if has_changed or is_new_batch or signed != previous:
            has_changed |= self._advance(is_new_batch=is_new_batch)
        self._takes_all = False
        return has_changed

    def take_all(self) -> None:
        """Give secondaries all names of the next `observe` at once, as a new edge must."""
        self._batch = -1
        self._takes_all = True

    def _choose_names(self) -> None:
        """Decide which names each zone should have in the end."""
        self._wanted = self._group()
        self.full_namespaces = {}
        for origin, names in self._wanted.items():
            signed = self._signed.get(origin, _UNSIGNED)
            names_max = min(NAMES_MAX, SIGNATURES_MAX // signed.signatures_per_name)
            # For secondaries, all edges must choose the same names, whatever each one has signed.
            preferred = frozenset() if self._zones[origin].secondaries else signed.names
            kept = _within_limit(names, wire_name(origin), names_max, preferred)
            self._wanted[origin] = kept
            if full := sorted(each for each in names if len(kept[each]) < len(names[each])):
                self.full_namespaces[origin] = full

    def _group(self) -> dict[str, _Names]:
        by_zone: dict[str, _Names] = {}
        self._wire_names = {
            name: self._wire_names.get(name) or wire_name(name)
            for name in self._claims.keys() | self.for_secondaries.keys()
        }
        for name, wire in self._wire_names.items():
            origin = name
            while origin and origin not in self._zones:
                origin = origin.partition(".")[2]
            zone = self._zones.get(origin)
            if zone is None or not (zone.secondaries or zone.dnssec):
                continue
            if name in (self.for_secondaries if zone.secondaries else self._claims):
                for namespace in self._namespaces.get(name, _STATIC):
                    by_zone.setdefault(origin, {}).setdefault(namespace, []).append(wire)
        return by_zone

    def _advance(self, *, is_new_batch: bool) -> bool:
        """Give each zone its next names, and return whether any zone has changed."""
        by_zone = {}
        for origin, names in self._wanted.items():
            signed = self._signed.get(origin, _UNSIGNED).names
            current = self._by_zone.get(origin, frozenset())
            if not self._zones[origin].secondaries:
                by_zone[origin] = _next_to_sign(names, signed, NEW_NAMES_MAX)
            elif not is_new_batch:
                by_zone[origin] = current
            elif origin in self._signed and not self._takes_all:
                # The signer may still be working on the last batch.
                by_zone[origin] = _next_to_sign(names, signed | current, NEW_NAMES_PER_BATCH)
            else:
                by_zone[origin] = frozenset().union(*names.values())
        has_changed = by_zone != self._by_zone
        if has_changed:
            self._by_zone = by_zone
        return has_changed

    def add_to(self, updates: Mapping[str, ZoneUpdates]) -> dict[str, ZoneUpdates]:
        """Return `updates` with the claimed names of each zone."""
        with_names = dict(updates)
        for origin, names in self._by_zone.items():
            with_names[origin] = replace(updates.get(origin, NO_UPDATES), claimed=names)
        return with_names


def _costs(signed: Mapping[str, SignedClaims]) -> dict[str, int]:
    return {origin: each.signatures_per_name for origin, each in signed.items()}


def _within_limit(
    names: _Names, origin: bytes, names_max: int, preferred: frozenset[bytes]
) -> _Names:
    """Divide `names_max` among the namespaces. Within one, the `preferred` names come first."""
    demands = {namespace: len(_with_ancestors(each, origin)) for namespace, each in names.items()}
    allowed = {namespace: min(count, NAMESPACE_NAMES_MAX) for namespace, count in demands.items()}
    kept = dict(names)
    for namespace, share in max_min_shares(allowed, names_max).items():
        if share < demands[namespace]:
            # Deep names come last, because each one uses more of the share.
            ranked = sorted(
                names[namespace], key=lambda name: (name not in preferred, count_labels(name), name)
            )
            kept[namespace] = list(_first_names(ranked, origin, share))
    return kept


def _first_names(names: Iterable[bytes], origin: bytes, share: int) -> Iterator[bytes]:
    """Yield names as long as they and their ancestors are at most `share`."""
    used: set[bytes] = set()
    for name in names:
        used |= _with_ancestors((name,), origin)
        if len(used) > share:
            return
        yield name


def _with_ancestors(names: Iterable[bytes], origin: bytes) -> set[bytes]:
    return {suffix for name in names for suffix in suffixes(name) if len(suffix) > len(origin)}


def _next_to_sign(names: _Names, signed: frozenset[bytes], new_max: int) -> frozenset[bytes]:
    """Return the names that are signed already, and a share of `new_max` for each namespace."""
    chosen: set[bytes] = set()
    unsigned = {}
    for namespace, each in names.items():
        chosen |= signed.intersection(each)
        unsigned[namespace] = sorted(name for name in each if name not in signed)
    demands = {namespace: len(each) for namespace, each in unsigned.items()}
    for namespace, share in max_min_shares(demands, new_max).items():
        chosen.update(unsigned[namespace][:share])
    return frozenset(chosen)


def _without_shares(claims: Claims) -> Claims:
    return tuple(claim._replace(share=1.0, weight=1.0, reason="") for claim in claims)
