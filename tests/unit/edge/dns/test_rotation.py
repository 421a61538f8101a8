"""A region's addresses rotate from answer to answer, because most clients use the first one."""

from collections import Counter
from dataclasses import replace

import pytest
from dns.edns import COOKIE, GenericOption

from gslb.control.status.explain import ExplainInput, explain
from gslb.edge.dns import steered_answers
from gslb.model import Location, Region, RegionAddresses, Service, World
from gslb.steering.geo.locate import Locator
from gslb.steering.policies.failover import Failover
from gslb.steering.policies.limit import Limit
from gslb.steering.policies.nearest import Nearest
from gslb.steering.policies.weighted import Weighted

WWW = "www.example.com"


def region(number: int, size: int) -> Region:
    ipv4 = tuple(f"192.0.{number}.{host}" for host in range(1, size + 1))
    ipv6 = tuple(f"2001:db8:{number}::{host}" for host in range(1, size + 1))
    return Region(f"r{number}", Location(50.0, 60.0 - 70 * number), ipv4, ipv6, "http://r.test")


def sent(tools, edge, kind="A", **options) -> tuple[str, ...]:
    """The addresses of one answer, in their order."""
    return tuple(one.address for one in tools.ask(edge.responder, WWW, kind, **options).answer[0])


@pytest.mark.parametrize(("kind", "family"), [("A", 4), ("AAAA", 6)])
@pytest.mark.parametrize("subnet", [None, "4.4.4.0/24", "2001:db8::/48"])
@pytest.mark.parametrize("cookie", [False, True])
def test_each_answer_begins_with_the_next_address(tools, kind, family, subnet, cookie):
    edge = tools.make(Service(WWW, (region(1, 3),), (Nearest(),)))
    options = tools.subnet(subnet) if subnet else {}
    if cookie:
        options["options"] = [*options.get("options", ()), GenericOption(COOKIE, bytes(8))]
    a, b, c = region(1, 3).addresses(family)
    answers = [sent(tools, edge, kind, **options) for _ in range(6)]
    assert answers == [(a, b, c), (b, c, a), (c, a, b)] * 2


@pytest.mark.parametrize("policy", [Nearest(), Weighted(), Weighted(by="answer")], ids=repr)
def test_networks_that_ask_once_spread_over_all_addresses_with_the_same_scopes(tools, policy):
    rotating, single = (
        tools.make(Service(WWW, (region(1, size), region(2, size)), (policy, Limit(addresses=1))))
        for size in (2, 1)
    )
    counts = Counter()
    for number in range(200):
        options = tools.subnet(f"{number + 1}.0.{number}.0/24")
        answer, other = (tools.ask(edge.responder, WWW, **options) for edge in (rotating, single))
        assert tools.ecs(answer).scopelen == tools.ecs(other).scopelen
        (address,) = tools.addresses(answer)
        assert address[:-1] == tools.addresses(other)[0][:-1], "the same region"
        counts[address] += 1
    for first, second in (region(1, 2).ipv4, region(2, 2).ipv4):
        assert counts[first] > 20
        assert abs(counts[first] - counts[second]) <= 2


def test_regions_that_share_an_answer_keep_their_order_and_use_their_addresses_evenly(tools):
    regions = region(1, 3), region(2, 2)
    edge = tools.make(Service(WWW, regions, (Failover(), Limit(regions=2, addresses=2))))
    first, second = zip(*(sent(tools, edge) for _ in range(12)), strict=True)
    assert (first, second) == (regions[0].ipv4 * 4, regions[1].ipv4 * 6)


@pytest.mark.parametrize("limit", [(), (Limit(addresses=1),)])
def test_a_spare_is_answered_only_in_place_of_an_address_that_is_down(tools, limit):
    ten = region(1, 10)
    edge = tools.make(Service(WWW, (ten,), (Nearest(), *limit)))
    assert {address for _ in range(10) for address in sent(tools, edge)} == set(ten.ipv4[:8])

    status = replace(tools.up("r1", generation=2), addresses={"r1": RegionAddresses(ten.ipv4[1:])})
    edge.responder.swap(World(edge.plan, status))
    assert {address for _ in range(10) for address in sent(tools, edge)} == set(ten.ipv4[1:9])


def test_the_rotation_continues_if_the_status_changes_after_each_query(tools):
    regions = region(1, 2), region(2, 2)
    edge = tools.make(Service(WWW, regions, (Weighted(by="answer"),)))
    firsts = []
    for generation in range(2, 6):
        firsts.append(sent(tools, edge)[0])
        edge.responder.swap(World(edge.plan, tools.up("r1", "r2", generation=generation)))
    assert sorted(firsts) == [*regions[0].ipv4, *regions[1].ipv4]


@pytest.mark.parametrize(
    "chain",
    [(), (Limit(addresses=1),), (Limit(2, 3),), (Weighted(by="answer"), Limit(2))],
    ids=repr,
)
def test_explain_lists_the_answers_that_are_sent(tools, chain):
    edge = tools.make(Service(WWW, (region(1, 3), region(2, 10)), (Failover(), *chain)))
    locator = Locator(None, edge.plan.services)
    explained = explain(ExplainInput(edge.world, locator), WWW, "4.4.4.4", 1.0).answers["A"]
    answers = [sent(tools, edge, source="4.4.4.4") for _ in range(explained.alternatives)]
    assert sorted(answers) == sorted(map(tuple, explained.rotation))
    assert answers[0] == tuple(explained.addresses)


def test_each_turn_counts_towards_the_limit_of_the_cache_but_only_once(tools, monkeypatch):
    monkeypatch.setattr(steered_answers, "ANSWERS_MAX", 50)
    edge = tools.make(Service(WWW, (region(1, 8), region(2, 8)), (Weighted(),)))
    for number in range(36):
        sent(tools, edge, **tools.subnet(f"4.0.{number}.0/24"))
    assert edge.counters.read("gslb_dns_cache_evictions_total") == 0
    sent(tools, edge, **tools.subnet("4.1.0.0/24"))
    assert edge.counters.read("gslb_dns_cache_evictions_total") == 36 + 2 * 7
