"""Decides which requests the front door redirects, and limits those that it forwards.

A redirect is the cheapest answer, but not every request survives it. Browsers refuse it for a
preflight and for a WebSocket, and send `Origin: null` after it. Clients don't send `Authorization`
and cookies to another host. The signature of a presigned URL covers its host.
"""

from __future__ import annotations

import re

from gslb.balancer.limits.token_bucket import TokenBucket
from gslb.http.request_head import REQUEST_SPECIAL, ordinary_field, plain_request
from gslb.http.signed_urls import UNSIGNED_QUERY, is_presigned
from gslb.model import FrontDoorMode

SAFE = frozenset({b"GET", b"HEAD"})

# The fields which show that a script or a program sent a request, not a user who opens a page. `%b`
# stands for the values of Sec-Fetch-Mode that don't count.
_SCRIPT_FIELDS = rb"origin:|authorization:|upgrade:|sec-fetch-mode:(?![ \t]*+(?:%b)[ \t]*+\r)"
_has_script_field = re.compile(rb"\n(?i:" + _SCRIPT_FIELDS % b"navigate" + rb")").search
# Cookies don't survive a redirect either. TE is the mark of a gRPC client.
_breaks_on_redirect = re.compile(
    rb"\n(?i:cookie:|te:|" + _SCRIPT_FIELDS % b"navigate|no-cors" + rb")"
).search

# The hot path: a plain request without a body that `auto` redirects. The groups are the target and
# the host. The field names that matter have their own alternatives, by their first letter, so that
# other fields need no lookahead.
_FIELD_WITH_OTHER_INITIAL, _ = ordinary_field(REQUEST_SPECIAL, b"acefhkopstux")
_, _FIELD_WITH_SPECIAL_INITIAL = ordinary_field(REQUEST_SPECIAL, b"cefhkptux")
_REST_OF_FIELD = rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]*+:[^\x00-\x08\x0a-\x1f\x7f]*+\r\n"
PLAIN_NAVIGATION = re.compile(
    plain_request(
        rb"GET|HEAD",
        UNSIGNED_QUERY,
        rb"[Aa](?!(?i:uthorization:))" + _REST_OF_FIELD,
        rb"[Ss](?!(?i:ec-fetch-mode:)(?! navigate\r))" + _REST_OF_FIELD,
        _FIELD_WITH_OTHER_INITIAL,
        rb"[Oo](?!(?i:rigin:))" + _REST_OF_FIELD,
        _FIELD_WITH_SPECIAL_INITIAL,
    )
).fullmatch


def is_forwarded(mode: FrontDoorMode, method: bytes, data: bytes, end: int) -> bool:
    """Whether a request for a service with this mode is forwarded. `data[:end]` is its head."""
    if mode != "auto":
        return mode == "proxy"
    return method not in SAFE or _has_script_field(data, 0, end) is not None or is_presigned(data)


def survives_redirect(data: bytes, end: int) -> bool:
    """Whether the request with the head `data[:end]` is unchanged after a redirect."""
    return _breaks_on_redirect(data, 0, end) is None and not is_presigned(data)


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
