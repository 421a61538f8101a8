"""Queries the parent zone's servers and ours about a delegation, with limited concurrency."""

import asyncio
import contextlib
import errno
import itertools
import os
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import NamedTuple

import dns.asyncquery
import dns.asyncresolver
import dns.edns
import dns.exception
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdataclass
import dns.rdatatype
import dns.resolver
import dns.rrset

from gslb.common.resolver.dns_query import PAYLOAD_BYTES
from gslb.model import Record
from gslb.tools.delegation.chain import ServedKeys, served_keys
from gslb.tools.delegation.findings import Answers, Delegation, NameServer

# At most this many addresses are queried for one zone.
SERVERS_MAX = 128
PARALLEL_MAX = 32
# The timeout of one try.
TRY_S = 2.0
# How often a query is sent over UDP. TCP repeats lost packets itself, and has the same total time.
TRIES = 3
# The timeout of a lookup with this machine's resolver.
RESOLVE_S = 10.0
# At most this many services are queried.
SERVICES_MAX = 10
# At most this many addresses of the zone's present provider are asked about its services.
PROVIDER_ADDRESSES_MAX = 4
# At most this many CNAMEs are looked for in the parent zone.
CNAMES_MAX = 50
# The client subnets for which answers are compared. They are in Berlin, New York and Mumbai.
CLIENTS = ("141.20.0.0/24", "128.122.0.0/24", "103.21.124.0/24")
NO_ROUTE = frozenset({errno.ENETUNREACH, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT})
QUERY_ERRORS = (dns.exception.DNSException, OSError, EOFError)


class ServerAddress(NamedTuple):
    """Where to query a name server. `host` is "" if only the address is known."""

    host: str
    address: str
    port: int = 53


@dataclass(frozen=True, slots=True)
class Observed:
    """The answers of all servers.

    Attributes:
        parent: The name of the parent zone; "" if it is unknown.
        parents: The servers of the parent zone.
        ours: The servers of our zone.
        unresolved: The names that this machine's resolver couldn't look up, with the reason.
        subzones: The services that are delegated to our servers, although their zone isn't.
    """

    parent: str
    parents: list[NameServer]
    ours: list[NameServer]
    unresolved: dict[str, str]
    subzones: list[str]


class NoRouteToHost(Exception):
    """This machine has no route to the address, so nothing is known about the server."""


async def observe(expected: Delegation, parent: tuple[str, int] | None) -> Observed:
    """Query all servers of the parent zone and of our zone.

    Args:
        expected: The configured delegation.
        parent: The address and port of a parent server; None to find them with the resolver.
    """
    unresolved: dict[str, str] = {}
    if parent:
        parent_name = ""
        parents = [ServerAddress("", *parent)]
    else:
        parent_name, parents = await _parent_servers(expected.zone, unresolved)

    semaphore = asyncio.Semaphore(PARALLEL_MAX)

    async def query(server: ServerAddress, *, ours: bool) -> NameServer:
        async with semaphore:
            try:
                if ours:
                    return await _query_own_server(expected, server)
                return await _query_parent(expected, server)
            except NoRouteToHost:
                return NameServer(server.host, server.address, None)

    own_servers = [
        ServerAddress(host, address)
        for host, addresses in expected.nameservers.items()
        for address in addresses
    ]

    # Name servers outside the zone have no configured addresses, so resolve their names.
    outside = [host for host, addresses in expected.nameservers.items() if not addresses]
    own_servers += await _find_addresses(outside, unresolved)

    parents = parents[:SERVERS_MAX]
    results = await asyncio.gather(
        *(query(server, ours=False) for server in parents),
        *(query(server, ours=True) for server in own_servers[:SERVERS_MAX]),
    )
    referrals, ours = results[: len(parents)], results[len(parents) :]
    provider = await _present_provider(expected, parents, referrals) if expected.names else []
    subzones = await _delegated_services(expected, provider[:PROVIDER_ADDRESSES_MAX])
    return Observed(parent_name, referrals, ours, unresolved, subzones)


# Finding the servers


async def _parent_servers(zone: str, unresolved: dict[str, str]) -> tuple[str, list[ServerAddress]]:
    """Find the name of the parent zone and its servers.

    If the resolver finds no server, the list is empty and the reason is added to `unresolved`.
    """
    parent = dns.name.from_text(zone).parent()
    try:
        name = await dns.asyncresolver.zone_for_name(parent, lifetime=RESOLVE_S)
        answer = await dns.asyncresolver.resolve(name, "NS", lifetime=RESOLVE_S)
    except (dns.exception.DNSException, OSError) as error:
        unresolved[name_text(parent) or "the root zone"] = _resolver_failure(error)
        return "", []

    # A server that can't be resolved is reported only if no other one is left to query.
    hosts = [name_text(record.target) for record in answer]
    failed: dict[str, str] = {}
    servers = await _find_addresses(hosts, failed)
    if not servers:
        unresolved.update(failed or dict.fromkeys(hosts, "it has no address"))
    return name_text(name), servers


async def _present_provider(
    expected: Delegation, parents: Sequence[ServerAddress], replies: Sequence[NameServer]
) -> list[ServerAddress]:
    """Find the servers that answer for the zone's names instead of ours, if there are any."""
    for parent, reply in zip(parents, replies, strict=True):
        if reply.udp is None or reply.udp.error:
            continue
        hosts, glue = sorted(reply.udp.nameservers), reply.udp.glue
        if not hosts:
            return [parent]
        if expected.nameservers.keys().isdisjoint(hosts):
            with_glue = [ServerAddress(host, one) for host in hosts for one in glue.get(host, ())]
            return with_glue or await _find_addresses(hosts, {})
    return []


async def _delegated_services(expected: Delegation, servers: Sequence[ServerAddress]) -> list[str]:
    """Return the services for which any of these servers has NS records that name ours."""

    async def is_delegated(name: str, server: ServerAddress) -> bool:
        # A lost packet is ignored: the zone is then reported as not delegated.
        with contextlib.suppress(*QUERY_ERRORS):
            records = _record_set(await query_server(name, "NS", server), name, "NS") or ()
            return any(name_text(record.target) in expected.nameservers for record in records)
        return False

    # www is the name that is most often delegated alone, so it must not be cut off.
    names = sorted(expected.names, key=lambda name: not name.startswith("www."))[:SERVICES_MAX]
    questions = list(itertools.product(names, servers))
    found = await asyncio.gather(*itertools.starmap(is_delegated, questions))
    return sorted({name for name, _ in itertools.compress(questions, found)} - {expected.zone})


async def _find_addresses(hosts: Iterable[str], unresolved: dict[str, str]) -> list[ServerAddress]:
    """Resolve the names of servers.

    A name without addresses is omitted. A name whose lookup fails is also added to `unresolved`.
    """

    async def resolve(host: str) -> list[ServerAddress]:
        try:
            answer = await dns.asyncresolver.resolve_name(host, lifetime=RESOLVE_S)
        except dns.resolver.NXDOMAIN, dns.resolver.NoAnswer:
            return []
        except (dns.exception.DNSException, OSError) as error:
            unresolved[host] = _resolver_failure(error)
            return []
        return [ServerAddress(host, address) for address in answer.addresses()]

    return [server for servers in await asyncio.gather(*map(resolve, hosts)) for server in servers]


def _resolver_failure(error: Exception) -> str:
    """Describe why this machine's resolver couldn't look up a name."""
    if isinstance(error, dns.exception.Timeout):
        return f"it doesn't answer within {RESOLVE_S:g} s"
    if isinstance(error, dns.resolver.NoNameservers):
        return "it answers " + " and ".join(
            sorted({str(failure[3]) for failure in error.kwargs["errors"]})
        )
    return str(error)


# Querying one server


async def _query_parent(expected: Delegation, server: ServerAddress) -> NameServer:
    """Query a server of the parent zone for the referral, the DS record and unlisted CNAMEs."""
    kinds = ("NS", "DS")
    answers = await _query_zone(expected.zone, server, kinds, tcp=False)
    # Retry over TCP, but remember the truncation, because it is a finding.
    if answers.truncated:
        answers = replace(await _query_zone(expected.zone, server, kinds, tcp=True), truncated=True)

    cnames = expected.unlisted[:CNAMES_MAX] if answers.nameservers else ()
    exists = await asyncio.gather(*(_has_cname(cname, server) for cname in cnames))
    return NameServer(
        server.host,
        server.address,
        replace(answers, cnames=tuple(itertools.compress(cnames, exists))),
    )


async def _has_cname(record: Record, server: ServerAddress) -> bool:
    # A lost packet is ignored: there are other queries.
    with contextlib.suppress(dns.exception.DNSException, OSError):
        reply = await query_server(record.owner, "CNAME", server)
        cname = _record_set(reply, record.owner, "CNAME")
        return cname is not None and f"{name_text(cname[0].target)}." == record.data
    return False


async def _query_own_server(expected: Delegation, server: ServerAddress) -> NameServer:
    """Query one of our servers for the zone over UDP and TCP, and for its steered answers."""
    kinds = ("NS", "SOA")
    udp, tcp = await asyncio.gather(
        *(_query_zone(expected.zone, server, kinds, tcp=tcp) for tcp in (False, True))
    )

    # Ask for steered answers only if the server is authoritative for the zone.
    steered: dict[tuple[str, str], frozenset[str]] = {}
    has_zone = not udp.error and udp.rcode == "NOERROR" and udp.authoritative
    services = expected.services[:SERVICES_MAX] if has_zone else ()
    for service in services:
        # A lost packet is ignored: there are other queries.
        with contextlib.suppress(dns.exception.DNSException, OSError):
            replies = await asyncio.gather(
                *(query_server(service, "A", server, client=client) for client in CLIENTS)
            )
            for client, reply in zip(CLIENTS, replies, strict=True):
                rrset = _record_set(reply, service, "A")
                steered[service, client] = frozenset(record.address for record in rrset or ())
    keys = (
        await query_keys(expected.zone, server, tcp=not has_zone)
        if udp.serial or tcp.serial
        else None
    )
    return NameServer(server.host, server.address, udp, tcp, steered, keys)


async def query_keys(zone: str, server: ServerAddress, *, tcp: bool = False) -> ServedKeys | None:
    """Query a server for the zone's DNSSEC keys, and validate them. None if it doesn't answer."""
    try:
        keys = await query_server(zone, "DNSKEY", server, tcp=tcp, dnssec=True)
        soa = await query_server(zone, "SOA", server, tcp=tcp, dnssec=True)
    except QUERY_ERRORS:
        return None
    if not tcp and (keys.flags | soa.flags) & dns.flags.TC:
        return await query_keys(zone, server, tcp=True)
    return served_keys(dns.name.from_text(zone), keys, soa, time.time())


async def _query_zone(
    zone: str, server: ServerAddress, kinds: tuple[str, ...], *, tcp: bool
) -> Answers:
    """Query one server for several record types of a zone. The first type must be NS.

    Raises:
        NoRouteToHost: If this machine has no route to the server. Other failures are returned in
            `Answers.error`.
    """
    try:
        ns_reply, *others = [await query_server(zone, kind, server, tcp=tcp) for kind in kinds]
    except QUERY_ERRORS as error:
        return Answers(error=_query_failure(error))

    ns_records = _record_set(ns_reply, zone, "NS")
    soa = next(filter(None, (_record_set(reply, zone, "SOA") for reply in others)), None)
    return Answers(
        rcode=dns.rcode.to_text(ns_reply.rcode()),
        authoritative=bool(ns_reply.flags & dns.flags.AA),
        truncated=bool(ns_reply.flags & dns.flags.TC),
        nameservers=frozenset(name_text(record.target) for record in ns_records or ()),
        ttl_s=ns_records.ttl if ns_records else 0,
        glue=_glue_of(ns_reply),
        serial=soa[0].serial if soa else 0,
        ds=frozenset(
            ds.to_digestable() for reply in others for ds in _record_set(reply, zone, "DS") or ()
        ),
        denies_zone=any(reply.rcode() == dns.rcode.NXDOMAIN for reply in others),
    )


def _query_failure(error: Exception) -> str:
    """Describe one of QUERY_ERRORS.

    Raises:
        NoRouteToHost: If the error means that this machine has no route to the server.
    """
    if isinstance(error, dns.exception.Timeout):
        return f"no answer within {TRIES * TRY_S:g} s"
    if isinstance(error, EOFError):
        return "it closes the connection"
    if not isinstance(error, OSError):
        return f"its answer is malformed: {error}"
    if error.errno in NO_ROUTE:
        raise NoRouteToHost from error
    return os.strerror(error.errno).lower() if error.errno else str(error)


async def query_server(
    name: str,
    kind: str,
    server: ServerAddress,
    *,
    tcp: bool = False,
    client: str = "",
    dnssec: bool = False,
) -> dns.message.Message:
    """Send one query over UDP or TCP, optionally with the client subnet `client` (RFC 7871).

    Raises:
        DNSException: On a timeout or a malformed reply.
        OSError: On a network error.
        EOFError: If the server closes the connection.
    """
    options = [dns.edns.ECSOption.from_text(client)] if client else []
    query = dns.message.make_query(
        name, kind, use_edns=0, payload=PAYLOAD_BYTES, options=options, flags=0, want_dnssec=dnssec
    )

    if tcp:
        return await dns.asyncquery.tcp(query, server.address, TRIES * TRY_S, server.port)

    # Only UDP is retried, because a packet may have been lost.
    send = partial(
        dns.asyncquery.udp, ignore_unexpected=True, ignore_errors=True, ignore_trailing=True
    )
    for _ in range(TRIES - 1):
        with contextlib.suppress(dns.exception.Timeout):
            return await send(query, server.address, TRY_S, server.port)
    return await send(query, server.address, TRY_S, server.port)


def _record_set(reply: dns.message.Message, owner: str, kind: str) -> dns.rrset.RRset | None:
    """Find the records of a name and type in the answer or the authority section."""
    key = dns.name.from_text(owner), dns.rdataclass.IN, dns.rdatatype.from_text(kind)
    return reply.get_rrset(reply.answer, *key) or reply.get_rrset(reply.authority, *key)


def _glue_of(reply: dns.message.Message) -> dict[str, frozenset[str]]:
    """Return the addresses in the additional section of a reply, by host."""
    glue: dict[str, set[str]] = {}
    for rrset in reply.additional:
        is_address = rrset.rdtype in {dns.rdatatype.A, dns.rdatatype.AAAA}
        if rrset.rdclass == dns.rdataclass.IN and is_address:
            glue.setdefault(name_text(rrset.name), set()).update(record.address for record in rrset)
    return {host: frozenset(addresses) for host, addresses in glue.items()}


def name_text(name: dns.name.Name) -> str:
    """Format a name in lower case and without the trailing dot. Unprintable bytes are escaped."""
    return name.to_text(omit_final_dot=True).lower()
