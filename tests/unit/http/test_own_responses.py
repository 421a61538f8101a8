"""What the proxy says itself."""

import json
import re
from pathlib import Path

import pytest

from gslb.http.own_responses import ERRORS, error_response, self_report_response
from gslb.http.response_head import parse_response


@pytest.mark.parametrize("reason", ERRORS)
@pytest.mark.parametrize("close", [False, True])
def test_an_error_is_a_valid_response_that_says_what_happened(reason, close):
    status, detail = ERRORS[reason]
    reply = error_response(status, reason, detail, b"id-1", b"now", close=close, to_head=False)
    head = parse_response(reply)
    assert head is not None
    assert (head.status, head.length, head.close) == (status, len(reply) - head.end, close)
    body = json.loads(reply[head.end :])
    assert body == {"error": reason, "status": status, "detail": detail, "request_id": "id-1"}
    assert b"X-Gslb-Error: " + reason.encode() in reply
    assert (b"Retry-After: 1" in reply) == (status == 503)
    to_head = error_response(status, reason, detail, b"id-1", b"now", close=close, to_head=True)
    assert to_head == reply[: head.end]


def test_405_lists_what_is_allowed():
    assert b"\r\nAllow: GET, HEAD," in error_response(
        405, "x", "y", b"z", b"now", close=True, to_head=False
    )


def test_self_report_response_has_cache_control_no_store():
    reply = self_report_response(b"{}\n", b"now", close=True, to_head=False)
    head = parse_response(reply)
    assert (head.status, head.length, head.close, head.dated) == (200, 3, True, True)
    assert b"Cache-Control: no-store" in reply
    assert self_report_response(b"{}\n", b"now", close=True, to_head=True) == reply[: head.end]


def test_every_reason_code_is_documented():
    root = Path(__file__).parents[3]
    documented = set(re.findall(r"`([a-z0-9_]+)`", (root / "docs/reference/proxy.md").read_text()))
    statuses = set(ERRORS)
    for module in (
        "http/request_head.py",
        "http/response_head.py",
        "http/chunked.py",
        "balancer/proxy/connection.py",
    ):
        statuses |= set(
            re.findall(r'(?:bad\(|reason=)"([a-z0-9_]+)"', (root / "gslb" / module).read_text())
        )
    assert statuses - documented == set()


def test_each_error_has_its_own_id_even_if_json_must_escape_it():
    for request_id in (b"first", b'%b"\\'):
        reply = error_response(429, "x", 'é "%d"', request_id, b"now", close=False, to_head=False)
        head = parse_response(reply)
        error = {"error": "x", "status": 429, "detail": 'é "%d"', "request_id": request_id.decode()}
        assert reply[head.end :] == json.dumps(error).encode() + b"\n"
        assert head.length == len(reply) - head.end
