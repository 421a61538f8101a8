"""The addresses of DNS64, with the examples of RFC 6052 §2.4."""

from ipaddress import IPv6Address, IPv6Network

import pytest

from gslb.common.resolver.dns64 import find_prefixes, native_addresses, synthesize


@pytest.mark.parametrize(
    ("network", "address"),
    [
        ("2001:db8::/32", "2001:db8:c000:221::"),
        ("2001:db8:100::/40", "2001:db8:1c0:2:21::"),
        ("2001:db8:122::/48", "2001:db8:122:c000:2:2100::"),
        ("2001:db8:122:300::/56", "2001:db8:122:3c0:0:221::"),
        ("2001:db8:122:344::/64", "2001:db8:122:344:c0:2:2100::"),
        ("2001:db8:122:344::/96", "2001:db8:122:344::192.0.2.33"),
    ],
)
def test_each_prefix_length(network, address):
    prefix = IPv6Network(network)
    assert synthesize(prefix, "192.0.2.33") == IPv6Address(address)
    assert find_prefixes([str(synthesize(prefix, "192.0.0.170")), "3fff::1"]) == {prefix}
    assert native_addresses([address, "3fff::1"], [prefix]) == ("3fff::1",)


def test_reserved_prefixes_need_no_discovery():
    assert native_addresses(["64:ff9b::c000:221", "64:ff9b:1:2::c000:221"], []) == ()


def test_a_resolver_can_announce_only_a_few_prefixes():
    assert len(find_prefixes([f"2001:db8:{number}::192.0.0.170" for number in range(1000)])) == 8
