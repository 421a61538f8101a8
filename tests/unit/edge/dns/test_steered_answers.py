"""Cached steered answers.

One decision per class and hash unit, limits, and what a new Status invalidates.
"""

import dataclasses
import math

import dns.flags
import pytest

from gslb.control.status.explain import ExplainInput, explain
from gslb.edge.dns import steered_answers
from gslb.edge.dns.answers import resolve
from gslb.edge.dns.edns import Subnet
from gslb.edge.dns.steered_answers import SteeredAnswers
from gslb.edge.dns.zones import Zones
from gslb.model import RegionAddresses, RegionStatus, Service, State, World
from gslb.steering.geo.locate import Locator
from gslb.steering.hashing import unit_address
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.weighted import Weighted

NAME = b"\3www\7example\3com\0"
NOW = 100.0


@pytest.fixture
def cached_blocks():
    """Replaces the fixture in conftest.py: these tests are also about the sample."""


class Case:
    """`SteeredAnswers` over the small world, and the steered name in it."""

    def __init__(self, tools, service=None, **more):
        self.made = tools.make(service, **more)
        self.decider = SteeredAnswers(self.made.world, self.made.locator, self.made.counters)
        zones = Zones(self.made.plan.zones.values(), self.made.plan.services.values())
        self.reply = resolve(zones, NAME, 1, 1, b"")
        self.steered = self.decider.find(self.reply, NAME, dnssec=False)

    def of(self, address: str, length: int = 24):
        bits = int.from_bytes(bytes(map(int, address.split("."))), "big")
        return self.decider.by_client(self.steered, Subnet(4, length, bits, b""), "127.0.0.1", NOW)


@pytest.fixture
def case(tools):
    return Case(tools)


def test_clients_of_one_class_share_a_cached_decision(case, monkeypatch):
    first, _ = case.of("4.0.0.0")  # eighths: bytes that are 0 modulo 4 are in Europe
    monkeypatch.setattr(steered_answers, "decide", lambda *_: pytest.fail("decided again"))
    assert case.of("8.8.8.0")[0] is first
    assert case.decider.by_source(case.steered, "12.1.1.1", NOW) is first


def test_another_class_is_another_answer(case):
    assert case.of("4.0.0.0")[0].tail != case.of("5.0.0.0")[0].tail


def test_new_status_generation_drops_answers_but_keeps_client_classes(case):
    before = case.decider.by_source(case.steered, "4.4.4.4", NOW)
    down = dataclasses.replace(
        case.made.world.status, generation=2, regions={"eu-west": RegionStatus(State.DOWN)}
    )
    case.decider.update(World(case.made.plan, down))
    after = case.decider.by_source(case.steered, "4.4.4.4", NOW)
    assert after.tail != before.tail
    assert "4.4.4.4" in case.steered.keys


def test_the_same_generation_forgets_nothing(case, monkeypatch):
    before = case.decider.by_source(case.steered, "4.4.4.4", NOW)
    same = dataclasses.replace(case.made.world.status, stale=True)
    case.decider.update(World(case.made.plan, same))
    monkeypatch.setattr(steered_answers, "decide", lambda *_: pytest.fail("decided again"))
    assert case.decider.by_source(case.steered, "4.4.4.4", NOW) is before


def test_a_client_hash_is_decided_for_each_unit_and_widens_no_scope(tools):
    regions = (tools.EU, tools.US, tools.AP)
    case = Case(tools, Service("www.example.com", regions, (Weighted(),)))
    tails = {case.of(f"{n}.0.{n}.0")[0].tail for n in range(1, 60)}
    assert len(tails) == 3
    assert all(case.of(f"{n}.0.{n}.0", 16)[1] >= 24 for n in range(1, 5))


def test_a_subnet_of_no_bits_is_the_sources_answer_with_scope_0(case):
    answer, scope = case.decider.by_client(case.steered, Subnet(4, 0, 0, b""), "4.4.4.4", NOW)
    assert scope == 0
    assert answer is case.decider.by_source(case.steered, "4.4.4.4", NOW)


def test_clients_are_bounded(case, monkeypatch):
    monkeypatch.setattr(steered_answers, "CLIENTS_MAX", 10)
    for n in range(35):
        case.decider.by_source(case.steered, f"4.4.4.{n}", NOW)
    assert case.decider.clients <= 10
    assert len(case.steered.keys) <= 10
    assert case.made.counters.read("gslb_dns_cache_evictions_total") >= 20


def test_a_sample_has_the_networks_of_clients_and_no_address(case):
    for source in ("4.4.4.4", "4.4.4.5", "2001:db8:1:2::3"):
        case.decider.by_source(case.steered, source, NOW)
    case.of("8.8.8.0")
    case.decider.by_ipv4_subnet(case.steered, bytes((8, 8, 9)), "127.0.0.1", NOW)
    networks = {(0x04040400, 4), (0x08080800, 4), (0x08080900, 4), (0x20010DB80001 << 80, 6)}
    by_service = case.decider.recent_networks(0.5)
    assert by_service.keys() == {"www.example.com"}
    assert set(map(unit_address, by_service["www.example.com"])) == networks


def test_a_sample_has_client_subnets_that_no_cache_has(case, monkeypatch):
    """A real GeoIP database divides most /16s, so that their clients are not cached."""
    monkeypatch.setattr(steered_answers, "_BLOCK_BITS", -1)
    case.of("4.4.4.0")
    case.decider.by_ipv4_subnet(
        case.steered, bytes((4, 4, 5)), "127.0.0.1", NOW
    )  # its answer is ready
    case.decider.by_ipv4_subnet(
        case.steered, bytes((8, 8, 8)), "127.0.0.1", NOW
    )  # its answer is made
    networks = case.decider.recent_networks(0.5)["www.example.com"]
    assert set(map(unit_address, networks)) == {(0x04040400, 4), (0x04040500, 4), (0x08080800, 4)}
    for n in range(3 * steered_answers.SUBNETS_MAX):
        case.decider.by_ipv4_subnet(case.steered, bytes((4, n >> 8, n & 255)), "127.0.0.1", NOW)
    assert len(case.decider.recent_networks(0.5)["www.example.com"]) == steered_answers.SAMPLED_MAX


def test_the_subnets_of_a_cached_block_count_like_all_others(case):
    """If a /16 counted once, a university with a third of the clients would be shown as 0 %."""
    for number in range(steered_answers.SUBNETS_MAX + 1):
        case.decider.by_ipv4_subnet(case.steered, bytes((4, 4, number % 60)), "127.0.0.1", NOW)
    assert case.steered.blocks
    assert len(case.decider.recent_networks(0.5)["www.example.com"]) == 60
    assert not case.steered.blocks, "its queries must reach the next sample, too"
    assert case.decider.clients == 0


def test_a_sample_has_the_networks_that_are_hashed(tools):
    case = Case(tools, Service("www.example.com", (tools.EU, tools.US), (Weighted(),)))
    for n in range(1, 60):
        case.of(f"{n}.0.{n}.0")
    assert len(case.decider.recent_networks(0.5)["www.example.com"]) == 59


def test_a_sample_is_bounded_and_comes_from_all_parts(case):
    for n in range(1000):
        case.decider.by_source(case.steered, f"4.{n >> 8}.{n & 255}.1", NOW)
    samples = [case.decider.recent_networks(part / 20)["www.example.com"] for part in range(20)]
    assert {len(sample) for sample in samples} == {steered_answers.SAMPLED_MAX}
    assert len(set().union(*samples)) > 900


def test_the_first_answer_that_expires_counts(tools):
    moving = {"eu-west": RegionStatus(State.UP, changes_in_s=7.0)}
    case = Case(tools, status=tools.up("us-east", "ap-south", **moving))
    assert case.decider.valid_until == math.inf
    case.decider.by_source(case.steered, "4.4.4.4", NOW)
    case.decider.by_source(case.steered, "5.4.4.4", NOW + 1)
    assert case.decider.valid_until == NOW + 7


def test_find_returns_none_for_an_unsteered_name(case):
    zones = Zones(case.made.plan.zones.values(), case.made.plan.services.values())
    name = b"\4mail\7example\3com\0"
    assert case.decider.find(resolve(zones, name, 1, 1, b""), name, dnssec=False) is None


@pytest.mark.parametrize(
    ("kind", "sizes"), [("A", (12, 12)), ("AAAA", (12, 12)), ("AAAA", (1, 12)), ("A", (8, 2))]
)
def test_explain_shows_the_addresses_that_are_sent_of_each_region(tools, kind, sizes):
    """Also to a client without EDNS, whose answer has at most 512 bytes."""
    regions = tuple(
        dataclasses.replace(
            region,
            ipv4=tuple(f"192.0.{position}.{number}" for number in range(size)),
            ipv6=tuple(f"2001:db8:{position + 1}::{number + 1:x}" for number in range(size)),
        )
        for position, (region, size) in enumerate(zip((tools.EU, tools.US), sizes, strict=True))
    )
    edge = tools.make(Service("www.example.com", regions, (Nearest(), Limit(regions=2))))
    answer = tools.ask(edge.responder, "www.example.com", kind, source="4.4.4.4")
    assert not answer.flags & dns.flags.TC
    explain_input = ExplainInput(edge.world, Locator(None, edge.plan.services))
    explained = explain(explain_input, "www.example.com", "4.4.4.4", NOW).answers[kind]
    assert tools.addresses(answer) == sorted(explained.addresses)
    assert len(explained.addresses) == min(8, sum(sizes))
    for region in regions:
        assert set(region.addresses(4 if kind == "A" else 6)) & set(explained.addresses), (
            f"no address of {region.name}"
        )


def test_the_addresses_of_host_names_are_those_of_the_status(tools):
    """They change without a new Plan; a family without any is NODATA, and a name that was never resolved an error."""
    region = dataclasses.replace(tools.EU, ipv4=(), ipv6=(), names=("lb.example.net",))
    edge = tools.make(
        Service("www.example.com", (region,), (Nearest(),)), status=tools.up("eu-west")
    )
    net = tools.subnet("1.2.3.0/24")

    def answer_for(generation, kind="A", name="www.example.com", **addresses):
        status = dataclasses.replace(
            tools.up("eu-west", generation=generation), addresses=addresses
        )
        edge.responder.swap(World(edge.plan, status))
        answers = [
            tools.ask(edge.responder, name, kind, **options) for options in ({}, {}, net, net)
        ]
        for response in answers:  # record sets are equal in any order
            assert (response.rcode(), response.answer) == (answers[0].rcode(), answers[0].answer)
        return answers[-1]

    assert answer_for(2).rcode() == dns.rcode.SERVFAIL
    first = answer_for(3, **{"eu-west": RegionAddresses(("192.0.2.70",), (), 7)})
    assert (tools.addresses(first), first.answer[-1].ttl) == (["192.0.2.70"], 7)
    both = RegionAddresses(("192.0.2.71", "192.0.2.72"), (), 600)
    second = answer_for(4, **{"eu-west": both})
    assert (tools.addresses(second), second.answer[-1].ttl) == (["192.0.2.71", "192.0.2.72"], 10)
    for name in ("www.example.com", "alias.example.com"):
        none = answer_for(5, "AAAA", name, **{"eu-west": both})
        assert (none.rcode(), none.authority[0].rdtype) == (dns.rcode.NOERROR, dns.rdatatype.SOA)
        assert len(none.answer) == (name != "www.example.com")  # the CNAME


def test_a_cname_answers_where_it_may_stand(tools):
    region = dataclasses.replace(
        tools.EU, ipv4=(), ipv6=(), names=("lb.example.net",), alias="lb.example.net"
    )
    status = dataclasses.replace(
        tools.up("eu-west"), addresses={"eu-west": RegionAddresses(("192.0.2.70",), (), 7)}
    )

    def answer_for(service, name):
        edge = tools.make(Service(service, (region,), (Nearest(),)), status=status)
        answers = [tools.ask(edge.responder, name) for _ in range(2)]  # the second one is cached
        assert answers[0].answer == answers[1].answer
        return [(str(rrset.name), rrset.rdtype.name, str(rrset[0])) for rrset in answers[0].answer]

    alias = ("shop.example.com.", "CNAME", "lb.example.net.")
    assert answer_for("shop.example.com", "shop.example.com") == [alias]
    # has a TXT record
    assert answer_for("www.example.com", "www.example.com") == [
        ("www.example.com.", "A", "192.0.2.70")
    ]
    assert answer_for("example.com", "example.com") == [("example.com.", "A", "192.0.2.70")]


def test_the_number_of_answers_is_limited(case, monkeypatch):
    monkeypatch.setattr(steered_answers, "ANSWERS_MAX", 2)
    answers = [case.of(f"{first}.0.0.0")[0] for first in (4, 5, 6)]
    assert len(set(map(id, answers))) == 3
    assert list(map(next, case.steered.ready.values())) == answers[2:]
    assert case.made.counters.read("gslb_dns_cache_evictions_total") == 2
