"""Which addresses count as one network."""

import pytest

from gslb.edge.dns.floods.guard import network_of
from gslb.edge.dns.floods.networks import block_of, network_text


@pytest.mark.parametrize(
    ("source", "network", "block"),
    [
        ("192.0.2.77", "192.0.2.0/24", "c000"),
        ("2001:db8:1:2::53", "2001:db8:1::/48", "20010db8"),
        ("fe80::1%eth0", "fe80::/48", "fe800000"),
    ],
)
def test_an_address_belongs_to_a_network_and_a_block(source, network, block):
    assert network_text(network_of(source)) == network
    assert block_of(network_of(source)).hex() == block
