"""A wildcard as a service: each name below it is answered like any steered one, and none costs memory."""

import random
import tracemalloc
from dataclasses import replace
from itertools import product

import dns.rcode
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.dns.answers import resolve
from gslb.edge.dns.wire import CLASS_IN, A
from gslb.edge.dns.zone_builder import wire_name
from gslb.edge.dns.zones import Zones
from gslb.model import Location, Record, Region, RegionAddresses, Service, Status
from gslb.steering.policies.nearest import Nearest
from tests.support.dns.zones import make_zone

APPS = "*.apps.example.com"
RECORDS = (
    Record("api.apps.example.com", "TXT", 300, "own"),
    Record("x.deep.apps.example.com", "A", 300, "192.0.2.7"),
)
ZONE = make_zone("example.com", {"ns1.example.com": ("192.0.2.53",)}, RECORDS, services=[APPS])
LONG = ".".join(["a" * 60] * 3 + ["b" * 40])


@pytest.fixture
def edge(tools):
    return tools.make(Service(APPS, (tools.EU, tools.US, tools.AP), (Nearest(),)), zones=(ZONE,))


@pytest.mark.parametrize("name", ["a", "shop", "a.b.c", LONG, "*"])
def test_every_name_below_is_steered(edge, tools, name):
    for client, address in (("4.0.0.0/24", "192.0.2.10"), ("5.0.0.0/24", "192.0.2.20")):
        for _ in range(2):  # the second one may be cached
            answer = tools.ask(edge.responder, f"{name}.apps.example.com", **tools.subnet(client))
            assert tools.addresses(answer) == [address]
            assert str(answer.answer[0].name) == f"{name}.apps.example.com."


@pytest.mark.parametrize("name", ["api", "deep", "y.deep", "x.api"])
def test_names_that_exist_are_not_covered(edge, tools, name):
    """RFC 4592 §2.2.1 and §3.3.1: neither a name with records, nor one above or below it."""
    assert not tools.ask(edge.responder, f"{name}.apps.example.com").answer


def cloud(tools, alias=""):
    region = replace(tools.EU, ipv4=(), ipv6=(), names=("lb.example.net",), alias=alias)
    edge = tools.make(Service(APPS, (region,), (Nearest(),)), zones=(ZONE,))
    status = replace(
        edge.world.status, generation=2, addresses={"eu-west": RegionAddresses(("192.0.2.1",))}
    )
    edge.responder.swap(replace(edge.world, status=status))
    return edge.responder


@pytest.mark.parametrize("name", ["a", "ab", LONG])
def test_negative_answers_and_cnames_fit_every_name(tools, name):
    """These have more names than that of the question, so no pointer may depend on its length."""
    plain = cloud(tools)
    alias = cloud(tools, "x.lb.apps.example.com")
    for queried in ("lb.apps.example.com", f"{name}.apps.example.com"):
        answer = tools.ask(plain, queried, "AAAA")
        assert (answer.rcode(), answer.answer) == (dns.rcode.NOERROR, [])
        assert str(answer.authority[0].name) == "example.com."
        assert str(tools.ask(alias, queried).answer[0][0].target) == "x.lb.apps.example.com."


def test_a_flood_of_random_names_fills_no_cache(edge):
    rng = random.Random(1)

    def flood(rounds):
        """In each round, names of all lengths for both families."""
        for _, size, kind in product(range(rounds), range(1, 61), (b"\0\1", b"\0\x1c")):
            name = wire_name("".join(rng.choices("abcdefghijklmnop", k=size)) + ".apps.example.com")
            query = b"\0\7\0\0\0\1" + bytes(6) + name + kind + b"\0\1"
            assert edge.responder.respond(query, "127.0.0.1", "udp", 1.0)[6:8] == b"\0\1", (
                "one address"
            )

    flood(1)
    tracemalloc.start()
    flood(5)
    left, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert left < 20_000
    assert len(edge.responder.recent_networks(0.0)) == 1


def test_all_its_names_are_counted_as_one_service(edge, tools):
    for name in ("a", "b"):
        tools.ask(edge.responder, f"{name}.apps.example.com", **tools.subnet("4.0.0.0/24"))
    cell = edge.counters.index("gslb_dns_answers_by_region_total", service=APPS, region="eu-west")
    assert edge.counters.cells[cell] == 2


def test_a_new_status_moves_all_names(edge, tools):
    tools.ask(edge.responder, "a.apps.example.com", **tools.subnet("4.0.0.0/24"))
    status: Status = tools.up("us-east", generation=2)
    edge.responder.swap(replace(edge.world, status=status))
    answer = tools.ask(edge.responder, "b.apps.example.com", **tools.subnet("4.0.0.0/24"))
    assert tools.addresses(answer) == ["192.0.2.20"]


labels = st.sampled_from(["a", "b", "*"])
names = st.lists(labels, min_size=1, max_size=4).map(".".join)
# a star elsewhere is no wildcard
owners = names.filter(lambda name: "*" not in name.removeprefix("*."))


@given(st.sets(owners, max_size=4), owners, st.lists(names, min_size=1, max_size=8))
def test_a_wildcard_service_covers_the_names_that_a_record_would_cover(others, star, queried_names):
    """Whatever the zone: the oracle is a zone with an address record in the place of the service."""
    star = f"*.{star.removeprefix('*.')}" if star != "*" else star
    records = tuple(Record(f"{owner}.example.com", "TXT", 300, "own") for owner in others - {star})
    region = Region("eu", Location(0, 0), ("192.0.2.1",), (), "http://eu.test")
    service = Service(f"{star}.example.com", (region,), ())
    servers = {"ns.example.net": ()}
    plain = (*records, Record(service.name, "A", 300, "192.0.2.1"))
    steered = Zones(
        [make_zone("example.com", servers, records, services=[service.name])], [service]
    )
    oracle = Zones([make_zone("example.com", servers, plain)], [])
    for name in queried_names:
        wire = wire_name(f"{name}.example.com")
        actual, expected = (resolve(zones, wire, A, CLASS_IN) for zones in (steered, oracle))
        assert (actual.rcode, actual.steered is not None) == (
            expected.rcode,
            bool(expected.answer),
        ), name
