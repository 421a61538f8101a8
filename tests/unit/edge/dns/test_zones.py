"""Compiled zones: what can stand in one, RFC 4592's own example, glue and delegations."""

import dataclasses

import pytest

from gslb.edge.dns.wire import AAAA, MX, NS, SOA, SRV, TXT, A, encode_name
from gslb.edge.dns.zones import CompiledZone, Zones
from gslb.model import Record, Service, Zone
from gslb.steering.policies.failover import Failover
from tests.support.dns.zones import make_zone


def zone_of(
    *records: tuple[str, str, str], origin: str = "example", **nameservers: tuple[str, ...]
) -> Zone:
    return make_zone(
        origin, nameservers, [Record(owner, kind, 3600, data) for owner, kind, data in records]
    )


RFC_4592 = zone_of(
    ("*.example", "TXT", '"this is a wildcard"'),
    ("*.example", "MX", "10 host1.example."),
    ("sub.*.example", "TXT", '"this is not a wildcard"'),
    ("host1.example", "A", "192.0.2.1"),
    ("_ssh._tcp.host1.example", "SRV", "0 0 22 host1"),
    ("_ssh._tcp.host2.example", "SRV", "0 0 22 host1"),
    ("subdel.example", "NS", "ns.example.com."),
)


@pytest.mark.parametrize(
    ("name", "kind", "expected"),
    [  # RFC 4592 §2.2.1, in its order: synthesised …
        ("host3.example.", MX, True),
        ("host3.example.", A, False),
        ("foo.bar.example.", TXT, True),
        # … and not: these exist, or their closest encloser does and has no wildcard
        ("host1.example.", MX, False),
        ("sub.*.example.", MX, False),
        ("_telnet._tcp.host1.example.", SRV, None),
        ("host.subdel.example.", A, None),
        ("ghost.*.example.", MX, None),
        ("*.example.", MX, True),
        ("_tcp.host1.example.", SRV, False),
        ("host2.example.", MX, False),
    ],
)
def test_wildcards_by_the_example_of_rfc_4592(name, kind, expected):
    zone = CompiledZone(RFC_4592, {})
    wire = encode_name(name)
    node = zone.node(wire) if zone.cut(wire) is None else None
    # False is NODATA, None NXDOMAIN or a referral
    assert (kind in node.rrsets if node is not None else None) is expected


def test_a_delegation_holds_for_all_below_and_the_topmost_counts():
    zone = CompiledZone(zone_of(("a.example", "NS", "ns"), ("b.a.example", "NS", "ns2")), {})
    for name in ("a.example.", "x.a.example.", "x.b.a.example."):
        assert zone.cut(encode_name(name)).owner == encode_name("a.example.")
    assert zone.cut(encode_name("example.")) is None
    assert zone.cut(encode_name("xa.example.")) is None


def test_apex_and_glue_come_from_the_nameservers():
    nameservers = {"ns1.example": ("192.0.2.1", "2001:db8::1"), "ns.other": ("192.0.2.2",)}
    zone = CompiledZone(make_zone("example", nameservers, serial=7), {})
    apex = zone.get(b"\7example\0").rrsets
    assert set(apex[NS].rdatas) == {b"\3ns1\7example\0", b"\2ns\5other\0"}
    assert set(zone.get(b"\3ns1\7example\0").rrsets) == {A, AAAA}
    assert zone.get(encode_name("ns.other.")) is None
    assert apex[SOA].rdatas[0].startswith(b"\3ns1\7example\0\x0ahostmaster\7example\0\0\0\0\7")


def test_a_negative_lives_as_long_as_the_smaller_of_soa_and_minimum():
    for ttl_s, minimum_s in ((3600, 60), (30, 60)):
        zone = CompiledZone(dataclasses.replace(zone_of(), ttl_s=ttl_s, minimum_s=minimum_s), {})
        assert zone.negative.ttl_s == 30 if ttl_s == 30 else 60


def test_a_steered_name_exists_and_so_do_its_ancestors(tools):
    service = Service("www.deep.example", (tools.EU,), (Failover(),))
    zone = Zones([zone_of()], [service]).find(encode_name("x.example."))
    assert zone.node(encode_name("www.deep.example.")).service is service
    assert zone.node(encode_name("deep.example.")).rrsets == {}
    assert zone.node(encode_name("x.deep.example.")) is None


def test_a_name_of_many_labels_is_looked_up_like_a_short_one(tools):
    zones = Zones([zone_of(("*.a.example", "A", "192.0.2.1"))], [])
    long = encode_name("x." * 100 + "a.example.")
    zone = zones.find(long)
    assert A in zone.node(long).rrsets


def test_the_zone_with_the_longest_name_is_found():
    zones = Zones([zone_of(), zone_of(origin="sub.example")], [])
    assert zones.find(encode_name("a.sub.example.")).origin == encode_name("sub.example.")
    assert zones.find(encode_name("asub.example.")).origin == encode_name("example.")
    assert zones.find(encode_name("other.")) is None
