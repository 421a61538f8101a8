"""The addresses of a host name stay while it can't be resolved, but not for ever."""

import json
from dataclasses import asdict

import pytest

from gslb.common.resolver.dns_query import DnsReply
from gslb.common.resolver.names import ADDRESSES_MAX, KEEP_S, ResolvedName, renewed, restored

NOTHING = DnsReply(ttl_s=60)
GOOD = renewed(
    ResolvedName(), {"A": DnsReply(("192.0.2.2", "192.0.2.1"), ttl_s=30), "AAAA": NOTHING}, 1000.0
)


def test_a_good_reply():
    assert ResolvedName(("192.0.2.1", "192.0.2.2"), (), 30, 1000.0, "", was_looked_up=True) == GOOD
    assert GOOD.usable(1000.0 + KEEP_S)
    assert not GOOD.usable(1001.0 + KEEP_S)
    assert not ResolvedName().usable(0.0)


@pytest.mark.parametrize(
    ("replies", "problem"),
    [
        ({"A": "no answer", "AAAA": "no answer"}, "no answer"),
        ({"A": DnsReply(), "AAAA": DnsReply()}, "it has no address"),
        ({"A": NOTHING, "AAAA": "refused"}, "refused"),
    ],
)
def test_a_bad_lookup_changes_no_address(replies, problem):
    resolved = renewed(GOOD, replies, 2000.0)
    assert (resolved.ipv4, resolved.at, resolved.problem) == (GOOD.ipv4, 1000.0, problem)


def test_one_family_that_fails_keeps_its_addresses():
    both = renewed(GOOD, {"A": NOTHING, "AAAA": DnsReply(("2001:db8::1",), ttl_s=90)}, 2000.0)
    assert (both.ipv4, both.ipv6, both.ttl_s) == ((), ("2001:db8::1",), 90)
    half = renewed(both, {"A": DnsReply(("192.0.2.9",), ttl_s=1), "AAAA": "no answer"}, 3000.0)
    assert (half.ipv4, half.ipv6, half.ttl_s, half.at, half.problem) == (
        ("192.0.2.9",),
        ("2001:db8::1",),
        5,
        3000.0,
        "no answer",
    )


def test_a_cache_that_counts_down_the_ttl_changes_nothing():
    again = renewed(
        GOOD, {"A": DnsReply(("192.0.2.1", "192.0.2.2"), ttl_s=7), "AAAA": NOTHING}, 1023.0
    )
    assert (again.ttl_s, again.at) == (30, 1023.0)


def test_the_number_of_addresses_is_bounded():
    many = DnsReply(tuple(f"192.0.2.{number}" for number in range(100)), ttl_s=30)
    assert len(renewed(GOOD, {"A": many, "AAAA": NOTHING}, 0.0).ipv4) == ADDRESSES_MAX


def test_the_addresses_of_a_host_name_survive_a_restart():
    resolved = restored(json.loads(json.dumps(asdict(GOOD))))
    assert (resolved.ipv4, resolved.ttl_s, resolved.at) == (GOOD.ipv4, 30, 1000.0)
    for broken in ({}, {**asdict(GOOD), "ttl_s": "soon"}, {**asdict(GOOD), "ipv4": 7}):
        with pytest.raises((LookupError, TypeError, ValueError)):
            restored(broken)


@pytest.mark.parametrize("ipv6", [(), ("::",), ("::ffff:0.0.0.0",)])
def test_the_answer_of_a_filtering_resolver_is_a_failure(ipv6):
    resolved = renewed(
        GOOD, {"A": DnsReply(("0.0.0.0",), ttl_s=2), "AAAA": DnsReply(ipv6, ttl_s=2)}, 2000.0
    )
    assert (resolved.ipv4, resolved.ipv6, resolved.at, resolved.has_failed) == (
        GOOD.ipv4,
        (),
        1000.0,
        True,
    )
    assert "0.0.0.0" in resolved.problem


def test_loopback_and_private_addresses_are_answers():
    addresses = ("10.0.0.1", "127.0.0.1")
    assert (
        renewed(GOOD, {"A": DnsReply(addresses, ttl_s=30), "AAAA": NOTHING}, 2000.0).ipv4
        == addresses
    )
