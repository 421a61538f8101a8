"""Follows a name to its addresses, and queries every name server on the path in parallel."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
from collections.abc import Iterator, Mapping
from dataclasses import replace
from urllib.parse import urlsplit

import dns.asyncresolver
import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.resolver

from gslb.errors import GslbError
from gslb.model import Record
from gslb.tools.audit.observations import QueriedZone, ServerAnswer
from gslb.tools.delegation.findings import Answers
from gslb.tools.delegation.queries import (
    QUERY_ERRORS,
    NoRoute,
    ServerAddress,
    find_addresses,
    glue_of,
    name_text,
    parent_servers,
    query_failure,
    query_server,
    query_zone,
    record_set,
    resolver_failure,
)

ZONES_MAX = 6  # zones on the path from a name to its addresses
CNAMES_MAX = 8  # CNAMEs that are followed in one answer
HOSTS_MAX = 13  # name servers of a zone
SERVERS_MAX = 26  # addresses of a zone's name servers that are queried
PARENTS_MAX = 3  # servers of the parent zone that are queried, until one answers
LABELS_MAX = 10  # names that are tried as the zone of a name
RESOLVE_S = 5.0
Servers = Mapping[str, tuple[str, ...]]  # the addresses of each name server


def use_resolver(address: str, port: int) -> None:
    """Find name servers with this resolver from now on, instead of those in /etc/resolv.conf."""
    resolver = dns.asyncresolver.Resolver(configure=False)
    resolver.nameservers = [address]
    resolver.port = port
    dns.asyncresolver.default_resolver = resolver  # type: ignore[assignment]  # declared as None


async def look_up(text: str) -> list[QueriedZone]:
    """Query the zones on the path from a host name, or the host of a URL, to its addresses.

    Raises:
        GslbError: If the text isn't a host name, or the name has no addresses.
    """
    name = _host_name(text)
    zones: list[QueriedZone] = []
    while len(zones) < ZONES_MAX:
        zone = await _query_name_servers(name, *await _find_zone(name))
        zones.append(zone)
        if not any(reply.answered or reply.records for reply in zone.replies):
            reasons = "; ".join(
                f"{reply.host} ({reply.address}): {reply.error or 'no route to it'}"
                for reply in zone.replies[:4]
            )
            raise GslbError(
                f"no name server of {zone.name} answers for {name}: "
                f"{reasons or 'none has an address'}"
            )
        if not zone.records:
            raise GslbError(
                f"{name} has no address: the name servers of {zone.name} have no A, "
                "AAAA or CNAME record"
            )
        if zone.records[-1].type != "CNAME":
            return zones
        name = zone.records[-1].data
        if any(record.owner == name for visited in zones for record in visited.records):
            raise GslbError(f"the CNAMEs lead back to {name}: no client finds an address")
    raise GslbError(
        f"the CNAMEs of {text} lead through more than {ZONES_MAX} zones: resolvers may give up, too"
    )


def _host_name(text: str) -> str:
    """Return the host name in a name or a URL. Raise GslbError if it has none."""
    try:
        host = urlsplit(text if "//" in text else f"//{text}").hostname or ""
        name = name_text(dns.name.from_text(host))
    except (ValueError, dns.exception.DNSException):
        name = ""
    with contextlib.suppress(ValueError):
        name = "" if ipaddress.ip_address(name) else name
    if "." not in name.strip("."):
        raise GslbError(f"{text!r} is not a host name: write it as www.example.com")
    return name


# Finding the servers


async def _find_zone(name: str) -> tuple[str, Servers]:
    """Find the longest suffix of a name that has NS records, and return it with its servers."""
    full_name = dns.name.from_text(name)
    reason = "there are no NS records"
    for length in range(min(len(full_name), LABELS_MAX + 1), 1, -1):
        zone = full_name.split(length)[1]
        try:
            answer = await dns.asyncresolver.resolve(zone, "NS", lifetime=RESOLVE_S)
        except (dns.resolver.NXDOMAIN, dns.resolver.NoAnswer):
            continue
        except (dns.exception.DNSException, OSError) as error:
            # The parent zone may still have a referral to these servers.
            if isinstance(error, dns.exception.Timeout):
                reason = "it doesn't answer"
            else:
                reason = resolver_failure(error)
            continue
        if answer.canonical_name == zone:  # otherwise the records belong to a CNAME's target
            return name_text(zone), await _with_addresses(
                {name_text(record.target): () for record in answer}
            )
    raise GslbError(
        f"the resolver finds no name servers for {name}: {reason}; check the name, "
        "or try --resolver ADDRESS"
    )


async def _with_addresses(glue: Servers) -> Servers:
    """Resolve the name servers. One that the resolver doesn't find keeps its glue addresses."""
    hosts = sorted(glue)[:HOSTS_MAX]
    servers = await find_addresses(hosts, {})
    return {
        host: tuple(sorted(server.address for server in servers if server.host == host))
        or glue[host]
        for host in hosts
    }


async def _fetch_parent_referral(zone: str) -> Answers | None:
    """Fetch the parent's referral; None if no parent answers, or it also serves this zone."""
    _, servers = await parent_servers(zone, {})
    for server in sorted(servers, key=lambda server: ":" in server.address)[:PARENTS_MAX]:
        with contextlib.suppress(NoRoute):
            answers = await query_zone(zone, server, ("NS",), tcp=False)
            if answers.nameservers and not answers.truncated:
                return None if answers.authoritative else answers
    return None


# Querying the servers


class _Referral(Exception):
    """The server refers to a child zone with these name servers."""

    def __init__(self, zone: str, glue: Servers) -> None:
        self.zone = zone
        self.glue = glue


async def _query_name_servers(
    name: str, zone: str, servers: Servers, *, may_descend: bool = True
) -> QueriedZone:
    """Query each address of a zone's name servers, and follow one referral if none answers.

    Many load balancers don't answer NS queries, so only a referral leads to them.
    """
    targets = [
        ServerAddress(host, address) for host, addresses in servers.items() for address in addresses
    ]
    referrals: list[_Referral] = []

    async def query(server: ServerAddress) -> ServerAnswer:
        try:
            return await _query(name, zone, server)
        except NoRoute:
            return ServerAnswer(server.host, server.address, queried=False)
        except _Referral as referral:
            referrals.append(referral)
            return ServerAnswer(server.host, server.address, error=f"it refers to {referral.zone}")

    replies = await asyncio.gather(*map(query, targets[:SERVERS_MAX]))
    if referrals and may_descend and not any(reply.answered for reply in replies):
        return await _query_name_servers(
            name, referrals[0].zone, await _with_addresses(referrals[0].glue), may_descend=False
        )
    return QueriedZone(zone, servers, replies, await _fetch_parent_referral(zone))


async def _query(name: str, zone: str, server: ServerAddress) -> ServerAnswer:
    """Query one server for A and AAAA over UDP, and then for NS over TCP.

    Raises:
        NoRoute: If this machine has no route to the server.
        _Referral: If the server answers with a referral.
    """
    reply = ServerAnswer(server.host, server.address)
    records: list[Record] = []
    for kind in ("A", "AAAA"):
        try:
            message = await query_server(name, kind, server)
            if message.flags & dns.flags.TC:
                message = await query_server(name, kind, server, tcp=True)
            error = _non_answer_reason(message, name, zone)
        except QUERY_ERRORS as failure:
            error = query_failure(failure)
        if error:
            # Some old balancers answer only A queries. Their users get addresses, but have to wait
            # for the second answer.
            if records:
                return replace(reply, records=tuple(records), error=f"for AAAA, {error}")
            return replace(reply, error=error)
        new_records = list(_answer_records(message, name, zone, kind))
        # The second answer repeats the CNAMEs. If they differ, as with a server that rotates them,
        # only the first answer counts.
        cnames = [record.data for record in records if record.type == "CNAME"]
        if not records:
            records = new_records
        elif cnames == [record.data for record in new_records if record.type == "CNAME"]:
            records += new_records[len(cnames) :]
    return replace(
        reply, records=tuple(records), tcp=await query_zone(zone, server, ("NS",), tcp=True)
    )


def _non_answer_reason(message: dns.message.Message, name: str, zone: str) -> str:
    """Describe why a reply isn't an authoritative answer; "" if it is one.

    Raises:
        _Referral: If the reply is a referral.
    """
    if message.rcode() not in {dns.rcode.NOERROR, dns.rcode.NXDOMAIN}:
        return f"it answers {dns.rcode.to_text(message.rcode())}"
    if message.flags & dns.flags.AA:
        return ""
    child = dns.name.from_text(name)
    origin = dns.name.from_text(zone)
    while len(child) > len(origin):
        if ns_records := record_set(message, child, "NS"):
            hosts = [name_text(record.target) for record in ns_records]
            glue = glue_of(message)
            raise _Referral(
                name_text(child), {host: tuple(sorted(glue.get(host, ()))) for host in hosts}
            )
        child = child.parent()
    return "it isn't authoritative"


def _answer_records(
    message: dns.message.Message, name: str, zone: str, kind: str
) -> Iterator[Record]:
    """Iterate over a name's CNAME chain and then its addresses, ignoring data of other zones."""
    owner = dns.name.from_text(name)
    origin = dns.name.from_text(zone)
    for _ in range(CNAMES_MAX):
        if not owner.is_subdomain(origin):
            return
        cname = record_set(message, owner, "CNAME")
        if not cname:
            if rrset := record_set(message, owner, kind):
                yield from (
                    Record(name_text(owner), kind, rrset.ttl, rdata.address) for rdata in rrset
                )
            return
        yield Record(name_text(owner), "CNAME", cname.ttl, name_text(cname[0].target))
        owner = cname[0].target
