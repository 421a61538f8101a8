"""Decides from the reports of other nodes who orders a certificate, and who gets which key."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from gslb.config.compile.certificate_names import AutomaticName, certificate_name
from gslb.config.files.zone_names import is_placeholder
from gslb.control.certificates.acme.models import (
    INVENTORY,
    ISSUER,
    Inventory,
    IssuerReport,
    digest_of,
)
from gslb.control.cluster.members import Member, ranked
from gslb.model import RegionStatus, Service, State, service_key
from gslb.steering.restrictions import follows_leader

# A node gets further certificates when it has these. Checking hundreds at once would stall control.
BATCH_MAX = 16


@dataclass(frozen=True, slots=True)
class CertificatePeer:
    """Another running node with automatic certificates.

    Attributes:
        region: Its region; "" for an edge.
        issuer: None for a region node.
    """

    node: str
    region: str
    inventory: Inventory
    issuer: IssuerReport | None = None


def from_members(members: Iterable[Member]) -> list[CertificatePeer]:
    """Return the members that have automatic certificates. Only signed values count."""
    return [
        CertificatePeer(member.node, member.region, inventory, member.get(ISSUER))
        for member in members
        if member.is_signed and (inventory := member.get(INVENTORY))
    ]


def version_at_edges(name: str, peers: Iterable[CertificatePeer]) -> int:
    """Return the newest version that another edge has."""
    digest = digest_of(name)
    versions = (peer.inventory.versions.get(digest, 0) for peer in peers if not peer.region)
    return max(versions, default=0)


def is_awaited(name: str, version: int, peers: Iterable[CertificatePeer]) -> bool:
    """Return whether a node still lacks this version of a certificate."""
    digest = digest_of(name)
    return any(peer.inventory.versions.get(digest, version) < version for peer in peers)


# Who orders


def is_turn_of(edge: str, name: str, peers: Iterable[CertificatePeer]) -> bool:
    """Return whether `edge` is the one to order a name.

    That is the first edge by name that is running, has the name in its configuration, and isn't
    stuck. But no edge begins while another one is ordering.
    """
    candidates = [edge]
    for peer in peers:
        if peer.issuer is None:
            continue
        if peer.issuer.is_busy:
            return False
        if digest_of(name) in peer.inventory.versions and not peer.issuer.is_stuck:
            candidates.append(peer.node)
    return ranked(candidates)[0] == edge


def must_yield(edge: str, peers: Iterable[CertificatePeer]) -> bool:
    """Return whether another edge has begun at the same time as `edge`, and takes precedence."""
    busy = [peer.node for peer in peers if peer.issuer and peer.issuer.is_busy]
    return ranked([edge, *busy])[0] != edge


# Who gets which key


def requests(
    names: Mapping[str, AutomaticName],
    versions: Mapping[str, int],
    peers: Iterable[CertificatePeer],
) -> dict[str, list[CertificatePeer]]:
    """Return, for each name, the peers that may have our certificate and have none as new.

    Only this node's configuration decides who may have a key: the regions that serve the name, and
    the edges, which could order a certificate for any name anyway.

    Args:
        names: The names in the configuration.
        versions: The versions that this node has, by name.
        peers: The nodes to consider.
    """
    by_digest = {digest_of(name): name for name in versions if name in names}
    requested: dict[str, list[CertificatePeer]] = {}
    for peer in peers:
        lacking = []
        for digest, version in peer.inventory.versions.items():
            name = by_digest.get(digest)
            if name is None or version >= versions[name]:
                continue
            if not peer.region or peer.region in names[name].regions:
                lacking.append(name)
        for name in lacking[:BATCH_MAX]:
            requested.setdefault(name, []).append(peer)
    return requested


def serving_nodes(entry: AutomaticName, peers: Iterable[CertificatePeer]) -> list[str]:
    """Return the peers that present the certificate of a name to clients."""
    return [
        peer.node
        for peer in peers
        if peer.region in entry.regions or (entry.at_front_door and not peer.region)
    ]


# Steering


def missing_in_regions(peers: Iterable[CertificatePeer]) -> dict[str, set[str]]:
    """Return, by region, the digests of the names for which none of its nodes has a certificate."""
    missing: dict[str, set[str]] = {}
    for peer in peers:
        if peer.region:
            digests = {digest for digest, version in peer.inventory.versions.items() if not version}
            missing[peer.region] = missing.get(peer.region, digests) & digests
    return {region: digests for region, digests in missing.items() if digests}


def drain_services(
    services: Iterable[Service],
    names: Collection[str],
    missing: Mapping[str, Collection[str]],
    regions: Mapping[str, RegionStatus],
    statuses: Mapping[str, RegionStatus],
) -> dict[str, RegionStatus]:
    """Drain each service in the regions that have a certificate for none of its names.

    Its clients then go to another region, if one can serve them. This replaces the result of the
    service's check, which would fail without a certificate, and page.

    Args:
        services: All services.
        names: The names that get certificates.
        missing: The result of `missing_in_regions`.
        regions: The health of each region.
        statuses: The health of services, as in `Facts.services`. The result replaces it.
    """
    result = dict(statuses)
    for service in services if missing else ():
        if follows_leader(service.chain):
            continue
        hosts = [host for host in (service.name, *service.aliases) if not is_placeholder(host)]
        digests = [digest_of(certificate_name(host, names)) for host in hosts]
        for region in service.regions:
            if not digests or not all(digest in missing.get(region.name, ()) for digest in digests):
                continue
            key = service_key(service.name, region.name)
            health = regions.get(region.name)
            if health is None or health.state is State.DOWN:
                continue
            reason = f"it has no certificate for {service.name} yet"
            result[key] = replace(statuses.get(key, health), state=State.DRAINING, reason=reason)
    return result
