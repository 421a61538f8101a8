from ipaddress import ip_address

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.http.client_address import (
    PAIRS_MAX,
    address_text,
    client_end,
    parse_address,
    parse_networks,
)
from tests.support.inputs.random_input import RANDOMS

PROXY = ip_address("10.0.0.1")
TRUSTED = parse_networks(["10.0.0.0/8", "fd00::/8"])


def fields(*pairs: tuple[str, str]) -> dict[bytes, list[bytes]]:
    specials = {}
    for name, value in pairs:
        specials.setdefault(name.encode(), []).append(value.encode())
    return specials


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("192.0.2.1", "192.0.2.1"),
        ("192.0.2.1:8080", "192.0.2.1"),
        ("[192.0.2.1]", "192.0.2.1"),
        ("[192.0.2.1]:8080", "192.0.2.1"),
        ("2001:db8::1", "2001:db8::1"),
        ("[2001:db8::1]", "2001:db8::1"),
        ("[2001:db8::1]:443", "2001:db8::1"),
        ("fe80::1%eth0", "fe80::1"),
        ("::ffff:192.0.2.1", "192.0.2.1"),
    ],
)
def test_addresses_as_they_are_written(text, address):
    assert parse_address(text) == ip_address(address)


@pytest.mark.slow
@given(st.text(max_size=30))
def test_anything_else_is_none_not_an_error(text):
    parsed = parse_address(text)
    assert parsed is None or parsed.version in (4, 6)


@pytest.mark.parametrize(
    ("headers", "client"),
    [
        ([], "10.0.0.1"),
        ([("x-forwarded-for", "192.0.2.1")], "192.0.2.1"),
        ([("x-forwarded-for", "203.0.113.9, 192.0.2.1, 10.0.0.2")], "192.0.2.1"),
        ([("x-forwarded-for", "203.0.113.9"), ("x-forwarded-for", "192.0.2.1")], "192.0.2.1"),
        ([("x-forwarded-for", "10.0.0.3, 10.0.0.2")], "10.0.0.3"),
        ([("x-forwarded-for", "192.0.2.1, unknown")], "10.0.0.1"),
        ([("x-forwarded-for", "192.0.2.1, unknown, 10.0.0.2")], "10.0.0.2"),
        ([("x-forwarded-for", " ")], "10.0.0.1"),
        ([("forwarded", "for=192.0.2.1;proto=https")], "192.0.2.1"),
        ([("forwarded", 'for=203.0.113.9, For="[2001:db8::1]:80";by=10.0.0.1')], "2001:db8::1"),
        ([("forwarded", "proto=http;for=_hidden")], "10.0.0.1"),
        ([("forwarded", "for=203.0.113.9"), ("x-forwarded-for", "192.0.2.1")], "192.0.2.1"),
    ],
)
def test_the_rightmost_address_that_is_not_trusted(headers, client):
    header = headers[-1][0] if headers else "x-forwarded-for"
    assert client_end(fields(*headers), PROXY, TRUSTED, header)[0] == ip_address(client)


FORGED = "192.0.2.66"


@pytest.mark.parametrize(
    ("header", "headers", "client"),
    [
        # the proxy writes one field, and passes on the other one as the client sent it
        (
            "x-forwarded-for",
            [("forwarded", f"for={FORGED}"), ("x-forwarded-for", "198.51.100.7")],
            "198.51.100.7",
        ),
        (
            "forwarded",
            [("x-forwarded-for", FORGED), ("forwarded", "for=198.51.100.7")],
            "198.51.100.7",
        ),
        ("x-forwarded-for", [("forwarded", f"for={FORGED}")], "10.0.0.1"),
        ("forwarded", [("x-forwarded-for", FORGED)], "10.0.0.1"),
        # the proxy repeats in a quoted string what the client has sent
        ("forwarded", [("forwarded", f'for=198.51.100.7;host="a, for={FORGED}"')], "198.51.100.7"),
        (
            "forwarded",
            [("forwarded", rf'for=198.51.100.7;host="\", for={FORGED}"')],
            "198.51.100.7",
        ),
        # the client opens a quotation that the proxy's element closes, or not
        ("forwarded", [("forwarded", f'for={FORGED}, a=", for="198.51.100.7"')], "10.0.0.1"),
        ("forwarded", [("forwarded", f'for={FORGED}, a=", for=198.51.100.7')], "10.0.0.1"),
        (
            "forwarded",
            [("forwarded", f'for={FORGED}, a="'), ("forwarded", "for=198.51.100.7")],
            "198.51.100.7",
        ),
        # a field for one address has two, or the proxy hasn't written it
        ("x-real-ip", [("x-real-ip", f"{FORGED}%"), ("x-real-ip", "198.51.100.7")], "10.0.0.1"),
        ("x-real-ip", [("x-real-ip", f"198.51.100.7, {FORGED}")], "10.0.0.1"),
        ("x-real-ip", [("x-real-ip", f"{FORGED}, 10.0.0.2")], "10.0.0.1"),
        ("x-real-ip", [("x-forwarded-for", FORGED)], "10.0.0.1"),
        # the last proxy hides its client
        ("forwarded", [("forwarded", f"for={FORGED}, proto=https")], "10.0.0.1"),
        ("forwarded", [("forwarded", f"for={FORGED}, ")], "10.0.0.1"),
        ("forwarded", [("forwarded", "a=b;" * PAIRS_MAX + "for=198.51.100.7")], "10.0.0.1"),
    ],
)
def test_a_client_cant_choose_its_address(header, headers, client):
    assert client_end(fields(*headers), PROXY, TRUSTED, header)[0] == ip_address(client)


def test_an_untrusted_peer_is_not_believed():
    peer = ip_address("198.51.100.7")
    assert (
        client_end(fields(("x-forwarded-for", "192.0.2.1")), peer, TRUSTED, "x-forwarded-for")[0]
        == peer
    )


def test_a_long_list_is_read_from_the_right_only():
    listed = ", ".join(["192.0.2.1"] + ["10.0.0.2"] * 1000)
    client = client_end(fields(("x-forwarded-for", listed)), PROXY, TRUSTED, "x-forwarded-for")[0]
    assert client == ip_address("10.0.0.2")


def test_networks_that_are_none_are_left_out():
    networks = parse_networks(["nonsense", "10.1.2.3/8", "::1", "::ffff:192.0.2.0/120"])
    assert ip_address("10.0.0.0") in networks
    assert ip_address("::1") in networks
    assert ip_address("192.0.2.1") not in networks
    assert not parse_networks(["nonsense"])


@given(RANDOMS)
def test_addresses_are_read_and_written_as_by_the_standard_library(rng):
    parts = [
        "0",
        "0",
        "1",
        "01",
        "255",
        "256",
        "ffff",
        "Ab",
        "00000",
        "",
        "",
        "1.2.3.4",
        " ",
        "\0",
        "²",
    ]
    for _ in range(300):
        separator, count = rng.choice([(".", rng.randint(3, 5)), (":", rng.randint(3, 9))])
        text = separator.join(rng.choices(parts[: rng.choice([3, 8, 12, 15])], k=count))
        try:
            address = ip_address(text)
        except ValueError:
            assert parse_address(text) is None
        else:
            address = getattr(address, "ipv4_mapped", None) or address
            assert parse_address(text) == address
            assert address_text(address) == str(address).encode()
