"""http: a server is up if it responds with an expected status and, if set, `body`.

Redirects are not followed, because their target may be another server. RFC 9110 §15.4 leaves this
to the client.
"""

import re
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import ClassVar, Self

from gslb.common.text import quoted
from gslb.health.check import (
    BODY_MAX_BYTES,
    CHECKS,
    ProbeReply,
    ProbeRequest,
    Result,
)
from gslb.http.request import host_name

EXPECT_DEFAULT = "200-399"
HTTPS_REDIRECT = b"https-redirect"  # the excerpt of a reply that passes, but proves nothing
TEXT_MAX = 1024
HEADERS_MAX = 32
LOCATION_MAX = 80  # characters of a redirect's target in a reason
_RANGES = re.compile(r"\s*\d{3}(-\d{3})?\s*(,\s*\d{3}(-\d{3})?\s*)*").fullmatch
_PATH = re.compile(r"/[\x21\x22\x24-\x7e]*").fullmatch
_HOST = re.compile(r"[A-Za-z0-9._~:\[\]-]*").fullmatch
_HTTPS_URL = re.compile(r"https://([^/?#]++)(.*)", re.IGNORECASE).fullmatch
_FIELD = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]+:[\t\x20-\x7e]*").fullmatch
_RESERVED_FIELDS = frozenset(
    {"host", "connection", "content-length", "transfer-encoding", "upgrade", "te"}
)
_METHODS = ("GET", "HEAD", "OPTIONS")


@CHECKS.register("http")
@dataclass(frozen=True)  # without slots: see ProbeCommand
class HttpCheck:
    """One request, evaluated by its status and body.

    Attributes:
        path: the target, which may have a query.
        method: GET, HEAD or OPTIONS.
        expect: the accepted statuses: `200`, `200-299` or several of these with commas; the default
            is `200-399`, and in the `check` of a region or a service `200-299,429`.
        host: the Host field; "" is the server's own address.
        body: text that the first 64 KiB of the body must contain; "" accepts any body.
        headers: fields to send, as `Name: value`.
    """

    path: str = "/"
    method: str = "GET"
    expect: str | int | None = None
    host: str = ""
    body: str = ""
    headers: tuple[str, ...] = ()

    host_option: ClassVar[str] = "host"

    def __post_init__(self) -> None:
        if not _PATH(self.path) or len(self.path) > TEXT_MAX:
            raise ValueError(
                f"path {self.path!r} is not a path: write it as /health, "
                "without spaces or a fragment"
            )
        if self.method not in _METHODS:
            raise ValueError(f"method {self.method!r} is not one of {', '.join(_METHODS)}")
        if not _RANGES(self._statuses):
            raise ValueError(
                f"expect {self.expect!r} is not a list of statuses: write it as 200-299 or 200,204"
            )
        if any(not 100 <= low <= high <= 599 for low, high in self.ranges()):
            raise ValueError(
                f"expect {self.expect!r}: statuses go from 100 to 599, the lower one first"
            )
        if not _HOST(self.host) or len(self.host) > TEXT_MAX:
            raise ValueError(f"host {self.host!r} is not a host name")
        if len(self.body) > TEXT_MAX:
            raise ValueError(f"body is longer than {TEXT_MAX} characters")
        if len(self.headers) > HEADERS_MAX:
            raise ValueError(f"headers: at most {HEADERS_MAX} are allowed")
        for line in self.headers:
            if not _FIELD(line) or len(line) > TEXT_MAX:
                raise ValueError(f"headers: {line!r} is not a field: write it as 'X-Probe: gslb'")
            if line.partition(":")[0].lower() in _RESERVED_FIELDS:
                raise ValueError(
                    f"headers: a check can't set {line.partition(':')[0]}; use `host` for the host"
                )
        if self.body and self.method == "HEAD":
            raise ValueError("body needs another method than HEAD, whose responses have no body")

    @property
    def _statuses(self) -> str:
        return EXPECT_DEFAULT if self.expect is None else str(self.expect)

    def ranges(self) -> tuple[tuple[int, int], ...]:
        """Return `expect` as pairs of the first and the last status."""
        return _parse_ranges(self._statuses)

    def has_host(self) -> bool:
        return bool(self.host)

    def with_host(self, host: str) -> Self:
        return replace(self, host=host)

    def request(self) -> ProbeRequest:
        fields = {"Host": self.host} if self.host else {}
        for line in self.headers:
            name, _, value = line.partition(":")
            fields[name] = value.strip()
        return ProbeRequest(self.method, self.path, fields)

    def evaluate(self, reply: ProbeReply) -> Result:
        if not any(low <= reply.status <= high for low, high in self.ranges()):
            location = quoted(reply.headers.get("location", "")[:LOCATION_MAX])
            if 300 <= reply.status <= 399 and location:
                remedy = "set its `path` or `expect`"
                return Result(
                    False, f"the check got a redirect ({reply.status}) to {location}: {remedy}"
                )
            return Result(False, f"status {reply.status}, expected {self._statuses}")
        if self.body and self.body.encode() not in reply.body[:BODY_MAX_BYTES]:
            return Result(False, f"status {reply.status}, but the body lacks {self.body[:40]!r}")
        result = Result(True, f"status {reply.status}")
        if self.expect is None and self._is_https_redirect(reply):
            result = Result(True, f"status {reply.status}, a redirect to HTTPS", HTTPS_REDIRECT)
        if reply.certificate is None:
            return result
        if reply.certificate.expires_in_s < 0:
            return Result(False, "its certificate has expired")
        return replace(result, reason=f"{result.reason}, {reply.certificate.validity}")

    def _is_https_redirect(self, reply: ProbeReply) -> bool:
        """Whether it redirects to this check's URL with HTTPS. Without `host`, any host counts."""
        url = _HTTPS_URL(reply.headers.get("location", ""))
        if url is None or not 300 <= reply.status <= 399:
            return False
        is_own_host = not self.host or host_name(url[1].lower()) == host_name(self.host.lower())
        return is_own_host and (url[2] or "/") == self.path


@lru_cache(maxsize=100)  # every reply needs them
def _parse_ranges(statuses: str) -> tuple[tuple[int, int], ...]:
    parts = (part.strip().partition("-") for part in statuses.split(","))
    return tuple((int(low), int(high or low)) for low, _, high in parts)
