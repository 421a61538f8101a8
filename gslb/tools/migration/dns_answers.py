"""Compares another DNS server's answers with those of an edge with our configuration.

Two answers are equal if clients end up with the same data. The order of records, letter case and
the CNAME chain are ignored, as is the difference between NODATA and NXDOMAIN. Where a hash of the
client selects the answer, only the possible answers are compared, not their shares.
"""

from array import array
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, replace
from typing import NamedTuple

import dns.edns
import dns.flags
import dns.message
import dns.name
import dns.rcode
import dns.rdataclass
import dns.rdatatype
import dns.rrset

from gslb.common.telemetry import MAX_SERIES, Counters
from gslb.control.plans.comparison.answers import all_up, even_sample, locate
from gslb.control.status.client_map import network_text
from gslb.edge.dns.responder import Responder
from gslb.edge.dns.wire import name_text
from gslb.edge.dns.zone_image import ZoneImage
from gslb.model import Client, ClientNetwork, Plan, Region, RegionAddresses, World
from gslb.steering.engine import address_choices, decide, views
from gslb.steering.geo.locate import Locator
from gslb.steering.restrictions import follows_leader

# This many clients are sampled, to find one in each country.
SAMPLE = 5000
# Only this many countries are used: those with the most addresses.
COUNTRIES_MAX = 40
CNAMES_MAX = 16
# An address that we return to this many clients should appear in the other server's answers, too.
SEEN_MIN = 10
# If the other server doesn't allow a zone transfer, these types are queried at each name. The
# second list applies to names that begin with an underscore.
COMMON_TYPES = ("A", "AAAA", "MX", "TXT", "CAA", "HTTPS")
COMMON_UNDERSCORE_TYPES = ("TXT", "SRV", "TLSA", "CNAME")
# These names are queried if the other server doesn't allow a zone transfer.
USUAL_NAMES = (
    "www mail smtp imap pop webmail mx ftp vpn remote api app blog shop cdn static dev test "
    "staging portal m autodiscover autoconfig lyncdiscover sip enterpriseregistration "
    "enterpriseenrollment mta-sts _mta-sts _dmarc _smtp._tls _sip._tls _sipfederationtls._tcp "
    "_autodiscover._tcp default._domainkey google._domainkey k1._domainkey "
    "selector1._domainkey selector2._domainkey s1._domainkey s2._domainkey"
)
# This is the type of ALIAS records, as dnspython prints it.
ALIAS = "TYPE65401"
DNSSEC_TYPES = {"RRSIG", "NSEC", "NSEC3", "NSEC3PARAM", "DNSKEY", "CDS", "CDNSKEY", "ZONEMD"}
UNCOMPARED_TYPES = {"SOA", ALIAS, *DNSSEC_TYPES}
_CASE_SENSITIVE_TYPES = {"TXT", "SPF", "CAA", "HINFO", "NAPTR", "URI"}

Names = Mapping[str, AbstractSet[str]]  # the types of each name


class Question(NamedTuple):
    """A name without its trailing dot, and a record type."""

    name: str
    type: str


@dataclass(frozen=True, slots=True)
class DnsAnswer:
    """The final result of a query.

    Attributes:
        data: The record data at the end of the CNAME chain, or the error that replaces it.
        ttl_s: The shortest TTL in the chain.
        scope: The ECS scope prefix length; 0 if the answer is valid for all clients.
    """

    data: frozenset[str]
    ttl_s: int = 0
    scope: int = 0


@dataclass(frozen=True, slots=True)
class AnswerPair:
    """The answers that a client in one country gets from the other server and from ours.

    `shared` is true if another client in the same network may get a different answer from us.
    """

    country: str
    theirs: DnsAnswer
    ours: DnsAnswer
    shared: bool = False


@dataclass(frozen=True, slots=True)
class DnsDifference:
    """A question that the two servers answer differently.

    `countries` lists the affected clients. It is empty if all clients are affected.
    """

    name: str
    type: str
    countries: tuple[str, ...]
    theirs: tuple[str, ...]
    ours: tuple[str, ...]


# Reading answers


def read_answer(reply: dns.message.Message, zone: str) -> DnsAnswer:
    """Extract the final answer from a reply.

    CNAMEs are followed only inside the zone, because some servers follow them further than others.
    """
    if reply.rcode() not in {dns.rcode.NOERROR, dns.rcode.NXDOMAIN}:
        return DnsAnswer(frozenset({dns.rcode.to_text(reply.rcode())}))

    [question] = reply.question
    origin = dns.name.from_text(zone)
    owner = question.name
    ttls: list[int] = []
    data: frozenset[str] = frozenset()

    # Follow the CNAME chain until it reaches the queried type, ends, or leaves the zone.
    for _ in range(CNAMES_MAX):
        records = reply.get_rrset(reply.answer, owner, dns.rdataclass.IN, question.rdtype)
        if records is not None:
            ttls.append(records.ttl)
            data = _record_data(records)
            break

        cname = reply.get_rrset(reply.answer, owner, dns.rdataclass.IN, dns.rdatatype.CNAME)
        if cname is None:
            break
        ttls.append(cname.ttl)
        data = _record_data(cname)
        owner = cname[0].target
        if not owner.is_subdomain(origin):
            break

    # For a referral, compare the name servers to which it leads.
    if not ttls and not reply.flags & dns.flags.AA:
        referrals = [rrset for rrset in reply.authority if rrset.rdtype == dns.rdatatype.NS]
        data = frozenset(server for rrset in referrals for server in _record_data(rrset))

    scopes = [option.scopelen for option in reply.options if isinstance(option, dns.edns.ECSOption)]
    return DnsAnswer(data, min(ttls, default=0), max(scopes, default=0) or 0)


def _record_data(rrset: dns.rrset.RRset) -> frozenset[str]:
    if dns.rdatatype.to_text(rrset.rdtype) in _CASE_SENSITIVE_TYPES:
        return frozenset(rdata.to_text() for rdata in rrset)
    return frozenset(rdata.to_text().lower() for rdata in rrset)


# Our answers


class OwnAnswers:
    """Computes the answers of an edge with a given plan while all regions are up.

    Args:
        plan: The compiled configuration.
        locator: Locates client networks.
        addresses: The resolved addresses of the regions whose targets are host names.
        aliases: The resolved addresses of ALIAS targets, as in `Status`.
    """

    def __init__(
        self,
        plan: Plan,
        locator: Locator,
        addresses: Mapping[str, RegionAddresses] = {},
        aliases: Mapping[str, RegionAddresses] = {},
    ) -> None:
        self._plan = plan
        self._status = replace(all_up(plan), addresses=addresses, aliases=aliases)
        # The addresses of ALIAS records, by owner name.
        self._aliases = {
            name_text(owner): aliases[name_text(target)]
            for zone in plan.zones.values()
            for owner, target in ZoneImage(zone.image.data).aliases().items()
            if name_text(target) in aliases
        }

        counters = Counters(array("q", bytes(8 * MAX_SERIES)), {})
        self._responder = Responder(World(plan, self._status), locator, counters)

    def query(self, question: Question, zone: str, network: str) -> DnsAnswer:
        """Answer a question for a client in `network`, or without ECS if that is ""."""
        options = [dns.edns.ECSOption.from_text(network)] if network else []
        query = dns.message.make_query(*question, use_edns=0, options=options, flags=0)
        reply = self._responder.respond(query.to_wire(), "192.0.2.1", "tcp", 0.0)
        return read_answer(dns.message.from_wire(reply or b""), zone)

    def is_shared(self, question: Question, network: ClientNetwork) -> bool:
        """Return whether another client in the same network may get a different answer.

        That is the case if the answer is chosen by a hash or rotates, or if it isn't exact.
        """
        service = self._plan.services.get(question.name)
        if question.type not in {"A", "AAAA"} or service is None:
            return question.name in self._aliases

        family = 4 if question.type == "A" else 6
        decision = decide(service, views(service, network), Client(0), family, self._status, 0.0)
        choices = address_choices(decision.regions, family, decision.address_limit)
        rotates = bool(decision.alternatives) or len(choices) > 1
        return decision.hashed or rotates or not self.is_exact(question)

    def is_service(self, question: Question) -> bool:
        return question.name in self._plan.services

    def is_exact(self, question: Question) -> bool:
        """Return whether the configuration alone determines the answer.

        It doesn't if the answer depends on host names, or if any region may be the leader.
        """
        if question.name in self._aliases:
            return False
        service = self._plan.services.get(question.name)
        if service is None:
            return True
        return not (follows_leader(service.chain) or any(one.names for one in service.regions))

    def possible(self, question: Question) -> frozenset[str]:
        """Return all addresses that any client may get for a service or an ALIAS record."""
        service = self._plan.services.get(question.name)
        sources: Iterable[Region | RegionAddresses]
        if service is not None:
            sources = map(self._status.with_addresses, service.regions)
        else:
            sources = filter(None, [self._aliases.get(question.name)])
        return frozenset(address for source in sources for address in (*source.ipv4, *source.ipv6))


def client_networks(locator: Locator) -> dict[str, tuple[str, ClientNetwork]]:
    """Choose one client network in each country.

    Returns:
        By country code, the network as text and as located. The countries with the most addresses
        come first. Without a GeoIP database, the only key is "".
    """
    units = even_sample(SAMPLE)
    counts: Counter[str] = Counter()
    first_in: dict[str, tuple[str, ClientNetwork]] = {}
    for unit, network in zip(units, locate(locator, units), strict=True):
        country = network.location.country if network.location else ""
        counts[country] += 1
        if country not in first_in:
            first_in[country] = network_text(unit), network

    countries = [country for country, _ in counts.most_common() if country]
    return {country: first_in[country] for country in countries[:COUNTRIES_MAX] or [""]}


# The comparison


def questions(
    zone: str, ours: Names, theirs: Names | None, hosts: Collection[str]
) -> list[Question]:
    """List the questions to send to both servers.

    The zone's SOA and NS records and the addresses of our name servers always differ, and DNSSEC
    records aren't migrated, so these are left out.

    Args:
        zone: The name of the zone.
        ours: The record types of each of our names.
        theirs: The same for the other server; None if it doesn't allow a zone transfer.
        hosts: The names of our name servers.
    """
    usual_names = {f"{name}.{zone}" for name in USUAL_NAMES.split()} if theirs is None else set()
    result = []
    for name in sorted(
        {*ours, *(theirs or ()), *usual_names}, key=lambda name: name.split(".")[::-1]
    ):
        kinds = {*ours.get(name, ()), *(theirs or {}).get(name, ())}
        if theirs is None:
            kinds |= {*(COMMON_UNDERSCORE_TYPES if name.startswith("_") else COMMON_TYPES)}
        if ALIAS in kinds:
            kinds |= {"A", "AAAA"}

        kinds -= UNCOMPARED_TYPES
        if name == zone:
            kinds -= {"NS"}
        if name in hosts:
            kinds -= {"A", "AAAA"}
        result += [Question(name, kind) for kind in sorted(kinds)]
    return result


def differences(
    question: Question,
    pairs: Sequence[AnswerPair],
    possible: AbstractSet[str],
    *,
    exact: bool = True,
) -> Iterator[DnsDifference]:
    """Compare the answers of both servers to one question.

    Args:
        question: The question.
        pairs: The two answers for each country.
        possible: All addresses that our service can return.
        exact: False if the addresses may change at any time, like those of a host name or a
            leader. One address in common is then enough.
    """
    unequal: dict[tuple[frozenset[str], frozenset[str]], list[str]] = {}
    for pair in pairs:
        theirs = pair.theirs.data
        ours = pair.ours.data
        if exact:
            is_possible = bool(theirs) and theirs <= possible
        else:
            is_possible = bool(theirs & possible)

        # Where our answer varies among clients, accept any answer that we could have given.
        if theirs != ours and not (pair.shared and is_possible):
            unequal.setdefault((theirs, ours), []).append(pair.country)

    for (theirs, ours), countries in unequal.items():
        affected = () if len(countries) == len(pairs) else tuple(countries)
        yield DnsDifference(*question, affected, _sorted_tuple(theirs), _sorted_tuple(ours))

    # Look for addresses that we return often, and the other server never.
    shared = [pair for pair in pairs if pair.shared]
    seen = frozenset(address for pair in shared for address in pair.theirs.data)
    our_counts = Counter(address for pair in shared for address in pair.ours.data)
    frequent = frozenset(address for address, count in our_counts.items() if count >= SEEN_MIN)
    if exact and frequent - seen and seen <= possible:
        yield DnsDifference(
            *question, (), _sorted_tuple(seen), _sorted_tuple(frozenset(our_counts))
        )


def _sorted_tuple(data: frozenset[str]) -> tuple[str, ...]:
    return tuple(sorted(data))
