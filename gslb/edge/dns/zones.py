"""Looks up names in zones: their images, plus steered names, dynamic updates and the SOA.

Sources: RFC 1034 §4.3.2 (the algorithm), RFC 4592 (wildcards and empty non-terminals).
"""

from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from functools import cache
from hashlib import blake2b
from typing import Literal, NamedTuple

from gslb.edge.dns.dnssec.signed_zone import KEY_TYPES, SignedZone
from gslb.edge.dns.wire import (
    AAAA,
    ALIAS,
    CNAME,
    DNAME,
    DS,
    FORMERR,
    NS,
    NSEC,
    SOA,
    WILDCARD,
    A,
    RRset,
    encode_name,
    name_text,
    suffixes,
)
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.errors import WireError
from gslb.model import RegionAddresses, Service, World, Zone, ZoneUpdates
from gslb.model.steering import Claims
from gslb.model.zones import LABEL_BYTES_MAX, NAME_BYTES_MAX
from gslb.steering.families import names_with_standbys

# At most this many CNAME and ALIAS records are followed inside our zones.
CHAIN_MAX = 8


class Node(NamedTuple):
    """A name that exists, with its record sets by type, and its service if it is steered.

    An empty non-terminal has neither.
    """

    rrsets: Mapping[int, RRset]
    service: Service | None = None


# How a zone answers for a name, and the name that is the reason. It is a plain tuple because one
# is created for each query in a flood of random names.
#
#   exact       the name itself, which is configured or has dynamic records
#   wildcard    the wildcard that covers the name
#   empty       the name itself, which is only an ancestor of dynamic records
#   none        the closest configured ancestor, which has no wildcard
#   delegation  the owner of the NS records at or above the name
#   dname       the owner of the DNAME record above the name
Match = tuple[Literal["exact", "wildcard", "empty", "none", "delegation", "dname"], bytes]


class SignatureChanges(NamedTuple):
    """Which cached answers are outdated by new signatures.

    Attributes:
        is_renewed: Whether any answer may be.
        names: Otherwise, those for these names, and steered denials unless it is empty.
        affects_addresses: Whether the steered answers with addresses are outdated, too.
    """

    is_renewed: bool
    names: set[bytes]
    affects_addresses: bool


EMPTY = Node({})
NO_UPDATES = ZoneUpdates()


class CompiledZone:
    """One zone, ready to answer questions.

    It combines four sources: the zone's image with the configured records, the services, the
    records of dynamic updates, and the generated SOA record. `get` looks up an exact name, and
    `match` also considers wildcards and delegations. `node` and `cut` each consider one of them. All
    names are in wire form and lower case.

    Attributes:
        origin: The name of the zone.
        services: The services in the zone, by name.
        aliases: The target of each ALIAS record, by its owner.
        updates: The dynamic records that are being served.
        negative: The SOA record for negative answers, which may have a lower TTL (RFC 2308 §3).
        has_cuts: Whether the zone has delegations or DNAME records.
        dnssec: Whether the zone is configured to be signed.
        signed: Its signatures, or None if it has none.
        key_sets: The DNSKEY, CDS and CDNSKEY sets of a signed zone, by type.
    """

    def __init__(self, zone: Zone, services: Mapping[bytes, Service]) -> None:
        """Open the zone's image.

        Args:
            zone: The zone in the Plan.
            services: The services in this zone, by name in wire form and lower case.

        Raises:
            ValueError: The image can't be read.
        """
        self.origin = wire_name(zone.origin)
        self._image = ZoneImage(zone.image.data)
        self.services = services
        self._zone = zone
        self.update(NO_UPDATES)
        self.has_cuts = self._image.has_cuts
        self.aliases = dict(zone.aliases)
        self.dnssec = zone.dnssec
        self.signed: SignedZone | None = None
        self.key_sets: Mapping[int, RRset] = {}

        # Steered names and their ancestors exist even if the image has no records for them.
        names = {suffix for name in services for suffix in suffixes(name)}
        names -= set(suffixes(self.origin))
        self._service_names = frozenset(name for name in names if name not in self._image)
        self._origin_has_dname = self.has_cuts and bool(self.configured_rdatas(self.origin, DNAME))

    def update(self, updates: ZoneUpdates) -> None:
        """Serve these dynamic records in addition to those of the image."""
        self.updates = updates
        zone = self._zone

        # The serial depends on the updates, so rebuild both forms of the SOA record.
        self._soa = soa_record(zone, self.origin, zone.soa_serial(updates))
        self.negative = RRset(self.origin, SOA, min(zone.ttl_s, zone.minimum_s), self._soa.rdatas)

        # The merged record sets of the names with dynamic records are cached here.
        self._merged_rrsets: dict[bytes, dict[int, RRset]] = {}
        # Without dynamic records, look names up directly in the image, which is faster.
        self._find = self._find_with_updates if updates.names else self._image.get
        # The names of dynamic records and their ancestors exist, too.
        self._dynamic_names = {suffix for name in updates.names for suffix in suffixes(name)}

    def use_signatures(self, world: World, version: str) -> None:
        """Serve the signatures and keys that `world` has for this version of the zone.

        If it has none, the current ones stay. `signed` is replaced only if something has changed.
        """
        static = world.signatures.get(version)
        dynamic = world.status.signatures.get(version)
        if static is None or dynamic is None:
            return
        signed = self.signed
        if signed is None or signed.static is not static or signed.dynamic is not dynamic:
            self.signed = SignedZone(self.origin, self.negative.ttl_s, static, dynamic)
            self.key_sets = self.signed.key_sets

    def has_configured_records(self, name: bytes) -> bool:
        return bool(self._image.get(name))

    def configured_rdatas(self, name: bytes, kind: int) -> tuple[bytes, ...]:
        """Return the rdatas of a record set in the image."""
        rrset = (self._image.get(name) or {}).get(kind)
        return rrset.rdatas if rrset is not None else ()

    def types(self, name: bytes) -> AbstractSet[int]:
        """Return the record types that exist at `name`, without expanding wildcards.

        A steered name always has A and AAAA. The set is empty if the name doesn't exist.
        """
        node = self.get(name)
        if node is None:
            return frozenset()
        return node.rrsets.keys() | ({A, AAAA} if node.service is not None else set())

    def get(self, name: bytes) -> Node | None:
        """Look up `name` without expanding wildcards. To answer a query, use `node` instead.

        Returns:
            The configured and dynamic records of the name, and its service. None if it has neither,
            unless it is an ancestor of a configured name.
        """
        rrsets = self._find(name)
        if name == self.origin:
            rrsets = {**(rrsets or {}), SOA: self._soa}
            if self.dnssec:
                rrsets = {kind: rrset for kind, rrset in rrsets.items() if kind not in KEY_TYPES}
                rrsets.update(self.key_sets)
        elif rrsets is None:
            if name not in self._service_names:
                return None
            rrsets = {}
        return Node(rrsets, self.services.get(name))

    def _find_with_updates(self, name: bytes) -> dict[int, RRset] | None:
        """Return the record sets of a name in the image, merged with its dynamic records."""
        rrsets = self._image.get(name)
        updated = self.updates.names.get(name)
        if updated is None:
            return rrsets

        # Cache the result, because one update may look up thousands of values a thousand times.
        if name in self._merged_rrsets:
            return self._merged_rrsets[name]

        merged = dict(rrsets or {})
        for kind, (ttl_s, rdatas) in updated.items():
            static = merged.get(kind) or RRset(name, kind, ttl_s, ())
            unique_rdatas = tuple(dict.fromkeys((*static.rdatas, *rdatas)))
            merged[kind] = RRset(name, kind, min(ttl_s, static.ttl_s), unique_rdatas)
        self._merged_rrsets[name] = merged
        return merged

    def match(self, name: bytes, path: list[bytes] | None = None, *, cuts: bool = True) -> Match:
        """Find out what answers for a name in the zone, without decoding any record.

        A delegation applies to its owner and all names below it. A DNAME record applies only to the
        names below its owner. If several apply, the one closest to the origin wins.

        Unlike in RFC 4592 §3.3.1, a name that exists only because of dynamic updates doesn't hide a
        wildcard. Otherwise, adding `_acme-challenge.www` would stop `*` from matching `www`.

        Args:
            name: The name.
            path: The name and its ancestors below the origin, longest first, if they are known.
            cuts: Whether delegations and DNAME records hide the names below them.
        """
        encloser = self.origin
        if path is None:
            path = [suffix for suffix in suffixes(name) if len(suffix) > len(encloser)]
        cuts = cuts and self.has_cuts
        if cuts and path and self._origin_has_dname:
            return "dname", encloser

        # All ancestors of a configured name are configured, so the first missing one ends the walk.
        image = self._image
        for ancestor in reversed(path):
            if offset := image.find(ancestor):
                if cuts:
                    types = image.types_at(offset)
                    if NS in types:
                        return "delegation", ancestor
                    if DNAME in types and ancestor != name:
                        return "dname", ancestor
            elif ancestor not in self._service_names:
                break
            encloser = ancestor
        else:
            return "exact", name

        dynamic = self.updates.names
        if name in dynamic:
            return "exact", name
        # Only the wildcard directly below the closest existing ancestor can match.
        wildcard = WILDCARD + encloser
        if image.find(wildcard) or wildcard in self._service_names or wildcard in dynamic:
            return "wildcard", wildcard
        return ("empty", name) if name in self._dynamic_names else ("none", encloser)

    def node(self, name: bytes) -> Node | None:
        """Return the node that answers for a name in the zone, even below a cut, or else None."""
        exact = self.get(name)
        if exact is not None:
            return exact
        how, owner = self.match(name, cuts=False)
        return None if how == "none" else self.get(owner) or EMPTY

    def lacks(self, name: bytes, kind: int) -> bool:
        """Whether a name has only configured records, and none that could answer for this type."""
        offset = self._image.find(name)
        if not offset or name == self.origin or name in self.services or name in self.updates.names:
            return False
        types = self._image.types_at(offset)
        return kind not in types and CNAME not in types and ALIAS not in types

    def _is_configured(self, name: bytes) -> bool:
        return name in self._image or name in self._service_names

    def hidden_wildcard_names(self) -> dict[bytes, bytes]:
        """Return the names at which a transfer or a signed zone must have a copy of the wildcard.

        Secondaries and validators follow RFC 4592 strictly. For them, a dynamic record at
        `_acme-challenge.www` creates `www`, so `*` no longer matches `www` or any name below it.
        Copying the wildcard's records to names such as `www` and `*.www` gives them the same
        answers as `node`. Claimed names get such copies, too.

        Each comes with its closest configured ancestor, which may have no wildcard.
        """
        created: dict[bytes, bytes] = {}
        is_configured = cache(self._is_configured)
        for name in (*self.updates.names, *self.updates.claimed):
            below = []
            ancestor = name
            while ancestor.endswith(self.origin) and not is_configured(ancestor):
                below.append(ancestor)
                ancestor = ancestor[1 + ancestor[0] :]
            created.update(dict.fromkeys(below, ancestor))
        return {
            copy: created[name]
            for name in sorted(created)
            for copy in (name, WILDCARD + name)
            if len(copy) <= NAME_BYTES_MAX and copy not in self.updates.names
        }

    def wildcard_copies(self) -> Iterator[tuple[bytes, Node]]:
        """Yield the `hidden_wildcard_names` that exist, each with the node that answers for it."""
        # Thousands of names may copy one wildcard. Without one, only dynamic names exist.
        copies: dict[tuple[bytes, bool], Node | None] = {}
        for name, encloser in self.hidden_wildcard_names().items():
            key = encloser, name in self._dynamic_names
            if key not in copies:
                copies[key] = self._wildcard_copy(name)
            if (copy := copies[key]) is not None:
                yield name, copy

    def _wildcard_copy(self, name: bytes) -> Node | None:
        if self.cut(name) is not None or (wildcard := self.node(name)) is None:
            return None
        # A copy must not create a zone cut.
        kinds = (kind for kind in wildcard.rrsets if kind not in {NS, DNAME})
        return Node({kind: wildcard.rrsets[kind] for kind in kinds}, wildcard.service)

    def is_authoritative(self, name: bytes, kind: int) -> bool:
        """Whether a record set is the zone's own data, which DNSSEC signs (RFC 4035 §2.2)."""
        cut = self.cut(name) if self.has_cuts else None
        return cut is None or (cut.owner == name and kind in {DS, NSEC})

    def cut(self, name: bytes, match: Match | None = None) -> RRset | None:
        """Return the NS or DNAME set that hides a name in the zone, whose `match` may be known."""
        how, owner = match or self.match(name)
        if how not in {"delegation", "dname"}:
            return None
        return (self._image.get(owner) or {})[NS if how == "delegation" else DNAME]


class Zones:
    """All zones of a Plan, with an index that finds the zone of a name.

    Three things change while a Plan is in use: `update` sets the dynamic records, `set_claims` the
    claims, and `set_external_addresses` the addresses of ALIAS targets. They return the names whose
    cached answers must be dropped.

    Attributes:
        by_origin: The zones, by their names in wire form.
        aliases: The target of each ALIAS record of any zone, by its owner.
        external_targets: For each ALIAS record that leads out of our zones, the host name that has
            to be resolved, by the record's owner.
        external_addresses: The resolved addresses of these host names.
        claims: Like `Status.claims`, by names in wire form.
        alias_services: For each ALIAS record that leads to a service, that service, by owner.
        signed_versions: For each signed zone, by name, a digest of all configuration that its
            signatures depend on.
    """

    def __init__(self, zones: Iterable[Zone], services: Iterable[Service]) -> None:
        """Index the zones and their services.

        Raises:
            ValueError: If the compiled image of a zone can't be read.
        """
        # Assign each service to the most specific zone that contains its name.
        origins = {wire_name(zone.origin): zone for zone in zones}
        steered: dict[bytes, dict[bytes, Service]] = {origin: {} for origin in origins}
        for service in services:
            name = wire_name(service.name)
            origin = next((suffix for suffix in suffixes(name) if suffix in origins), None)
            if origin is not None:
                steered[origin][name] = service

        self.by_origin = {
            origin: CompiledZone(zone, steered[origin]) for origin, zone in origins.items()
        }

        self._updates: Mapping[str, ZoneUpdates] = {}
        self._claims_by_name: Mapping[str, Claims] = {}
        self.claims: dict[bytes, Claims] = {}
        self.external_addresses: Mapping[str, RegionAddresses] = {}

        self.aliases = {
            owner: target
            for zone in self.by_origin.values()
            for owner, target in zone.aliases.items()
            if self.find(owner) is zone  # a child zone hides the records of its parent
        }
        self.external_targets: dict[bytes, str] = {}
        self.alias_services: dict[bytes, Service] = {}
        for owner, target in self.aliases.items():
            final_target = self.final_target(target)
            if isinstance(final_target, Service):
                self.alias_services[owner] = final_target
            elif final_target:
                self.external_targets[owner] = final_target

        self._signed_zones = {
            zone.origin: self.by_origin[origin] for origin, zone in origins.items() if zone.dnssec
        }
        self.signed_versions = {
            zone.origin: self._signed_version(zone) for zone in origins.values() if zone.dnssec
        }

    def final_target(self, target: bytes) -> Service | str | None:
        """Follow the chain from `target` to a service, or to a host name outside our zones."""
        for _ in range(CHAIN_MAX):
            zone = self.find(target)
            if zone is None or (zone.has_cuts and zone.cut(target) is not None):
                return name_text(target)

            node = zone.node(target) or EMPTY
            next_alias = node.rrsets.get(CNAME) or node.rrsets.get(ALIAS)
            if next_alias is None or node.service is not None:
                return node.service
            target = next_alias.rdatas[0].lower()
        return None

    def aliased_services(self, zone: Zone) -> dict[bytes, Service]:
        """Return the `alias_services` of the ALIAS records in one zone."""
        owners = (owner for owner, _ in zone.aliases if owner in self.alias_services)
        return {owner: self.alias_services[owner] for owner in owners}

    def _signed_version(self, zone: Zone) -> str:
        # The service of an ALIAS may be in another zone, so `Zone.serial` doesn't cover it.
        aliased = self.aliased_services(zone)
        targets = {owner: service.name for owner, service in aliased.items()}
        services = {service.name: service for service in aliased.values()}
        standbys = names_with_standbys(services.values())
        content = repr((zone.origin, zone.serial, zone.image.digest, targets, services, *standbys))
        return blake2b(content.encode(), digest_size=16).hexdigest()

    def use_signatures(self, world: World) -> SignatureChanges:
        """Serve the signatures of `world`. Call `update` next, for the records that they cover."""
        is_renewed = False
        affects_addresses = False
        names: set[bytes] = set()
        for name, zone in self._signed_zones.items():
            old = zone.signed
            zone.use_signatures(world, self.signed_versions[name])
            new = zone.signed
            if new is None or new is old:
                continue
            names.update((zone.origin, *zone.aliases))
            if (
                old is None
                or old.static.signatures != new.static.signatures
                or old.dynamic.content.keys != new.dynamic.content.keys
                or old.dynamic.signatures.is_withheld
                or new.dynamic.signatures.is_withheld
            ):
                is_renewed = True
            elif (
                old.static.combinations != new.static.combinations
                or old.dynamic.content.addresses != new.dynamic.content.addresses
                # Every renewal includes the signature that expires first.
                or old.dynamic.signatures.expires_s < new.dynamic.signatures.expires_s
            ):
                affects_addresses = True
        return SignatureChanges(is_renewed, names, affects_addresses)

    def set_claims(self, claims: Mapping[str, Claims]) -> set[bytes]:
        """Set `Status.claims`, and return the names whose claims have changed."""
        previous = self._claims_by_name
        if claims is previous:
            return set()
        self._claims_by_name = claims
        removed = {wire_name(name) for name in previous.keys() - claims.keys()}
        changed = {
            wire_name(name): each for name, each in claims.items() if previous.get(name) != each
        }
        for name in removed:
            del self.claims[name]
        self.claims.update(changed)
        return removed | changed.keys()

    def steering_of(self, name: bytes, service: Service) -> Service:
        """Return a service with the claims for one of its names, as in `Status.claims_for`."""
        claims = self.claims.get(name) or self._claims_by_name.get(service.name, ())
        return service.with_claims(claims)

    def set_external_addresses(
        self, external_addresses: Mapping[str, RegionAddresses]
    ) -> set[bytes]:
        """Set the addresses of ALIAS targets, and return the owners whose addresses changed."""
        changed = {
            owner
            for owner, name in self.external_targets.items()
            if external_addresses.get(name) != self.external_addresses.get(name)
        }
        self.external_addresses = external_addresses
        return changed

    def update(self, updates: Mapping[str, ZoneUpdates]) -> set[bytes]:
        """Set the dynamic records by zone, and return the names whose answers may have changed."""
        changed = set()

        # A signed zone serves exactly the records for which it has signatures.
        signed_updates = {
            name: zone.signed.dynamic.content.updates
            for name, zone in self._signed_zones.items()
            if zone.signed is not None
        }
        updates = {**updates, **signed_updates}

        # Include the zones of the previous call: one that is missing now loses its dynamic records.
        for zone_name in {**self._updates, **updates}:
            # An unchanged zone usually comes with the same object. Skip it without comparing.
            zone_updates = updates.get(zone_name, NO_UPDATES)
            if zone_updates is self._updates.get(zone_name):
                continue

            # Ignore zones that aren't in this Plan, and those that already serve these updates.
            zone = self.by_origin.get(wire_name(zone_name))
            if zone is not None and zone.updates != zone_updates:
                # The origin holds the SOA record, whose serial depends on the updates.
                changed.add(zone.origin)

                # Collect the names whose records were added, modified, or removed.
                old_records = zone.updates.names
                for owner in old_records.keys() | zone_updates.names.keys():
                    if old_records.get(owner) != zone_updates.names.get(owner):
                        changed.add(owner)

                changed |= zone.updates.claimed ^ zone_updates.claimed
                zone.update(zone_updates)

        self._updates = updates

        # Any ALIAS record may lead to one of the changed names, so treat them all as changed.
        if changed:
            changed.update(self.aliases)
        return changed

    def find(self, name: bytes) -> CompiledZone | None:
        """Return the most specific zone that contains `name`, or None."""
        return self.find_with_path(name)[0]

    def find_with_path(self, name: bytes) -> tuple[CompiledZone | None, list[bytes]]:
        """Like `find`, and also return the `path` for `CompiledZone.match`.

        This visits all labels that aren't those of a zone, so it also checks those of a QNAME.

        Raises:
            WireError: The bytes, which must end with a zero, are not a sequence of labels.
        """
        by_origin = self.by_origin
        path: list[bytes] = []
        while name not in by_origin:
            length = name[0]
            if not length:
                return None, path
            path.append(name)
            name = name[1 + length :]
            if length > LABEL_BYTES_MAX or not name:
                raise WireError("invalid label in the name", FORMERR)
        return by_origin[name], path


def soa_record(zone: Zone, origin: bytes, serial: int) -> RRset:
    """Build the SOA record set from the zone's fields. MNAME is the first name server."""
    timers = (serial, zone.refresh_s, zone.retry_s, zone.expire_s, zone.minimum_s)
    rdata = encode_name(zone.primary.rstrip(".") + ".") + encode_name(zone.contact, origin)
    rdata += b"".join(timer.to_bytes(4, "big") for timer in timers)
    return RRset(origin, SOA, zone.ttl_s, (rdata,))
