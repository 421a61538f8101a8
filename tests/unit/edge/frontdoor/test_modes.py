"""Which requests are redirected, and the limit of the others."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.frontdoor.modes import (
    PLAIN_NAVIGATION,
    ForwardLimit,
    is_forwarded,
    survives_redirect,
)
from gslb.errors import HttpError
from gslb.http.request_head import parse_request

LINES = [
    "Accept: */*",
    "accept: text/html,*/*;q=0.8",
    "Accept: application/json, */*",
    "Accept: */*, application/json",
    "Accept-Language: en",
    "Accept-Charset: utf-8",
    "User-Agent: git/2.39.5",
    "User-Agent: digit/1",
    "X-API-Key: k",
    "Sec-Fetch-Site: same-origin",
    "Origin: null",
    "ORIGIN:",
    "Origin-Agent: 1",
    "authorization: Basic x",
    "Upgrade: websocket",
    "Upgrade-Insecure-Requests: 1",
    "Sec-Fetch-Mode: navigate",
    "sec-fetch-mode: cors",
    "Sec-Fetch-Mode: navigate2",
    "Sec-Fetch-Site: none",
    "X-Note: Origin: a",
    "Connection: keep-alive",
    "Content-Length: 0",
    "Host: b",
    "A b: c",
]


def head(*lines, method="GET", target="/a"):
    return "\r\n".join((f"{method} {target} HTTP/1.1", *lines, "", "")).encode()


def is_plain(data):
    try:
        return parse_request(data).is_plain
    except HttpError:
        return False


@given(
    st.sampled_from(["GET", "HEAD", "POST", "GETS"]),
    *[st.lists(st.sampled_from(LINES), max_size=3)] * 2,
)
def test_the_hot_path_takes_exactly_the_plain_requests_that_auto_redirects(method, before, after):
    data = head(*before, "Host: a", *after, method=method)
    fields = [
        (name.lower(), value.strip())
        for name, _, value in (line.partition(":") for line in before + after)
    ]
    stays = any(
        name in ("authorization", "x-api-key", "upgrade")
        or (name == "sec-fetch-mode" and value != "navigate")
        or (name == "sec-fetch-site" and value == "same-origin")
        or (name == "user-agent" and value.startswith("git/"))
        or (name == "accept" and value != "*/*" and not value.startswith("text/html"))
        for name, value in fields
    )
    is_page = method in ("GET", "HEAD") and not stays and "origin" not in dict(fields)
    is_form = method == "POST" and not stays and "sec-fetch-mode" in dict(fields)
    with_body = data + b"\nUpgrade: in the body"
    assert is_forwarded("auto", method.encode(), with_body, len(data)) != (is_page or is_form)
    assert bool(PLAIN_NAVIGATION(data)) == (
        is_page and is_plain(data) and "content-length" not in dict(fields)
    )


@pytest.mark.parametrize(
    ("line", "survives"),
    [
        ("Accept: */*", True),
        ("Sec-Fetch-Mode: no-cors", True),
        ("Sec-Fetch-Mode: same-origin", False),
        ("cookie: a=b", False),
        ("te: trailers", False),
        ("Upgrade: websocket", False),
        ("Origin: a", False),
        ("User-Agent: git/2.39.5", False),
        ("X-Api-Key: k", False),
    ],
)
def test_what_survives_a_redirect(line, survives):
    data = head("Host: a", line)
    assert survives_redirect(data, len(data)) == survives


PRESIGNED = {
    "S3 SigV4": "/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-SignedHeaders=host&X-Amz-Signature=aeeed9bb",
    "S3 SigV2": "/k?AWSAccessKeyId=AKIA&Signature=NpgCjnDz%2BM%3D&Expires=1175139620",
    "GCS V4": "/k?X-Goog-Algorithm=GOOG4-RSA-SHA256&X-Goog-SignedHeaders=host&x-goog-signature=247a2aa4",
    "CloudFront": "/k?Policy=eyJT__&Signature=nitfHRCr~&Key-Pair-Id=K2JCJMDEHXQW5F",
    "Azure SAS": "/c/k?sp=r&sv=2022-11-02&sr=b&sig=Z%2FRHIX5X",
    "first parameter": "/k?sig=a",
    "sent back by a region": "/k?gslb=proxy",
    "sent back with a query": "/k?a=b&gslb=proxy",
}
UNSIGNED = [
    "/signature=a",
    "/a&sig=b",
    "/a?q=signature",
    "/a?signatures=1&design=2&xsig=3",
    "/sig?=",
    "/a?",
    "/a?==",
    "/a&gslb=proxy",
    "/a?xgslb=proxy",
]


@pytest.mark.parametrize("target", [*PRESIGNED.values(), *UNSIGNED])
def test_a_presigned_or_marked_url_is_never_redirected(target):
    data = head("Host: a", "Referer: /k?Signature=a", target=target)
    is_signed = target in PRESIGNED.values()
    assert is_forwarded("auto", b"GET", data, len(data)) == is_signed
    assert survives_redirect(data, len(data)) != is_signed
    assert bool(PLAIN_NAVIGATION(data)) != is_signed


@given(
    st.lists(
        st.sampled_from(
            ["?", "&", "=", "sig", "Signature", "signature", "gslb=proxy", "a", "%", "#", "é"]
        ),
        max_size=7,
    )
)
def test_the_hot_path_and_the_parser_agree_about_every_query(parts):
    data = head("Host: a", target="/" + "".join(parts))
    is_redirected = is_plain(data) and not is_forwarded("auto", b"GET", data, len(data))
    assert bool(PLAIN_NAVIGATION(data)) == is_redirected


def test_the_limit_is_max_rate_after_a_burst_of_one_second():
    limit = ForwardLimit(200)
    admitted = [sum(limit.admits(second + at / 1000) for at in range(1000)) for second in range(3)]
    assert admitted == pytest.approx([400, 200, 200], abs=1)


def test_without_max_rate_all_requests_are_forwarded():
    limit = ForwardLimit(0)
    assert all(limit.admits(0.0) for _ in range(100_000))
