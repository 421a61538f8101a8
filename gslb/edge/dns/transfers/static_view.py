"""Computes the records of steered names for secondaries, which give all clients one answer.

Each of SAMPLES clients is next to one of the service's regions, and every address that they would
get becomes a record. So a secondary sends its clients to all regions that have clients, and none to
a standby. Until a failed region has left these records, most clients try the next address
themselves.
"""

import ipaddress
from collections.abc import Mapping
from dataclasses import replace

from gslb.edge.dns.wire import AAAA, ALIAS, CNAME, A, RRset
from gslb.edge.dns.zone_builder import wire_name
from gslb.model import (
    Client,
    ClientNetwork,
    Decision,
    Region,
    RegionStatus,
    SecondaryView,
    Service,
    Status,
)
from gslb.model.identifiers import OverrideTarget
from gslb.steering.engine import ADDRESSES_MAX, decide, shared_addresses, views

SAMPLES = 8  # an answer has at most ADDRESSES_MAX addresses anyway
_ANY_ADDRESS = ("192.0.2.1",)


def status_of(view: SecondaryView) -> Status:
    """Return the Status that steers the records of a view."""
    regions = {}
    services = {}
    for key, state in view.states.items():
        if OverrideTarget.parse(key).service:
            services[key] = RegionStatus(state)
        else:
            regions[key] = RegionStatus(state)
    return Status(regions=regions, services=services, addresses=view.addresses, held=view.held)


def static_sets(
    owner: bytes, rrsets: Mapping[int, RRset], service: Service | None, status: Status
) -> dict[int, RRset]:
    """Return the record sets that a secondary gets for a name, by type.

    Args:
        owner: The name, in wire format.
        rrsets: Its configured and dynamic record sets, by type.
        service: The service that steers the name, if any.
        status: The result of `status_of`.
    """
    # A reload may have put a CNAME beside a dynamic record, and secondaries would refuse the zone.
    if CNAME in rrsets:
        return {CNAME: rrsets[CNAME]}
    sets = {kind: rrset for kind, rrset in rrsets.items() if kind != ALIAS}
    if service is None:
        return sets
    ttl_s = int(service.ttl_max_s)
    has_only_host_names = all(
        region.names and not (region.ipv4 or region.ipv6) for region in service.regions
    )
    if has_only_host_names and not sets and (host := _host_name(service, status)):
        return {CNAME: RRset(owner, CNAME, ttl_s, (wire_name(host),))}
    for kind, family in ((A, 4), (AAAA, 6)):
        if addresses := _sample_addresses(service, family, status):
            rdatas = tuple(ipaddress.ip_address(address).packed for address in addresses)
            sets[kind] = RRset(owner, kind, ttl_s, rdatas)
    return sets


def _steer_sample_client(
    service: Service, client_index: int, family: int, status: Status
) -> Decision:
    """Steer the sample client with this number."""
    network = ClientNetwork(service.regions[client_index % len(service.regions)].location)
    return decide(service, views(service, network), Client(client_index), family, status, 0.0)


def _host_name(service: Service, status: Status) -> str:
    """Return the host name of the first client's region, even if this edge can't resolve it.

    Returns "" if that client gets the fallback addresses.
    """
    regions = tuple(replace(region, ipv4=_ANY_ADDRESS) for region in service.regions)
    decision = _steer_sample_client(
        replace(service, regions=regions), 0, 4, replace(status, addresses={})
    )
    return decision.regions[0].names[0] if decision.regions else ""


def _sample_addresses(service: Service, family: int, status: Status) -> tuple[str, ...]:
    """Return the addresses of one family that the sample clients get."""
    chosen: dict[str, Region] = {}
    for client_index in range(SAMPLES if len(service.regions) > 1 else 1):
        decision = _steer_sample_client(service, client_index, family, status)
        if decision.addresses:
            return decision.addresses
        for ranking in decision.alternatives or (decision.regions,):
            chosen |= {region.name: region for region in ranking[: decision.address_limit]}
    regions = (chosen[region.name] for region in service.regions if region.name in chosen)
    return shared_addresses(regions, family, ADDRESSES_MAX)
