"""Applies the rules of routes: limits, breakers, rewrites, sticky sessions and compression.

`Rules.find` is on the hot path, and is all that a route without rules needs. The requests of other
routes also pass through `Rules.apply` (see `RouteEntry.inspects_request`). This module only
decides, and the Stream carries out the decisions.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import cast

from gslb.balancer.breakers.route_breaker import Permit, RouteBreaker
from gslb.balancer.limits.concurrency import ConcurrencyLimiter
from gslb.balancer.proxy.limiter import Limiter, Refusal, RouteLimits
from gslb.balancer.proxy.pool import ProxyPool
from gslb.balancer.proxy.reports.sessions import (
    Lookup,
    SessionLookups,
    SessionSender,
    UsedSessionSender,
)
from gslb.balancer.proxy.runtime import RouteDeadlines, Runtime
from gslb.balancer.proxy.upstream_request import UpstreamRequest
from gslb.balancer.routing.access import AccessControl
from gslb.balancer.routing.actions import RouteActions, compile_actions
from gslb.balancer.routing.fixed_response import FixedResponse
from gslb.balancer.routing.request_limits import request_limits
from gslb.balancer.routing.rewrite import HeaderEdits, own_response_edits
from gslb.balancer.routing.router import Router
from gslb.balancer.routing.split import TrafficSplitter
from gslb.balancer.sessions.session import ID_BYTES, Session, session_unit
from gslb.balancer.sessions.stickiness import MOVES, NONE, STAYS, CookieStickiness, StickTable
from gslb.errors import HttpError
from gslb.http.client_address import NOBODY
from gslb.http.compression import Coder, Compression, coded_head, not_modified_head
from gslb.http.cookies import cookie_set_by, set_cookie, with_cookie, without_cookie
from gslb.http.request import Request
from gslb.http.response_head import ResponseHead
from gslb.model import Address, Balancer, HeadEdits, Route, Server
from gslb.model.units import host_port

_NOT_MODIFIED = b"HTTP/1.1 304 "


class RouteEntry:
    """A route, compiled for one worker.

    Most routes only name a pool. The flags below are computed in advance, so that the requests of
    such routes can skip all rules after a single test.

    Attributes:
        pool: The first pool of the route. It is None if the route answers by itself.
        limits: The limits of the route, and those of its pool if it has only one.
        pool_limits: If it has several pools, their limits by name.
        request_limits: Its timeouts and its limit on the size of bodies.
        deadlines: The Runtime, unless its timeouts differ from the balancer's.
        is_screened: Whether requests pass through `Stream._screen`: because of access rules, a body
            size limit, their own timeouts, a listener, variables, or headers in the access log.
        is_checked: Whether requests are screened or validated strictly.
        inspects_response: Whether a rule reads or changes the heads of responses.
        has_rules: Whether a rule reads or changes requests.
        applies_rules: Whether requests pass through `Rules.apply`. They do if the route has rules,
            if the worker is overloaded, or if the region drains.
        inspects_request: Whether requests leave the fast path, either for `Rules.apply` or because
            they are checked or logged.
        only_logs: Whether a plain request needs nothing but its line in the access log.
        has_only_sessions: Whether the only rule is stickiness by our cookie (see KnownSession).
        only_sessions: Like `has_only_sessions`, but false during an overload or a drain.
    """

    __slots__ = (
        "actions",
        "applies_rules",
        "breaker",
        "compression",
        "deadlines",
        "has_only_sessions",
        "has_rules",
        "inspects_request",
        "inspects_response",
        "is_checked",
        "is_screened",
        "limits",
        "only_logs",
        "only_sessions",
        "pool",
        "pool_limits",
        "request_limits",
        "route",
    )

    def __init__(
        self,
        route: Route,
        runtime: Runtime,
        pools: Mapping[str, ProxyPool],
        limiter: Limiter,
        breaker: RouteBreaker | None = None,
    ) -> None:
        self.route = route
        self.breaker = breaker
        self.actions = compile_actions(route, _edits_for_all(route, runtime))
        self.request_limits = request_limits(runtime.balancer, route)
        has_timeouts = self.request_limits.timeouts != runtime.timeouts
        self.deadlines = RouteDeadlines(runtime, self.request_limits) if has_timeouts else runtime
        route_pools = [pools[name] for name in route.pools]
        self.pool = cast("ProxyPool", route_pools[0] if route_pools else None)

        # The limits of a single pool are checked together with those of the route. With several
        # pools, they can be checked only after one of the pools was chosen.
        only_pool_limits = route_pools[0].state.pool.limits if len(route_pools) == 1 else ()
        self.limits = limiter.route_limits(route, only_pool_limits)
        limits_by_pool = {
            pool.name: limiter.pool_limits(route, pool.state.pool.limits) for pool in route_pools
        }
        self.pool_limits: dict[str, RouteLimits] = {}
        if len(route_pools) > 1 and any(limits.needed for limits in limits_by_pool.values()):
            self.pool_limits = limits_by_pool

        self.compression = Compression(route.compression) if route.compression is not None else None
        self.inspects_response = (
            (self.actions is not None and self.actions.response is not None)
            or (self.actions is not None and self.actions.location is not None)
            or self.compression is not None
            or any(map(_inspects_response, route_pools))
        )

        # Distinguish the rules of the route itself from those by which its pools choose servers.
        has_own_rules = (
            self.inspects_response
            or not route_pools
            or self.actions is not None
            or route.conditional
            or self.limits.needed
            or breaker is not None
            or bool(self.pool_limits)
            or has_timeouts
        )
        self.has_rules = has_own_rules or any(map(_inspects_request, route_pools))
        self.has_only_sessions = (
            not has_own_rules
            and self.pool.key is None
            and isinstance(self.pool.stickiness, CookieStickiness)
        )

        # `Rules.configure` adds the reasons that don't depend on this route alone.
        self.is_screened = (
            has_timeouts
            or any(limits.exempt for limits in (self.limits, *self.pool_limits.values()))
            or bool(self.request_limits.body_bytes_max)
            or route.stays_in_region
            or (self.actions is not None and self.actions.has_variables)
        )
        self.is_checked = self.is_screened

        # `Rules.inspect_all` updates these flags when an overload or a drain begins or ends.
        self.applies_rules = self.has_rules
        self.inspects_request = self.has_rules
        self.only_logs = False
        self.only_sessions = False


def _edits_for_all(route: Route, runtime: Runtime) -> HeadEdits | None:
    """Return the response edits for all routes, if the actions of this route must include them.

    Constant ones, such as HSTS, need no rule: they are applied where a server's response is
    written, so that its request stays on the fast path.
    """
    has_variables = runtime.response_edits is not None and runtime.response_edits.has_variables
    needs_rule = has_variables or route.response_fields is not None or not route.pools
    return runtime.balancer.response_fields if needs_rule else None


def _inspects_response(pool: ProxyPool) -> bool:
    """Whether the pool learns session cookies from responses, or retries by status."""
    learns = isinstance(pool.stickiness, StickTable) and bool(pool.stickiness.learned)
    return learns or bool(pool.state.pool.retries.statuses)


def _inspects_request(pool: ProxyPool) -> bool:
    """Whether the pool chooses servers by a part of the request."""
    return pool.key is not None or pool.stickiness is not None


class RoutedRequest:
    """A request together with the decisions that the rules have made about it.

    `Rules.apply` creates it, and the Stream keeps it until the response ends. The Stream must then
    call `release`, because the request may count against concurrency limits.

    Attributes:
        received: The request as the client sent it.
        request: The request as it is forwarded.
        client: The verified address of the client if the route is screened, or else NOBODY.
        server: Its server; None if all servers are full.
        key: The value that the pool's algorithm hashes.
        inspects_response: See RouteEntry.
        edits: The changes to the response head.
        coding: The content coding that the client accepts, if the route compresses.
        compressible: Whether the response is of a kind that is compressed.
        lookup: The lookup of its session, if the request waits for one.
        concurrency: The concurrency limits that count the request.
        permit: The permit of the route's circuit breaker.
    """

    __slots__ = (
        "actions",
        "client",
        "coding",
        "compressible",
        "compression",
        "concurrency",
        "edits",
        "inspects_response",
        "key",
        "lookup",
        "permit",
        "pool",
        "received",
        "request",
        "server",
        "session",
    )

    def __init__(
        self, entry: RouteEntry, received: Request, request: bytes, client: Address = NOBODY
    ) -> None:
        self.client = client
        self.received = received
        self.request = request
        self.pool = entry.pool
        self.server: Server | None = None
        self.key: bytes | None = None
        self.inspects_response = entry.inspects_response
        self.actions = entry.actions
        self.edits: HeaderEdits | None = None
        self.compression = entry.compression
        self.coding = entry.compression.accepted(received) if entry.compression is not None else ""
        self.compressible = False
        self.session = NONE
        self.lookup: Lookup | None = None
        self.concurrency: tuple[ConcurrencyLimiter, ...] = ()
        self.permit: Permit | None = None

    def release(self, seconds: float | None, failed: str | None, now: float) -> None:
        """Release the request's concurrency limits, and report its result to the route's breaker.

        Args:
            seconds: Its duration, if it got a complete response.
            failed: The kind of failure; "" for a success, None if the result should not count.
            now: Monotonic seconds.
        """
        for limiter in self.concurrency:
            limiter.leave(seconds)
        if self.permit is not None:
            self.permit(failed, now)

        # Forget both, so that a second call has no effect.
        self.concurrency = ()
        self.permit = None

    def choose_coder(
        self, head: bytes, parsed: ResponseHead, length: int, *, takes_chunks: bool
    ) -> Coder | None:
        """Return the Coder that compresses a response, or None if it is not compressed.

        Args:
            head: The response head.
            parsed: The same head, parsed.
            length: The length of the body that follows.
            takes_chunks: The client understands chunked bodies.
        """
        # The compressed length isn't known in advance, so compression requires chunks.
        if not takes_chunks:
            self.coding = ""

        # A response to HEAD has no body, but it must get the same header fields as one to GET.
        to_head = self.received.method == b"HEAD"
        content_length = parsed.length if to_head else length
        if (
            not content_length
            or self.compression is None
            or not self.compression.applies(head, parsed, content_length)
        ):
            return None

        # Note this even if the client accepts no coding, because `coded` still edits the head.
        self.compressible = True
        return self.compression.coder(self.coding) if self.coding and not to_head else None

    def coded(self, head: bytes) -> bytes:
        """Return the head for the client, with the fields that depend on compression."""
        if self.compressible:
            return coded_head(head, self.coding)
        if self.compression is not None and head.startswith(_NOT_MODIFIED):
            return not_modified_head(
                head, self.coding, self.received.header(b"if-none-match") or b""
            )
        return head


class Rules:
    """Finds the route of each request, and applies its rules.

    Each worker has one instance. A Stream calls `find` for every request. If the route has rules,
    it calls `apply` before the request is sent, and `edit_response_head` when the response arrives.

    Attributes:
        find: Returns the first route that matches a host and a path, ignoring other conditions.
        choose: Returns the first route whose conditions all match a request.
        pools: The worker's pools, by name.
        session_share: The share of the sessions that stay during a drain. See Status.
        access: The access rules, if the balancer or any route has some.
        own_edits: The changes to the proxy's own errors and redirects.
        screens: Whether any request is screened. See `RouteEntry.is_screened`.
    """

    find: Callable[[str, str], RouteEntry | None]
    choose: Callable[[Request], RouteEntry | None]

    def __init__(
        self,
        runtime: Runtime,
        limiter: Limiter,
        sessions: SessionSender,
        lookups: SessionLookups,
        used_sessions: UsedSessionSender,
    ) -> None:
        self._runtime = runtime
        self._limiter = limiter
        self._sessions = sessions
        self._lookups = lookups
        self.pools: Mapping[str, ProxyPool] = {}
        self._entries: list[RouteEntry] = []
        self._pools_with_own_route: set[str] = set()
        self.access: AccessControl | None = None
        self.own_edits: HeaderEdits | None = None
        self.screens = False
        self.session_share = 1.0
        self._used_sessions = used_sessions

    def configure(
        self,
        balancer: Balancer,
        pools: Mapping[str, ProxyPool],
        breakers: Iterable[RouteBreaker | None],
        secrets: Sequence[bytes],
    ) -> None:
        """Compile the routes of a new Plan.

        `breakers` has an entry for each route, in order. For `secrets`, see AccessControl.
        """
        self.pools = pools
        self._pools_with_own_route = {route.pool for route in balancer.routes if route.pool}
        self._entries = [
            RouteEntry(route, self._runtime, pools, self._limiter, breaker)
            for route, breaker in zip(balancer.routes, breakers, strict=True)
        ]
        router = Router(balancer.routes, self._entries)
        self.find = router.find
        self.choose = router.choose

        has_access_rules = balancer.access or any(route.is_restricted for route in balancer.routes)
        self.access = AccessControl(balancer, secrets) if has_access_rules else None
        self.own_edits = own_response_edits(balancer.response_fields)
        self._choose_screening(strict_targets=balancer.strict_targets)

    def _choose_screening(self, *, strict_targets: bool) -> None:
        """Decide for which routes requests are screened."""
        log = self._runtime.access_log
        screens_all = (
            self.access is not None
            or (self.own_edits is not None and self.own_edits.has_variables)
            or (log is not None and log.lines.has_headers)
        )
        self.screens = screens_all or any(entry.is_screened for entry in self._entries)

        for entry in self._entries:
            # If a route's conditions don't hold, its request may belong to any other route.
            entry.is_screened |= screens_all or (self.screens and entry.route.conditional)
            entry.is_checked = entry.is_screened or strict_targets

    def inspect_all(self, everything: bool) -> None:
        """Set whether all routes are treated as if they had rules, as in overload or a drain."""
        is_logged = self._runtime.access_log is not None
        for entry in self._entries:
            entry.applies_rules = entry.has_rules or everything
            entry.only_sessions = entry.has_only_sessions and not everything
            entry.inspects_request = entry.applies_rules or entry.is_checked or is_logged
            entry.only_logs = is_logged and not (entry.applies_rules or entry.is_checked)

    # Requests

    def find_route(self, request: Request) -> RouteEntry | None:
        """Return the first route that matches a request, including its conditions."""
        entry = self.find(request.host, request.path.decode("latin-1"))
        return self.choose(request) if entry is not None and entry.route.conditional else entry

    def find_pool(self, request: Request) -> ProxyPool | None:
        """Return the first pool of the request's route; None if no server gets the request."""
        entry = self.find_route(request)
        return entry.pool if entry is not None else None

    def apply(
        self,
        entry: RouteEntry,
        request: Request,
        forwarded: bytes,
        *,
        client: Address,
        trusted: bool,
        now: float,
    ) -> RoutedRequest | Refusal | FixedResponse | str:
        """Apply the rules of a route and its pool in their order, then pick a server.

        Args:
            entry: The result of `find`.
            request: The request as the client sent it.
            forwarded: The same request as it would be forwarded, with the first part of its body.
            client: See RoutedRequest.
            trusted: Whether a header field may raise the request's priority.
            now: Monotonic seconds.

        Returns:
            The request with its server, or why it gets none: the refusal of a limit, the route's
            own response, or a reason from `own_responses.ERRORS`.
        """
        # `find` has matched only the host and the path. Check the other conditions, if any.
        route_entry = self.choose(request) if entry.route.conditional else entry
        if route_entry is None:
            return "no_route"

        routed = RoutedRequest(route_entry, request, forwarded, client)
        refused = self._admit(route_entry, request, routed, trusted, now)
        if refused is not None:
            # The limits that admitted the request before the refusal must stop counting it.
            routed.release(None, None, now)
            return refused

        pool = routed.pool
        routed.key = pool.key.of(request) if pool.key is not None else None
        if pool.stickiness is not None:
            self.pick_by_session(routed, now)
        else:
            routed.server = pool.pick(routed.key, now)
        return routed

    def _admit(
        self, entry: RouteEntry, request: Request, routed: RoutedRequest, trusted: bool, now: float
    ) -> Refusal | FixedResponse | str | None:
        """Apply the route's limits, breaker and actions. Return the refusal, if there is one."""
        refusal = _apply_limits(entry.limits, request, routed, trusted)
        if refusal is not None:
            return refusal

        if entry.breaker is not None:
            routed.permit = entry.breaker.admit(now)
            if routed.permit is None:
                return "route_open"

        if entry.actions is not None:
            refused = self._apply_actions(entry.actions, request, routed)
            if refused is not None:
                return refused

        # The limits of the pool come last, because a split among the actions chooses the pool.
        if routed.pool.name in entry.pool_limits:
            return _apply_limits(entry.pool_limits[routed.pool.name], request, routed, trusted)
        return None

    def _apply_actions(
        self, actions: RouteActions, request: Request, routed: RoutedRequest
    ) -> FixedResponse | str | None:
        """Apply the route's actions: its own response, rewrites, and a split among pools."""
        if actions.answer is not None:
            return actions.answer

        if actions.request is not None:
            try:
                routed.request = actions.request.apply(routed.request, request.target, request)
            except HttpError as error:
                return error.reason
        routed.edits = actions.response

        if actions.split is not None:
            routed.pool = self._choose_split_pool(actions.split, request)
        return None

    def _choose_split_pool(
        self, split: TrafficSplitter, request: Request, *, may_forward: bool = True
    ) -> ProxyPool:
        """Return the pool of the request's session, or else the split's first usable choice."""
        name = self._pool_of_session(split, request, may_forward=may_forward)
        if name is not None:
            return self.pools[name]

        pools = [self.pools[name] for name in split.order(request)]
        usable = [pool for pool in pools if pool.state.usable] or pools
        # Don't wait for the health checks of a pool whose servers all refuse connections.
        reachable = (pool for pool in usable if len(pool.state.suspects) < pool.state.usable)
        return next(reachable, usable[0])

    def _pool_of_session(
        self, split: TrafficSplitter, request: Request, *, may_forward: bool = True
    ) -> str | None:
        """Return the pool of a split in which the request has a cookie session that can go on.

        A client that had to leave a pool still has its cookie, so the newest cookie wins. One that
        another route may have set says less about the split, and comes last.
        """
        ranks: dict[str, tuple[bool, int]] = {}
        for name in (*split.pools, *split.unweighted):
            pool = self.pools[name]
            if pool.stickiness is None:
                continue
            session = pool.stickiness.read(request, self._runtime.wall_s)
            if session is None:
                continue

            # Another region has its own weights and servers.
            is_away = pool.stickiness.forwards and session.region != self._runtime.balancer.region
            if (is_away and may_forward) or (name in split.pools and pool.state.usable):
                ranks[name] = (name not in self._pools_with_own_route, session.issued)
        return max(ranks, key=ranks.__getitem__, default=None)

    def pick_by_session(self, routed: RoutedRequest, now: float, guest: str = "") -> None:
        """Set `routed.server` to the server of its session. The algorithm picks for a new session.

        The server stays None if the session may live in another region, or if the request has to
        `wait` for the lookup of its session.

        Args:
            routed: The request.
            now: Monotonic seconds.
            guest: MOVES or STAYS to serve a session of another region here. See
                `CookieStickiness.find`.
        """
        split = routed.actions.split if guest and routed.actions is not None else None
        # A reload may have removed a pool while the request was in another region.
        if split is not None and self.pools.keys() >= {*split.pools, *split.unweighted}:
            routed.pool = self._choose_split_pool(split, routed.received, may_forward=False)

        pool = routed.pool
        stickiness = pool.stickiness

        # A reload may have removed the rule while the request was waiting.
        if stickiness is None:
            routed.session = NONE
            routed.server = pool.pick(routed.key, now)
            return

        # Our own cookie isn't meant for the server.
        own_cookie = stickiness.cookie if isinstance(stickiness, StickTable) else stickiness
        if own_cookie is not None:
            routed.request = without_cookie(routed.request, own_cookie.name)

        session = stickiness.find(routed.received, pool.state, self._runtime.wall_s, guest)
        if session.unknown:
            # The request has already waited, and the answer is late. Serve it here without moving
            # the session, because the answer may arrive for the next request.
            if routed.lookup is not None:
                routed.lookup = None
                guest = STAYS
            else:
                # Start a lookup. If that isn't possible, the session moves here.
                routed.lookup = self._lookups.look_up(pool.name, session.unknown)
                guest = MOVES
            if routed.lookup is None:
                session = stickiness.find(routed.received, pool.state, self._runtime.wall_s, guest)

        routed.session = session
        if session.away is not None or session.unknown:
            return

        # If the session's server is full, its successor takes this one request.
        server = session.server
        if server is None and session.spill:
            server = self.successor(routed)
        routed.server = server or pool.pick(routed.key, now)

        # Pass on a new or changed session, by a cookie or by a message to the other workers.
        if isinstance(stickiness, CookieStickiness):
            routed.inspects_response = routed.inspects_response or session.sets_cookie
        elif stickiness.has_unsent:
            self._sessions.send_soon()

    def successor(self, routed: RoutedRequest, tried: Collection[str] = ()) -> Server | None:
        """Return the server that takes over the request's session; None without a session."""
        pool = routed.pool
        if pool.stickiness is None:
            return None
        return pool.stickiness.successor(routed.received, pool.state, self._runtime.wall_s, tried)

    def wait(
        self, routed: RoutedRequest, request: UpstreamRequest, on_no_server: Callable[[], bool]
    ) -> None:
        """Let a request wait for the lookup of its session, and then send it.

        Args:
            routed: What the rules have decided so far.
            request: The request that waits.
            on_no_server: Called if there is still no server after the lookup. It returns whether
                the request goes on in this region.
        """

        def resume() -> None:
            self.pick_by_session(routed, self._runtime.clock())
            stays = routed.server is not None or on_no_server()
            if stays and routed.server is not None:
                request.try_next(routed.pool, routed.server)

        assert routed.lookup is not None
        request.pool = routed.pool
        self._lookups.wait(routed.lookup, request, resume)

    # Sessions in a drain

    def leaves(self, entry: RouteEntry, request: Request) -> bool:
        """Whether a request leaves the draining region, because no session keeps it here.

        A request whose session may live in another region stays for now: `apply` handles it.
        """
        route_entry = self.choose(request) if entry.route.conditional else entry
        if route_entry is None:
            return True

        # In a split, only the session that would serve the request counts.
        names = route_entry.route.pools
        split = route_entry.actions.split if route_entry.actions is not None else None
        if split is not None and (current := self._pool_of_session(split, request)):
            names = (current,)

        for name in names:
            session = self._session_in(self.pools[name], request)
            # None means that the session may live elsewhere, and b"" that the pool has none.
            if session is None:
                return False
            if session:
                # Each session has a fixed number between 0 and 1. As the share shrinks during the
                # drain, the sessions leave in the order of these numbers.
                stays = session_unit(session) < self.session_share
                if stays:
                    self._used_sessions.add(session)
                return not stays
        return True

    def session_of(self, routed: RoutedRequest | None) -> bytes:
        """Return the id of the request's sticky session in this region; b"" without one."""
        if routed is None:
            return b""
        return self._session_in(routed.pool, routed.received) or b""

    def _session_in(self, pool: ProxyPool, request: Request) -> bytes | None:
        rule = pool.stickiness
        return b"" if rule is None else rule.session_here(request, pool.state, self._runtime.wall_s)

    # Responses

    def edit_response_head(
        self, routed: RoutedRequest, head: bytes, server: Server, *, secure: bool
    ) -> bytes:
        """Apply the route's changes to a response head, and add the session's cookie.

        Args:
            routed: The request.
            head: The head for the client.
            server: The server that has answered.
            secure: The client uses TLS, so the cookie is only for TLS.
        """
        if routed.compression is not None:
            head = routed.coded(head)

        actions = routed.actions
        if actions is not None and actions.location is not None:
            origins = _server_origins(routed.pool, server, actions.forward_host)
            head = actions.location.apply(head, routed.received.host, origins)

        # The edits come before the cookie, which depends on the final Cache-Control.
        if routed.edits is not None:
            head = routed.edits.apply(head, routed.received)
        elif self._runtime.response_edits is not None:
            head = self._runtime.response_edits.apply_constants(head, len(head))

        stickiness = routed.pool.stickiness
        wall_s = self._runtime.wall_s

        if isinstance(stickiness, CookieStickiness) and routed.session.sets_cookie:
            session = routed.session.session or stickiness.begin(
                server, wall_s, os.urandom(ID_BYTES)
            )
            return _with_session(head, stickiness, session, wall_s, secure=secure)

        # If the server sets its session cookie, learn it and add our own cookie for it. Otherwise
        # send our cookie only if the session has changed.
        if isinstance(stickiness, StickTable) and stickiness.cookie is not None:
            value = cookie_set_by(head, stickiness.learned)
            changed = routed.session.session
            if value is not None:
                stickiness.learn(value, server.id, wall_s)
                if stickiness.has_unsent:
                    self._sessions.send_soon()
                changed = stickiness.cookie.begin_for(value, server, wall_s)
            if changed is not None:
                return _with_session(head, stickiness.cookie, changed, wall_s, secure=secure)

        return head


def _server_origins(pool: ProxyPool, server: Server, forward_host: str) -> tuple[str, str]:
    """Return the URLs by which a server may refer to itself: its address, and the route's `host`."""
    scheme = "http" if pool.state.pool.tls_to(server) is None else "https"
    address = host_port(server.host, server.port)
    return f"{scheme}://{address}", f"{scheme}://{forward_host or address}"


def _with_session(
    head: bytes, stickiness: CookieStickiness, session: Session, now: int, *, secure: bool
) -> bytes:
    """Add our cookie for `session` to a head, unless a shared cache would give it to others."""
    return with_cookie(
        head, set_cookie(stickiness.sticky, stickiness.sealed(session), secure=secure), now
    )


def _apply_limits(
    limits: RouteLimits, request: Request, routed: RoutedRequest, trusted: bool
) -> Refusal | None:
    """Return the refusal of a limit; None if all limits admit the request."""
    admission = limits.admit(request, routed.client, trusted)
    if isinstance(admission, Refusal):
        return admission
    routed.concurrency = (*routed.concurrency, *admission)
    return None
