"""The most specific entry of the table says whether a host is foreign."""

import pytest

from gslb.balancer.routing.foreign_hosts import foreign_host
from gslb.model.balancing import ForeignHost

APPS, SHOP = ForeignHost("*.example.com"), ForeignHost("shop.example.org")
TABLE = {"*.example.com": APPS, "www.example.com": None, "www.example.com:8080": SHOP}


@pytest.mark.parametrize(
    ("host", "foreign"),
    [
        ("a.b.example.com:443", APPS),
        ("www.example.com:443", None),
        ("www.example.com:8080", SHOP),
        ("example.com", None),
    ],
)
def test_a_port_counts_only_if_the_table_has_it(host, foreign):
    assert foreign_host(host, TABLE) == foreign
