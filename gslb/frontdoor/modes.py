"""Which requests the front door redirects, and how many of the others a worker forwards. Core.

A redirect is the cheapest answer, but not every request survives it: browsers refuse it for a preflight and for a
WebSocket, and send `Origin: null` after it; clients keep `Authorization` and cookies from another host.
"""

from __future__ import annotations

import re

from gslb.balancing.limits.token_bucket import TokenBucket
from gslb.http.request_head import REQUEST_SPECIAL, ordinary_field, plain_request
from gslb.model import FrontDoorMode

SAFE = frozenset({b"GET", b"HEAD"})
CPU_SHARE_MAX = 0.9  # of one core: a worker that uses this much ...
BUSY_S = 1.0  # ... in two such times in a row forwards less:
LESS, MORE = 0.8, 1.1  # this share of what it did; then, while it has time, this much more each time, or twice as much
RATE_MIN = 100  # requests a second that it forwards however busy it is

_OF_SCRIPTS = rb"origin:|authorization:|upgrade:|sec-fetch-mode:(?![ \t]*+(?:%b)[ \t]*+\r)"
_is_no_navigation = re.compile(rb"\n(?i:" + _OF_SCRIPTS % b"navigate" + rb")").search
_breaks = re.compile(rb"\n(?i:cookie:|te:|" + _OF_SCRIPTS % b"navigate|no-cors" + rb")").search  # TE: as with gRPC

# The hot path: a plain request without a body that `auto` redirects. The groups are target and host. The names that
# matter have their own alternatives, by the first letter, so that other fields need no look-ahead.
_OTHER, _ = ordinary_field(REQUEST_SPECIAL, b"acefhkopstux")
_, _CAREFUL = ordinary_field(REQUEST_SPECIAL, b"cefhkptux")
_REST = rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]*+:[^\x00-\x08\x0a-\x1f\x7f]*+\r\n"
PLAIN_NAVIGATION = re.compile(plain_request(
    rb"GET|HEAD",
    rb"[Aa](?!(?i:uthorization:))" + _REST, rb"[Ss](?!(?i:ec-fetch-mode:)(?! navigate\r))" + _REST, _OTHER,
    rb"[Oo](?!(?i:rigin:))" + _REST, _CAREFUL,
)).fullmatch  # fmt: skip


def is_forwarded(mode: FrontDoorMode, method: bytes, data: bytes, end: int) -> bool:
    """Whether a request for a service with this mode is forwarded. Its valid head is `data[:end]`."""
    if mode != "auto":
        return mode == "proxy"
    return method not in SAFE or _is_no_navigation(data, 0, end) is not None


def survives_redirect(data: bytes, end: int) -> bool:
    """Whether a request is the same at the region if its client follows a redirect. Its valid head is `data[:end]`."""
    return _breaks(data, 0, end) is None


class ForwardLimit:
    """How many requests one worker forwards: `max_rate` in a second, and fewer while its core is too slow for them."""

    def __init__(self, max_rate: int, now: float, cpu_s: float) -> None:
        """`cpu_s`: the CPU time that the worker has used so far."""
        self.max_rate = max_rate
        self._bucket, self._state = TokenBucket(max_rate, max_rate), 0.0
        self._measured = now, cpu_s
        self._admitted = 0  # since then
        self._was_busy = False

    def admits(self, now: float) -> bool:
        """Whether one more request is within the limit."""
        self._state, wait_s = self._bucket.take(self._state, now)
        self._admitted += not wait_s
        return not wait_s

    def measure(self, now: float, cpu_s: float) -> None:
        """Adjusts the limit by the CPU time. One busy second, as by a reload, changes nothing."""
        lasted_s, used_s = now - self._measured[0], cpu_s - self._measured[1]
        if lasted_s < BUSY_S:
            return
        rate, is_busy = self._bucket.rate, used_s >= CPU_SHARE_MAX * lasted_s
        if not is_busy:
            rate *= 2 if 2 * used_s < lasted_s else MORE
        elif self._was_busy:
            rate = LESS * min(rate, self._admitted / lasted_s)
        rate = min(max(rate, RATE_MIN), self.max_rate)
        self._bucket = TokenBucket(rate, rate)
        self._measured, self._admitted, self._was_busy = (now, cpu_s), 0, is_busy
