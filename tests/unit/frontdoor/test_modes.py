"""Which requests are redirected, and the limit of the others."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.frontdoor.modes import PLAIN_NAVIGATION, ForwardLimit, is_forwarded, survives_redirect
from gslb.http.request_head import PLAIN_REQUEST

LINES = [
    "Accept: */*", "Origin: null", "ORIGIN:", "Origin-Agent: 1", "authorization: Basic x", "Upgrade: websocket",
    "Upgrade-Insecure-Requests: 1", "Sec-Fetch-Mode: navigate", "sec-fetch-mode: cors", "Sec-Fetch-Mode: navigate2",
    "Sec-Fetch-Site: none", "X-Note: Origin: a", "Connection: keep-alive", "Content-Length: 0", "Host: b", "A b: c",
]  # fmt: skip


def head(*lines, method="GET"):
    return "\r\n".join((f"{method} /a HTTP/1.1", *lines, "", "")).encode()


@given(st.sampled_from(["GET", "HEAD", "POST", "GETS"]), *[st.lists(st.sampled_from(LINES), max_size=3)] * 2)
def test_the_hot_path_takes_exactly_the_plain_requests_that_auto_redirects(method, before, after):
    data = head(*before, "Host: a", *after, method=method)
    fields = [(name.lower(), value.strip()) for name, _, value in (one.partition(":") for one in before + after)]
    is_page = method in ("GET", "HEAD") and not any(
        name in ("origin", "authorization", "upgrade") or (name == "sec-fetch-mode" and value != "navigate")
        for name, value in fields
    )
    assert is_forwarded("auto", method.encode(), data + b"\nOrigin: in the body", len(data)) != is_page
    plain = PLAIN_REQUEST(data)
    assert bool(PLAIN_NAVIGATION(data)) == (is_page and plain is not None and plain[4] is None)


@pytest.mark.parametrize(
    ("line", "survives"),
    [("Accept: */*", True), ("Sec-Fetch-Mode: no-cors", True), ("Sec-Fetch-Mode: same-origin", False),
     ("cookie: a=b", False), ("te: trailers", False), ("Upgrade: websocket", False), ("Origin: a", False)],
)  # fmt: skip
def test_what_survives_a_redirect(line, survives):
    data = head("Host: a", line)
    assert survives_redirect(data, len(data)) == survives


def test_the_limit_is_max_rate_after_a_burst_of_one_second():
    limit = ForwardLimit(200)
    admitted = [sum(limit.admits(second + at / 1000) for at in range(1000)) for second in range(3)]
    assert admitted == pytest.approx([400, 200, 200], abs=1)


def test_without_max_rate_all_requests_are_forwarded():
    limit = ForwardLimit(0)
    assert all(limit.admits(0.0) for _ in range(100_000))
