"""Adds claimed names to the zones in which they must be real names.

An edge steers a name below a wildcard by `Status.claims` alone. Secondaries can't, and validating
resolvers would answer it from the cached wildcard as long as an NSEC record denies it (RFC 8198).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from gslb.edge.dns.wire import suffixes
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import count_labels
from gslb.edge.dns.zones import NO_UPDATES
from gslb.model import Zone, ZoneUpdates
from gslb.model.steering import Claims

# Each change costs a transfer, so secondaries get the changes of claims at this interval.
BATCH_S = 10
# Each dynamic update waits while the signer goes through the claimed names and their ancestors.
SIGNED_NAMES_MAX = 12_000


class ZoneClaims:
    """Follows the claims for the zones that are signed or have secondaries.

    Attributes:
        for_secondaries: The claims of the last batch. Secondaries can't apply shares.
        full_zones: The zones that have reached SIGNED_NAMES_MAX.
    """

    def __init__(self) -> None:
        self.for_secondaries: Mapping[str, Claims] = {}
        self._claims: Mapping[str, Claims] = {}
        self.full_zones: set[str] = set()
        self._by_zone: dict[str, frozenset[bytes]] = {}
        self._wire_names: dict[str, bytes] = {}  # kept, because encoding all names is slow
        self.configure({})

    def configure(self, zones: Mapping[str, Zone]) -> None:
        """Apply the zones of a new Plan."""
        self._zones = zones
        self._has_secondaries = any(zone.secondaries for zone in zones.values())
        self._is_signed = any(zone.dnssec for zone in zones.values())
        self._batch = -1
        self._by_zone = self._group()

    def observe(self, claims: Mapping[str, Claims], unix_s: float) -> bool:
        """Take note of the current claims, and return whether a zone may have changed."""
        has_changed = False
        if self._is_signed and claims is not self._claims:
            has_changed = claims.keys() != self._claims.keys()
            self._claims = claims

        # By the time of day, all edges make the same batches, and so share their serials.
        batch = int(unix_s // BATCH_S)
        if self._has_secondaries and batch != self._batch:
            self._batch = batch
            reduced = {each: _without_shares(each) for each in set(claims.values())}
            current = {name: reduced[each] for name, each in claims.items()}
            if current != self.for_secondaries:
                self.for_secondaries = current
                has_changed = True

        if has_changed:
            self._by_zone = self._group()
        return has_changed

    def _group(self) -> dict[str, frozenset[bytes]]:
        by_zone: dict[str, set[bytes]] = {}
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
                by_zone.setdefault(origin, set()).add(wire)
        limited = {origin: self._limited(origin, names) for origin, names in by_zone.items()}
        self.full_zones = {origin for origin, names in by_zone.items() if names != limited[origin]}
        return limited

    def _limited(self, origin: str, names: set[bytes]) -> frozenset[bytes]:
        """Apply SIGNED_NAMES_MAX. The names that are signed already keep their place."""
        if self._zones[origin].secondaries:  # they can answer only for real names
            return frozenset(names)
        kept = names.intersection(self._by_zone.get(origin, ()))
        with_ancestors = {suffix for name in kept for suffix in suffixes(name)}
        # Deep names come last, because a few thousand of them would use up the limit.
        for name in sorted(names - kept, key=lambda name: (count_labels(name), name)):
            with_ancestors.update(suffixes(name))
            if len(with_ancestors) > SIGNED_NAMES_MAX:
                break
            kept.add(name)
        return frozenset(kept)

    def add_to(self, updates: Mapping[str, ZoneUpdates]) -> dict[str, ZoneUpdates]:
        """Return `updates` with the claimed names of each zone."""
        with_names = dict(updates)
        for origin, names in self._by_zone.items():
            with_names[origin] = replace(updates.get(origin, NO_UPDATES), claimed=names)
        return with_names


def _without_shares(claims: Claims) -> Claims:
    return tuple(claim._replace(share=1.0, reason="") for claim in claims)
