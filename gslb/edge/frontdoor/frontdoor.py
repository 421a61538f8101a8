"""The front door: answers HTTP requests with a redirect to the region that steering picks.

Most requests are plain: one regular expression, `modes.PLAIN_NAVIGATION`, validates and splits
them, and the response is prepared in advance.
The `RequestParser` parses all other requests. If one must be forwarded instead
(`modes.py`), the proxy takes over its connection (`forwarding.py`). So a connection that only gets
redirects pays nothing for the proxy. With `tracing`, the proxy gets all connections.

A redirect leads to the configured URL of a region, with the target appended as it came. A target
starts with "/", so it can't change the authority. If a URL has a path, a target that could leave it
gets 400. A request that would be redirected to where it already is gets 508.
"""

import asyncio
import math
import time
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from typing import cast

from gslb.balancer.limits.buffers import MEMORY_DEFAULT_BYTES
from gslb.balancer.proxy.reports.channel import NO_CONTROL, ControlChannel
from gslb.balancer.routing.rewrite import own_response_edits
from gslb.common.request_logs.request_log import renewed
from gslb.common.telemetry import Counters
from gslb.edge.frontdoor.forwarding import ForwardingProxy
from gslb.edge.frontdoor.modes import PLAIN_NAVIGATION, SAFE, is_forwarded
from gslb.edge.frontdoor.redirects import PreparedRedirect, Redirects, ServiceHost
from gslb.errors import HttpError
from gslb.http.access_lines import AccessLines
from gslb.http.client_address import parse_networks
from gslb.http.customer_domains import CustomerDomains
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.listeners.http_server import HttpConnection
from gslb.http.listeners.redirect_server import RedirectConnection, RedirectServer
from gslb.http.own_responses import self_report_response
from gslb.http.request import Request
from gslb.http.request_head import (
    HEAD_BYTES_MAX,
    TARGET_BYTES_MAX,
    RequestHead,
    Specials,
    request_parser,
)
from gslb.model import Address, World
from gslb.model.routes import ErrorPage
from gslb.model.tracing import Tracing
from gslb.steering.geo.locate import Locator
from gslb.steering.hashing import client_unit


class FrontDoor(RedirectServer):
    """The HTTP server of one worker at an edge.

    It creates a `FrontDoorConnection` for each client, and holds what the connections share. The
    worker calls `swap` whenever control publishes a new Plan or Status.

    Attributes:
        redirects: The cached steering decisions under the current World.
        proxy: Takes over the connections whose requests must be forwarded.
    """

    def __init__(
        self,
        world: World,
        locator: Locator,
        counters: Counters,
        *,
        clock: Callable[[], float],
        wall_clock: Callable[[], float] = time.time,
        default_buffer_bytes: int = MEMORY_DEFAULT_BYTES,
        clients: ClientConnections | None = None,
        control: ControlChannel = NO_CONTROL,
        domains: CustomerDomains | None = None,
    ) -> None:
        """Create the server inside a running event loop. See Proxy for the keyword arguments."""
        super().__init__(clock, wall_clock, clients, domains=domains)
        self.redirects = Redirects(world, locator, counters)
        self.proxy = ForwardingProxy(
            world,
            self.redirects,
            counters,
            clock=clock,
            wall_clock=wall_clock,
            default_buffer_bytes=default_buffer_bytes,
            clients=self.clients,
            control=control,
            domains=self.domains,
        )
        self.limit_log = self.proxy.runtime.limit_log
        self._start_hold = self.proxy.runtime.start_hold
        self.swap(world, locator, counters)

    def swap(self, world: World, locator: Locator, counters: Counters) -> None:
        """Use this World from the next request on, also for open connections."""
        self.world = world
        self.counters = counters
        self.cells = counters.cells
        self.access_log = renewed(
            self.access_log, "access", world.plan.access_log, counters, AccessLines
        )
        if not self.redirects.still_valid(world, locator):
            self.redirects = Redirects(world, locator, counters)
        self.proxy.steer(world, self.redirects, counters)
        self._trace(world.plan.tracing)
        balancer = world.plan.forwarding.balancer
        self.head_s = balancer.timeouts.head_s
        self.keepalive_s = balancer.timeouts.keepalive_s
        edits = own_response_edits(balancer.response_fields)
        self.edit_response = edits.apply_to_message if edits is not None else None
        self.edit_for_route = self.proxy.edit_for_route
        settings = world.plan.forwarding.balancer
        self.trusted = parse_networks(settings.trusted_proxies)
        self.real_ip_header = settings.real_ip_header
        self.parser = request_parser(balancer.buffers.head_bytes, self.real_ip_header)
        self.cell_302 = counters.index("gslb_frontdoor_requests_total", code=302)
        self.cell_307 = counters.index("gslb_frontdoor_requests_total", code=307)
        self._active_cell = counters.index("gslb_frontdoor_active_connections")

    def _trace(self, tracing: Tracing | None) -> None:
        """Apply `tracing`. Only the proxy records spans, so the other connections have to end."""
        self.proxy.trace(tracing)
        self._new_connection: Callable[[bytes, str], asyncio.Protocol] = (
            self.proxy.protocol if tracing else partial(FrontDoorConnection, self)
        )
        if tracing:
            for connection in cast("set[FrontDoorConnection]", self.connections):
                connection.close_after_response()

    def protocol(self, scheme: bytes = b"http", source: str = "") -> asyncio.Protocol:
        if self._start_hold.is_active:
            return self.proxy.protocol(scheme, source)  # it can hold a request, and also redirects
        return self._new_connection(scheme, source)

    @property
    def active(self) -> int:
        return len(self.connections) + self.proxy.active

    def add(self, connection: HttpConnection) -> None:
        super().add(connection)
        self.cells[self._active_cell] = len(self.connections)

    def remove(self, connection: HttpConnection) -> None:
        super().remove(connection)
        self.cells[self._active_cell] = len(self.connections)

    def drain(self, *, handover: bool = False, grace_s: float = 0.0) -> None:
        """Close each connection after its next response. `Proxy.drain` describes the arguments."""
        super().drain()
        self.proxy.drain(grace_s, handover=handover)

    def close(self) -> None:
        super().close()
        self.proxy.close()
        if self.access_log is not None:
            self.access_log.close(wait=True)

    def count(self, status: int) -> None:
        """Count a response with this status code."""
        self.cells[self.counters.index("gslb_frontdoor_requests_total", code=status)] += 1


class FrontDoorConnection(RedirectConnection):
    """A client connection whose requests are answered with redirects."""

    __slots__ = ("_voted_at",)
    runtime: FrontDoor

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._voted_at = -math.inf
        super().connection_made(transport)

    def close_after_response(self) -> None:
        self.closing = True

    @property
    def _schemes(self) -> tuple[bytes, ...]:
        """The schemes by which the client may have come. A trusted proxy may have ended TLS."""
        return (b"http", b"https") if self.address in self.runtime.trusted else (self._scheme,)

    # The hot path

    def data_received(self, data: bytes) -> None:
        """Redirect one complete plain GET or HEAD. All other requests are parsed."""
        if self.phase or self.closing:
            super().data_received(data)
            return
        try:
            match = PLAIN_NAVIGATION(data)
            if (
                match is None
                or len(data) > HEAD_BYTES_MAX
                or not self._redirect_plain(data, *match.groups())
            ):
                self._parse(data)
        except Exception:
            with self.contained():
                raise

    def _redirect_plain(self, data: bytes, target: bytes, host: bytes) -> bool:
        """Return False if the request needs `respond`, which also produces the errors."""
        runtime = self.runtime
        service_host = runtime.redirects.service_host(host)
        if (
            service_host is None
            or self._scheme not in service_host.plain_schemes
            or runtime.needs_variables
            or runtime.parser.extra_special
            or len(target) > TARGET_BYTES_MAX
        ):
            return False
        try:
            # With `plain_schemes`, neither cookies nor the client's TLS can change the redirect.
            redirect = runtime.redirects.decide(
                service_host, target, self.address, self._schemes, runtime.clock()
            )
        except HttpError:
            return False

        self.deadline = runtime.keepalive_deadline
        if self._voted_at != runtime.now:
            self._vote(host.decode("ascii"), self.address, HTTPStatus.FOUND)
        method = data[:4].rstrip()
        response = self._redirect(redirect, method, target, service_host)
        if service_host.plain_lines:
            response = b"%b%b\r\n" % (response[:-2], service_host.plain_lines[self._scheme])
        self.log(self.address, method, host, target, response, redirect.region)
        self.write(response)
        return True

    # Other requests

    def _accept(self, data: bytes, head: RequestHead) -> None:
        service_host = self.runtime.redirects.service_host(head.host)
        if service_host is None:
            domains = self.runtime.domains
            needs_proxy = bool(domains.service_of(head.host.decode())) or domains.is_challenge(head)
        else:
            needs_proxy = is_forwarded(
                service_host.mode,
                head.method,
                data,
                head.end,
                would_lose_tls=bool(service_host.http_regions) and self.has_tls(head.specials),
            )
        if needs_proxy:
            self._switch(self.runtime.proxy.protocol(self._scheme, self._source), data)
        else:
            super()._accept(data, head)

    def respond(self, head: RequestHead, data: bytes, client: Address) -> tuple[bytes, str]:
        runtime = self.runtime
        service_host = runtime.redirects.requested(head.method, head.host, head.target)
        if service_host is None:
            runtime.count(200)
            report = runtime.proxy.runtime.self_report
            to_head = head.method == b"HEAD"
            reply = self_report_response(report, runtime.date, close=self.closing, to_head=to_head)
            return reply, ""
        request = None
        if service_host.has_session_cookies:
            request = Request(head.method, service_host.service, head.target, data[: head.end], b"")
        redirect = runtime.redirects.decide(
            service_host,
            head.target,
            client,
            self._schemes,
            runtime.clock(),
            request,
            runtime.wall_s,
            has_tls=self.has_tls(head.specials),
        )
        self._vote(head.host.decode("ascii"), client, HTTPStatus.FOUND)
        return self._redirect(redirect, head.method, head.target, service_host), redirect.region

    def _error_page(self, host: str, status: int, /) -> ErrorPage | None:
        runtime = self.runtime
        requested = runtime.redirects.service_host(host.encode())
        return requested and runtime.world.plan.forwarding.page_of(requested.service, status)

    def _answer_error(
        self, error: HttpError, client: Address, received: Request, specials: Specials
    ) -> None:
        if received.host:
            self._vote(received.host, client, error.status)
        super()._answer_error(error, client, received, specials)

    def _vote(self, host: str, client: Address, status: int) -> None:
        """Count what a client has got, for the canary of a revision.

        Only its network votes, so the hot path does this at most once between two sweeps.
        """
        self._voted_at = self.runtime.now
        meter = self.runtime.proxy.meter
        meter.count_own(meter.service_of(host), client_unit(int(client), client.version), status)

    def _redirect(
        self, redirect: PreparedRedirect, method: bytes, target: bytes, service_host: ServiceHost
    ) -> bytes:
        runtime = self.runtime
        safe = method in SAFE
        runtime.cells[redirect.cell] += 1
        runtime.cells[runtime.cell_302 if safe else runtime.cell_307] += 1
        return redirect.start(service_host, safe=safe) + target + self.head_end
