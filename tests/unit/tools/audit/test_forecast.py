"""The rules of the forecast.

`make clients CLIENTS=--audit` checks its figures against real clients.
"""

from gslb.model import Record
from gslb.tools.audit.forecast import CLIENTS, forecasts


def records(ttl_s: int, *addresses: str) -> list[Record]:
    return [
        Record("www.example.com", "AAAA" if ":" in address else "A", ttl_s, address)
        for address in addresses
    ]


def waits(answer: list[Record], family: str = "IPv4") -> dict[str, int]:
    return {
        forecast.client: forecast.wait_s
        for forecast in forecasts(answer)
        if forecast.family == family
    }


def test_with_one_address_all_wait_for_the_ttl_and_their_own_caches():
    assert waits(records(300, "192.0.2.1")) == {
        "curl": 304,
        "python": 304,
        "go": 304,
        "java": 334,
        "chromium": 420,
    }
    assert waits(records(0, "192.0.2.1"))["chromium"] == 140
    assert waits(records(300, "2001:db8::1"), "IPv6") == waits(records(300, "192.0.2.1"))


def test_with_two_addresses_only_java_needs_a_change():
    results = forecasts(records(3600, "192.0.2.1", "198.51.100.1"))
    assert [
        (forecast.client, forecast.wait_s)
        for forecast in results
        if forecast.needs_change or forecast.wait_s > 11
    ] == [("java", 3634)]


def test_the_ttl_of_a_cname_does_not_count():
    alias = Record("shop.example.com", "CNAME", 86400, "www.example.com")
    assert forecasts([alias, *records(20, "192.0.2.1")]) == forecasts(records(20, "192.0.2.1"))


def test_ipv4_stands_in_for_ipv6_but_not_the_other_way():
    both = records(300, "192.0.2.1", "2001:db8::1")
    assert waits(both) == waits(records(300, "192.0.2.1"))
    assert waits(both, "IPv6") == {
        client: behaviour.ipv4_s for client, behaviour in CLIENTS.items()
    }
