"""The steps for sticky sessions. `balancer/sessions/` has the rules that they apply."""

import math
import os
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import NamedTuple

from gslb.balancer.proxy.drill_meter import DrillMeter
from gslb.balancer.proxy.exchange import CompiledRoute, HttpExchange
from gslb.balancer.proxy.placement import FAILING_OPEN
from gslb.balancer.proxy.reports.sessions import SessionLookups, SessionSender, UsedSessionSender
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.routing.split import TrafficSplitter
from gslb.balancer.sessions.session import (
    ID_BYTES,
    Session,
    begun_in_drill,
    forget_verified,
    session_unit,
    settled_until,
)
from gslb.balancer.sessions.stickiness import (
    MOVES,
    NONE,
    STAYS,
    CookieStickiness,
    LocalSession,
    NoSession,
    SessionLocation,
    SessionLookup,
    StickTable,
)
from gslb.http.cookies import cookie_set_by, set_cookie, take_cookie, with_cookie, without_cookie
from gslb.http.request import Request
from gslb.model import Balancer, Server

SETTLED_MAX = 16_384  # valid cookies in a worker's cache
AFTER_DRILL_S = 5.0  # the drilled region may learn of the end this much later


class _Settled(NamedTuple):
    """What `pick` has found for a cookie whose session stays as it is."""

    session: SessionLookup
    server_id: str
    until: float  # see `settled_until`


class StickySessions:
    """Finds the pool and the server of a request's session, and sets its cookie.

    Attributes:
        session_share: The share of the sessions that stay during a drain. See Status.
    """

    def __init__(
        self,
        runtime: Runtime,
        sessions: SessionSender,
        lookups: SessionLookups,
        used_sessions: UsedSessionSender,
    ) -> None:
        self._runtime = runtime
        self._sessions = sessions
        self._lookups = lookups
        self._used_sessions = used_sessions
        self.session_share = 1.0
        self._last_drill: DrillMeter | None = None
        self._drilled_until = -math.inf

    def configure(self, balancer: Balancer, pools: Mapping[str, ProxyPool]) -> None:
        forget_verified()
        self._settled: dict[tuple[ProxyPool, bytes], _Settled] = {}  # by the cookie's value
        self._pools = pools
        self._pools_with_own_route = {route.pool for route in balancer.routes if route.pool}

    # Requests

    def choose_split_pool(
        self, split: TrafficSplitter, request: Request, *, may_forward: bool = True
    ) -> tuple[ProxyPool, ProxyPool]:
        """Return the pool to which a request is assigned, and the one that can serve it here.

        The first is that of its session, or else the split's first choice. If that has no server,
        the second is the split's first usable choice.
        """
        name, goes_on = self._pool_of_session(split, request, may_forward=may_forward)
        if goes_on:
            pool = self._pools[name]
            return pool, pool

        order = split.order(request)
        first = self._pools[next(order)]
        assigned = self._pools[name] if name else first
        if _is_reachable(first):
            return assigned, first
        pools = [first, *(self._pools[name] for name in order)]
        usable = [pool for pool in pools if self._serves(pool, split)] or pools
        return assigned, next(filter(_is_reachable, usable), usable[0])

    def _pool_of_session(
        self, split: TrafficSplitter, request: Request, *, may_forward: bool = True
    ) -> tuple[str, bool]:
        """Return the pool of a split in which the request has a cookie session, or else "".

        The second value says whether that session can go on. One that can is preferred.

        A client that had to leave a pool still has its cookie, so the newest cookie wins. One that
        another route may have set says less about the split, and comes last.
        """
        ranks: dict[str, tuple[bool, bool, int]] = {}
        for name in (*split.pools, *split.unweighted):
            pool = self._pools[name]
            if pool.stickiness is None:
                continue
            session = pool.stickiness.read(request, self._runtime.wall_s)
            if session is None:
                continue

            # Another region has its own weights and servers.
            is_away = pool.stickiness.forwards and session.region != self._runtime.balancer.region
            has_weight = name in split.pools
            goes_on = (is_away and may_forward) or (has_weight and self._serves(pool, split))
            if goes_on or has_weight:
                ranks[name] = (goes_on, name not in self._pools_with_own_route, session.issued)
        if not ranks:
            return "", False
        name = max(ranks, key=ranks.__getitem__)
        return name, ranks[name][0]

    def _serves(self, pool: ProxyPool, split: TrafficSplitter) -> bool:
        """Whether a pool of a split has usable servers, or fails open while none of them has any."""
        if pool.state.hides_servers:
            return not any(self._pools[name].state.usable for name in split.pools)
        return bool(pool.state.usable)

    def pick_cached(self, exchange: HttpExchange) -> None:
        """Like `pick`, with a cache by our cookie. No step may have changed the request's cookies."""
        pool = exchange.pool
        rule = pool.stickiness
        if not isinstance(rule, CookieStickiness) or not (
            taken := take_cookie(exchange.request.message, rule.name)
        ):
            self.pick(exchange)
            return

        value, message = taken
        settled = self._settled.get((pool, value))
        if settled is not None and self._runtime.wall_s < settled.until:
            server = pool.state.session_server(settled.server_id)
            if server is not None and not pool.is_taken(server.id):
                exchange.session_resumed(settled.session, server, message)
                return

        self.pick(exchange)
        self._remember(exchange, rule, value)

    def _remember(self, exchange: HttpExchange, rule: CookieStickiness, value: bytes) -> None:
        found = exchange.session
        if found.server is None or found.sets_cookie:
            return
        session = rule.read(exchange, self._runtime.wall_s)
        assert session is not None
        until = settled_until(session, rule.sticky)
        if until <= self._runtime.wall_s:
            return

        if len(self._settled) >= SETTLED_MAX:
            self._settled.clear()
        self._settled[exchange.pool, value] = _Settled(found, found.server.id, until)

    def pick(self, exchange: HttpExchange, guest: str = "") -> None:
        """Set `exchange.server` to the server of its session. The algorithm picks for a new session.

        The server stays None if the session may live in another region, or if the request has to
        `wait` for the lookup of its session.

        Args:
            exchange: The request.
            guest: MOVES or STAYS to serve a session of another region here. See
                `CookieStickiness.find`.
        """
        split = None
        if guest and exchange.route.actions and exchange.placement.state is not FAILING_OPEN:
            split = exchange.route.actions.split
        # A reload may have removed a pool while the request was in another region.
        if split is not None and self._pools.keys() >= {*split.pools, *split.unweighted}:
            _, serving = self.choose_split_pool(split, exchange, may_forward=False)
            exchange.pool_chosen(serving)

        pool = exchange.pool
        stickiness = pool.stickiness

        # Another pool of the split has the rule, or a reload has removed it during a wait.
        if stickiness is None:
            exchange.session_found(NONE)
            exchange.server_picked(pool.pick(exchange.key, self._runtime.clock()))
            return

        # Our own cookie isn't meant for the server.
        message = exchange.request.message
        own_cookie = stickiness.cookie if isinstance(stickiness, StickTable) else stickiness
        if own_cookie is not None:
            message = without_cookie(message, own_cookie.name)
        exchange.rewritten(message)

        session = stickiness.find(exchange, pool.state, self._runtime.wall_s, guest)
        if session.unknown:
            # The request has already waited, and the answer is late. Serve it here without moving
            # the session, because the answer may arrive for the next request.
            if exchange.lookup is not None:
                exchange.lookup_changed(None)
                guest = STAYS
            else:
                # Start a lookup. If that isn't possible, the session moves here.
                exchange.lookup_changed(self._lookups.look_up(pool.name, session.unknown))
                guest = MOVES
            if exchange.lookup is None:
                session = stickiness.find(exchange, pool.state, self._runtime.wall_s, guest)

        exchange.session_found(session)
        if session.away is not None or session.unknown:
            return

        server = session.server
        if server is None:
            successor = self.successor(exchange) if session.spill else None
            server = successor or pool.pick(exchange.key, self._runtime.clock())
        elif pool.is_taken(server.id):
            server = None  # the request is queued for it, or refused
        exchange.server_picked(server)

        # Tell the other workers of a new or changed session.
        if isinstance(stickiness, StickTable) and stickiness.has_unsent:
            self._sessions.send_soon()

    def successor(self, exchange: HttpExchange, tried: Collection[str] = ()) -> Server | None:
        """Return the server that takes over the request's session; None without a session."""
        pool = exchange.pool
        if pool.stickiness is None:
            return None
        return pool.stickiness.successor(exchange, pool.state, self._runtime.wall_s, tried)

    def wait(self, exchange: HttpExchange, on_no_server: Callable[[], bool]) -> None:
        """Let a request wait for the lookup of its session, and then send it.

        Args:
            exchange: The request.
            on_no_server: Called if there is still no server after the lookup. It returns whether
                the request goes on in this region.
        """
        request = exchange.request
        request.pool_chosen(exchange.pool)
        # The request needs no deadline of its own, because the lookup has one.
        request.pause(math.inf)
        attempt = request.attempt

        def resume() -> None:
            with request.contained():
                self.pick(exchange)
                stays = exchange.server is not None or on_no_server()
                if stays and exchange.server is not None:
                    request.try_next(exchange.pool, exchange.server)

        assert exchange.lookup is not None
        self._lookups.wait(exchange.lookup, lambda: request.attempt == attempt, resume)

    # Sessions in a drain

    def leaves(self, route: CompiledRoute, request: Request) -> bool:
        """Whether a request leaves the draining region, because no session keeps it here.

        A request whose session may live in another region stays for now: `pick` handles it.
        """
        session = self.session_on(route, request)
        if not isinstance(session, LocalSession):
            return isinstance(session, NoSession)
        # Each session has a fixed number between 0 and 1. As the share shrinks during the drain,
        # the sessions leave in the order of these numbers.
        stays = session_unit(session.id) < self.session_share
        if stays:
            self._used_sessions.add(session.id)
        return not stays

    def session_on(self, route: CompiledRoute, request: Request) -> SessionLocation:
        """Like `session_in`, before one of the route's pools has been chosen."""
        # In a split, only the session that would serve the request counts.
        names = route.config.pools
        split = route.actions.split if route.actions is not None else None
        if split is not None:
            current, goes_on = self._pool_of_session(split, request)
            names = (current,) if goes_on else names

        sessions = (self.session_in(self._pools[name], request) for name in names)
        return next((one for one in sessions if not isinstance(one, NoSession)), NoSession())

    def session_of(self, exchange: HttpExchange) -> bytes | None:
        """Return the id of the request's sticky session in this region, if it has one."""
        # A request can be forwarded to another region without having a pool here.
        session = self.session_in(exchange.pool, exchange) if exchange.pool else None
        return session.id if isinstance(session, LocalSession) else None

    def session_in(self, pool: ProxyPool, request: Request) -> SessionLocation:
        """Find out where the request's session for a pool lives."""
        if pool.stickiness is None:
            return NoSession()
        return pool.stickiness.locate_session(request, pool.state, self._runtime.wall_s)

    # Responses

    def add_cookie(self, exchange: HttpExchange, head: bytes) -> bytes:
        """Add our cookie to a response head if the session begins or has changed."""
        stickiness = exchange.pool.stickiness
        if not exchange.session.sets_cookie and isinstance(stickiness, CookieStickiness):
            return head  # as for most responses
        server = exchange.request.server
        assert server is not None
        wall_s = self._runtime.wall_s

        if isinstance(stickiness, CookieStickiness):
            session = exchange.session.session or stickiness.begin(
                server, wall_s, os.urandom(ID_BYTES)
            )
            session = self._apply_drill(exchange, stickiness, session)
            return _with_session(exchange, head, stickiness, session, wall_s)

        # If the server sets its session cookie, learn it and add our own cookie for it. Otherwise
        # send our cookie only if the session has changed.
        if isinstance(stickiness, StickTable) and stickiness.cookie is not None:
            value = cookie_set_by(head, stickiness.learned)
            changed = exchange.session.session
            if value is not None:
                stickiness.learn(value, server.id, wall_s)
                if stickiness.has_unsent:
                    self._sessions.send_soon()
                changed = stickiness.cookie.begin_for(value, server, wall_s)
            if changed is not None:
                changed = self._apply_drill(exchange, stickiness, changed)
                return _with_session(exchange, head, stickiness.cookie, changed, wall_s)

        return head

    def follow_drill(self, drill: DrillMeter | None, passed: Collection[str]) -> None:
        """Note the running drill, or that there is none, and `Status.passed_drills`."""
        for pool in self._pools.values():
            rule = pool.stickiness
            if cookie := rule.cookie if isinstance(rule, StickTable) else rule:
                cookie.passed_drills = passed
        if drill:
            is_here = drill.step.region == self._runtime.balancer.region
            self._last_drill = None if is_here else drill
            self._drilled_until = math.inf
        else:
            self._drilled_until = min(self._drilled_until, self._runtime.clock() + AFTER_DRILL_S)

    def _apply_drill(
        self, exchange: HttpExchange, stickiness: CookieStickiness | StickTable, session: Session
    ) -> Session:
        """Mark a session that begins with a request which the drilled region has forwarded.

        Otherwise the cookie would keep its user here, even after the drill has found this region
        broken. That includes the requests that are on their way or running as the drill ends.
        """
        drill = self._last_drill
        if drill is None or exchange.request.started >= self._drilled_until or session.home:
            return session

        # A server may replace the cookie that we have learned, as many do at a login.
        previous = stickiness.read(exchange, self._runtime.wall_s)
        was_marked = previous and previous.is_from_drill and previous.home == drill.step.region
        if was_marked or drill.may_have_forwarded(exchange):
            return begun_in_drill(session, drill.step.region)
        if previous is None or previous.region != session.region:
            drill.session_began(exchange)
        return session


def _is_reachable(pool: ProxyPool) -> bool:
    """A split doesn't wait for the health checks of a pool whose servers all refuse connections."""
    return len(pool.state.suspects) < pool.state.usable


def _with_session(
    exchange: HttpExchange, head: bytes, stickiness: CookieStickiness, session: Session, now: int
) -> bytes:
    """Add our cookie for `session` to a head, unless a shared cache would give it to others."""
    exchange.cookie_set(session.id)
    sticky = stickiness.sticky
    if sticky.domain and exchange.is_for_domain:
        sticky = replace(sticky, domain="")  # browsers refuse a cookie for somebody else's domain
    cookie = set_cookie(sticky, stickiness.sealed(session), secure=exchange.uses_tls)
    return with_cookie(head, cookie, now)
