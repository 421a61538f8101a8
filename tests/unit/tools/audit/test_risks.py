"""Each risk is made once, from a zone that has none."""

from dataclasses import replace

import pytest

from gslb.model import Location, Record
from gslb.tools.audit.observations import QueriedZone, ServerAnswer
from gslb.tools.audit.risks import KINDS, abbreviated, find_risks
from gslb.tools.delegation.findings import Answers

NAME = "www.example.com"
NS1 = "ns1.example.com"
NS2 = "ns2.example.com"
SERVERS = {NS1: ("192.0.2.53", "2001:db8:1::53"), NS2: ("198.51.100.53",)}
NS = Answers(
    nameservers=frozenset(SERVERS),
    glue={host: frozenset(addresses) for host, addresses in SERVERS.items()},
)
LOCATIONS = {
    "192.0.2.1": Location(52, 13),
    "2001:db8::1": Location(50, 8),
    "2001:db8::2": Location(40, -74),
}


def records(*addresses: str, ttl_s: int = 60) -> tuple[Record, ...]:
    return tuple(
        Record(NAME, "AAAA" if ":" in address else "A", ttl_s, address) for address in addresses
    )


GOOD = records("192.0.2.1", "203.0.113.1", "2001:db8::1")


def zone(answer=GOOD, servers=SERVERS, referral=NS, **second) -> QueriedZone:
    replies = [
        ServerAnswer(NS1, "192.0.2.53", answer, tcp=NS),
        ServerAnswer(NS2, "198.51.100.53", answer, tcp=NS),
    ]
    return QueriedZone(
        "example.com", servers, [replies[0], replace(replies[1], **second)], referral
    )


RISKS = [
    (
        "lame",
        zone(records=(), error="it answers REFUSED"),
        "198.51.100.53 fails: it answers REFUSED",
    ),
    ("tcp", zone(tcp=Answers(error="connection refused")), "fails over TCP: connection refused"),
    ("no_address", zone(servers=SERVERS | {"ns.example.net": ()}), "ns.example.net has no address"),
    (
        "glue",
        zone(referral=replace(NS, glue={**NS.glue, NS2: frozenset({"192.0.2.9"})})),
        "stale glue 192.0.2.9 for ns2",
    ),
    ("glue", zone(referral=replace(NS, glue={NS1: NS.glue[NS1]})), "no glue for ns2"),
    (
        "ns_mismatch",
        zone(referral=replace(NS, nameservers=frozenset({NS1}))),
        "about the name server ns2",
    ),
    (
        "answer_mismatch",
        zone(records=records("192.0.2.1", "203.0.113.2", "2001:db8::1")),
        "203.0.113.2 at 198.51.100.53",
    ),
    ("answer_mismatch", zone(records=()), "nothing at 198.51.100.53"),
    (
        "one_network",
        zone(servers=SERVERS | {NS2: ("192.0.2.54",)}, referral=None),
        "are in 192.0.2.0/24",
    ),
    ("ttl_long", zone(records("192.0.2.1", ttl_s=300)), "by 5 min"),
    ("cname_ttl_long", zone((Record("a.example.com", "CNAME", 86400, NAME), *GOOD)), "by 24 h"),
    ("addresses_one_network", zone(records("192.0.2.1", "192.0.2.2")), "are in 192.0.2.0/24"),
    ("addresses_one_network", zone(records("2001:db8::1", "2001:db8::2")), "are in 2001:db8::/48"),
    ("ipv6_elsewhere", zone(records("192.0.2.1", "2001:db8::2")), "2001:db8::2 is 6,"),
]


@pytest.mark.parametrize(
    "sound", [zone(), zone(referral=None), zone(records=(), queried=False), zone(records("::1"))]
)
def test_a_good_zone_has_no_risk(sound):
    assert find_risks([sound], LOCATIONS.get) == []


@pytest.mark.parametrize(("kind", "risky", "message"), RISKS)
def test_a_risk_is_found_alone(kind, risky, message):
    [risk] = find_risks([risky], LOCATIONS.get)
    assert risk.kind == kind
    assert message in risk.message


def test_each_kind_is_tried_and_the_worst_comes_first():
    assert {kind for kind, _, _ in RISKS} == set(KINDS)
    risky = zone(records("192.0.2.1", ttl_s=300), records=(), error="no answer")
    assert [risk.kind for risk in find_risks([risky], LOCATIONS.get)] == ["lame", "ttl_long"]


def test_a_message_names_few():
    assert (abbreviated("ba"), abbreviated("edcba")) == ("a, b", "a, b, c and 2 more")
