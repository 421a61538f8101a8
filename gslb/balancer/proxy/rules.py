"""Compiles each route into the steps that its requests need, like the phases of nginx.

A feature that a route doesn't use has no step, and so costs nothing. Steps only decide, and the
RequestHandler carries out their verdict.
"""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import cast

from gslb.balancer.proxy.auth.logins import Logins, add_cookies
from gslb.balancer.proxy.bodies.body_limit import BodyLimit
from gslb.balancer.proxy.exchange import (
    CompiledRoute,
    Forward,
    HttpExchange,
    OwnResponse,
    Refusal,
    ResponseStep,
    Step,
    Unserved,
    Verdict,
)
from gslb.balancer.proxy.limiter import Limiter
from gslb.balancer.proxy.regions.destinations import ForDrain, ForFailback, ForSplit
from gslb.balancer.proxy.regions.primary import PrimaryGate
from gslb.balancer.proxy.regions.region_failover import RegionFailover
from gslb.balancer.proxy.regions.spillover import SpilloverForwarder
from gslb.balancer.proxy.resources import ResourceGuard
from gslb.balancer.proxy.runtime import RouteDeadlines, Runtime
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.sticky import StickySessions
from gslb.balancer.proxy.streams import admit_stream, notice_event_stream
from gslb.balancer.routing.actions import compile_actions
from gslb.balancer.routing.cors import Cors, choose_for_cors
from gslb.balancer.routing.fixed_response import FixedResponse
from gslb.balancer.routing.location import (
    LocationRewrite,
    is_also_served_directly,
    location_path,
    names_paths,
    origins_of,
    remove_server_origin,
    translate_service_name,
)
from gslb.balancer.routing.prepared import access_control
from gslb.balancer.routing.request_access import RequestAccess
from gslb.balancer.routing.request_limits import RequestLimits, request_limits
from gslb.balancer.routing.rewrite import (
    HeaderEdits,
    RequestRewrite,
    is_success,
    own_response_edits,
)
from gslb.balancer.routing.route_fields import preflight_edits
from gslb.balancer.routing.router import Router
from gslb.balancer.routing.split import TrafficSplitter, is_depleted
from gslb.balancer.sessions.stickiness import CookieStickiness, RemoteSession
from gslb.common.reuse import OnDemand
from gslb.errors import HttpError
from gslb.http.client_address import client_key
from gslb.http.compression import Compression, coded_head, not_modified_head
from gslb.model import Balancer, Buffering, BuiltinLimit, Respond, Route, Split
from gslb.model.server_address import unix_path
from gslb.model.units import split_host_port

_NOT_MODIFIED = b"HTTP/1.1 304 "
_STATUS_CLASS = len("HTTP/1.1 ")  # the offset of the first digit
_REDIRECTION = ord("3")
_NOT_FOUND = Route(action=Respond(404))


class Rules:
    """The compiled routes of one worker.

    Attributes:
        pools: The worker's pools, by name.
        own_edits: The changes to the proxy's own errors and redirects.
        is_shedding: Whether requests take the `shedding_steps` of their route.
        logins: Has the steps for `auth`. Set it before `configure`.
        own_paths: See `CustomerDomains.own_paths`.
        maintenance_step: That of maintenance.py, while it is needed. The same applies.
    """

    logins: Logins
    maintenance_step: Step | None = None

    def __init__(
        self,
        runtime: Runtime,
        limiter: Limiter,
        sticky: StickySessions,
        failover: RegionFailover,
        guard: ResourceGuard,
        spillover: SpilloverForwarder,
        primary_gate: PrimaryGate,
    ) -> None:
        self._runtime = runtime
        self._limiter = limiter
        self._sticky = sticky
        self._failover = failover
        self._guard = guard
        self._spillover = spillover
        self._primary_gate = primary_gate
        self.is_shedding = False
        self.own_paths = runtime.domains.own_paths

    def find(self, exchange: HttpExchange) -> CompiledRoute:
        """Return the first route that matches a request, or one that answers with 404."""
        path = exchange.target.decode("latin-1")
        if "?" in path:
            path = path[: path.index("?")]
        route = self._find(exchange.host, path)
        if route is None:
            return self._no_route
        if route.is_conditional:
            return self._choose(exchange) or self._unmatched
        return route

    def serves_self_report(self, exchange: HttpExchange) -> bool:
        """Whether the proxy itself answers this request for the well-known URL."""
        return True

    def upload_buffering(self, exchange: HttpExchange) -> Buffering:
        """Return what applies to the body of a request that has a route."""
        return exchange.route.buffering

    # Compiling

    def configure(
        self,
        balancer: Balancer,
        pools: Mapping[str, ProxyPool],
        secrets: Sequence[bytes],
    ) -> None:
        """Compile the routes of a new Plan. For `secrets`, see AccessControl."""
        self.pools = pools
        self._own_ports = {
            split_host_port(address)[1]
            for address in balancer.listener_names
            if not unix_path(address)
        }
        self.own_edits = own_response_edits(balancer.response_fields)
        self._access = access_control(balancer, tuple(secrets))
        self.logins.configure(balancer, pools, self._access, self.own_edits)

        services = balancer.region_failover.of_route
        # The steps refer to this Plan's pools and limits, so no other Plan can reuse them. Each route
        # gets them with its first request, since all requests would wait for thousands of routes.
        routes = OnDemand[int, CompiledRoute](
            lambda index: self._compile(balancer.routes[index], services.get(index, ""))
        )
        self._router = Router(balancer.routes, routes)
        self._choose: Callable[[HttpExchange], CompiledRoute | None] = self._router.choose
        if any(route.cors for route in balancer.routes):
            self._choose = partial(choose_for_cors, self._router)
        self._failover.routes_compiled(self._router)
        foreign = self._foreign_route(balancer, secrets)
        self._find = self._failover.foreign_hosts.before(self._router.find, foreign)

        # If only the conditions of a route rule a request out, it may still leave in a drain.
        checks = tuple(self._checks(_NOT_FOUND))
        self._no_route = self._not_found(checks)
        self._unmatched = self._not_found(checks, self._leave_in_drain, self._restrict_client)
        names = {name for one in balancer.routes if one.conditional for name in one.identity_fields}
        self._unmatched.config = replace(_NOT_FOUND, identity_fields=tuple(sorted(names)))

    def _foreign_route(self, balancer: Balancer, secrets: Sequence[bytes]) -> CompiledRoute:
        """Return the route of regions/boundary.py. Only the balancer's own access rule applies."""
        route = CompiledRoute(_NOT_FOUND, cast("ProxyPool", None), self._runtime)
        access = RequestAccess(replace(balancer, routes=()), secrets)
        checks = (partial(_check_access, access),) if balancer.access else ()
        route.steps = *checks, self._restrict_client, self._failover.to_own_regions
        route.shedding_steps = route.steps_after_login = route.steps
        return route

    def _not_found(self, checks: Sequence[Step], *shedding: Step) -> CompiledRoute:
        route = CompiledRoute(_NOT_FOUND, cast("ProxyPool", None), self._runtime)
        route.steps = *checks, _fail_without_route
        route.shedding_steps = *checks, *shedding, _fail_without_route
        route.steps_after_login = route.steps
        return route

    def _compile(self, config: Route, service: str) -> CompiledRoute:
        runtime = self._runtime
        pools = [self.pools[name] for name in config.pools]
        route = CompiledRoute(config, cast("ProxyPool", pools[0] if pools else None), runtime)
        route.service = service
        if pools:
            settings = route.pool.state.pool
            route.buffering = Buffering.of(config.buffer, settings.buffer, http2=settings.http2)
        route.is_conditional = config.conditional
        route.actions = compile_actions(config, runtime.balancer.response_fields)
        if route.actions is not None and route.actions.split is not None:
            # A session in another region may belong to a pool that has no weight here.
            pools += [self.pools[name] for name in route.actions.split.unweighted]
        if config.response_fields is not None:
            for_all = runtime.balancer.response_fields
            route.error_edits = own_response_edits(for_all, config.response_fields)
        if config.cors is not None:
            route.cors = Cors(config.cors)
            # Without these fields, a page could tell neither a 429 nor a 503 from a network error.
            route.own_response_steps = (route.cors.apply,)
        if config.compression is not None:
            route.compression = Compression(config.compression)
        retries_by_status = any(pool.state.pool.retries.statuses for pool in pools)
        route.inspects_response = retries_by_status or route.compression is not None

        limits = request_limits(runtime.balancer, config)
        if limits.timeouts != runtime.timeouts:
            route.deadlines = RouteDeadlines(runtime, limits)

        # The checks come first, so a refused request reaches no server, mirror pool or other region.
        checks = tuple(self._checks(config))
        route.checks = *checks, self._restrict_client
        shedding: list[Step] = [
            *([self._spillover.move_for_drill] if pools else []),
            self._leave_in_drain,
            self._restrict_client,
        ]
        # The pool of a split is known only later: see `_split`.
        if pools and not isinstance(config.action, Split):
            shedding.append(self._spillover.move)
        leader = [self._primary_gate.follow_leader] if pools else []
        wait = [self._primary_gate.wait_if_needed] if pools else []
        limiting = tuple(self._limit_steps(route))
        actions = tuple(self._action_steps(route))
        picking = tuple(self._picking_steps(config, pools)) if pools else ()
        here = *limiting, *self._add_login(route), *actions
        must_leave = *leader, self._leave_until_failback
        route.steps = *checks, *here, *picking
        route.shedding_steps = *checks, *must_leave, *shedding, *here, *wait, *picking
        route.steps_after_login = *checks, *must_leave, *here, *wait, *picking
        if config.rewrite_location:
            route.location_step = partial(_remove_server_origin, self._own_ports)
        route.response_steps = tuple(self._response_steps(route, pools))
        return route

    def _checks(self, config: Route) -> Iterator[Step]:
        if self._limiter.exempt:
            yield HttpExchange.client_verified
        if self._access is not None and self._access.can_refuse:
            yield partial(_check_access, self._access)
        # Browsers send a preflight without credentials, so it must not need a login.
        if config.cors is not None:
            for_all = self._runtime.balancer.response_fields
            yield partial(_answer_preflight, preflight_edits(for_all, config))
        if self.maintenance_step is not None:
            yield self.maintenance_step
        limits = request_limits(self._runtime.balancer, config)
        if limits.body_bytes_max:
            yield partial(_limit_body, limits)

    def _limits_of(self, route: CompiledRoute) -> tuple[str, ...]:
        config = route.config
        # The limits of a single pool are checked together with those of the route. With several
        # pools, they can be checked only after the split.
        limits = *self._runtime.balancer.limits.for_all, *config.limits
        if len(config.pools) == 1:
            limits += route.pool.state.pool.limits
        return limits

    def _limit_steps(self, route: CompiledRoute) -> Iterator[Step]:
        config = route.config
        limits = self._limits_of(route)
        yield from self._limiter.steps(config, limits)
        if config.pools:
            yield from self._limiter.steps_of_other_routes(config, limits)

    def _add_login(self, route: CompiledRoute) -> tuple[Step, ...]:
        """Prepare a route whose requests may need a login, and return the step for that."""
        config = route.config
        if not self.logins.applies_to(config):
            return ()
        names = [name for name in self._limits_of(route) if name in self._limiter.rates]
        rates = self._limiter.steps(config, names)
        rates += self._limiter.steps_of_other_routes(config, names, only_rates=True)
        route.checks += (partial(self.logins.admit_upload, rates, self._may_leave),)
        route.own_response_steps += (add_cookies,)
        route.has_login_step = True
        return (self.logins.admit,)

    def _action_steps(self, route: CompiledRoute) -> Iterator[Step]:
        config = route.config
        actions = route.actions
        if actions is not None and actions.answer is not None:
            answer = actions.answer
            verdict = OwnResponse(answer.status, "route", partial(_reply, answer), answer.edits)
            yield lambda _: verdict
            return
        if actions is not None and actions.request is not None:
            yield partial(_rewrite, actions.request)
        if actions is not None and actions.split is not None:
            limits = self._limits_of(route)
            pool_steps = {}
            for pool in (self.pools[name] for name in config.pools):
                unchecked = [name for name in pool.state.pool.limits if name not in limits]
                pool_steps[pool.name] = self._limiter.steps(config, unchecked)
            yield partial(self._split, actions.split, pool_steps)

    def _picking_steps(self, config: Route, pools: Sequence[ProxyPool]) -> Iterator[Step]:
        if any(pool.key is not None for pool in pools):
            yield _find_key
        if _has_slots(pools):
            yield admit_stream
        has_cookie = any(isinstance(pool.stickiness, CookieStickiness) for pool in pools)
        if has_cookie and config.request_fields is None:
            yield self._sticky.pick_cached
        else:
            yield self._sticky.pick if _has_sessions(pools) else _pick_server

    def _response_steps(
        self, route: CompiledRoute, pools: Sequence[ProxyPool]
    ) -> Iterator[ResponseStep]:
        actions = route.actions
        if _has_slots(pools):
            yield notice_event_stream
        if route.compression is not None:
            yield _announce_coding
        if route.config.rewrite_location:
            if actions is not None and actions.location is not None:
                is_direct = is_also_served_directly(route.config, self._runtime.balancer)
                yield partial(_rewrite_location if is_direct else _undo_prefix, actions.location)
            elif route.config.forward_host or any(
                pool.state.pool.auto_host_rewrite for pool in pools
            ):
                yield partial(_rewrite_location, LocationRewrite("/", "/"))
        if self._runtime.balancer.service_names.by_host:
            yield _translate_service_name
        if actions is not None and actions.response is not None:
            yield _edit_step(actions.response, actions.other_response)
        if route.cors is not None:
            yield route.cors.apply
        if route.has_login_step:
            yield add_cookies
        # The cookie comes last, because it depends on the final Cache-Control.
        if _has_sessions(pools):
            yield self._sticky.add_cookie

    # Steps that need the worker's state

    def _leave_until_failback(self, exchange: HttpExchange) -> Verdict | None:
        """Keep a request from servers whose data may be stale, even if no other region takes it."""
        if not self._failover.must_leave(exchange):
            self._failover.close_at_standby(exchange)
            return None
        return self._failover.leave(exchange, ForFailback()) or Refusal.of("failback_pending")

    def _leave_in_drain(self, exchange: HttpExchange) -> Verdict | None:
        """Send a request to another region, if there is one and no session or login keeps it here."""
        if not self._failover.draining or not self._sticky.leaves(exchange.route, exchange):
            return None
        private = exchange.request.private
        if private is not None and private.knows(exchange.route.config.pools):
            return None
        return self._failover.leave(exchange, ForDrain())

    def _may_leave(self, exchange: HttpExchange) -> bool:
        """Whether the steps may send a request to another region. Unlike them, this changes nothing."""
        if self._failover.draining or self._spillover.is_moving:
            return True
        if self._primary_gate.is_at_standby(exchange) or self._failover.must_leave(exchange):
            return True
        return isinstance(self._sticky.session_on(exchange.route, exchange), RemoteSession)

    def _restrict_client(self, exchange: HttpExchange) -> Refusal | None:
        """Refuse a client that holds too much of a scarce resource."""
        limit = self._guard.refusing_limit(client_key(exchange.address))
        if limit is None:
            return None
        self._runtime.limit_log.reached(limit, client=exchange.address.decode())
        return Refusal.of("client_limited")

    def _split(
        self,
        split: TrafficSplitter,
        pool_steps: Mapping[str, Sequence[Step]],
        exchange: HttpExchange,
    ) -> Verdict | None:
        """Choose one of the route's pools, and apply its limits."""
        if exchange.placement.history.is_rate_counted:
            exchange.route_limits_passed()
        assigned, serving = self._sticky.choose_split_pool(split, exchange)
        if assigned is not serving:
            exchange.pool_chosen(assigned)
            if (forward := self.leave_lost_pool(exchange)) is not None:
                return forward
        exchange.pool_chosen(serving)
        if (forward := self._spillover.move(exchange)) is not None:
            return forward
        for step in pool_steps.get(exchange.pool.name, ()):
            if (verdict := step(exchange)) is not None:
                return verdict
        return None

    def leave_lost_pool(self, exchange: HttpExchange) -> Forward | None:
        """Forward a request whose pool is lost, if the rest of its split is too small to take over.

        That rest is the last resort: it gets the request if this returns None, or if it comes back.
        """
        split = exchange.route.actions.split if exchange.route.actions else None
        # A login that is tied to its connection would be lost.
        if split is None or exchange.request.private is not None:
            return None
        # A reload may have removed a pool while the request waited for the lookup of its session.
        lost = {name for name in split.pools if name not in self.pools or self.pools[name].is_lost}
        if exchange.pool.name not in lost or not is_depleted(split.weights, lost):
            return None
        forward = self._failover.move(exchange, ForSplit(exchange.pool.name), keeps_session=False)
        if forward is not None:
            exchange.rates_counted()
        return forward


def _has_slots(pools: Iterable[ProxyPool]) -> bool:
    return any(pool.state.has_slots for pool in pools)


def _has_sessions(pools: Iterable[ProxyPool]) -> bool:
    return any(pool.stickiness is not None for pool in pools)


# The other steps of a request, in their order


def _check_access(rules: RequestAccess, exchange: HttpExchange) -> Refusal | None:
    route = exchange.route.config
    access = rules.for_refusals(route, exchange)
    # An upload comes here twice, and a reload may have replaced its route in between.
    if access is None or exchange.checked_for is exchange.route:
        return None
    exchange.access_checked()

    # A certificate counts only if the client has presented it on this very connection.
    has_certificate = exchange.hop is None and bool(exchange.connection.peer.certificate.lines)
    client = exchange.verified_client()
    denial = access.refusal(route, exchange, client, has_certificate=has_certificate)
    if denial is None:
        return None
    if denial.route is not None and denial.route is not route:
        exchange.request.runtime.limit_log.refused_by(denial.route, exchange.path, exchange.address)
    return Refusal.of(denial.reason)


def _answer_preflight(edits: HeaderEdits | None, exchange: HttpExchange) -> OwnResponse | None:
    cors = exchange.route.cors
    if cors is None or (start := cors.answer(exchange)) is None:
        return None
    return OwnResponse(204, "route", lambda one: one.own_head(start), edits)


def _limit_body(limits: RequestLimits, exchange: HttpExchange) -> None:
    request = exchange.request
    may_exceed = request.body_left or len(request.message) > limits.body_bytes_max
    if may_exceed and not exchange.is_body_limited:
        exchange.body_limited()
        limit = BodyLimit(limits, request.runtime.limit_log, exchange.address)
        limit.check_start(request.message, request.body_left)
        exchange.connection.observe_chunks(limit.check_chunks)


def _fail_without_route(_: HttpExchange) -> Unserved:
    return Unserved("no_route")


def _reply(answer: FixedResponse, exchange: HttpExchange) -> bytes:
    return answer.reply(exchange, b"https" if exchange.uses_tls else b"http", exchange.own_head())


def _rewrite(rewrite: RequestRewrite, exchange: HttpExchange) -> Unserved | None:
    request = exchange.request
    variables = exchange.variables() if rewrite.has_variables else None
    try:
        exchange.rewritten(rewrite.apply(request.message, exchange.target, variables))
    except HttpError as error:
        return Unserved(error.reason)
    return None


def _find_key(exchange: HttpExchange) -> None:
    if exchange.pool.key is not None:
        exchange.key_found(exchange.pool.key.of(exchange))


def _pick_server(exchange: HttpExchange) -> None:
    exchange.server_picked(exchange.pool.pick(exchange.key, exchange.request.started))


# The steps of a response


def _remove_server_origin(own_ports: Collection[int], exchange: HttpExchange, head: bytes) -> bytes:
    server = exchange.request.server
    assert server is not None
    return remove_server_origin(
        head, exchange.sent_host, server, own_ports, has_tls=exchange.uses_tls
    )


def _announce_coding(exchange: HttpExchange, head: bytes) -> bytes:
    if exchange.compressible:
        return coded_head(head, exchange.coding)
    if head.startswith(_NOT_MODIFIED):
        return not_modified_head(head, exchange.coding, exchange.header(b"if-none-match") or b"")
    return head


def _undo_prefix(location: LocationRewrite, exchange: HttpExchange, head: bytes) -> bytes:
    if not names_paths(head):
        return head
    return _rewrite_location(location, exchange, location.apply_to_cookies(head))


def _rewrite_location(location: LocationRewrite, exchange: HttpExchange, head: bytes) -> bytes:
    path = location_path(head)
    if path is None:
        return head
    server = exchange.request.server
    assert server is not None
    pool = exchange.pool.state.pool

    # A server takes the scheme from its own connection or from X-Forwarded-Proto, or assumes HTTP.
    # Otherwise, or for the same path, `https` tells the client to use TLS. It would loop without that.
    is_same_path = path == exchange.target.partition(b"?")[0]
    may_be_https = exchange.uses_tls or (pool.tls_to(server) is not None and not is_same_path)
    schemes = ("http", "https") if may_be_https else ("http",)

    own_host = pool.host_for(server) or exchange.route.config.forward_host
    return location.apply(head, exchange.sent_host, origins_of(server, own_host, schemes))


def _translate_service_name(exchange: HttpExchange, head: bytes) -> bytes:
    if head[_STATUS_CLASS] != _REDIRECTION:
        return head
    runtime = exchange.request.runtime
    names = runtime.balancer.service_names
    head, is_loop = translate_service_name(head, exchange, names, has_tls=exchange.uses_tls)
    if is_loop:
        runtime.limit_log.reached(
            BuiltinLimit.REDIRECT_LOOP, host=exchange.sent_host, pool=exchange.pool.name
        )
    return head


def _edit_step(on_success: HeaderEdits, otherwise: HeaderEdits | None) -> ResponseStep:
    """Return the step for the `response_headers` of the balancer and of the route."""
    if otherwise is not on_success:
        return partial(_edit_by_status, on_success, otherwise)
    if on_success.has_variables:
        return lambda exchange, head: on_success.apply(head, exchange.variables())
    return lambda _, head: on_success.apply(head)


def _edit_by_status(
    on_success: HeaderEdits, otherwise: HeaderEdits | None, exchange: HttpExchange, head: bytes
) -> bytes:
    edits = on_success if is_success(int(head[_STATUS_CLASS : _STATUS_CLASS + 3])) else otherwise
    if edits is None:
        return head
    return edits.apply(head, exchange.variables() if edits.has_variables else None)
