"""The mark of a request that crosses from one region to another: who may show it, for how long, for which request."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.http.region_hop import AGE_MAX_S, FIELD, RegionHop, sign, verify
from gslb.http.request_head import parse_request

SECRET = b"the cluster's"
NOW = 1_764_214_000
CLIENT = RegionHop(b"203.0.113.9", b"https", sender="eu-west")
REQUEST = b"GET /a?b=c HTTP/1.1\r\nHost: www.example.com\r\nX-Forwarded-For: 203.0.113.9\r\n\r\n"


def shown(request):
    """The mark as the other region finds it, with what it is read by."""
    head = parse_request(request)
    value = head.specials[FIELD][0]
    return value, head.method, head.host, head.target


def test_hop_header_carries_the_client_and_leaves_the_request_unchanged():
    marked = sign(REQUEST + b"body", "eu-west", CLIENT, SECRET, NOW)
    assert verify(*shown(marked), SECRET, NOW + 2) == CLIENT
    line = next(line for line in marked.split(b"\r\n") if line.startswith(b"X-Gslb-Hop"))
    assert marked.replace(line + b"\r\n", b"") == REQUEST + b"body"


def test_hop_header_signs_the_keeps_session_flag():
    stays = CLIENT._replace(keeps_session=True)
    value, *arguments = shown(sign(REQUEST, "eu-west", stays, SECRET, NOW))
    assert verify(value, *arguments, SECRET, NOW) == stays
    assert verify(value.replace(b";session=stays", b""), *arguments, SECRET, NOW) is None


def test_hop_header_signs_that_the_first_region_has_no_server():
    unserved = CLIENT._replace(is_unserved=True)
    value, *arguments = shown(sign(REQUEST, "eu-west", unserved, SECRET, NOW))
    assert verify(value, *arguments, SECRET, NOW) == unserved
    assert verify(value.replace(b";servers=none", b""), *arguments, SECRET, NOW) is None


def test_a_request_that_named_the_region_names_the_service_from_then_on():
    marked = sign(
        REQUEST.replace(b"www.example.com", b"eu.example.test:8101"),
        "eu-west",
        CLIENT,
        SECRET,
        NOW,
        b"www.example.com",
    )
    assert parse_request(marked).host == b"www.example.com"
    assert verify(*shown(marked), SECRET, NOW) == CLIENT


@pytest.mark.parametrize("late", [AGE_MAX_S + 1, -AGE_MAX_S - 1])
def test_expired_or_future_hop_header_is_rejected(late):
    assert verify(*shown(sign(REQUEST, "eu-west", CLIENT, SECRET, NOW)), SECRET, NOW + late) is None


@pytest.mark.parametrize("index", range(1, 5))
def test_hop_signature_covers_method_host_target_and_secret(index):
    arguments = [*shown(sign(REQUEST, "eu-west", CLIENT, SECRET, NOW)), SECRET]
    arguments[index] = arguments[index] + b"x"
    assert verify(*arguments, NOW) is None


def test_a_secret_that_is_being_replaced_still_counts():
    marked = shown(sign(REQUEST, "eu-west", CLIENT, b"old", NOW))
    assert verify(*marked, SECRET, NOW, (b"older", b"old")) == CLIENT
    assert verify(*marked, SECRET, NOW, (b"older",)) is None


@given(st.integers(0, 200), st.integers(1, 255))
def test_tampered_hop_header_is_rejected(at, mask):
    value, *arguments = shown(sign(REQUEST, "eu-west", CLIENT, SECRET, NOW))
    at %= len(value)
    changed = value[:at] + bytes([value[at] ^ mask]) + value[at + 1 :]
    assert verify(changed, *arguments, SECRET, NOW) is None


@given(st.binary(max_size=200))
def test_random_hop_header_is_rejected(value):
    assert verify(value, b"GET", b"www.example.com", b"/", SECRET, NOW) is None
