"""The pool of one worker's connections to one server: which are idle, and how long they stay."""

import asyncio
import ssl
from collections import OrderedDict, deque
from collections.abc import Generator, Mapping
from typing import Protocol

from gslb.balancer.proxy.phases import (
    FREE,
)
from gslb.balancer.proxy.runtime import Deadlines
from gslb.balancer.proxy.servers.protocols import UpstreamProtocol, needs_alternative
from gslb.balancer.proxy.servers.upstream import PRIVATE, TIME_WAIT_S, Upstream
from gslb.common.tasks import Contained
from gslb.errors import HttpError
from gslb.http.proxy_protocol import ConnectionAddresses
from gslb.http.scheduler import get_scheduler
from gslb.model import Connections, ServerTls
from gslb.model.balancing import IDLE_MAX
from gslb.model.server_address import network_host

# Number of completed TLS handshakes to remember for each server. The connector uses them to tell a
# server that is working through a burst of handshakes from one that has stopped responding.
HANDSHAKES_KEPT = 32

# A server may have few connections, such as waitress's 100, or a process for each, as Apache has.
# After a peak, our idle ones would keep it from accepting those on which requests still wait. These
# may belong to another worker or node, and look like slow requests, so we can't wait for a sign of
# it. Instead, all idle connections but the most recent one are closed after this time. A steady load
# needs its connections sooner. Their times are those of the sweeps, so this means the second sweep.
SURPLUS_IDLE_S = 0.4
# A TLS connection to a distant server is expensive, so it stays for this many times what it takes to
# open one: 20 s at a distance of 100 ms. Within a data centre, that is about SURPLUS_IDLE_S. Without
# TLS, a request would be sent on a connection in the backlog, and could use none that becomes idle.
SURPLUS_IDLE_HANDSHAKES = 100


class ConnectionWaiter(Protocol):
    """A request that waits for a new connection, and can take an idle one instead."""

    @property
    def attempt(self) -> int: ...
    @property
    def deadlines(self) -> Deadlines: ...
    @property
    def wants_upgrade(self) -> bool: ...
    def addresses(self) -> ConnectionAddresses: ...
    def contained(self) -> Contained: ...
    def can_go_elsewhere(self) -> bool: ...
    def connect_is_slow(self) -> None: ...
    def connected(self, upstream: Upstream) -> None: ...
    def connect_failed(self, error: HttpError) -> None: ...
    def use_idle_connection(self, connections: ServerConnections) -> None: ...


# The arguments of ServerConnections. Pools share the connections for which all of them are equal.
ConnectionSettings = tuple[
    str, int, ServerTls | None, str, bool, Connections, tuple[str, ...], UpstreamProtocol, bytes
]


class ServerConnections:
    """Pools the connections of one worker to one server.

    A request takes a connection from `idle`, and the connection returns with `add_idle` after the
    response. The pool survives reloads as long as the Plan has this server.

    Args:
        host: The server's name, address or Unix socket.
        port: Its port.
        tls: The TLS settings; None without TLS.
        proxy_protocol: The version of the PROXY protocol, if any. A connection then belongs to one
            client, so it serves one request and is not kept.
        reports: Whether responses may have load reports (see ReportingUpstream).
        rule: The pool's settings for connections.
        addresses: See `Server.addresses`.
        protocol: The version of HTTP. With HTTP/2, each Upstream is a stream.
        host_field: Replaces the Host of each request, unless it is empty.

    Attributes:
        server_name: The name for TLS (SNI), which the server's certificate must have.
        parent: If a request has chosen that name, the connections of the configured one (sni.py).
        idle: The idle connections in order of use. The most recent one is reused first, which
            lets surplus connections time out.
        may_be_synchronous: Whether a connection may occupy a worker of the server.
        closes_surplus: Whether SURPLUS_IDLE_S applies. Setting `connections.idle` turns it off.
        private: The idle connections that belong to one client each, in order of use.
        shared: The HTTP/2 connections that take new requests. `http2/connection.py` manages them.
        open: The number of connections: idle, busy and connecting.
        waiting: The requests that wait for a new connection, with their `attempt`.
        last_contexts: The TLS contexts that they had when they were retired, by ALPN protocol.
        alternative: The connections to the same server by another protocol. See `choose`.
        http2_missing_until: When to try HTTP/2 again, if it is optional and the server lacks it.
        streams_max: The server's limit of concurrent streams per connection; 0 if unknown.
        handshakes: The start and end times of the most recent TLS handshakes.
        ports_used: About how many connections the whole node has opened lately.
        quickest_handshake_s: The shortest time to connect with TLS so far, or 0. It also shows the
            distance behind a local tunnel. Longer times may only mean that the server was full.
        slow_connect_s: How long a request waits for a connection before it tries another server.
        may_be_gone: The last connect has failed, or the server has since dropped a request. See
            `RELAY_CLOSE_S` in connector.py.
        closes_at_once: The server has closed a connection right after its first response, without
            saying so, as uWSGI always does. This holds until a sweep sees that it keeps one.
        unsafe_until: When requests that aren't safe to repeat may use idle connections again.
        tls_log_due: The earliest time to log another failed handshake.
    """

    __slots__ = (
        "_ports_counted_until",
        "_wakeups",
        "addresses",
        "alternative",
        "closes_at_once",
        "closes_surplus",
        "handshakes",
        "host",
        "host_field",
        "http2",
        "http2_missing_until",
        "idle",
        "idle_max",
        "last_contexts",
        "may_be_gone",
        "may_be_synchronous",
        "open",
        "parent",
        "port",
        "ports_used",
        "private",
        "protocol",
        "proxy_protocol",
        "quickest_handshake_s",
        "reports",
        "retired",
        "rule",
        "server_name",
        "shared",
        "slow_connect_s",
        "streams_max",
        "tls",
        "tls_log_due",
        "unsafe_until",
        "waiting",
    )

    def __init__(
        self,
        host: str,
        port: int,
        tls: ServerTls | None,
        proxy_protocol: str,
        reports: bool,
        rule: Connections,
        addresses: tuple[str, ...] = (),
        protocol: UpstreamProtocol = UpstreamProtocol.HTTP1,
        host_field: bytes = b"",
    ) -> None:
        # The server and its settings.
        self.host = host
        self.port = port
        self.host_field = host_field
        self.tls = tls
        self.server_name = (tls.server_name if tls is not None else "") or network_host(host)
        self.parent: ServerConnections | None = None
        self.proxy_protocol = proxy_protocol
        self.reports = reports
        self.rule = rule
        self.addresses = addresses
        self.protocol = protocol
        self.http2 = protocol is not UpstreamProtocol.HTTP1
        self.idle_max = 0 if proxy_protocol else rule.idle
        self.may_be_synchronous = not (self.http2 or rule.between_sites)
        self.closes_surplus = self.may_be_synchronous and rule.idle == IDLE_MAX

        # The state of the pool: its connections, and the requests that are waiting for one.
        self.idle: list[Upstream] = []
        self.private: dict[Upstream, None] = {}
        self.shared: list[asyncio.Protocol] = []
        self.open = 0
        self.waiting: OrderedDict[ConnectionWaiter, int] = OrderedDict()
        self._wakeups = 0  # the calls of `_serve_waiting` that are in the run queue
        self.ports_used = 0
        self._ports_counted_until = 0.0
        self.retired = False
        self.last_contexts: Mapping[str, ssl.SSLContext] = {}

        # Protocol selection: the other pool for this server, and its support for HTTP/2.
        self.alternative: ServerConnections | None = None
        self.http2_missing_until = 0.0
        self.streams_max = 0

        # Timing, which adapts to how the server has behaved recently.
        self.handshakes: deque[tuple[float, float]] = deque(maxlen=HANDSHAKES_KEPT)
        self.quickest_handshake_s = 0.0
        self.slow_connect_s = rule.slow_s
        self.may_be_gone = False
        self.closes_at_once = False
        self.unsafe_until = 0.0
        self.tls_log_due = 0.0

    def choose(self, request: bytes, now: float) -> ServerConnections:
        """Return the connections for this request: these, or their alternative."""
        other = self.alternative
        if (
            other is not None
            and now >= other.http2_missing_until
            and needs_alternative(other.protocol, request)
        ):
            return other
        return self

    def request_dropped(self) -> None:
        """Note that the server has closed a connection instead of responding."""
        self.may_be_gone = True

    def count_port(self, now: float, workers: int) -> None:
        """Count a new connection, and assume that each of the node's workers opens as many."""
        if now >= self._ports_counted_until:
            self._ports_counted_until = now + TIME_WAIT_S
            self.ports_used = 0
        self.ports_used += workers

    def close_idle(self) -> None:
        """Close the idle connections that any client may use."""
        for upstream in tuple(self.idle):
            upstream.close_early()

    def retire(self) -> None:
        """Close idle connections now, and busy ones after their response.

        The proxy calls this when the server is removed from the configuration.
        """
        self.retired = True
        for upstream in (*self.idle, *self.private):
            upstream.abort()

    def add_idle(self, upstream: Upstream, now: float) -> None:
        """Keep an idle connection for reuse until its idle timeout, or close it."""
        # Don't share the connection if the server was removed, if enough connections are idle, or
        # if its lifetime is over. The last condition is also true for each private connection.
        if self.retired or len(self.idle) >= self.idle_max or now > upstream.keep_until:
            if upstream.keep_until == PRIVATE and not self.retired:
                self._keep_private(upstream)
            else:
                upstream.abort()
        else:
            upstream.idle_until = now + upstream.idle_timeout_s
            self.idle.append(upstream)

            # Defer the wakeup, because the previous request is still finishing, and this turn of
            # the event loop may already be long. Without the count, one waiting request would make
            # each response add a task, and the worker would seem congested.
            if self.waiting and self._wakeups < len(self.waiting):
                self._wakeups += 1
                get_scheduler().transfers.submit(self._serve_waiting)

    def _serve_waiting(self) -> None:
        """Give an idle connection to the first request that is still connecting and can use it.

        This saves many handshakes during a burst of requests.
        """
        self._wakeups -= 1
        while self.waiting and self.idle:
            request, attempt = self.waiting.popitem(last=False)

            # Skip a request that has stopped waiting since it was added.
            if request.attempt == attempt:
                with request.contained():
                    request.use_idle_connection(self)

                # The request changes its attempt if it takes the connection. One wakeup is
                # enough, because each connection that becomes idle schedules its own call.
                if request.attempt != attempt:
                    return

    def _keep_private(self, upstream: Upstream) -> None:
        """Keep a connection for its client. If there are too many, close the oldest idle one."""
        self.private[upstream] = None
        if len(self.private) > self.rule.idle:
            next(iter(self.private)).abort()

    def remove(self, upstream: Upstream) -> None:
        """Remove a connection from the idle ones."""
        self.private.pop(upstream, None)

        # The list may be long. Check the last item first to avoid a scan. Otherwise, the connection
        # is usually the first item, where the scan ends at once.
        if self.idle and self.idle[-1] is upstream:
            self.idle.pop()
        elif upstream in self.idle:
            self.idle.remove(upstream)

    def sweep(self, now: float) -> Generator[None, None, int]:
        """Close the connections that have been idle for too long, and return how many are open.

        One that has never carried a request is closed, too, if the server may be synchronous. Such a
        server, like gunicorn, has a worker waiting for that request, which serves nobody else. For
        those that a peak has left, see SURPLUS_IDLE_S.
        """
        server = self.parent or self
        surplus_s = max(SURPLUS_IDLE_S, SURPLUS_IDLE_HANDSHAKES * server.quickest_handshake_s)
        # Check all of them, because their timeouts may differ.
        for upstream in tuple(self.idle):
            is_due = upstream.idle_until < now or (upstream.fresh and self.may_be_synchronous)
            idle_s = now - upstream.idle_since
            is_surplus = self.closes_surplus and idle_s > surplus_s
            has_lasted = idle_s > SURPLUS_IDLE_S and not upstream.fresh
            if upstream.phase == FREE and (has_lasted or upstream.is_kept):
                upstream.is_kept = True
                server.closes_at_once = False
            # A request may have taken it since the sweep began.
            if is_due and upstream in self.idle:
                upstream.abort()
            elif is_surplus and upstream in self.idle and upstream is not self.idle[-1]:
                upstream.close_early()
            yield
        yield
        return self.open
