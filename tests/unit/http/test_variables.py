"""Variables in the values of headers."""

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.http.access_lines import FIELDS
from gslb.http.request import Request
from gslb.http.variables import VARIABLES, HeaderTemplate, RequestVariables, UnknownVariable

HEAD = b"GET /a%20b?q=1&r=2 HTTP/1.1\r\nX-A: one\r\nx-a: two\r\nCookie: a=b; user=ann\r\n\r\n"


def request(target=b"/a%20b?q=1&r=2"):
    received = Request(b"GET", "example.com:8443", target, HEAD, b"2001:db8::1")
    return RequestVariables(received, has_tls=True, request_id=b"id-1", region="eu")


@pytest.mark.parametrize(
    ("template", "value"),
    [
        ("{client} {request_id} {region}", b"2001:db8::1 id-1 eu"),
        ("{method} {scheme}://{host}{target}", b"GET https://example.com:8443/a%20b?q=1&r=2"),
        ("{path} {query}", b"/a%20b q=1&r=2"),
        ("{header:X-A} {cookie:user} {query:r}", b"one, two ann 2"),
        ("{header:Missing} x {query:missing}", b"x"),
        ('{{"ip": "{client}"}}', b'{"ip": "2001:db8::1"}'),
    ],
)
def test_values(template, value):
    assert HeaderTemplate(template).constant is None
    assert HeaderTemplate(template).of(request()) == value


@pytest.mark.parametrize(("template", "value"), [("", b""), ("{{client}} é", b"{client} \xe9")])
def test_a_value_without_variables_is_constant(template, value):
    assert HeaderTemplate(template).constant == value


@pytest.mark.parametrize(
    "template",
    ["{}", "{0}", "{clinet}", "{client!r}", "{client:x}", "{header}", "{header:a b}", '{"a": 1}'],
)
def test_unknown_variables(template):
    with pytest.raises(UnknownVariable):
        HeaderTemplate(template)


@given(st.binary(max_size=40))
def test_a_value_has_no_control_bytes_whatever_the_request_has(target):
    value = HeaderTemplate("{target}").of(request(target))
    assert re.search(rb"[\x00-\x1f\x7f]|\A | \Z", value) is None


def test_the_names_are_those_of_the_access_log():
    assert {"client", "method", "host", "target", "request_id"} <= FIELDS.keys() & {*VARIABLES}
