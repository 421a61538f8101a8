"""The records of a zone transfer that can change while the zone's image stays the same.

A worker sends them, and the signer signs them beforehand.
"""

from collections.abc import Hashable, Iterator, Mapping
from collections.abc import Set as AbstractSet

from gslb.edge.dns.dnssec.nsec import Nsec
from gslb.edge.dns.transfers.static_view import static_sets, status_of
from gslb.edge.dns.wire import ALIAS, RRset
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zones import EMPTY, CompiledZone, Node
from gslb.model import SecondaryView, Service
from gslb.model.steering import Claims

STEERED_CACHED = 20_000


def variable_names(zone: CompiledZone) -> list[bytes]:
    """List the apex, and the names with a service, an ALIAS or dynamic records.

    The apex is first: an IXFR client may take a first message with only the SOA to mean that it is
    up to date.
    """
    return list(dict.fromkeys((zone.origin, *zone.services, *zone.aliases, *zone.updates.names)))


def transferred_nsec(zone: CompiledZone, nsec: Nsec, types: AbstractSet[int] | None) -> Nsec:
    """Return an NSEC record that lists exactly the types that secondaries have at its owner.

    `types` are those of the owner's variable records, or None if it has only static ones.
    """
    if types is None or zone.cut(nsec.owner) is not None:
        return nsec
    return nsec.with_types(types)


class VariableRecords:
    """Computes the variable records of a zone for one view.

    Args:
        view: The health and the addresses from which the records are computed.
        services: At least those to which the zone's ALIAS records lead, by name.
    """

    def __init__(self, view: SecondaryView, services: Mapping[str, Service]) -> None:
        self.view = view
        self._services = services
        self._status = status_of(view)
        # Cached, because a wildcard may have thousands of copies, and steering is slow.
        self._steered: dict[Hashable, dict[int, RRset]] = {}

    def of(self, zone: CompiledZone) -> Iterator[tuple[bytes, dict[int, RRset]]]:
        """Yield the `variable_names` and the copies of wildcards, each with its sets by type."""
        for name in variable_names(zone):
            if zone.has_configured_records(name) or zone.cut(name) is None:
                yield name, self._rrsets(name, zone.get(name) or EMPTY)
        for name, node in zone.wildcard_copies():
            yield name, self._rrsets(name, node)

    def _rrsets(self, name: bytes, node: Node) -> dict[int, RRset]:
        rrsets, service = self._resolve_alias(node) if ALIAS in node.rrsets else node
        if service is None:
            sets = static_sets(name, rrsets, None, self._status)
        else:
            owner = node.rrsets[ALIAS].owner if ALIAS in node.rrsets else name
            sets = self._steered_sets(name, rrsets, service, self.view.claims.get(owner, ()))
        return {kind: rrset.with_owner(name) for kind, rrset in sets.items()}

    def _steered_sets(
        self, name: bytes, rrsets: Mapping[int, RRset], service: Service, claims: Claims
    ) -> dict[int, RRset]:
        key = (service.name, claims, *rrsets.values())
        sets = self._steered.get(key)
        if sets is None:
            claims = claims or self.view.claims.get(wire_name(service.name), ())
            sets = static_sets(name, rrsets, service.with_claims(claims), self._status)
            if len(self._steered) < STEERED_CACHED:
                self._steered[key] = sets
        return sets

    def _resolve_alias(self, node: Node) -> Node:
        """Return the node of an ALIAS record with its target's addresses, or its target service."""
        owner = node.rrsets[ALIAS].owner
        addresses = {
            kind: RRset(owner, kind, ttl_s, rdatas)
            for kind, (ttl_s, rdatas) in self.view.alias_records[owner].items()
        }
        service = self._services.get(self.view.alias_services.get(owner, ""))
        return Node({**node.rrsets, **addresses}, service)
