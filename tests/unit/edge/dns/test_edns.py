"""Client subnet, cookies and OPT records, checked against dnspython."""

import ipaddress

import dns.edns
import dns.message
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.dns.edns import Cookies, parse_opt, parse_options, parse_subnet
from gslb.edge.dns.wire import parse_query
from gslb.errors import WireError


@given(st.booleans(), st.integers(0, 2**128 - 1), st.integers(0, 128), st.integers(0, 128))
def test_subnets_are_read_as_dnspython_writes_them(four, number, length, scope):
    bits = 32 if four else 128
    length = min(length, bits)
    scope = min(scope, bits)
    number = (number >> 128 - bits) >> bits - length << bits - length
    address = (ipaddress.IPv4Address if four else ipaddress.IPv6Address)(number)
    subnet = parse_subnet(dns.edns.ECSOption(str(address), length).to_wire())
    assert (subnet.family, subnet.source_length, subnet.address) == (
        4 if four else 6,
        length,
        number,
    )
    echoed = dns.edns.option_from_wire(
        dns.edns.OptionType.ECS, subnet.option(scope), 4, len(subnet.wire)
    )
    assert (ipaddress.ip_address(echoed.address), echoed.srclen, echoed.scopelen) == (
        address,
        length,
        scope,
    )


def test_family_0_with_no_bits_says_nothing():
    assert parse_subnet(b"\0\0\0\0")[:3] == (0, 0, 0)


@given(st.binary(max_size=24))
def test_any_bytes_are_a_subnet_or_formerr(content):
    try:
        subnet = parse_subnet(content)
    except WireError as error:
        assert error.rcode == 1  # noqa: PT017 - both ways are fine, nothing else is
    else:
        assert subnet.wire == content
        assert content[3] == 0


def test_of_an_option_that_comes_twice_the_first_counts():
    first = b"\0\x0a\0\x08clientc1"
    second = b"\0\x0a\0\x08clientc2"
    assert parse_options(first + second) == (None, b"clientc1", False, False)


@pytest.mark.parametrize("payload", [0, 511, 512, 1232, 65535])
def test_a_payload_below_512_means_512(payload):
    query = parse_query(dns.message.make_query("a", "A", use_edns=0, payload=payload).to_wire())
    assert parse_opt(query).payload_bytes == max(payload, 512)


def test_cookies_depend_on_secret_client_address_and_time():
    options = set()
    for secret in (b"one", b"two"):
        cookies = Cookies(secret)
        for now in (0.0, 1000.0, 2000.0):
            cookies.refresh(now)
            for client in (b"clientc1", b"clientc2"):
                for source in ("127.0.0.1", "::1"):
                    options.add(cookies.option(client, source))
                    assert cookies.option(client, source) == cookies.option(client, source)
    assert len(options) == 24
    assert {len(option) for option in options} == {28}


@pytest.mark.parametrize(
    ("age_s", "is_valid"), [(0, True), (3600, True), (3601, False), (-300, True), (-301, False)]
)
def test_a_server_cookie_is_valid_for_an_hour_at_any_edge(age_s, is_valid):
    first, second = Cookies(b"secret"), Cookies(b"secret")
    first.refresh(1_800_000_000)
    second.refresh(1_800_000_000 + age_s)
    wire = bytes(12) + first.option(b"12345678", "192.0.2.1")
    assert second.is_valid_in(wire, "192.0.2.1") is is_valid


def test_a_server_cookie_that_is_stolen_cut_or_changed_is_invalid():
    cookies = Cookies(b"secret")
    wire = bytes(12) + cookies.option(b"12345678", "192.0.2.1")
    assert not cookies.is_valid_in(wire, "192.0.2.2")
    assert not Cookies(b"other").is_valid_in(wire, "192.0.2.1")
    for at in range(12, len(wire)):
        changed = wire[:at] + bytes((wire[at] ^ 1,)) + wire[at + 1 :]
        assert not cookies.is_valid_in(changed, "192.0.2.1")
        assert not cookies.is_valid_in(wire[:at], "192.0.2.1")
