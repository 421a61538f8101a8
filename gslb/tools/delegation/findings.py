"""Finds problems in a delegation from the answers of the parent's servers and ours.

Sources: RFC 1034 §4.2 (delegation and glue), RFC 9471 (glue in referrals), RFC 4035 §2.4 (DS),
RFC 7766 (TCP).
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from ipaddress import ip_address

from gslb.common.resolver.referral import ReferralMismatch, referral_mismatches
from gslb.model import Record
from gslb.model.regions import is_private
from gslb.model.units import format_duration
from gslb.tools.delegation.chain import ServedKeys
from gslb.tools.delegation.parent_records import address_type, aliased, parent_zone

# A longer TTL is reported, because a change of name servers takes as long as the TTL.
NS_TTL_MAX_S = 86_400


@dataclass(frozen=True, slots=True)
class Delegation:
    """The configured delegation of a zone.

    Attributes:
        zone: The name of the zone.
        nameservers: The name servers, with the addresses of those inside the zone.
        ttl_s: The TTL of the NS and glue records.
        services: The services that all name servers should answer identically at any one time.
        unlisted: Possible CNAMEs in the parent zone that point to a service whose `aliases` don't
            list them.
        is_unsigning: Whether `gslb dnssec unsign` has begun, so that no DS record may be added.
        names: All services in the zone.
    """

    zone: str
    nameservers: Mapping[str, tuple[str, ...]]
    ttl_s: int = 3600
    services: tuple[str, ...] = ()
    unlisted: tuple[Record, ...] = ()
    is_unsigning: bool = False
    names: tuple[str, ...] = ()

    @property
    def managed_at(self) -> str:
        """Where the records of the delegation are edited, for messages."""
        parent = parent_zone(self.zone)
        return f"the zone {parent}" if parent else "the name servers at your registrar"

    def line(self, owner: str, kind: str, data: str) -> str:
        """Format a record as a line of a zone file."""
        return f"{owner}. {self.ttl_s} IN {kind} {data}"


@dataclass(frozen=True, slots=True)
class Answers:
    """One server's answers about the zone, over one transport.

    Attributes:
        error: Why the server didn't answer; "" if it did.
        rcode: The response code of the NS query.
        authoritative: Whether that response has the AA flag.
        truncated: Whether that response has the TC flag.
        nameservers: The NS records in the answer or the referral.
        ttl_s: The TTL of those records.
        glue: The addresses that came with them, by host.
        serial: The SOA serial; 0 if it is unknown.
        ds: The data of the DS records that a parent's server has.
        denies_zone: Whether the DS query got NXDOMAIN. If a parent's server also serves the zone,
            only this shows that the delegation is missing.
        cnames: The records of `Delegation.unlisted` that a parent's server has.
    """

    error: str = ""
    rcode: str = "NOERROR"
    authoritative: bool = True
    truncated: bool = False
    nameservers: frozenset[str] = frozenset()
    ttl_s: int = 0
    glue: Mapping[str, frozenset[str]] = field(default_factory=dict)
    serial: int = 0
    ds: frozenset[bytes] = frozenset()
    denies_zone: bool = False
    cnames: tuple[Record, ...] = ()


@dataclass(frozen=True, slots=True)
class NameServer:
    """A server of the parent zone or one of ours, with its answers.

    Attributes:
        name: The host name; "" if only the address is known.
        address: The address that was queried.
        udp: The answers over UDP. None if this machine has no route to the address, as is common
            with IPv6; nothing is then known about the server.
        tcp: The answers over TCP, for our servers only.
        steered: The addresses that the server returns, by service and client network.
        keys: Its DNSSEC keys, for our servers only. None if it didn't answer those queries.
    """

    name: str
    address: str
    udp: Answers | None
    tcp: Answers = Answers()
    steered: Mapping[tuple[str, str], frozenset[str]] = field(default_factory=dict)
    keys: ServedKeys | None = field(default_factory=ServedKeys)

    def __str__(self) -> str:
        """Format the server like `ns1.example.com (192.0.2.53)`."""
        return f"{self.name} ({self.address})" if self.name else self.address


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem, its remedy, and the servers at which it was observed."""

    kind: str
    message: str
    remedy: str
    servers: tuple[str, ...] = ()


def find_problems(
    expected: Delegation,
    parents: Sequence[NameServer],
    ours: Sequence[NameServer],
    unresolved: Mapping[str, str] = {},
    subzones: Sequence[str] = (),
) -> list[Finding]:
    """Compare the servers' answers with the configured delegation.

    Args:
        expected: The configured delegation.
        parents: The servers of the parent zone.
        ours: The servers of our zone.
        unresolved: The names that this machine's resolver couldn't look up, with the reason.
        subzones: The names below the zone that are delegated to us, although the zone isn't.

    Returns:
        All problems: those of the configuration, of the parent zone, and then ours. The same
        problem at several servers is one finding.
    """
    # The other remedies assume that the configuration is right. They would move the whole zone, or
    # publish the private addresses.
    if subzones:
        return [_wrong_zone(expected, subzones)]
    missing = expected.nameservers.keys() - {server.name for server in ours} - unresolved.keys()
    private = dict(_private_addresses(expected, parents))
    expected = replace(expected, nameservers={**expected.nameservers, **dict.fromkeys(private, ())})
    ours = [one for one in ours if not (one.name in private and is_private(one.address))]

    # Collect the servers at which each problem occurs, so that it is reported only once.
    servers_by_finding: dict[Finding, list[str]] = {}
    for name, reason in unresolved.items():
        remedy = "check the resolver in /etc/resolv.conf"
        if not parents:
            remedy += ", or specify a parent server with --parent ADDRESS"
        message = f"the resolver of this machine doesn't find all servers: {reason}"
        servers_by_finding.setdefault(Finding("resolver", message, remedy), []).append(name)
    for server in parents:
        if server.udp:
            for finding in _parent_problems(expected, server.udp):
                servers_by_finding.setdefault(finding, []).append(str(server))
    for server in ours:
        if server.udp:
            for finding in _own_server_problems(expected, server.udp, server.tcp):
                servers_by_finding.setdefault(finding, []).append(str(server))

    merged = [
        Finding(finding.kind, finding.message, finding.remedy, tuple(servers))
        for finding, servers in servers_by_finding.items()
    ]
    return [
        *private.values(),
        *merged,
        *_address_problems(missing, expected.zone, parents, ours),
        *_consistency_problems(expected, ours),
        *_dnssec_problems(expected, parents, ours),
    ]


def _address_problems(
    missing: Iterable[str], zone: str, parents: Sequence[NameServer], ours: Sequence[NameServer]
) -> Iterator[Finding]:
    """Report the name servers without an address, and zones with no reachable server."""
    for host in sorted(missing):
        remedy = "add its A or AAAA record to the zone that it is in"
        yield Finding("no_address", f"the name server {host} has no address", remedy)
    for servers, zone_label in ((parents, "the parent zone"), (ours, zone)):
        if servers and not any(server.udp for server in servers):
            remedy = "run this command where they can be reached"
            yield Finding(
                "no_route", f"this machine has no route to any server of {zone_label}", remedy
            )


# Mistakes in the configuration


def _private_addresses(
    expected: Delegation, parents: Sequence[NameServer]
) -> Iterator[tuple[str, Finding]]:
    """Report each name server with a private address, if the parent's servers or its glue are public.

    Correct glue doesn't help: BIND and PowerDNS replace it with the addresses in the zone itself.
    """
    for host, addresses in expected.nameservers.items():
        referrals = (server.udp for server in parents if server.udp)
        glue = sorted({one for referral in referrals for one in referral.glue.get(host, ())})
        private = ", ".join(filter(is_private, addresses))
        if private and any(map(_is_public, (*glue, *(server.address for server in parents)))):
            message = (
                f"{host} has the private address {private}, but {expected.zone} seems to be "
                "public: resolvers on the Internet can't reach it, and may answer SERVFAIL"
            )
            remedy = "write only the edge's public address in the zone's `nameservers`"
            if public := ", ".join(filter(_is_public, glue)):
                remedy += f" (the parent zone has {public})"
            else:
                remedy += "; for an internal zone, specify an internal server with --parent ADDRESS"
            yield host, Finding("private_address", message, remedy)


def _is_public(address: str) -> bool:
    return not (is_private(address) or ip_address(address).is_loopback)


def _wrong_zone(expected: Delegation, subzones: Sequence[str]) -> Finding:
    """Report a zone that is larger than what has been delegated."""
    names = " and ".join(subzones)
    hosts = ", ".join(f"{host}.: []" for host in expected.nameservers)
    message = f"the edges serve the zone {expected.zone}, but the delegation is only for {names}"
    remedy = (
        f"in gslb.yaml, replace the zone {expected.zone} with {names}, with `nameservers: "
        f"{{{hosts}}}`, and keep the addresses of these hosts at your DNS provider"
    )
    return Finding("zone_too_large", message, remedy)


# The parent's servers


def _parent_problems(expected: Delegation, answers: Answers) -> Iterator[Finding]:
    """Compare one parent server's referral with the configured delegation."""
    zone = expected.zone

    # A server is lame if it fails, or if it neither refers to us nor is authoritative.
    if (
        answers.error
        or answers.rcode not in {"NOERROR", "NXDOMAIN"}
        or not (answers.nameservers or answers.authoritative)
    ):
        if answers.error:
            reason = answers.error
        elif answers.rcode != "NOERROR":
            reason = answers.rcode
        else:
            reason = "it isn't authoritative for the parent zone"
        remedy = "contact the parent zone's operator; with --parent, check the address"
        yield Finding(
            "parent_lame", f"a server of the parent zone doesn't answer for it: {reason}", remedy
        )
        return

    if not answers.nameservers or answers.denies_zone:
        remedy = f"add the output of `gslb zone delegation {zone}` to {expected.managed_at}"
        yield Finding("not_delegated", f"the parent zone has no NS records for {zone}", remedy)
        return

    # An authoritative answer means that the server also serves our zone. It then answers from that
    # zone, and its reply says nothing about the glue.
    glue = None if answers.authoritative else answers.glue
    for mismatch in referral_mismatches(expected.nameservers, answers.nameservers, glue):
        yield _with_remedy(expected, answers, mismatch)

    # The TTLs of a registry can't be changed, so they aren't worth reporting.
    if parent_zone(zone):
        yield from _ttl_problems(expected, answers, "in the parent zone")

    if answers.truncated:
        yield _too_large(f"the parent zone's referral to {zone}")
    for cname in answers.cnames:
        service = aliased(cname)
        name = f'"{cname.owner}"' if cname.owner[0] == "*" else cname.owner
        message = (
            f"{cname.owner} is a CNAME of {service}, whose `aliases` lack it: "
            "a drain logs its users out"
        )
        yield Finding(
            "alias_missing", message, f"add to gslb.yaml: services.{service}.aliases: [{name}]"
        )


def _with_remedy(expected: Delegation, answers: Answers, mismatch: ReferralMismatch) -> Finding:
    host = mismatch.host
    if mismatch.address is None:
        kind = f"ns_{mismatch.kind}"
        record = expected.line(expected.zone, "NS", f"{host}.")
        addition = f"add {host} to the zone's `nameservers`"
    else:
        kind = "glue_wrong" if answers.glue.get(host) else "glue_missing"
        record = expected.line(host, address_type(mismatch.address), mismatch.address)
        addition = f"add it to {host} in the zone's `nameservers`"
    if mismatch.kind == "missing":
        return Finding(kind, str(mismatch), f"add to {expected.managed_at}: {record}")
    return Finding(kind, str(mismatch), f"remove it from {expected.managed_at}, or {addition}")


# Our servers


def _own_server_problems(expected: Delegation, udp: Answers, tcp: Answers) -> Iterator[Finding]:
    """Check that one of our name servers serves the configured zone over UDP and TCP."""
    zone = expected.zone
    if udp.error and tcp.error:
        remedy = (
            'start `gslb edge` there with `dns: {listen: ["0.0.0.0:53"]}`, '
            "and open port 53 for UDP and TCP"
        )
        yield Finding(
            "unreachable",
            f"a name server doesn't answer (UDP: {udp.error}; TCP: {tcp.error})",
            remedy,
        )
        return

    if udp.error:
        yield Finding(
            "udp", f"a name server answers over TCP only: {udp.error}", "open port 53 for UDP"
        )
    if tcp.error:
        remedy = "open port 53 for TCP: resolvers need it when an answer is too long for UDP"
        yield Finding("tcp", f"a name server answers over UDP only: {tcp.error}", remedy)

    # Prefer the answers over TCP, which are never truncated.
    answers = udp if tcp.error else tcp
    if answers.rcode != "NOERROR":
        remedy = f"check that this node has the zone {zone} (`gslb config`), and add it if not"
        yield Finding("lame", f"a name server answers {answers.rcode} for {zone}", remedy)
        return
    if not answers.authoritative:
        remedy = (
            "another program, such as a resolver, listens there: "
            "`gslb edge` needs port 53 of this address"
        )
        yield Finding("lame", f"a name server isn't authoritative for {zone}", remedy)
        return

    if answers.nameservers != expected.nameservers.keys():
        names = ", ".join(sorted(answers.nameservers)) or "none"
        remedy = "give every edge the same configuration, with `gslb apply` or `gslb reload`"
        yield Finding(
            "ns_mismatch",
            f"a name server has NS records that differ from the configuration: {names}",
            remedy,
        )
    yield from _ttl_problems(expected, answers, "at our name servers")
    if udp.truncated:
        yield _too_large(f"the answer with the NS records of {zone}")


def _ttl_problems(expected: Delegation, answers: Answers, location_text: str) -> Iterator[Finding]:
    if answers.ttl_s > NS_TTL_MAX_S:
        duration = format_duration(answers.ttl_s)
        message = (
            f"the NS records {location_text} have a TTL of {duration}: "
            "a change of name servers takes as long"
        )
        if expected.ttl_s <= NS_TTL_MAX_S:
            remedy = f"set it to {format_duration(expected.ttl_s)}"
        else:
            remedy = f"set `ttl: 1h` in the zone {expected.zone}"
        yield Finding("ttl_long", message, remedy)


def _too_large(subject: str) -> Finding:
    remedy = (
        "use fewer name servers, or fewer addresses for each: every resolver has to retry over TCP"
    )
    return Finding("truncated", f"{subject} is too long for UDP", remedy)


# Between servers


def _consistency_problems(expected: Delegation, ours: Iterable[NameServer]) -> Iterator[Finding]:
    """Report differences between our name servers."""
    replies = [
        (str(server), server.tcp if server.udp.error else server.udp)
        for server in ours
        if server.udp
    ]

    # Steered answers are compared only if all servers have the same version of the zone.
    serials: dict[int, list[str]] = {}
    for name, answers in replies:
        if answers.serial:
            serials.setdefault(answers.serial, []).append(name)
    if len(serials) > 1:
        parts = "; ".join(f"{serial} at {', '.join(names)}" for serial, names in serials.items())
        message = (
            f"the name servers have different versions of {expected.zone}: SOA serials {parts}"
        )
        yield Finding(
            "serial",
            message,
            "give every edge the same configuration, with `gslb apply` or `gslb reload`",
        )
    else:
        yield from _steering_problems(ours)


def _steering_problems(ours: Iterable[NameServer]) -> Iterator[Finding]:
    """Report each service that our name servers answer differently, for one client network."""
    answers: dict[tuple[str, str], dict[frozenset[str], list[str]]] = {}
    for server in ours:
        for question, addresses in server.steered.items():
            answers.setdefault(question, {}).setdefault(addresses, []).append(str(server))

    # Report each service once, with the first network for which the answers differ.
    mismatches: dict[str, str] = {}
    for (service, network), servers_by_answer in answers.items():
        if len(servers_by_answer) > 1:
            mismatches.setdefault(service, network)

    for service, network in mismatches.items():
        servers_by_answer = answers[service, network]
        parts = [
            f"{', '.join(sorted(answer)) or 'nothing'} at {', '.join(names)}"
            for answer, names in servers_by_answer.items()
        ]
        message = (
            f"the name servers answer {service} differently to clients in {network}: "
            f"{'; '.join(parts)}"
        )
        remedy = (
            f"run `gslb explain {service} --client {network}` on each edge: "
            "it shows what they see differently"
        )
        yield Finding("steering_mismatch", message, remedy)


# DNSSEC


def _dnssec_problems(
    expected: Delegation, parents: Sequence[NameServer], ours: Sequence[NameServer]
) -> Iterator[Finding]:
    """Follow the chain of trust from each server of the parent zone to each of ours."""
    zone = expected.zone
    ds_sets = {str(server): server.udp.ds for server in parents if server.udp and server.udp.ds}
    served = {
        str(server): server.keys
        for server in ours
        if server.udp and (server.udp.serial or server.tcp.serial)
    }
    if not any(keys is None or keys.dnskeys for keys in served.values()):
        if ds_sets and served:
            message = (
                f"the parent zone has a DS record, but {zone} isn't signed: "
                "most resolvers answer SERVFAIL"
            )
            remedy = f"remove the DS records of {zone} from {expected.managed_at}"
            yield Finding("ds", message, remedy, tuple(ds_sets))
        return

    valid = {
        name: keys for name, keys in served.items() if keys and keys.valid_ds and keys.zone_keys
    }
    inspect = f"run `gslb dnssec status {zone}`"
    if invalid := tuple(name for name in served if name not in valid):
        message = f"a name server doesn't answer with valid signatures for {zone}"
        yield Finding("signatures", message, f"{inspect}, and check this machine's clock", invalid)

    # A resolver may get the keys from one server, and an answer from another.
    lacking = tuple(
        name
        for name, keys in valid.items()
        if not all(other.zone_keys & keys.dnskeys for other in valid.values())
    )
    if lacking:
        message = "a name server doesn't publish the key with which another one signs"
        yield Finding("key_missing", message, "copy the same key files to every edge", lacking)

    place = f"to {expected.managed_at}" if parent_zone(zone) else "at your registrar"
    add_ds = f"add the output of `gslb dnssec ds {zone}` {place}"
    unmatched = tuple(
        name
        for name, keys in valid.items()
        if not all(ds & keys.valid_ds for ds in ds_sets.values())
    )
    if unmatched:
        message = (
            "no DS record in the parent zone matches the key of a name server: "
            "most resolvers answer SERVFAIL"
        )
        yield Finding("ds_mismatch", message, add_ds, unmatched)
    without_ds = tuple(
        str(server)
        for server in parents
        if server.udp and server.udp.nameservers and not server.udp.ds
    )
    if valid and without_ds and not expected.is_unsigning:
        message = f"{zone} is signed, but without a DS record no resolver validates it"
        yield Finding("ds_missing", message, add_ds, without_ds)
