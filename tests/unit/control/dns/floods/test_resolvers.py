"""Who becomes a known resolver, and what an attacker can do about it."""

from collections import Counter

from gslb.control.dns.floods.resolvers import (
    CALM_S,
    ENTRIES_MAX,
    FORGET_S,
    SUSPENSION_S,
    ResolverTable,
)
from gslb.edge.dns.floods.bpf import NETWORKS_MAX
from gslb.edge.dns.floods.report import SourceReport

START = 1_800_000_000
RESOLVER, OTHER, ATTACKER = b"\xc0\0\2", b"\xc6\x33\x64", b"\xcb\0\x71"


def many(count):
    return {number.to_bytes(3) for number in range(count)}


def ask(table, networks, seconds=(0, 1, 2)):
    for second in seconds:
        table.add(SourceReport(active=networks), START + second)


def test_a_network_is_known_after_queries_in_three_different_seconds():
    table = ResolverTable()
    ask(table, {RESOLVER}, (0, 0, 0, 1))
    assert table.known() == []
    ask(table, {RESOLVER}, [3600])
    assert table.has_changed
    assert table.known() == [RESOLVER]
    assert not table.is_verified(RESOLVER)


def test_only_verified_resolvers_become_known_during_a_flood():
    table = ResolverTable()
    table.add(SourceReport(is_flooded=True, verified={RESOLVER}), START)
    ask(table, {OTHER})
    assert table.known() == [RESOLVER]
    ask(table, {OTHER}, [CALM_S + second for second in range(3)])
    assert table.known() == [RESOLVER, OTHER]


def test_spoofed_queries_displace_neither_an_older_resolver_nor_a_new_verified_one():
    table = ResolverTable()
    ask(table, {RESOLVER}, (0, 60, 120))
    ask(table, many(20_000), (180, 181, 182, 240))
    table.add(SourceReport(verified={OTHER}), START + 241)
    ask(table, many(20_000), [242])
    assert table.known()[:2] == [OTHER, RESOLVER]
    assert len(table.known()) == NETWORKS_MAX
    assert len(table.to_json()) <= ENTRIES_MAX


def test_a_botnet_with_real_addresses_leaves_half_of_the_room():
    table = ResolverTable()
    resolvers = {b"\xc0" + number.to_bytes(2) for number in range(NETWORKS_MAX // 2)}
    ask(table, resolvers)
    table.add(SourceReport(verified=many(20_000)), START + 3)
    assert resolvers <= set(table.known())


def test_the_owner_of_an_ipv6_block_gets_only_a_part():
    table = ResolverTable()
    block = {b"\x20\x01\x0d\xb8" + number.to_bytes(2) for number in range(5000)}
    table.add(SourceReport(verified=block), START)
    assert len(table.known()) == 256


def test_a_known_network_that_floods_is_suspended_and_nobody_is_blamed_for_its_backlog():
    table = ResolverTable()
    ask(table, {RESOLVER, ATTACKER})
    flood = SourceReport(overloading=Counter({ATTACKER: 190, RESOLVER: 10}))
    table.add(flood, START + 3)
    table.add(flood, START + 4)
    table.add(SourceReport(verified={ATTACKER}), START + 5)
    table.end_suspensions(START + 2 + SUSPENSION_S)
    assert table.known() == [RESOLVER]
    table.end_suspensions(START + 3 + SUSPENSION_S)
    assert table.has_changed
    assert ATTACKER in table.known()


def test_networks_that_flood_together_are_suspended_at_once():
    table = ResolverTable()
    ask(table, {RESOLVER, *many(5)})
    samples = Counter(dict(zip([RESOLVER, *many(5)], (5, 25, 30, 40, 45, 55), strict=True)))
    table.add(SourceReport(overloading=samples), START + 3)
    assert table.known() == [RESOLVER]


def test_silent_networks_are_forgotten_and_spoofed_queries_do_not_renew_a_proof():
    table = ResolverTable()
    table.add(SourceReport(verified={RESOLVER, OTHER}), START)
    ask(table, {RESOLVER}, (100, 200))
    table.forget_old(START + FORGET_S + 1)
    assert table.known() == [RESOLVER]
    assert not table.is_verified(RESOLVER)


def test_a_flood_from_many_spoofed_networks_does_not_get_a_verified_resolver_suspended():
    table = ResolverTable()
    table.add(SourceReport(verified={RESOLVER}), START)
    ask(table, many(198))
    table.add(SourceReport(overloading=Counter([RESOLVER, RESOLVER, *many(198)])), START + 3)
    assert table.known() == [RESOLVER]


def test_a_verified_network_that_floods_is_suspended():
    table = ResolverTable()
    table.add(SourceReport(verified={ATTACKER}), START)
    ask(table, {RESOLVER})
    table.add(SourceReport(overloading=Counter({ATTACKER: 190, RESOLVER: 10})), START + 3)
    assert table.known() == [RESOLVER]
