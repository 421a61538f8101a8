"""Forwards the requests at the front door that can't be redirected.

This module reuses the proxy of the regions, with whole regions in the role of servers. The
difference is that steering chooses the server, exactly as it would for a redirect. If a request
can't be served there, steering chooses again as if that region were down. Each request gets the
signed field of `http/region_hop.py`, so that the region knows its client.

A connection is handed over to this module with its first forwarded request, and never returns. So
this module also has to redirect later requests on that connection.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from http import HTTPStatus
from typing import cast

from gslb.balancer.proxy.connection import Connection
from gslb.balancer.proxy.pool import ProxyPool
from gslb.balancer.proxy.proxy import Proxy
from gslb.balancer.proxy.region_failover import LOSSES_MAX, UNSENT
from gslb.balancer.proxy.reports.outcome_reporter import ERROR_LABELS
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.retry import RequestRetries
from gslb.balancer.proxy.stream import SharedComponents, Stream
from gslb.balancer.proxy.upstream_request import WAITING
from gslb.common.telemetry import Counters
from gslb.edge.frontdoor.modes import SAFE, ForwardLimit, is_forwarded, survives_redirect
from gslb.edge.frontdoor.redirects import (
    PreparedRedirect,
    Redirects,
    ServiceHost,
    checked,
    edge_self_report,
)
from gslb.errors import HttpError
from gslb.http import region_hop
from gslb.http.client_address import NOBODY, parse_address
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.own_responses import WELL_KNOWN
from gslb.http.request import Request
from gslb.http.request_head import Field
from gslb.model import Address, BuiltinLimit, Forwarding, Plan, Server, State, Status, World

# One request is tried in at most this many regions.
REGIONS_TRIED_MAX = 4


class ForwardingProxy(Proxy):
    """The proxy with which one worker's front door forwards requests to regions.

    `FrontDoor` creates it, hands connections over to it, and calls `steer` for each new World.

    Attributes:
        world: The current Plan and Status.
        redirects: The steering decisions, which it shares with the front door.
        limit: Limits the rate of forwarded requests.
        cells: The worker's counters.
        over_limit: The indexes of the counters for requests over that limit, by their outcome.
    """

    def __init__(
        self,
        world: World,
        redirects: Redirects,
        counters: Counters,
        *,
        clock: Callable[[], float],
        wall_clock: Callable[[], float],
        default_buffer_bytes: int,
        clients: ClientConnections,
    ) -> None:
        """Create the proxy inside a running event loop. See Proxy and `steer` for the arguments."""
        self.limit = ForwardLimit(world.plan.forwarding.max_rate)
        self.world = World(world.plan, Status())
        # The regions that are down, except those that an override has forced down.
        self._down_regions: set[str] = set()
        super().__init__(
            _with_balancer(world.plan),
            counters,
            clock=clock,
            wall_clock=wall_clock,
            default_buffer_bytes=default_buffer_bytes,
            clients=clients,
        )
        self.steer(world, redirects, counters)

    def steer(self, world: World, redirects: Redirects, counters: Counters) -> None:
        """Use this World from now on, with the decisions in `redirects`."""
        old = self.world.plan
        new = world.plan
        self.world = world
        self.redirects = redirects
        self.cells = counters.cells

        # With hundreds of pools, comparing is much faster than configuring.
        if new is not old and (new.forwarding, new.access_log) != (old.forwarding, old.access_log):
            # Steering knows the states of the regions; the pools don't need them.
            self.swap(World(_with_balancer(new), Status()))

        if self.limit.max_rate != new.forwarding.max_rate:
            self.limit = ForwardLimit(new.forwarding.max_rate)
        self.over_limit = {
            result: counters.index("gslb_frontdoor_over_limit_total", result=result)
            for result in ("redirected", "forwarded")
        }
        self._report_region()

        # A region that was forced down still works, so its requests are left to finish.
        down = {
            name
            for name, status in world.status.regions.items()
            if status.state is State.DOWN and not status.forced
        }
        newly_down = down - self._down_regions
        self._down_regions = down
        if newly_down:
            self._abandon_regions(newly_down)

    def protocol(
        self, scheme: bytes = b"http", source: str = "", listener_address: str = ""
    ) -> asyncio.Protocol:
        del listener_address  # only the routes of a region match listeners
        return ForwardingConnection(self, self._shared, scheme, source)

    def _report_region(self) -> None:
        self.runtime.self_report = edge_self_report(
            self.world, draining=self.runtime.draining and not self._handover
        )

    def _tick(self) -> None:
        super()._tick()
        if not self._down_regions:
            return

        for pool in self.pools.values():
            for name in self._down_regions.intersection(pool.state.suspects):
                # Health checks detect when it is back, so the pools don't have to test it, too.
                pool.state.trust(name)

    def _abandon_regions(self, down: Collection[str]) -> None:
        """Stop waiting for regions that have just gone down.

        Idle connections are closed, and requests that may be sent twice go to another region. The
        other requests may still get their response, since a region is also down while it only lacks
        servers. If it is unreachable, balancer/proxy/dead_peers.py ends them.
        """
        # Close the idle connections.
        for pool in self.pools.values():
            for name in pool.connections.keys() & down:
                connections = pool.connections[name]
                idle = list(connections.idle)
                if connections.alternative is not None:
                    idle += connections.alternative.idle
                for upstream in idle:
                    upstream.abort()

        # Retry each request in another region if possible.
        for connection in tuple(self.connections):
            request = connection.request
            if request.server is None or request.server.id not in down or request.upstream is None:
                continue

            stream = cast("ForwardingStream", connection.stream)
            if request.phase == WAITING and request.repeatable and stream.next_region() is not None:
                request.upstream.abort()
                request.upstream_lost(stale=False, unread=False)


class ForwardingConnection(Connection):
    """A client connection on which a request was forwarded."""

    __slots__ = ("_proxy",)

    def __init__(
        self, proxy: ForwardingProxy, shared: SharedComponents, scheme: bytes, source: str
    ) -> None:
        super().__init__(shared, scheme, source)
        self._proxy = proxy

    def _new_stream(self) -> Stream:
        return ForwardingStream(self._proxy, self._shared, self, self.writer)


class ForwardingStream(Stream):
    """Handles the requests of one connection, and chooses a region for each by steering.

    `_admit` first decides whether a request is forwarded at all, or is redirected or refused.
    `dispatch` then sends it to the client's region, and `fail` tries the next region if that is
    safe.
    """

    __slots__ = (
        "_admitted_number",
        "_certificate_digest",
        "_choice",
        "_client_address",
        "_peer_address",
        "_proxy",
        "_service",
        "_steering_query",
        "_tried_regions",
    )
    _service: ServiceHost

    def __init__(
        self,
        proxy: ForwardingProxy,
        shared: SharedComponents,
        connection: Connection,
        writer: ResponseWriter,
    ) -> None:
        super().__init__(shared, connection, writer)
        self._proxy = proxy
        # The number of the last request that `_admit` has let through.
        self._admitted_number = 0
        self._peer_address = connection.address
        self._certificate_digest = connection.peer.certificate.digest
        self._client_address: Address = connection.address
        # The inputs and the result of the last steering decision, which the next request may reuse.
        self._steering_query: object = None
        self._choice: PreparedRedirect | None = None
        self._tried_regions: tuple[str, ...] = ()

    def begin(
        self,
        target: bytes,
        data: bytes,
        end: int,
        specials: Sequence[Field] = (),
        *,
        continues: bool = False,
    ) -> None:
        """Like `Stream.begin`, but buffers no body for a request that is redirected."""
        if self._admit(target, data, end, specials):
            super().begin(target, data, end, specials, continues=continues)

    def dispatch(
        self, target: bytes, data: bytes, end: int, specials: Sequence[Field] = ()
    ) -> None:
        """Send the request to the region of its client. See `Stream.dispatch`."""
        request = self.request
        proxy = self._proxy
        runtime = self._runtime

        # `begin` has already admitted a request whose body had to be buffered.
        if request.number != self._admitted_number and not self._admit(target, data, end, specials):
            return

        pool = proxy.pools.get(Forwarding.pool_of(self._service.service))
        request.started = runtime.clock()
        self._tried_regions = ()
        choice = self._choose_region(target, data, end) if pool is not None else None
        # A reload may have removed the service while the body was being buffered.
        if pool is None or choice is None:
            super().fail("no_route")
            return

        # Avoid a region to which this edge's last connection has failed or been slow, whatever
        # other observers report about it.
        if (suspects := pool.state.suspects) and choice.region in suspects:
            choice = self._choose_without(suspects) or choice

        # Add the signed field that tells the region who the client is. It must never vouch for a
        # trusted proxy in place of an unknown client, because access rules rely on it.
        client = region_hop.RegionHop(
            self._address(specials, NOBODY), b"https" if self._client_uses_tls else b"http"
        )
        if self._certificate_digest:
            client = client._replace(certificate_digest=self._certificate_digest)
        secret = proxy.world.plan.session_secret
        request.message = region_hop.sign(
            request.message, region_hop.EDGE, client, secret, runtime.wall_s
        )

        request.inspects_response = self._writer.closing or request.private is not None
        self._send(pool, choice)

    # Forward or redirect

    def _admit(self, target: bytes, data: bytes, end: int, specials: Sequence[Field]) -> bool:
        """Return True if the request is to be forwarded. Otherwise answers it."""
        request = self.request
        proxy = self._proxy
        self._begin_log(target, specials)
        if self._rules.screens:
            self._describe(self._as_received(target, data[:end], specials))

        try:
            service = proxy.redirects.requested(request.method, request.host.encode(), target)
            if service is None:
                # This is a request for the edge's self-report, which isn't logged.
                self._logger.target = b""
                super().dispatch(WELL_KNOWN, data, end)
                return False

            self._service = service
            self._client_address = self._peer_address
            # Behind a trusted proxy, steer by the client address that the proxy has passed on.
            if specials and self._connection.peer.trusted:
                self._client_address = parse_address(self._address(specials).decode()) or NOBODY

            if not is_forwarded(service.mode, request.method, data, end):
                self._redirect(self._choose_region(target, data, end), target, "")
                return False
        except HttpError as error:
            self.refuse(error)
            return False

        # A request that already has the signed field was forwarded before, so it is in a loop.
        if self.extras is not None and self.extras.peer is not None:
            self.refuse(
                HttpError(
                    "a region's URL leads to an edge", blame="us", status=508, reason="forward_loop"
                )
            )
            return False

        if self._guard.restricts_clients and self._shed_restricted(None):
            return False

        self._admitted_number = request.number
        if not proxy.limit.max_rate or proxy.limit.admits(self._runtime.now):
            return True

        # Over the rate limit, redirect the request if that is harmless. Otherwise forward it
        # anyway.
        self._runtime.limit_log.reached(BuiltinLimit.FORWARD_RATE)
        return not self._redirect_if_harmless(target, data, end)

    def _redirect_if_harmless(self, target: bytes, data: bytes, end: int) -> bool:
        """Redirect a request if a redirect wouldn't break it, and return whether that was done.

        This sheds load when the request can't be forwarded because of a limit.
        """
        proxy = self._proxy
        choice = self._choose_region(target, data, end) if survives_redirect(data, end) else None
        if choice is None or choice.leads_back(self._service, self._schemes):
            proxy.cells[proxy.over_limit["forwarded"]] += 1
            return False

        proxy.cells[proxy.over_limit["redirected"]] += 1
        self._redirect(choice, target, "over_limit")
        return True

    @property
    def _schemes(self) -> tuple[bytes, ...]:
        """The schemes by which the client may have come. A trusted proxy may have ended TLS."""
        peer = self._connection.peer
        return (b"http", b"https") if peer.trusted else (peer.scheme,)

    def _redirect(self, choice: PreparedRedirect | None, target: bytes, reason: str) -> None:
        """Answer with a redirect, and log `reason`. Raises HttpError if it can't be used."""
        choice = checked(choice, self._service, self._schemes)
        safe = self.request.method in SAFE
        start = b"%b%b\r\nDate: %b\r\n" % (
            choice.start(self._service, safe=safe),
            target,
            self._runtime.date,
        )

        self._proxy.cells[choice.cell] += 1
        self.request.retries = None
        self._logger.tried = (choice.region,)
        status = HTTPStatus.FOUND if safe else HTTPStatus.TEMPORARY_REDIRECT
        self._respond(
            status.value, reason, lambda _: start + self._writer.ending, self._rules.own_edits
        )

    # Choosing the region

    def _choose_region(self, target: bytes, data: bytes, end: int) -> PreparedRedirect | None:
        """Return the region to which a redirect would lead."""
        redirects = self._proxy.redirects
        service = self._service.service
        claims = self._service.claims
        runtime = self._runtime

        # A session cookie takes precedence over steering.
        if redirects.has_session_cookies(service):
            received = Request(self.request.method, service, target, data[:end], b"")
            choice = redirects.find_by_session(
                service, received, self._client_address, runtime.wall_s, claims
            )
            if choice is not None:
                return choice

        # Reuse the previous decision if its inputs are the same, and it hasn't expired.
        query = redirects.owner, service, claims, self._client_address
        choice = self._choice
        if query != self._steering_query or choice is None or choice.valid_until <= runtime.now:
            choice = redirects.find(service, self._client_address, runtime.now, claims)
            self._steering_query = query
            self._choice = choice
        return choice and choice.next_in_rotation()

    def _choose_without(self, regions: Collection[str]) -> PreparedRedirect | None:
        """Return the region that the client would get if these were down, or None."""
        host = self._service
        return self._proxy.redirects.find_without(
            regions, host.service, self._client_address, self._runtime.now, host.claims
        )

    def _send(self, pool: ProxyPool, choice: PreparedRedirect) -> None:
        """Send the request to the chosen region, as its first try or as a retry."""
        request = self.request
        server = pool.state.session_server(choice.region)
        # The pool contains all regions of its service, and never marks any of them as down.
        assert server is not None

        pool.cells[choice.forwarded_cell] += 1
        self._tried_regions += (choice.region,)

        if request.retries is None and request.private is None:
            request.try_server(pool, server)
            return
        if request.retries is not None:
            request.retries.add(server)
        request.try_next(pool, server)

    def next_region(self) -> PreparedRedirect | None:
        """Return the region for the next try; None also if a reload has replaced the pool."""
        pool = self._proxy.pools.get(Forwarding.pool_of(self._service.service))
        if pool is not self.request.pool or len(self._tried_regions) >= REGIONS_TRIED_MAX:
            return None
        return self._choose_without(self._tried_regions)

    def can_leave_region(self) -> bool:
        """Whether there is a next region whose last connection has not failed or been slow."""
        choice = self.next_region()
        pool = self.request.pool
        return choice is not None and pool is not None and choice.region not in pool.state.suspects

    def fail(self, reason: str) -> None:
        """Try the next region if the request is unsent or repeatable, or else send the error.

        A request that crashes nodes must not go from region to region: see LOSSES_MAX.
        """
        request = self.request
        pool = request.pool
        retries = request.retries
        message = request.message

        # If this edge is too busy to connect, the client may still reach the region directly.
        if reason == "server_busy":
            target = message.split(b" ", 2)[1]
            if self._redirect_if_harmless(target, message, message.index(b"\r\n\r\n") + 4):
                return

        # A request that may have reached the region is sent again only if it is repeatable.
        may_repeat = (
            reason == "upstream_closed"
            and request.repeatable
            and retries
            and len(retries.lost_at) < LOSSES_MAX
        )
        choice = self.next_region() if message and (may_repeat or reason in UNSENT) else None
        if pool is None or choice is None:
            super().fail(reason)
            return

        # There is no retry state yet if the region has answered that it has no server.
        if retries is None:
            request.retries = RequestRetries(
                request, pool, Server(self._tried_regions[0], "", 0), self.successor
            )

        pool.failed(ERROR_LABELS[reason])
        pool.cells[pool.retries] += 1
        self._send(pool, choice)


def _with_balancer(plan: Plan) -> Plan:
    """Return the Plan in the form that a Proxy expects."""
    return replace(plan, balancer=plan.forwarding.balancer)
