"""A node's own addresses are recognised by any spelling, and kept out of its pools."""

import pytest

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.balancer.own_address import is_own_address, is_reached, without_own
from gslb.model import Pool, Server

OWN = [("127.0.0.1", 9471), ("0.0.0.0", 80), ("::", 81), ("10.0.0.5", 82)]


@pytest.mark.parametrize(
    ("host", "port", "expected"),
    [
        ("127.0.0.1", 9471, True),
        ("::ffff:127.0.0.1", 9471, True),
        ("::ffff:7f00:1", 9471, True),
        ("localhost", 9471, True),
        ("LocalHost.", 9471, True),
        ("x.localhost", 9471, True),
        ("0.0.0.0", 9471, True),
        ("127.0.0.1", 9472, False),
        ("127.0.0.2", 9471, False),
        ("::1", 9471, False),
        ("10.0.0.5", 9471, False),
        ("127.0.0.2", 80, True),
        ("10.0.0.5", 80, False),
        ("::1%lo", 81, True),
        ("::", 81, True),
        ("10.0.0.5", 82, True),
        ("::ffff:10.0.0.5", 82, True),
        ("10.0.0.6", 82, False),
        ("localhost", 82, False),
        ("localhost.example.com", 9471, False),
    ],
)
def test_an_own_address_by_any_spelling(host, port, expected):
    assert is_own_address(host, port, OWN) is expected


@pytest.mark.parametrize(
    ("peer", "port", "source", "reached"),
    [
        ("127.0.0.1", 9471, "127.0.0.1", True),
        ("127.0.0.1", 80, "127.0.0.1", True),
        ("127.0.0.2", 80, "127.0.0.1", True),
        ("::1", 81, "::1", True),
        ("10.0.0.5", 82, "10.0.0.9", True),
        ("10.0.0.5", 82, "10.0.0.5", True),
        # this host's own
        ("10.0.0.9", 80, "10.0.0.9", True),
        ("2001:db8::9", 81, "2001:db8::9", True),
        ("10.0.0.8", 80, "10.0.0.9", False),
        ("2001:db8::9", 80, "2001:db8::9", False),
        ("10.0.0.9", 9471, "10.0.0.9", False),
        ("127.0.0.1", 9001, "127.0.0.1", False),
    ],
)
def test_where_a_connection_has_arrived(peer, port, source, reached):
    assert is_reached((peer, port), (source, 40_000), OWN) is reached


def test_servers_at_own_addresses_are_left_out():
    good = Server("a", "127.0.0.1", 9001)
    bad = Server("b", "::ffff:127.0.0.1", 9471)
    pools = {
        "web": Pool("web", (good, bad), RoundRobin()),
        "api": Pool("api", (good,), RoundRobin()),
    }
    remaining, left_out = without_own(pools, OWN)
    assert (remaining["web"].servers, left_out) == ((good,), ["web/b"])
    assert remaining["api"] is pools["api"]
