"""Names that share an answer get the bytes that they would get on their own."""

import random
import struct
import tracemalloc
from dataclasses import replace
from itertools import product
from unittest.mock import Mock

import dns.rcode
import pytest

from gslb.edge.dns import lookups
from gslb.edge.dns.wire import AAAA, ANY, CNAME, DS, FORMERR, HTTPS, MX, NSEC, A, encode_name
from gslb.model import Record, RegionAddresses, Service, ZoneUpdates
from gslb.model.steering import RegionClaim
from gslb.steering.policies.failover import Failover
from tests.support.dns.signed_zones import SignedEdge, region, txt_updates
from tests.support.dns.udp_loops import option
from tests.support.dns.zones import make_zone

# One address in each region, so that no answer rotates.
REGIONS = (region("eu", "192.0.2.1"), region("us", "192.0.2.2"))
APPS = Service("*.apps.example.com", REGIONS, (Failover(),), takes_claims=True)
RECORDS = (
    "a A 192.0.2.3",
    "b CNAME a",
    "0.plain TXT own",
    "a.b.plain A 192.0.2.4",
    "*.wild A 192.0.2.5",
    "*.wild MX 10 a.b.wild",
    "c.wild TXT own",
    "*.loop CNAME a.B.loop",
    "*.chain CNAME a.apps",
    "*.lost CNAME nowhere",
    "*.big TXT " + " ".join(["x" * 200] * 3),
    "sub NS a.b.sub",
    "sub NS c.sub",
    "c.sub A 192.0.2.6",
    "old DNAME wild",
)
PARENTS = ("", "plain", "wild", "loop", "chain", "lost", "big", "sub", "old", "apps")
COOKIE = option(10, bytes(8))
SUBNET = option(8, b"\0\1\x18\0\4\4\4")
# The payload size, the DO bit and the options
STYLES = (
    None,
    (1232, 0, b""),
    (1232, 0x8000, b""),
    (512, 0x8000, COOKIE),
    (1232, 0x8000, SUBNET + COOKIE),
    (1232, 0x8000, option(8, b"\0\2\x10\0\x20\1")),
    (1232, 0, option(3, b"")),
)


def query(name: str | bytes, kind: int = A, style: tuple[int, int, bytes] | None = None) -> bytes:
    if isinstance(name, str):
        name = encode_name(f"{name}.example.com.")
    opt = b""
    if style is not None:
        payload_bytes, flags, options = style
        opt = struct.pack("!xHHIH", 41, payload_bytes, flags, len(options)) + options
    return struct.pack("!6H", 7, 0, 1, 0, 0, bool(opt)) + name + struct.pack("!HH", kind, 1) + opt


def respond(edge, wire: bytes) -> bytes:
    return edge.responder.respond(wire, "127.0.0.1", "udp", 1.0)


@pytest.fixture
def signed(tmp_path):
    return SignedEdge(tmp_path, RECORDS, [APPS])


@pytest.fixture
def unsigned(tools):
    fields = (record.split(maxsplit=2) for record in (*RECORDS, "*.cdn ALIAS cdn.example.net."))
    records = [Record(f"{name}.example.com", kind, 300, data) for name, kind, data in fields]
    return tools.make(APPS, zones=[make_zone("example.com", {"ns.example.net": ()}, records)])


def set_status(edge, **fields) -> None:
    edge.world = replace(edge.world, status=replace(edge.world.status, **fields))
    edge.responder.swap(edge.world)


@pytest.mark.parametrize("fixture", ["unsigned", "signed"])
def test_a_shared_answer_is_the_one_that_is_built_from_scratch(request, fixture):
    edge = request.getfixturevalue(fixture)
    updates = txt_updates("a.a.wild", "a.a.apps", "a.a.plain")
    if fixture == "signed":
        edge.sign_dynamic(updates=updates)
    else:
        set_status(edge, updates=updates)

    prefixes = ("a", "B", "c", "d", "aa", "*", "a.a", "b.a", "d.d", "a.b", "c.b", "a.c", "\\001b")
    names = [f"{prefix}.{parent}".rstrip(".") for prefix, parent in product(prefixes, PARENTS)]
    kinds = (A, AAAA, CNAME, MX, DS, NSEC, ANY)
    queries = [query(*fields) for fields in product(names, kinds, STYLES)]
    random.Random(1).shuffle(queries)
    answers = [respond(edge, wire) for wire in queries]

    for wire, answer in zip(queries, answers, strict=True):
        edge.responder._lookups.clear()
        assert answer == edge.responder._respond_slowly(wire, "127.0.0.1", "udp", 1.0), wire


@pytest.mark.parametrize("fixture", ["unsigned", "signed"])
@pytest.mark.parametrize("parent", ["a", "wild", "chain", "sub", "apps"])
def test_a_flood_of_names_is_looked_up_and_parsed_once(request, monkeypatch, fixture, parent):
    edge = request.getfixturevalue(fixture)
    resolve_in = Mock(wraps=lookups.resolve_in)
    monkeypatch.setattr(lookups, "resolve_in", resolve_in)
    respond(edge, query(f"x.n00.{parent}", A, STYLES[4]))
    monkeypatch.delattr("gslb.edge.dns.responder.parse_query")
    for number in range(10, 30):
        respond(edge, query(f"x.N{number}.{parent}", A, STYLES[4]))
    assert resolve_in.call_count == 1


def test_configured_names_without_a_type_are_looked_up_once(unsigned, monkeypatch):
    resolve_in = Mock(wraps=lookups.resolve_in)
    monkeypatch.setattr(lookups, "resolve_in", resolve_in)
    for name, kind in product(("a", "plain", "a.b.plain"), (AAAA, HTTPS)):
        assert respond(unsigned, query(name, kind))[3:10] == b"\0\0\1\0\0\0\1"  # only an SOA
    assert resolve_in.call_count == 1


def test_each_shared_name_error_is_counted(unsigned):
    for number, style in product(range(3), STYLES):
        respond(unsigned, query(f"n{number}", A, style))
    assert unsigned.counters.read("gslb_dns_answers_total", rcode="NXDOMAIN") == 3 * len(STYLES)


@pytest.mark.parametrize(
    "labels", [b"\x40" + b"a" * 64, b"\x30a", b"\xc0\x0c", b"\1a" * 120 + b"\2ab"], ids=len
)
def test_a_malformed_name_gets_no_shared_answer(unsigned, labels):
    longest = b"\1a" * 121 + b"\7example\3com\0"
    assert respond(unsigned, query(longest))[3] == dns.rcode.NXDOMAIN
    assert respond(unsigned, query(labels + b"\7example\3com\0"))[3] == FORMERR


def test_an_update_changes_the_serial_and_the_wildcard(unsigned, tools):
    def serial():
        return tools.ask(unsigned.responder, "x.example.com").authority[0][0].serial

    before = serial()
    assert tools.addresses(tools.ask(unsigned.responder, "x.wild.example.com")) == ["192.0.2.5"]
    records = {encode_name("*.wild.example.com."): {A: (60, (bytes(4),))}}
    set_status(unsigned, updates={"example.com": ZoneUpdates(1, records)})
    assert serial() != before
    assert "0.0.0.0" in tools.addresses(tools.ask(unsigned.responder, "y.wild.example.com"))


def test_a_wildcard_alias_follows_its_target(unsigned, tools):
    for address in ("192.0.2.8", "192.0.2.9"):
        set_status(unsigned, aliases={"cdn.example.net": RegionAddresses((address,))})
        assert tools.addresses(tools.ask(unsigned.responder, "x.cdn.example.com")) == [address]


def test_a_claim_moves_its_name_and_the_wildcards_that_lead_to_it(unsigned, tools):
    def addresses():
        names = ("b.apps.example.com", "a.apps.example.com", "x.chain.example.com")
        return [tools.addresses(tools.ask(unsigned.responder, name))[0] for name in names]

    assert addresses() == ["192.0.2.1"] * 3
    set_status(unsigned, claims={"a.apps.example.com": (RegionClaim("us"),)})
    assert addresses() == ["192.0.2.1", "192.0.2.2", "192.0.2.2"]


def test_renewed_signatures_replace_the_shared_ones(signed):
    for _ in range(2):
        for name in ("x", "x.wild", "x.apps"):
            assert signed.validated(name).authority  # with a proof that is valid now
        signed.now_s += 365 * 86_400
        signed.sign_static()
        signed.sign_dynamic()


@pytest.mark.parametrize("parent", ["wild", "apps", "big", "n"])
def test_shared_answers_stay_within_their_limit(tmp_path, monkeypatch, parent):
    monkeypatch.setattr(lookups, "SHARED_BYTES_MAX", 50_000)
    monkeypatch.setattr("gslb.edge.dns.dnssec.signed_zone.PROOFS_CACHED", 2)
    hosts = [f"h{number}.{parent}" for number in range(200)]
    edge = SignedEdge(tmp_path, [*RECORDS, *(f"{host} TXT x" for host in hosts)], [APPS])
    queries = [query(f"h{number}x.{parent}", A, STYLES[2]) for number in range(200)]
    respond(edge, queries[0])
    tracemalloc.start()
    try:
        for wire in queries:
            respond(edge, wire)
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 65_000
