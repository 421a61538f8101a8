"""Caches the session of a connection's last request, since browsers repeat their Cookie line.

This applies to routes whose only rule is a sticky session by our own cookie
(`RouteEntry.only_sessions`). The next request with the same line goes to the same server, and the
cookie is neither searched for nor verified again.
"""

from __future__ import annotations

from gslb.balancer.proxy.rules import RoutedRequest, RouteEntry
from gslb.balancer.proxy.upstream_request import UpstreamRequest
from gslb.balancer.sessions.session import settled_until
from gslb.balancer.sessions.stickiness import CookieStickiness, SessionLookup
from gslb.http.cookies import line_without
from gslb.http.request import Request, cookie_lines


class KnownSession:
    """Remembers a Cookie line and the server to which its session belongs.

    A Stream keeps one, and offers each request to `send` before it applies the rules.

    Args:
        entry: The route.
        name: The name of our cookie.
        line: The Cookie line that contains it.
        server_id: The session's server.
        until: The Unix time at which the session must be evaluated again (`settled_until`).

    Attributes:
        message: The last request that `send` has sent, still with our cookie.
        number: The number of that request.
    """

    __slots__ = (
        "_cookie_name",
        "_entry",
        "_line",
        "_name_count",
        "_replacement",
        "_server_id",
        "_valid_until",
        "message",
        "number",
    )

    def __init__(
        self, entry: RouteEntry, name: bytes, line: bytes, server_id: str, until: float
    ) -> None:
        other_cookies = line_without(line, name)
        self._entry = entry
        self._cookie_name = name
        self._server_id = server_id
        self._valid_until = until
        self._line = b"\n%b\r\n" % line
        self._replacement = b"\n%b\r\n" % other_cookies if other_cookies else b"\n"
        self._name_count = line.count(name)
        self.message = b""
        self.number = 0

    def send(self, entry: RouteEntry, request: UpstreamRequest, now: int) -> bool:
        """Send a request to the session's server if it has the same Cookie line.

        Returns:
            Whether the request was sent. If not, the caller must apply the rules as usual.
        """
        if entry is not self._entry or now >= self._valid_until:
            return False
        message = request.message
        state = entry.pool.state
        end = message.index(b"\r\n\r\n") + 2  # nothing in the body may change
        if message.count(self._cookie_name, 0, end) != self._name_count:
            return False
        start = message.find(self._line, 0, end)
        server = state.session_server(self._server_id)
        if start < 0 or server is None or state.full(self._server_id) or not entry.only_sessions:
            return False
        self.message = message
        self.number = request.number
        request.message = b"%b%b%b" % (
            message[:start],
            self._replacement,
            message[start + len(self._line) :],
        )
        request.try_server(entry.pool, server)
        return True

    def routed(self, host: str, forwarded: bytes, address: bytes) -> RoutedRequest:
        """Return what the rules would have decided for the last request, after a failure."""
        method, target, _ = self.message.split(b" ", 2)
        head = self.message[: self.message.index(b"\r\n\r\n") + 4]
        routed = RoutedRequest(self._entry, Request(method, host, target, head, address), forwarded)
        routed.server = self._entry.pool.state.session_server(self._server_id)
        routed.session = SessionLookup(routed.server)
        return routed


def known_session(entry: RouteEntry, routed: RoutedRequest, now: int) -> KnownSession | None:
    """Return what to cache of a sent request; None if its session is missing or has changed."""
    rule = entry.pool.stickiness
    lookup = routed.session
    head = routed.received.head
    if not isinstance(rule, CookieStickiness) or lookup.server is None or lookup.sets_cookie:
        return None
    session = rule.read(routed.received, now)
    if session is None or session.region != rule.region:  # the other region may have been busy
        return None
    start, end = next(cookie_lines(head, rule.name, len(head)))
    return KnownSession(
        entry, rule.name, head[start:end], lookup.server.id, settled_until(session, rule.sticky)
    )
