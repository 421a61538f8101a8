"""Finds further risks for the users of a name in the answers of its name servers.

Sources: RFC 2182 §3.1 (name servers in several networks), RFC 9471 (glue), RFC 7766 (TCP).
"""

from __future__ import annotations

import ipaddress
from collections.abc import Callable, Iterable, Iterator, Sequence

from gslb.model import Location, Record
from gslb.model.units import rough_duration
from gslb.steering.distance import distance_km
from gslb.tools.audit.observations import QueriedZone
from gslb.tools.delegation.findings import Finding

ADDRESS_TTL_MAX_S = 60  # browsers cache an answer this long anyway
CNAME_TTL_MAX_S = 3600
APART_KM = 2000  # smaller distances are often GeoIP errors
LOCATED_MAX = 8  # addresses of each family that are located
NAMED_MAX = 3  # servers or addresses in a message
# The kinds of risks, the most severe first
KINDS = (
    "lame",
    "no_address",
    "glue",
    "answer_mismatch",
    "one_network",
    "ttl_long",
    "addresses_one_network",
    "ipv6_elsewhere",
    "ns_mismatch",
    "tcp",
    "cname_ttl_long",
)
Locate = Callable[[str], Location | None]


def find_risks(zones: Sequence[QueriedZone], locate: Locate) -> list[Finding]:
    """Find all risks, the most severe first.

    Args:
        zones: The zones on the path from the name to its addresses.
        locate: Looks up the location of an address.
    """
    records = [record for zone in zones for record in zone.records]
    findings = [*_ttl_risks(records), *_address_risks(records, locate)]
    for zone in zones:
        findings += [*_server_risks(zone), *_delegation_risks(zone), *_consistency_risks(zone)]
    return sorted(dict.fromkeys(findings), key=lambda finding: KINDS.index(finding.kind))


def abbreviated(names: Iterable[str]) -> str:
    """Format a shortened, sorted list: `a, b, c and 2 more`."""
    unique = sorted(set(names))
    text = ", ".join(unique[:NAMED_MAX])
    if len(unique) > NAMED_MAX:
        text += f" and {len(unique) - NAMED_MAX} more"
    return text


def _common_network(addresses: Iterable[str]) -> str:
    """Return the /24 that contains all IPv4 addresses, or "" if they are in several.

    Without IPv4 addresses, the /48 of the IPv6 addresses is used. These are the smallest networks
    that are routed independently.
    """
    networks = {
        ipaddress.ip_network((address, 48 if ":" in address else 24), strict=False)
        for address in addresses
    }
    networks = {network for network in networks if network.version == 4} or networks
    return str(networks.pop()) if len(networks) == 1 else ""


# The answer


def _ttl_risks(records: Sequence[Record]) -> Iterator[Finding]:
    """Yield a risk for each TTL that would delay a change of addresses or of a CNAME."""
    ttl_s = max(record.ttl_s for record in records if record.type != "CNAME")
    if ttl_s > ADDRESS_TTL_MAX_S:
        message = f"the TTL of the addresses delays a change by {rough_duration(ttl_s)}"
        yield Finding(
            "ttl_long", message, f"set it to {ADDRESS_TTL_MAX_S} s or less, before you need it"
        )
    for record in records:
        if record.type == "CNAME" and record.ttl_s > CNAME_TTL_MAX_S:
            message = (
                f"the TTL of the CNAME {record.owner} delays a change of target by "
                f"{rough_duration(record.ttl_s)}"
            )
            yield Finding(
                "cname_ttl_long",
                message,
                "set it to 5 min, so that you can leave the target in time",
            )


def _address_risks(records: Sequence[Record], locate: Locate) -> Iterator[Finding]:
    """Yield a risk if all addresses share one network, or if IPv6 is far away from IPv4."""
    ipv4 = [record.data for record in records if record.type == "A"]
    ipv6 = [record.data for record in records if record.type == "AAAA"]
    if len(ipv4 or ipv6) > 1 and (network := _common_network(ipv4 or ipv6)):
        message = f"all addresses are in {network}: they may fail together"
        remedy = "add one in another network, unless this one is anycast"
        yield Finding("addresses_one_network", message, remedy)
    locations4 = _locations(ipv4, locate)
    locations6 = _locations(ipv6, locate)
    if not locations4:
        return
    for address, location in locations6.items():
        apart_km = min(distance_km(location, other) for other in locations4.values())
        if apart_km > APART_KM:
            message = (
                "IPv6 points to another location: by GeoIP, "
                f"{address} is {round(apart_km, -2):,.0f} km from IPv4"
            )
            remedy = "check if the AAAA record is stale; check and move both together"
            yield Finding("ipv6_elsewhere", message, remedy)
            return


def _locations(addresses: Sequence[str], locate: Locate) -> dict[str, Location]:
    """Locate the first LOCATED_MAX addresses, and omit those without a location."""
    locations = {}
    for address in addresses[:LOCATED_MAX]:
        location = locate(address)
        if location:
            locations[address] = location
    return locations


# The name servers


def _server_risks(zone: QueriedZone) -> Iterator[Finding]:
    """Yield the risks of name servers that fail, have no address, or share one network."""
    failed: dict[tuple[str, str], list[str]] = {}
    for reply in zone.replies:
        if reply.error:
            failed.setdefault(("lame", reply.error), []).append(reply.address)
        elif reply.tcp.error:
            failed.setdefault(("tcp", reply.tcp.error), []).append(reply.address)
    for (kind, reason), addresses in failed.items():
        if kind == "tcp":
            transport = " over TCP"
            remedy = "open port 53 for TCP: resolvers need it for long answers"
        else:
            transport = ""
            remedy = f"repair it, or remove it from the NS records of {zone.name}"
        message = f"the name server {abbreviated(addresses)} fails{transport}: {reason}"
        yield Finding(kind, message, remedy, tuple(addresses))
    hosts = [host for host, addresses in zone.servers.items() if not addresses]
    if hosts:
        remedy = f"add its A record, or remove it from the NS records of {zone.name}"
        yield Finding(
            "no_address",
            f"the name server {abbreviated(hosts)} has no address",
            remedy,
            tuple(hosts),
        )
    network = _common_network(
        address for addresses in zone.servers.values() for address in addresses
    )
    if network:
        message = f"all name servers of {zone.name} are in {network}"
        yield Finding(
            "one_network", message, "add one in another network: if all fail, the name is down"
        )


def _delegation_risks(zone: QueriedZone) -> Iterator[Finding]:
    """Yield the differences between a zone and its parent's NS and glue records."""
    parent = zone.referral
    if parent is None:
        return
    own_hosts = frozenset(host for reply in zone.replies for host in reply.tcp.nameservers)
    if own_hosts and own_hosts != parent.nameservers:
        message = (
            f"{zone.name} and its parent zone disagree about the name server "
            f"{abbreviated(own_hosts ^ parent.nameservers)}"
        )
        yield Finding(
            "ns_mismatch",
            message,
            "give both the same NS records; the parent's may be at your registrar",
        )
    for host, addresses in zone.servers.items():
        glue = parent.glue.get(host, frozenset())
        if addresses and (stale := glue.difference(addresses)):
            message = f"the parent zone has stale glue {abbreviated(stale)} for {host}"
            yield Finding(
                "glue",
                message,
                f"change it to {abbreviated(addresses)}, there or at your registrar",
                (host,),
            )
        elif not glue and host in parent.nameservers and f".{host}".endswith(f".{zone.name}"):
            message = f"the parent zone has no glue for {host}"
            yield Finding("glue", message, "add its address, there or at your registrar", (host,))


def _consistency_risks(zone: QueriedZone) -> Iterator[Finding]:
    """Yield a risk if the name servers of a zone give different answers."""
    answers: dict[frozenset[str], str] = {}  # each distinct answer, and one server that gave it
    for reply in zone.replies:
        if reply.answered:
            answers.setdefault(frozenset(record.data for record in reply.records), reply.address)
    if len(answers) > 1:
        (first, first_server), (second, second_server), *_ = answers.items()
        first_text = abbreviated(first - second or first) or "nothing"
        second_text = abbreviated(second - first or second) or "nothing"
        parts = f"{first_text} at {first_server}, {second_text}"
        remedy = "unless they rotate addresses, one has a stale zone or health state"
        yield Finding(
            "answer_mismatch",
            f"the name servers answer differently: {parts} at {second_server}",
            f"compare their zones: {remedy}",
            tuple(answers.values()),
        )
