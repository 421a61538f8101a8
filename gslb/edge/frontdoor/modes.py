"""Decides which requests the front door redirects, and limits those that it forwards.

A redirect is the cheapest answer, but not every request survives it. Browsers refuse it for a
preflight and for a WebSocket, and send `Origin: null` after it. Clients don't send `Authorization`
and cookies to another host. The signature of a presigned URL covers its host.

So `auto` redirects only a GET or HEAD for a page, and the POST of a form from another origin. A GET
without `Accept` or `Sec-Fetch-Mode` counts as one for a page, because browsers send the latter only
over HTTPS. `is_forwarded` has the exceptions. A customer's domain is forwarded in every mode.
"""

import re

from gslb.balancer.limits.token_bucket import TokenBucket
from gslb.balancer.routing.location import PROXY_MARK, has_mark
from gslb.http.request_head import REQUEST_SPECIAL, ordinary_field, plain_request
from gslb.http.signed_urls import UNSIGNED_QUERY, is_presigned
from gslb.model import FrontDoorMode

SAFE = frozenset({b"GET", b"HEAD"})

# The fields of a request that a redirect may break. Git sends the credentials in its URL only after
# a challenge, and never to another host, so its first request must stay although it has none.
_FRAGILE = b"authorization:", b"x-api-key:", b"upgrade:", rb"user-agent:[ \t]*+git/"
# `%b` stands for the values of Sec-Fetch-Mode that don't count.
_OTHER_MODE = rb"sec-fetch-mode:(?![ \t]*+(?:%b)[ \t]*+\r)"
_NO_PAGE = rb"accept:(?![ \t]*+(?:text/html|\*/\*[ \t]*+\r))"  # `*/*` is what curl sends
# A page that is already at the service's name has its cookies there.
_SAME_ORIGIN = rb"sec-fetch-site:[ \t]*+same-origin"
_STAYS = *_FRAGILE, _OTHER_MODE % b"navigate", _NO_PAGE, _SAME_ORIGIN
_keeps_get = re.compile(rb"\n(?i:origin:|%b)" % b"|".join(_STAYS)).search
_keeps_post = re.compile(rb"\n(?i:%b)" % b"|".join(_STAYS)).search  # every form has an Origin
_has_fetch_mode = re.compile(rb"\n(?i:sec-fetch-mode:)").search
# Cookies don't survive a redirect either. TE is the mark of a gRPC client.
_breaks_on_redirect = re.compile(
    rb"\n(?i:cookie:|te:|origin:|%b|%b)" % (b"|".join(_FRAGILE), _OTHER_MODE % b"navigate|no-cors")
).search

# The hot path: a plain request without a body that `auto` redirects. The groups are the target and
# the host.
PLAIN_NAVIGATION = re.compile(
    plain_request(
        rb"GET|HEAD",
        UNSIGNED_QUERY + rb"(?<![?&]%b)" % PROXY_MARK,
        ordinary_field(*_STAYS, b"origin:", *REQUEST_SPECIAL),
    )
).fullmatch


def is_forwarded(
    mode: FrontDoorMode, method: bytes, data: bytes, end: int, *, would_lose_tls: bool = False
) -> bool:
    """Whether a request for a service with this mode is forwarded. `data[:end]` is its head.

    `would_lose_tls` is true if it came by HTTPS, and a URL of the service has `http`.
    """
    if mode != "auto":
        return mode == "proxy"
    if would_lose_tls or _url_needs_host(data):
        return True
    if method in SAFE:
        return _keeps_get(data, 0, end) is not None

    # A form on another site, such as that of a login provider, must reach the name that has the
    # browser's cookies. Only Sec-Fetch-Mode tells it from the POST of a program.
    is_form = method == b"POST" and _has_fetch_mode(data, 0, end) is not None
    return not is_form or _keeps_post(data, 0, end) is not None


def survives_redirect(data: bytes, end: int) -> bool:
    """Whether the request with the head `data[:end]` is unchanged after a redirect."""
    return _breaks_on_redirect(data, 0, end) is None and not _url_needs_host(data)


def _url_needs_host(data: bytes) -> bool:
    """Whether the target of a request is signed, or a region has sent it back with the mark."""
    start = data.index(b" ") + 1
    return has_mark(data[start : data.index(b" ", start)]) or is_presigned(data)


class ForwardLimit:
    """Limits how many requests one worker forwards in a second."""

    def __init__(self, max_rate: int) -> None:
        """A `max_rate` of 0 means no limit."""
        self.max_rate = max_rate
        self._bucket = TokenBucket(max_rate, max_rate) if max_rate else None
        self._state = 0.0

    def admits(self, now: float) -> bool:
        """Whether one more request is within the limit."""
        if self._bucket is None:
            return True
        self._state, wait_s = self._bucket.take(self._state, now)
        return not wait_s
