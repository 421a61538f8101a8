"""Lists the record sets and the NSEC records that a zone can answer with, for the signer.

`StaticRRsets` has those that follow from the configuration, and `DynamicRRsets` those of a
`DynamicContent`. combinations.py has the remaining sets of addresses.
"""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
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
NAMES_CACHED = 65_536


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
    records. Claims cause thousands of wildcard copies, so the sets of unchanged ones are reused.
    """

    def __init__(self, source: ZoneSource, static_chain: NsecChain) -> None:
        self._source = source
        self._static_chain = static_chain
        self._zone = CompiledZone(source.zone, source.services)
        self._variable_records: VariableRecords | None = None
        # The sets of each copy in the last content, after everything that they follow from.
        self._copies: dict[bytes, tuple[object, list[RRset]]] = {}
        self._sort_key = lru_cache(NAMES_CACHED)(sort_key)
        self._nsec = lru_cache(NAMES_CACHED)(Nsec.of)
        self._static_nsec = lru_cache(NAMES_CACHED)(self._find_static_nsec)

    def of(self, content: DynamicContent) -> tuple[list[Nsec], dict[bytes, list[RRset]]]:
        """Return the `DynamicSignatures.chain` for this content, and the sets to sign by owner."""
        zone = self._zone
        zone.update(content.updates)
        zone.key_sets = key_sets(zone.origin, content.keys)

        changed_names = (zone.origin, *content.updates.names)
        changed = self._nodes(name for name in changed_names if zone.is_authoritative(name, NSEC))
        copies = dict(zone.wildcard_copies())
        chain = self._extend_chain(changed, copies)
        transferred = self._transferred_records(content)

        rrsets: defaultdict[bytes, list[RRset]] = defaultdict(list)
        for name in chain.keys() - copies.keys():
            rrsets[name] += _nsec_sets(zone, chain[name], zone.node(name) or EMPTY)
        for name, node in changed.items():
            rrsets[name] += _plain_sets(zone, name, node)
        for name, node in self._nodes((*zone.services, *zone.aliases)).items():
            rrsets[name] += self._resolved_addresses(name, node, content)
        for name in transferred.keys() - copies.keys():
            nsec = chain.get(name) or self._static_nsec(name)
            rrsets[name] += _transferred_sets(zone, name, nsec, transferred[name])

        previous = self._copies
        self._copies = {}
        for name, node in copies.items():
            if name not in chain:
                continue  # an empty non-terminal
            alias = node.rrsets.get(ALIAS)
            resolved = alias and content.aliases.get(alias.owner)
            inputs = (chain[name], node, transferred.get(name), resolved, content.addresses)
            copy = previous.get(name)
            if copy is None or copy[0] != inputs:
                sets = self._copy_sets(chain[name], node, transferred.get(name), content)
                copy = inputs, list(sets)
            self._copies[name] = copy
            rrsets[name] = copy[1]
        return list(chain.values()), rrsets

    def _copy_sets(
        self,
        nsec: Nsec,
        node: Node,
        transferred: Mapping[int, RRset] | None,
        content: DynamicContent,
    ) -> Iterator[RRset]:
        """Yield all sets of a wildcard's copy."""
        name = nsec.owner
        yield from _nsec_sets(self._zone, nsec, node)
        yield from _plain_sets(self._zone, name, node)
        if service := self._source.service_at(node):
            yield from configured_addresses(name, service)
        yield from self._resolved_addresses(name, node, content)
        if transferred is not None:
            yield from _transferred_sets(self._zone, name, nsec, transferred)

    def _nodes(self, names: Iterable[bytes]) -> dict[bytes, Node]:
        return {name: self._zone.get(name) or EMPTY for name in names}

    def _find_static_nsec(self, name: bytes) -> Nsec:
        nsec = self._static_chain.at_or_before(sort_key(name))
        assert nsec is not None  # the chain starts at the origin
        return nsec

    def _extend_chain(
        self, changed: Mapping[bytes, Node], copies: Mapping[bytes, Node]
    ) -> dict[bytes, Nsec]:
        """Return the NSEC records of these names and of the static names before them, by owner."""
        all_types = {name: _types(self._zone, name, node) for name, node in changed.items()}
        by_node: dict[int, frozenset[int]] = {}  # the copies of a wildcard share their node
        for name, node in copies.items():
            if id(node) not in by_node:
                by_node[id(node)] = _types(self._zone, name, node)
            all_types[name] = by_node[id(node)]

        # The types of the names that lie between each static name and the next one.
        gaps: defaultdict[Nsec, dict[bytes, frozenset[int]]] = defaultdict(dict)
        for name, types in all_types.items():
            if types:
                gaps[self._static_nsec(name)][name] = types

        chain = {}
        for static, types_by_name in gaps.items():
            types_by_name.setdefault(static.owner, static.types)
            names = sorted(types_by_name, key=self._sort_key)
            for name, next_name in pairwise((*names, static.next_name)):
                chain[name] = self._nsec(name, next_name, types_by_name[name])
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

    def _transferred_records(self, content: DynamicContent) -> dict[bytes, dict[int, RRset]]:
        """Return what secondaries get for the names whose records can change."""
        view = content.updates.view
        if view is None:
            return {}
        if self._variable_records is None or self._variable_records.view != view:
            services = {service.name: service for service in self._source.steered_names.values()}
            self._variable_records = VariableRecords(view, services)
        return dict(self._variable_records.of(self._zone))


def _transferred_sets(
    zone: CompiledZone, name: bytes, nsec: Nsec, rrsets: Mapping[int, RRset]
) -> Iterator[RRset]:
    """Yield the sets that secondaries get for a name. `nsec` is the record at or before it."""
    yield from _plain_sets(zone, name, Node(rrsets))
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
