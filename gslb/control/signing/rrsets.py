"""Lists the record sets and the NSEC records that a zone can answer with, for the signer.

`StaticRRsets` has those that follow from the configuration, and `DynamicRRsets` those of a
`DynamicContent`. combinations.py has the remaining sets of addresses.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from itertools import pairwise

from gslb.edge.dns.dnssec.nsec import Nsec, NsecChain, sort_key
from gslb.edge.dns.dnssec.signed_zone import key_sets
from gslb.edge.dns.transfers.variable_records import VariableRecords, transferred_nsec
from gslb.edge.dns.wire import AAAA, ALIAS, CNAME, NS, NSEC, A, RRset, address_set
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zone_image import ZoneImage
from gslb.edge.dns.zones import EMPTY, CompiledZone, Node
from gslb.model import Region, Service, Zone
from gslb.model.dnssec import DynamicContent
from gslb.steering.engine import ADDRESSES_MAX, addresses_of_family, shared_addresses

_ADDRESS_TYPES = {4: A, 6: AAAA}


@dataclass(frozen=True, slots=True)
class ZoneSource:
    """The configuration of a signed zone.

    Attributes:
        version: See `Zones.signed_versions`.
        services: The services in the zone, by wire name.
        alias_services: The services to which its ALIAS records lead, by the record's owner.
    """

    version: str
    zone: Zone
    services: Mapping[bytes, Service]
    alias_services: Mapping[bytes, Service]

    @property
    def steered_names(self) -> dict[bytes, Service]:
        return {**self.services, **self.alias_services}

    def service_at(self, node: Node) -> Service | None:
        """Return the service that steers a node, directly or through an ALIAS."""
        alias = node.rrsets.get(ALIAS)
        return node.service if alias is None else self.alias_services.get(alias.owner)


class StaticRRsets:
    """Iterates over the record sets that depend only on the configuration.

    Attributes:
        chain: The NSEC records of the configured names. It is complete after the iteration.
    """

    def __init__(self, source: ZoneSource) -> None:
        self._source = source
        self.chain: list[Nsec] = []

    def __iter__(self) -> Iterator[RRset]:
        source = self._source
        zone = CompiledZone(source.zone, source.services)
        names = {name for name, _ in ZoneImage(source.zone.image.data).types()}
        names.update(source.services)
        owners = sorted((name for name in names if zone.is_authoritative(name, NSEC)), key=sort_key)

        self.chain = []
        for name, next_name in pairwise((*owners, zone.origin)):
            node = zone.get(name) or EMPTY
            nsec = Nsec.of(name, next_name, _types(zone, name, node))
            self.chain.append(nsec)
            yield from _nsec_sets(zone, nsec, node)
            yield from _plain_sets(zone, name, node)
            if service := source.service_at(node):
                yield from configured_addresses(name, service)


class DynamicRRsets:
    """Lists what has to be signed for each `DynamicContent` of one version of a zone.

    The work depends on the size of the content and the number of services, not on the static
    records.
    """

    def __init__(self, source: ZoneSource, static_chain: NsecChain) -> None:
        self._source = source
        self._static_chain = static_chain
        self._zone = CompiledZone(source.zone, source.services)
        self._variable_records: VariableRecords | None = None

    def of(self, content: DynamicContent) -> tuple[list[Nsec], list[RRset]]:
        """Return the `DynamicSignatures.chain` for this content, and the record sets to sign."""
        zone = self._zone
        zone.update(content.updates)
        zone.key_sets = key_sets(zone.origin, content.keys)

        changed_names = (zone.origin, *content.updates.names)
        changed = self._nodes(name for name in changed_names if zone.is_authoritative(name, NSEC))
        copies = dict(zone.wildcard_copies())
        chain = self._extend_chain(changed | copies)

        rrsets: list[RRset] = []
        for nsec in chain.values():
            rrsets += _nsec_sets(zone, nsec, zone.node(nsec.owner) or EMPTY)
        for name, node in (changed | copies).items():
            rrsets += _plain_sets(zone, name, node)
        for name, node in copies.items():
            if service := self._source.service_at(node):
                rrsets += configured_addresses(name, service)
        for name, node in (self._nodes((*zone.services, *zone.aliases)) | copies).items():
            rrsets += self._resolved_addresses(name, node, content)
        rrsets += self._transferred_sets(content, chain)
        return list(chain.values()), rrsets

    def _nodes(self, names: Iterable[bytes]) -> dict[bytes, Node]:
        return {name: self._zone.get(name) or EMPTY for name in names}

    def _static_nsec(self, name: bytes) -> Nsec:
        nsec = self._static_chain.at_or_before(sort_key(name))
        assert nsec is not None  # the chain starts at the origin
        return nsec

    def _extend_chain(self, nodes: Mapping[bytes, Node]) -> dict[bytes, Nsec]:
        """Return the NSEC records of these names and of the static names before them, by owner."""
        # The types of the names that lie between each static name and the next one.
        gaps: dict[Nsec, dict[bytes, frozenset[int]]] = {}
        for name, node in nodes.items():
            if types := _types(self._zone, name, node):
                static = self._static_nsec(name)
                gaps.setdefault(static, {static.owner: static.types})[name] = types

        chain = {}
        for static, types_by_name in gaps.items():
            names = sorted(types_by_name, key=sort_key)
            for name, next_name in pairwise((*names, static.next_name)):
                chain[name] = Nsec.of(name, next_name, types_by_name[name])
        return chain

    def _resolved_addresses(
        self, name: bytes, node: Node, content: DynamicContent
    ) -> Iterator[RRset]:
        """Yield the addresses that a name gets from an ALIAS, or from the host names of regions."""
        if alias := node.rrsets.get(ALIAS):
            for kind, (ttl_s, rdatas) in content.aliases.get(alias.owner, {}).items():
                yield RRset(name, kind, ttl_s, rdatas)

        service = self._source.service_at(node)
        if service is None:
            return
        for region in service.regions:
            if region.names and (resolved := content.addresses.get(region.name)):
                current = replace(region, ipv4=resolved.ipv4, ipv6=resolved.ipv6)
                yield from _region_addresses(name, service, current)

    def _transferred_sets(
        self, content: DynamicContent, chain: Mapping[bytes, Nsec]
    ) -> Iterator[RRset]:
        """Yield what secondaries get for the names whose records can change."""
        view = content.updates.view
        if view is None:
            return
        if self._variable_records is None or self._variable_records.view != view:
            services = {service.name: service for service in self._source.steered_names.values()}
            self._variable_records = VariableRecords(view, services)

        zone = self._zone
        for name, rrsets in self._variable_records.of(zone):
            yield from _plain_sets(zone, name, Node(rrsets))
            nsec = chain.get(name) or self._static_nsec(name)
            if nsec.owner == name:
                yield from _nsec_sets(zone, transferred_nsec(zone, nsec, rrsets.keys()), EMPTY)


def _types(zone: CompiledZone, name: bytes, node: Node) -> frozenset[int]:
    """Return the types for the NSEC record of a name: all that it may ever answer with."""
    types = set(node.rrsets) - {ALIAS}
    for family, kind in _ADDRESS_TYPES.items():
        if ALIAS in node.rrsets or (node.service is not None and node.service.has(family)):
            types.add(kind)
    return frozenset(kind for kind in types if kind == NS or zone.is_authoritative(name, kind))


def _nsec_sets(zone: CompiledZone, nsec: Nsec, node: Node) -> Iterator[RRset]:
    """Yield an NSEC record, and the variants of it that `SignedZone.denial` may need."""
    variants = [nsec]
    if node.service is not None or ALIAS in node.rrsets:
        variants += (nsec.with_types(nsec.types - {kind}) for kind in nsec.types & {A, AAAA})
    for variant in variants:
        yield RRset(nsec.owner, NSEC, zone.negative.ttl_s, (variant.rdata,))


def _plain_sets(zone: CompiledZone, name: bytes, node: Node) -> Iterator[RRset]:
    """Yield the record sets of a node that are answered as they are."""
    for kind, rrset in node.rrsets.items():
        if kind != ALIAS and zone.is_authoritative(name, kind):
            yield rrset.with_owner(name)


def configured_addresses(owner: bytes, service: Service) -> Iterator[RRset]:
    """Yield the answers of a service that have one region, or its fallback."""
    ttl_s = int(service.ttl_max_s)
    for region in service.regions:
        yield from _region_addresses(owner, service, region)
        if region.internal is not None:
            internal = replace(region, ipv4=region.internal.ipv4, ipv6=region.internal.ipv6)
            yield from _region_addresses(owner, service, internal)
        if region.alias:
            yield RRset(owner, CNAME, ttl_s, (wire_name(region.alias),))

    for family in _ADDRESS_TYPES:
        if fallback := addresses_of_family(service.fallback, family):
            yield address_set(owner, family, ttl_s, fallback[:ADDRESSES_MAX])


def _region_addresses(owner: bytes, service: Service, region: Region) -> Iterator[RRset]:
    """Yield the addresses of a region one by one, and together."""
    ttl_s = int(service.ttl_max_s)
    for family in _ADDRESS_TYPES:
        for address in region.addresses(family):
            yield address_set(owner, family, ttl_s, (address,))
        if len(region.addresses(family)) > 1:
            together = shared_addresses((region,), family, ADDRESSES_MAX)
            yield address_set(owner, family, ttl_s, together)
