"""What to answer, as record sets: chains over zones, parents and children, what is dropped when it doesn't fit."""

import pytest

from gslb.edge.dns.answers import CHAIN_MAX, fit, heads, pieces, resolve, variant_of
from gslb.edge.dns.wire import (
    AAAA,
    CNAME,
    DNAME,
    DS,
    HTTPS,
    MX,
    NS,
    NXDOMAIN,
    SERVFAIL,
    SOA,
    SRV,
    YXDOMAIN,
    A,
    encode_name,
)
from gslb.edge.dns.zones import Zones
from gslb.model import Location, Record, Region, RegionAddresses, Service, Zone
from gslb.steering.policies.failover import Failover
from tests.support.dns.zones import make_zone


def zone_of(origin: str, *records: tuple[str, str, str]) -> Zone:
    return make_zone(
        origin,
        {f"ns.{origin}": ("192.0.2.53",)},
        tuple(Record(*record[:2], 60, record[2]) for record in records),
        1,
    )


def ask(zones: Zones, name: str, kind: int = A):
    return resolve(zones, encode_name(name), kind, 1)


def test_a_chain_goes_on_in_another_zone_of_ours():
    zones = Zones(
        [zone_of("a", ("x.a", "CNAME", "y.b.")), zone_of("b", ("y.b", "A", "192.0.2.1"))], []
    )
    assert [rrset.type for rrset in ask(zones, "x.a.").answer] == [CNAME, A]
    assert ask(zones, "x.a.", CNAME).answer[0].type == CNAME


def test_a_long_chain_is_cut_at_its_limit():
    records = [(f"c{number}.a", "CNAME", f"c{number + 1}.a.") for number in range(50)]
    assert len(ask(Zones([zone_of("a", *records)], []), "c0.a.").answer) == CHAIN_MAX + 1


def test_a_chain_into_a_delegation_ends_with_a_referral():
    zones = Zones(
        [zone_of("a", ("x.a", "CNAME", "host.sub.a."), ("sub.a", "NS", "ns.external_addresses."))],
        [],
    )
    reply = ask(zones, "x.a.")
    assert ([rrset.type for rrset in reply.answer], [rrset.type for rrset in reply.authority]) == (
        [CNAME],
        [NS],
    )
    assert reply.authoritative  # AA is about the name that was asked for


def test_ds_of_a_child_zone_is_asked_of_the_parent_zone():
    zones = Zones([zone_of("a", ("c.a", "NS", "ns.c.a.")), zone_of("c.a")], [])
    reply = ask(zones, "c.a.", DS)
    assert reply.authority[0].owner == encode_name("a.")
    assert ask(zones, "c.a.", SOA).answer[0].owner == encode_name("c.a.")
    assert ask(Zones([zone_of("c.a")], []), "c.a.", DS).authority[0].owner == encode_name("c.a.")


def test_a_wildcard_at_the_end_of_a_chain_has_the_name_of_the_target():
    zones = Zones([zone_of("a", ("x.a", "CNAME", "Any.w.a."), ("*.w.a", "A", "192.0.2.1"))], [])
    assert ask(zones, "x.a.").answer[1].owner == encode_name("any.w.a.")


def test_an_unknown_name_in_a_chain_is_nxdomain_of_its_own_zone():
    zones = Zones([zone_of("a", ("x.a", "CNAME", "y.b.")), zone_of("b")], [])
    reply = ask(zones, "x.a.")
    assert (reply.rcode, reply.authority[0].owner) == (NXDOMAIN, encode_name("b."))


# ALIAS

ALIASES = (
    ("a", "ALIAS", "x.b."),
    ("a", "MX", "10 a."),
    ("own.a", "ALIAS", "www.b."),
    ("two.a", "ALIAS", "own.a."),
    ("out.a", "ALIAS", "Cdn.example.net."),
    ("none.a", "ALIAS", "nowhere.b."),
    ("loop.a", "ALIAS", "loop.a."),
    ("cut.a", "ALIAS", "host.sub.a."),
    ("sub.a", "NS", "ns.external_addresses."),
)


@pytest.fixture
def aliases() -> Zones:
    region = Region("eu", Location(0, 0), ("192.0.2.10",), (), "http://eu.test")
    b = zone_of("b", ("x.b", "CNAME", "y.b."), ("y.b", "A", "192.0.2.1"))
    return Zones([zone_of("a", *ALIASES), b], [Service("www.b", (region,), (Failover(),))])


def test_an_alias_has_the_addresses_of_its_target(aliases):
    [rrset] = ask(aliases, "a.").answer
    assert (rrset.owner, rrset.type, rrset.rdatas) == (
        encode_name("a."),
        A,
        (bytes((192, 0, 2, 1)),),
    )
    assert ask(aliases, "a.", AAAA).authority[0].type == SOA
    assert ask(aliases, "a.", MX).answer[0].type == MX
    assert ask(aliases, "none.a.").authority[0].type == SOA


@pytest.mark.parametrize("name", ["own.a.", "two.a."])
def test_an_alias_of_a_service_is_steered(aliases, name):
    service, family, owner = ask(aliases, name).steered
    assert (service.name, family, owner) == ("www.b", 4, encode_name(name))


def test_an_alias_elsewhere_has_the_addresses_that_were_found_for_it(aliases):
    assert (
        ask(aliases, "out.a.").rcode
        == ask(aliases, "cut.a.").rcode
        == ask(aliases, "loop.a.").rcode
        == SERVFAIL
    )
    resolved = {
        "cdn.example.net": RegionAddresses(("192.0.2.7",), (), 30),
        "host.sub.a": RegionAddresses(("192.0.2.8",)),
    }
    assert aliases.set_external_addresses(resolved) == {
        encode_name("out.a."),
        encode_name("cut.a."),
    }
    assert aliases.set_external_addresses(dict(resolved)) == set()
    assert [(rrset.ttl_s, rrset.rdatas) for rrset in ask(aliases, "out.a.").answer] == [
        (30, (bytes((192, 0, 2, 7)),))
    ]
    assert ask(aliases, "cut.a.").answer[0].ttl_s == 60
    assert ask(aliases, "out.a.", AAAA).authority[0].type == SOA


def test_an_alias_may_leave_our_zones_by_a_cname():
    zones = Zones(
        [zone_of("a", ("a", "ALIAS", "www.a."), ("www.a", "CNAME", "cdn.example.net."))], []
    )
    assert zones.external_targets == {encode_name("a."): "cdn.example.net"}
    assert zones.set_external_addresses({"cdn.example.net": RegionAddresses(("192.0.2.7",))}) == {
        encode_name("a.")
    }
    assert ask(zones, "a.").answer[0].rdatas == (bytes((192, 0, 2, 7)),)


def test_targets_elsewhere_are_looked_up(aliases):
    assert set(aliases.external_targets.values()) == {"cdn.example.net", "host.sub.a"}


# Additional addresses


def test_the_hosts_of_records_bring_their_addresses():
    records = [
        ("a", "MX", "10 m.a."),
        ("a", "HTTPS", "1 . alpn=h2"),
        ("a", "A", "192.0.2.9"),
        ("m.a", "A", "192.0.2.1"),
        ("s.a", "SRV", "1 2 3 w.a."),
        ("*.a", "AAAA", "::1"),
    ]
    zones = Zones([zone_of("a", *records)], [])
    assert [(rrset.owner[:2], rrset.type) for rrset in ask(zones, "a.", MX).additional] == [
        (b"\1m", A)
    ]
    assert [(rrset.owner[:2], rrset.type) for rrset in ask(zones, "a.", HTTPS).additional] == [
        (b"\1a", A)
    ]
    assert [(rrset.owner[:2], rrset.type) for rrset in ask(zones, "s.a.", SRV).additional] == [
        (b"\1w", AAAA)
    ]


def test_a_name_that_a_dname_makes_too_long_is_yxdomain():
    target = ".".join(["x" * 60] * 3)
    zones = Zones([zone_of("a", ("d.a", "DNAME", f"{target}."))], [])
    assert ask(zones, f"{'y' * 60}.{'y' * 60}.d.a.").rcode == YXDOMAIN
    assert [rrset.type for rrset in ask(zones, "y.d.a.", CNAME).answer] == [DNAME, CNAME]


PARTS = [(0, 1, b"a" * 100), (0, 2, b"b" * 100), (1, 1, b"c" * 100), (2, 1, b"d" * 100)]


@pytest.mark.parametrize(
    ("room", "kept", "truncated"),
    [(400, 4, False), (399, 3, False), (299, 2, True), (199, 1, True), (99, 0, True), (0, 0, True)],
)
def test_whole_sets_are_dropped_from_the_end(room, kept, truncated):
    assert fit(PARTS, room) == (PARTS[:kept], truncated)


def test_a_referral_without_its_glue_is_truncated():
    assert fit(PARTS[2:], 150) == (PARTS[2:3], True)


def test_heads_count_the_opt_and_copy_rd():
    both = variant_of(0x0110, edns=True)
    assert heads(0x0400, 1, 2, 3)[both] == bytes.fromhex("8500 0001 0001 0002 0004")
    assert heads(0x0403, 0, 1, 0)[variant_of(0, edns=False)] == bytes.fromhex(
        "8403 0001 0000 0001 0000"
    )


def test_negative_answer_encodes_one_soa_with_compressed_owner():
    zones = Zones([zone_of("example.com")], [])
    name = encode_name("nx.example.com.")
    reply = resolve(zones, name, A, 1)
    [(section, count, wire)] = pieces(reply, name)
    assert (section, count, wire[:4]) == (1, 1, b"\xc0\x0f\0\6")
    assert wire.endswith(reply.authority[0].rdatas[0])
