"""Compares the answers of a domain's old name server with those of the new configuration."""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace

import dns.asyncresolver
import dns.exception
import dns.name
import dns.rdatatype

from gslb.config.files.zone_names import by_zone
from gslb.config.schema.region import by_family
from gslb.control.plans.comparison.answers import answers
from gslb.edge.dns.aliases import alias_targets
from gslb.errors import GslbError
from gslb.model import Plan, Region, RegionAddresses
from gslb.model.public_keys import KeyRing
from gslb.steering.geo.locate import Locator
from gslb.tools.delegation.findings import Delegation
from gslb.tools.delegation.queries import ServerAddress, observe, query_keys
from gslb.tools.migration.dns_answers import (
    AnswerPair,
    DnsDifference,
    OwnAnswers,
    Question,
    client_networks,
    differences,
    questions,
)
from gslb.tools.migration.old_server import PER_SECOND, OldServer


@dataclass(frozen=True, slots=True)
class TtlDifference:
    """An answer that has the same data on both servers, but a different TTL."""

    name: str
    type: str
    their_ttl_s: int
    our_ttl_s: int


@dataclass(frozen=True, slots=True)
class ZoneComparison:
    """The result of comparing one zone.

    Attributes:
        compared: The number of answers that were compared.
        differences: The answers whose data differs.
        ttls: The answers that differ only in their TTL.
        transfer_allowed: Whether the old server allows a zone transfer.
        signed: Whether the parent zone has a DS record; None if that couldn't be determined.
        ds_error: The reason why `signed` is None.
        dnssec_problem: Why validating resolvers would reject answers after the move.
    """

    compared: int
    differences: Sequence[DnsDifference]
    ttls: Sequence[TtlDifference]
    transfer_allowed: bool = False
    signed: bool | None = None
    ds_error: str = ""
    dnssec_problem: str = ""


async def compare_zones(
    plan: Plan,
    locator: Locator,
    server: ServerAddress,
    parent: tuple[str, int] | None,
    rings: Mapping[str, KeyRing],
    report: Callable[[str], None],
) -> dict[str, ZoneComparison]:
    """Compare each zone of the plan for which the old server is authoritative.

    Args:
        plan: The new configuration, compiled.
        locator: Locates client networks.
        server: The name, address and port of the old server.
        parent: A server of the parent zone; None to find them with the resolver.
        rings: The keys of the zones that the plan signs.
        report: Receives progress messages.

    Returns:
        The results by zone.

    Raises:
        GslbError: If the server doesn't answer, or is authoritative for none of the zones.
    """
    old = OldServer(server, report)
    region_hosts = {name for region in plan.regions.values() for name in region.names}
    targets = region_hosts | alias_targets(plan)
    addresses = await asyncio.gather(*(_resolve(name, report) for name in targets))
    resolved = dict(zip(targets, addresses, strict=True))
    regions = {
        region.name: _region_addresses(region, resolved)
        for region in plan.regions.values()
        if region.names
    }
    own = OwnAnswers(plan, locator, regions, resolved)
    names: dict[str, set[str]] = {}
    sample = answers(plan, locator, size=1, services=(), recent={})
    for name, kinds in sample.names.items():
        text = dns.name.from_wire(name, 0)[0].to_text(omit_final_dot=True)
        names[text] = {dns.rdatatype.to_text(dns.rdatatype.RdataType.make(kind)) for kind in kinds}
    comparisons = {}
    for zone, zone_names in by_zone(names, plan.zones).items():
        if await old.is_authoritative(zone):
            theirs = await old.names(zone)
            hosts = {
                host.removesuffix(".") for host in own.query(Question(zone, "NS"), zone, "").data
            }
            zone_questions = questions(
                zone, {name: names[name] for name in zone_names}, theirs, hosts
            )
            comparison = await _compare_zone(old, own, locator, zone, zone_questions, report)
            ds_sets, ds_error = await _ds_records(zone, parent)
            comparisons[zone] = replace(
                comparison,
                transfer_allowed=theirs is not None,
                signed=any(ds_sets) if ds_sets else None,
                ds_error=ds_error,
                dnssec_problem=await _dnssec_problem(ds_sets, rings.get(zone), server),
            )
    if not comparisons:
        raise GslbError(
            f"{server.host} isn't authoritative for "
            f"{', '.join(plan.zones) or 'any configured zone'}"
        )
    return comparisons


async def _compare_zone(
    old: OldServer,
    own: OwnAnswers,
    locator: Locator,
    zone: str,
    zone_questions: Sequence[Question],
    report: Callable[[str], None],
) -> ZoneComparison:
    clients = client_networks(locator)
    first_country, *other_countries = clients

    # Send all questions as a client in one country.
    count = len(zone_questions)
    report(f"{zone}: {count:,} queries, about {count / PER_SECOND:.0f} s")
    queries = [(question, clients[first_country][0]) for question in zone_questions]
    first_answers = dict(zip(zone_questions, await old.answers(zone, queries), strict=True))
    theirs = {(question, first_country): answer for question, answer in first_answers.items()}

    # Repeat those whose answer may depend on the client for all other countries.
    steered = [
        question
        for question in zone_questions
        if question.type in {"A", "AAAA"}
        and (own.is_service(question) or first_answers[question].scope)
    ]
    repeated = [(question, country) for question in steered for country in other_countries]
    if repeated:
        report(f"{zone}: {len(repeated):,} more as clients of {len(clients)} countries")
    queries = [(question, clients[country][0]) for question, country in repeated]
    theirs.update(zip(repeated, await old.answers(zone, queries), strict=True))

    pairs_by_question: dict[Question, list[AnswerPair]] = {}
    for (question, country), answer in theirs.items():
        subnet, network = clients[country]
        ours = own.query(question, zone, subnet)
        pairs_by_question.setdefault(question, []).append(
            AnswerPair(country, answer, ours, own.is_shared(question, network))
        )
    data_differences: list[DnsDifference] = []
    ttl_differences = []
    for question, pairs in pairs_by_question.items():
        data_differences += differences(
            question, pairs, own.possible(question), exact=own.is_exact(question)
        )
        equal = next(
            (pair for pair in pairs if pair.theirs.data and pair.theirs.data == pair.ours.data),
            None,
        )
        if equal is not None and equal.theirs.ttl_s != equal.ours.ttl_s:
            ttl_differences.append(TtlDifference(*question, equal.theirs.ttl_s, equal.ours.ttl_s))
    return ZoneComparison(len(theirs), data_differences, ttl_differences)


async def _dnssec_problem(
    ds_sets: Sequence[frozenset[bytes]], ring: KeyRing | None, server: ServerAddress
) -> str:
    """Check that each provider's keys validate the other's answers (RFC 6781 §4.3.5.1)."""
    if not any(ds_sets):
        return ""
    if ring is None:
        return "the zone doesn't have `dnssec: true`"
    theirs = await query_keys(ring.zone, server)
    if theirs is None:
        return f"{server.host} doesn't answer a query for its keys"
    if not theirs.zone_keys <= ring.dnskeys:
        return f"we don't publish the key with which {server.host} signs"
    if ring.active_key.dnskey not in theirs.dnskeys:
        return f"{server.host} doesn't publish our key"
    if not all(ds & ring.valid_ds for ds in ds_sets):
        return "the one for our key is missing"
    return ""


async def _ds_records(
    zone: str, parent: tuple[str, int] | None
) -> tuple[list[frozenset[bytes]], str]:
    """Return the DS records at each server of the parent zone, or why none has answered."""
    observed = await observe(Delegation(zone, {}), parent)
    replies = [server.udp for server in observed.parents if server.udp is not None]
    ds_sets = [
        reply.ds
        for reply in replies
        if not reply.error and (reply.authoritative or reply.nameservers)
    ]
    if ds_sets:
        return ds_sets, ""
    reasons = [
        *observed.unresolved.values(),
        *(reply.error or reply.rcode for reply in replies),
        "none of its servers answers",
    ]
    return [], reasons[0]


async def resolve_server(host: str, port: int) -> ServerAddress:
    """Resolve the name of a server, and return its name, address and port.

    Raises:
        GslbError: If the name has no address.
    """
    try:
        answer = await dns.asyncresolver.resolve_name(host)
        return ServerAddress(host, next(answer.addresses()), port)
    except (dns.exception.DNSException, OSError, StopIteration) as error:
        raise GslbError(f"{host} has no address: {error}") from None


async def _resolve(name: str, report: Callable[[str], None]) -> RegionAddresses:
    """Resolve a host name. A failure is reported, and results in no addresses."""
    try:
        addresses = list((await dns.asyncresolver.resolve_name(name)).addresses())
    except (dns.exception.DNSException, OSError) as error:
        report(f"{name} can't be resolved here, so its addresses aren't compared: {error}")
        addresses = []
    return RegionAddresses(*by_family(addresses))


def _region_addresses(region: Region, resolved: Mapping[str, RegionAddresses]) -> RegionAddresses:
    """Return a region's static addresses together with those of its host names."""
    ipv4 = list(region.ipv4)
    ipv6 = list(region.ipv6)
    for name in region.names:
        ipv4 += resolved[name].ipv4
        ipv6 += resolved[name].ipv6
    return RegionAddresses(tuple(ipv4), tuple(ipv6))
