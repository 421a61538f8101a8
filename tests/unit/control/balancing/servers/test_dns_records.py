"""What answers of the DNS make of a pool."""

import pytest

from gslb.common.resolver.client import NoReply
from gslb.common.resolver.dns_query import DnsTarget
from gslb.control.balancing.servers.dns_records import (
    SERVERS_MAX,
    servers_at_addresses,
    servers_at_targets,
)


def test_addresses_become_sorted_and_unique_servers():
    servers = servers_at_addresses(["192.0.2.2", "2001:db8::1", "192.0.2.1", "192.0.2.2"], 80)
    assert [server.id for server in servers] == ["192.0.2.1:80", "192.0.2.2:80", "[2001:db8::1]:80"]
    assert servers == servers_at_addresses(["2001:db8::1", "192.0.2.1", "192.0.2.2"], 80)


def test_more_servers_than_the_limit_are_refused_and_not_cut():
    targets = [DnsTarget("a", port, 0, 0) for port in range(1, SERVERS_MAX + 2)]
    addresses = {"a": ("192.0.2.1",)}
    assert len(servers_at_targets(targets[1:], addresses)) == SERVERS_MAX
    with pytest.raises(NoReply, match="more than 10,000 servers"):
        servers_at_targets(targets, addresses)


def test_priorities_keep_their_order_and_weights_their_shares():
    targets = [
        DnsTarget("b", 81, 200, 30),
        DnsTarget("a", 80, 10, 60),
        DnsTarget("a", 82, 10, 20),
        DnsTarget("gone", 80, 10, 1),
    ]
    servers = servers_at_targets(targets, {"a": ("192.0.2.1",), "b": ("192.0.2.2", "192.0.2.3")})
    assert [(server.id, server.weight, server.priority) for server in servers] == [
        ("192.0.2.1:80", 60, 0),
        ("192.0.2.1:82", 20, 0),
        ("192.0.2.2:81", 30, 1),
        ("192.0.2.3:81", 30, 1),
    ]


def test_weight_0_is_a_little_of_what_others_get():
    addresses = {"a": ("192.0.2.1",), "b": ("192.0.2.2",)}
    mixed = servers_at_targets([DnsTarget("a", 80, 0, 0), DnsTarget("b", 80, 0, 3)], addresses)
    assert [server.weight for server in mixed] == [1, 30]
    zero = servers_at_targets([DnsTarget("a", 80, 0, 0), DnsTarget("b", 80, 0, 0)], addresses)
    assert [server.weight for server in zero] == [1, 1]
    assert servers_at_targets([DnsTarget("a", 80, 0, 65535)], addresses)[0].weight == 10_000
