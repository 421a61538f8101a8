"""Forwards the requests at the front door that can't be redirected.

This module reuses the proxy of the regions, with whole regions in the role of servers. The
difference is that steering chooses the server, exactly as it would for a redirect. If a request
can't be served there, steering chooses again as if that region were down. Each request gets the
signed field of `http/region_hop.py`, so that the region knows its client.

With a manual failback, a request may leave a region only once that is held. Until then it waits, and
tries the same region again.

A connection is handed over to this module with its first forwarded request, and never returns. So
this module also has to redirect later requests on that connection.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from http import HTTPStatus
from itertools import chain
from typing import cast

from gslb.balancer.primary_wait import FAILOVER_LAG_S, RETRY_DELAY_S
from gslb.balancer.proxy.exchange import (
    CompiledRoute,
    HttpExchange,
    OwnResponse,
    Step,
    Unserved,
    Verdict,
)
from gslb.balancer.proxy.handler import RequestHandler
from gslb.balancer.proxy.identity import filter_trailers, unverifiable_fields, without_identity
from gslb.balancer.proxy.phases import WAITING
from gslb.balancer.proxy.proxy import Proxy
from gslb.balancer.proxy.regions.primary import UNREACHABLE
from gslb.balancer.proxy.regions.region_failover import LOSSES_MAX, UNSENT
from gslb.balancer.proxy.reports.channel import ControlChannel
from gslb.balancer.proxy.reports.outcome_reporter import ERROR_LABELS
from gslb.balancer.proxy.rules import Rules
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.traced_handler import TracedHandler
from gslb.balancer.routing.location import has_mark, without_mark
from gslb.balancer.routing.rewrite import own_response_edits
from gslb.balancer.routing.route_fields import route_edit
from gslb.balancer.routing.router import Router
from gslb.balancer.sessions.session import forget_verified
from gslb.common.telemetry import Counters
from gslb.edge.frontdoor.modes import SAFE, ForwardLimit, is_forwarded, survives_redirect
from gslb.edge.frontdoor.redirects import PreparedRedirect, Redirects, ServiceHost, edge_self_report
from gslb.errors import HttpError
from gslb.http import region_hop
from gslb.http.client_address import NOBODY, parse_address
from gslb.http.customer_domains import CustomerDomains
from gslb.http.listeners.client_connections import ClientConnections
from gslb.http.own_responses import WELL_KNOWN
from gslb.model import (
    Balancer,
    Buffering,
    BuiltinLimit,
    Forwarding,
    Plan,
    Server,
    State,
    Status,
    World,
)
from gslb.model.routes import ErrorPage
from gslb.steering.restrictions import needs_hold

# One request is tried in at most this many regions.
REGIONS_TRIED_MAX = 4


class ForwardingProxy(Proxy):
    """The proxy with which one worker's front door forwards requests to regions.

    `FrontDoor` creates it, hands connections over to it, and calls `steer` for each new World.

    Attributes:
        world: The current Plan and Status.
        redirects: The steering decisions, which it shares with the front door.
        limit: Limits the rate of forwarded requests.
        edit_for_route: Gives the front door's own responses the fields of a service's route.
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
        control: ControlChannel,
        domains: CustomerDomains,
    ) -> None:
        """Create the proxy inside a running event loop. See Proxy and `steer` for the arguments."""
        self.limit = ForwardLimit(world.plan.forwarding.max_rate)
        self.world = World(world.plan, Status())
        self.edit_for_route = route_edit(world.plan)
        # The regions that are down, except those that an override has forced down.
        self._down_regions: set[str] = set()
        super().__init__(
            _with_balancer(world.plan),
            counters,
            clock=clock,
            wall_clock=wall_clock,
            default_buffer_bytes=default_buffer_bytes,
            clients=clients,
            control=control,
            domains=domains,
        )
        self.steer(world, redirects, counters)

    def steer(self, world: World, redirects: Redirects, counters: Counters) -> None:
        """Use this World from now on, with the decisions in `redirects`."""
        old = self.world.plan
        new = world.plan
        old_held = self.world.status.held
        self.world = world
        self.redirects = redirects
        self.cells = counters.cells

        if new is not old:
            forget_verified()
            self.edit_for_route = route_edit(new)
            self.meter.configure(_with_balancer(new))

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
        self.runtime.start_hold.follow(world)
        self.maintenance.update(world, counters)

        # A region that was forced down still works, so its requests are left to finish.
        down = {
            name
            for name, status in world.status.regions.items()
            if status.state is State.DOWN and status.forced is not State.DOWN
        }
        # A request may have had nowhere to go when its region went down: no other one was up, or
        # the hold was still to come. If an operator's drain is that hold, it hides the failure.
        held = world.status.held
        was_down, self._down_regions = self._down_regions, down
        if down != was_down or (was_down and held != old_held):
            self._abandon_regions(down | was_down.intersection(chain(*held.values())))

    def _handler_type(self, *, is_traced: bool) -> type[RequestHandler]:
        return TracedForwardingHandler if is_traced else ForwardingHandler

    def _new_rules(self) -> Rules:
        return ForwardingRules(self)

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
        """Stop waiting for regions that are down.

        Idle connections are closed, and requests that may be sent twice go to another region. The
        other requests may still get their response, since a region is also down while it only lacks
        servers. If it is unreachable, balancer/proxy/servers/dead_peers.py ends them.
        """
        if not down:
            return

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

            handler = cast("ForwardingHandler", connection.handler)
            if (
                request.phase == WAITING
                and request.repeatable
                and handler.next_region() is not None
            ):
                request.upstream.abort()
                request.upstream_lost(stale=False, unread=False)


class ForwardedExchange(HttpExchange):
    """A request at the front door."""

    is_admitted = False
    service: ServiceHost
    choice: PreparedRedirect  # the region for the first try
    tried_regions: tuple[str, ...] = ()

    @property
    def schemes(self) -> tuple[bytes, ...]:
        """The schemes by which the client may have come. A trusted proxy may have ended TLS."""
        peer = self.connection.peer
        return (b"http", b"https") if peer.trusted else (peer.scheme,)

    def service_found(self, service: ServiceHost) -> None:
        """Note the service, and the address by which its client is steered."""
        self.service = service
        self.client = self.connection.address
        # Behind a trusted proxy, steer by the client address that the proxy has passed on.
        if self.specials and self.connection.peer.trusted:
            self.client = parse_address(self.address.decode()) or NOBODY

    def admitted(self) -> None:
        self.is_admitted = True

    def steered(self, choice: PreparedRedirect) -> None:
        self.choice = choice

    def sent_to(self, region: str) -> None:
        self.tried_regions += (region,)

    def park(self, now: float) -> None:
        super().park(now)
        self.request.edited(region_hop.without_signature(self.request.message))
        self.tried_regions = ()

    def redirected_to(self, region: str) -> None:
        self.request.tries_ended()
        self.tried = (region,)


class ForwardingRules(Rules):
    """Gives each service a route with the steps `_admit`, `_steer` and `_sign`."""

    def __init__(self, proxy: ForwardingProxy) -> None:
        super().__init__(
            proxy.runtime,
            proxy.limiter,
            proxy.sticky,
            proxy.failover,
            proxy.guard,
            proxy.spillover,
            proxy.primary_gate,
        )
        self._proxy = proxy

    def configure(
        self,
        balancer: Balancer,
        pools: Mapping[str, ProxyPool],
        secrets: Sequence[bytes],
    ) -> None:
        self.pools = pools
        self.own_edits = own_response_edits(balancer.response_fields)

        steps = cast("tuple[Step, ...]", (self._admit, self._steer, self._sign))
        checks = steps[:1]
        self._no_route = self._not_found(checks)
        forwarding = self._proxy.world.plan.forwarding
        own_steps = dict.fromkeys(
            map(Forwarding.pool_of, forwarding.service_routes), (self._add_route_fields,)
        )
        if own_steps:  # a service that is only redirected has no route here
            self._no_route.own_response_steps = (self._add_route_fields,)
        self._routes = {
            route.pool: CompiledRoute(
                route,
                pools[route.pool],
                self._runtime,
                checks=checks,
                steps=steps,
                shedding_steps=steps,
                own_response_steps=own_steps.get(route.pool, ()),
            )
            for route in balancer.routes
        }
        self._region_routers = {
            region: Router([route for route, _ in rows], [buffering for _, buffering in rows])
            for region, rows in self._proxy.world.plan.forwarding.buffering.items()
        }

    def upload_buffering(self, exchange: HttpExchange) -> Buffering:
        """Buffer only if each region of the service is known to. One of them is chosen later."""
        routers = (self._region_routers.get(one.id) for one in exchange.pool.state.pool.servers)
        return min((router and router.choose(exchange)) or Buffering.OFF for router in routers)

    def find(self, exchange: HttpExchange) -> CompiledRoute:
        assert isinstance(exchange, ForwardedExchange)
        host = exchange.service if exchange.is_admitted else self._service_of(exchange)
        if host is None:
            return self._no_route
        return self._routes.get(Forwarding.pool_of(host.service), self._no_route)

    def serves_self_report(self, exchange: HttpExchange) -> bool:
        is_for_edge = exchange.method in SAFE and self._service_of(exchange) is None
        return is_for_edge and exchange.target == WELL_KNOWN

    def error_page(self, exchange: ForwardedExchange, status: int) -> ErrorPage | None:
        """Return the page of the service, or else that of the first tried region that has one."""
        forwarding = self._proxy.world.plan.forwarding
        host = self._service_of(exchange) if exchange.route is not None else None
        pages = (
            forwarding.error_pages.get(name, {}).get(status) for name in exchange.tried_regions
        )
        own = forwarding.page_of(host.service, status) if host is not None else None
        return own or next(filter(None, pages), None)

    def _service_of(self, exchange: HttpExchange) -> ServiceHost | None:
        return self._proxy.redirects.service_host(exchange.host.encode())

    # Steps

    def _add_route_fields(self, exchange: HttpExchange, head: bytes) -> bytes:
        edit = self._proxy.edit_for_route
        return head if edit is None else edit(head, exchange.variables())

    def _admit(self, exchange: ForwardedExchange) -> Verdict | None:
        """Redirect or refuse a request that isn't to be forwarded."""
        # A request whose body had to be buffered comes here twice.
        if exchange.is_admitted:
            return None

        proxy = self._proxy
        service = proxy.redirects.requested(
            exchange.method, exchange.host.encode(), exchange.target
        )
        assert service is not None  # see `serves_self_report`
        exchange.service_found(service)

        head = exchange.head
        would_lose_tls = bool(service.http_regions) and exchange.uses_tls
        # Only its Host tells the application whose domain a request is for.
        if not exchange.is_for_domain and not is_forwarded(
            service.mode, exchange.method, head, len(head), would_lose_tls=would_lose_tls
        ):
            choice = proxy.redirects.decide(
                service,
                exchange.target,
                exchange.client,
                exchange.schemes,
                self._runtime.now,
                exchange if service.has_session_cookies else None,
                self._runtime.wall_s,
                has_tls=exchange.uses_tls,
            )
            return self._redirect(exchange, choice, "")

        if exchange.hop is not None and region_hop.is_check(exchange.specials):
            return self._answer_check(exchange)

        # A request that already has the signed field was forwarded before, so it is in a loop.
        if exchange.hop is not None:
            raise HttpError(
                "a region's URL leads to an edge", blame="us", status=508, reason="forward_loop"
            )

        if self.is_shedding and (refusal := self._restrict_client(exchange)):
            return refusal

        exchange.admitted()
        if names := exchange.route.config.identity_fields:  # before the body is buffered
            filter_trailers(exchange, unverifiable_fields(names))
        if not proxy.limit.max_rate or proxy.limit.admits(self._runtime.now):
            return None
        self._runtime.limit_log.reached(BuiltinLimit.FORWARD_RATE)
        return self.redirect_if_harmless(exchange)

    def _steer(self, exchange: ForwardedExchange) -> Unserved | None:
        choice = self._choose_region(exchange)
        if choice is None:
            return Unserved("no_route")

        # Avoid a region to which this edge's last connection has failed or been slow, whatever
        # other observers report about it.
        suspects = exchange.pool.state.suspects
        if choice.region in suspects and self.failover_delay_s(exchange, choice.region) is None:
            choice = self.choose_without(exchange, suspects) or choice
        exchange.steered(choice)

        # The mark is meant for the front door, and not for the server.
        target = exchange.target
        if has_mark(target):
            request = exchange.request
            request.edited(request.message.replace(target, without_mark(target), 1))
        return None

    def _sign(self, exchange: HttpExchange) -> None:
        """Add the signed field that tells the region who the client is."""
        # Never vouch for a trusted proxy in place of an unknown client: access rules rely on it.
        client = region_hop.RegionHop(
            exchange.reported_address(),
            b"https" if exchange.uses_tls else b"http",
            certificate_digest=exchange.connection.peer.certificate.digest,
            service=exchange.host if exchange.is_for_domain else "",
        )
        request = exchange.request
        secret = self._proxy.world.plan.session_secret
        message = request.message
        if exchange.route.config.identity_fields:
            message = without_identity(exchange, message)
        request.edited(
            region_hop.sign(message, region_hop.EDGE, client, secret, self._runtime.wall_s)
        )

    # Redirects

    def redirect_if_harmless(self, exchange: ForwardedExchange) -> OwnResponse | None:
        """Return a redirect for a request that is over a limit, unless that would break it."""
        proxy = self._proxy
        may_move = exchange.service.service not in proxy.world.plan.forwarding.never_redirected
        may_move = may_move and not exchange.is_for_domain
        is_harmless = may_move and survives_redirect(exchange.head, len(exchange.head))
        choice = self._choose_region(exchange) if is_harmless else None
        if choice is not None and not exchange.uses_tls:
            choice = choice.for_http or choice
        if (
            choice is None
            or choice.leads_back(exchange.service, exchange.schemes)
            or (exchange.uses_tls and not choice.has_tls)
        ):
            proxy.cells[proxy.over_limit["forwarded"]] += 1
            return None

        proxy.cells[proxy.over_limit["redirected"]] += 1
        return self._redirect(exchange, choice, "over_limit")

    def _redirect(
        self, exchange: ForwardedExchange, choice: PreparedRedirect, reason: str
    ) -> OwnResponse:
        """Return a redirect that is logged with `reason`."""
        safe = exchange.method in SAFE
        start = b"%b%b\r\nDate: %b\r\n" % (
            choice.start(exchange.service, safe=safe),
            exchange.target,
            self._runtime.date,
        )

        self._proxy.cells[choice.cell] += 1
        exchange.redirected_to(choice.region)
        status = 302 if safe else 307
        writer = exchange.connection.writer
        return OwnResponse(status, reason, lambda _: start + writer.ending, self.own_edits)

    def _answer_check(self, exchange: ForwardedExchange) -> OwnResponse:
        """Answer the check of a service whose `addresses` name this edge. Regions have their own."""
        start = b"HTTP/1.1 200 OK\r\nDate: %b\r\n" % self._runtime.date
        start += b"Content-Length: 0\r\nCache-Control: no-store\r\n"
        writer = exchange.connection.writer
        return OwnResponse(HTTPStatus.OK.value, "", lambda _: start + writer.ending, None)

    # Choosing the region

    def _choose_region(self, exchange: ForwardedExchange) -> PreparedRedirect | None:
        """Return the region to which a redirect would lead."""
        host = exchange.service
        runtime = self._runtime
        request = exchange if host.has_session_cookies else None
        choice = self._proxy.redirects.find(
            host.service, exchange.client, runtime.now, host.claims, request, runtime.wall_s
        )
        return choice and choice.next_in_rotation()

    def failover_delay_s(self, exchange: ForwardedExchange, region: str) -> float | None:
        """Return `failover_delay` if a request must not leave a region before that is held."""
        world = self._proxy.world
        service = world.plan.services.get(exchange.service.service)
        if service is None or not needs_hold(service, region, world.status):
            return None
        return service.failover_delay_s

    def choose_without(
        self, exchange: ForwardedExchange, regions: Collection[str]
    ) -> PreparedRedirect | None:
        """Return the region that the client would get if these were down, or None."""
        host = exchange.service
        return self._proxy.redirects.find_without(
            regions, host.service, exchange.client, self._runtime.now, host.claims
        )


class ForwardingHandler(RequestHandler):
    """Sends each request to the region that steering has chosen, and to the next if that fails."""

    __slots__ = ()
    exchange_type = ForwardedExchange
    rules: ForwardingRules
    exchange: ForwardedExchange

    def _forward(self, exchange: HttpExchange) -> None:
        self.request.steps_passed(None, exchange.route.inspects_response)
        self._send(exchange.pool, self.exchange.choice)

    def _send(self, pool: ProxyPool, choice: PreparedRedirect) -> None:
        """Send the request to the chosen region, as its first try or as a retry."""
        request = self.request
        server = pool.state.session_server(choice.region)
        # The pool contains all regions of its service, and never marks any of them as down.
        assert server is not None

        pool.cells[choice.forwarded_cell] += 1
        self.exchange.sent_to(choice.region)

        if request.retries is None and request.private is None:
            request.try_server(pool, server)
            return
        if request.retries is not None:
            request.retries.add_try(server)
        request.try_next(pool, server)

    def next_region(self) -> PreparedRedirect | None:
        """Return the region for the next try; None also if a reload has replaced the pool."""
        pool = self.rules.pools.get(self.exchange.pool.name)
        if pool is not self.request.pool or len(self.exchange.tried_regions) >= REGIONS_TRIED_MAX:
            return None
        if self._failover_delay_s() is not None:
            return None
        return self.rules.choose_without(self.exchange, self.exchange.tried_regions)

    def _failover_delay_s(self) -> float | None:
        tried = self.exchange.tried_regions
        return self.rules.failover_delay_s(self.exchange, tried[-1]) if tried else None

    def _waits_for_failover(self) -> bool:
        """Decide whether a request whose region is unreachable waits, and schedule its retry."""
        exchange = self.exchange
        delay_s = self._failover_delay_s()
        if delay_s is None or not exchange.is_unsent:
            return False
        if self.rules.choose_without(exchange, exchange.tried_regions) is None:
            return False
        now = self.runtime.clock()
        wait = exchange.will_wait(now)
        wait.retry_at = now + RETRY_DELAY_S
        return now < wait.began + delay_s + FAILOVER_LAG_S

    def can_leave_region(self) -> bool:
        """Whether there is a next region whose last connection has not failed or been slow."""
        choice = self.next_region()
        pool = self.request.pool
        return choice is not None and pool is not None and choice.region not in pool.state.suspects

    def passes_on_region_error(self) -> bool:
        """Whether no region is left to try. Unlike ours, its error has the headers of its route."""
        if is_last := not self.request.message or self.next_region() is None:
            self.meter.reached_no_region(self.exchange)
        return is_last

    def error_page(self, status: int) -> ErrorPage | None:
        """Stand in for the regions that have not answered."""
        return self.rules.error_page(self.exchange, status)

    def fail(self, reason: str) -> None:
        """Try the next region if the request is unsent or repeatable, or else send the error.

        A request that crashes nodes must not go from region to region: see LOSSES_MAX.
        """
        request = self.request
        pool = request.pool
        retries = request.retries
        message = request.message

        # If this edge is too busy to connect, the client may still reach the region directly.
        if reason == "server_busy" and (redirect := self.rules.redirect_if_harmless(self.exchange)):
            self._respond(redirect)
            return

        if reason in UNREACHABLE and self._waits_for_failover():
            self.park()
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
        request.make_retries(Server(self.exchange.tried_regions[0], "", 0))

        pool.failed(ERROR_LABELS[reason])
        pool.cells[pool.retries] += 1
        self._send(pool, choice)


class TracedForwardingHandler(TracedHandler, ForwardingHandler):
    """A ForwardingHandler that records spans."""

    __slots__ = ()


def _with_balancer(plan: Plan) -> Plan:
    """Return the Plan in the form that a Proxy expects."""
    return replace(plan, balancer=plan.forwarding.balancer)
