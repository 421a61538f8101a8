"""Chooses another region for a request that this one can't serve: it drains, or has no server.

Region failover steers like the front door, but without this region. It also forwards requests to
the region where their sticky session lives. The other regions are the servers of special pools,
with persistent connections. This module only decides; the Stream acts. A request goes to at most
one other region (`http/region_hop.py`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from http import HTTPStatus
from typing import NamedTuple

from gslb.balancer.proxy.pool import ProxyPool
from gslb.balancer.proxy.rules import RoutedRequest
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.streams.request_extras import RequestExtras
from gslb.balancer.proxy.upstream_request import UpstreamRequest
from gslb.balancer.sessions.session import Session, lives_in, session_unit, states_for
from gslb.balancer.sessions.stickiness import MOVES, STAYS
from gslb.common.telemetry import Counters
from gslb.http import grpc, region_hop
from gslb.http.client_address import NOBODY, parse_address
from gslb.http.forwarding import Peer, client_scheme, uses_tls
from gslb.http.own_responses import ERRORS
from gslb.http.request import host_name
from gslb.http.request_head import RequestHead, request_specials
from gslb.http.signed_urls import is_presigned
from gslb.model import (
    Address,
    Decision,
    Region,
    RegionFailoverRule,
    Server,
    State,
    Status,
    World,
    below,
    closest,
)
from gslb.steering.decision_cache import DecisionCache
from gslb.steering.geo.locate import Locator

_REFUSE = RegionFailoverRule("refuse")
LOSSES_MAX = 2  # a request that so many servers got without answering is not sent again
_SAFE = frozenset({b"GET", b"HEAD"})
# Errors after which nothing was sent to a server.
UNSENT = frozenset(
    {
        "no_healthy_server",
        "servers_full",
        "connect_failed",
        "connect_timeout",
        "tls_failed",
        "server_busy",
    }
)
FORWARDS = ("forwarded", "busy", "failed", "no_tls", "unknown_host")


class Forward(NamedTuple):
    """Send the request to another region."""

    pool: ProxyPool
    server: Server
    request: bytes  # with the signed hop field


class RegionRedirect(NamedTuple):
    """Send the client to another region."""

    status: int
    start: bytes  # status line and fields of the response


class RegionFailover:
    """The other regions, for one worker."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.pools: Mapping[str, ProxyPool] = {}
        # The region drains: requests go to another one, unless their session stays.
        self.draining = False
        self.session_share = 1.0  # see Status
        self._secret = b""
        self._old_secrets: tuple[bytes, ...] = ()
        self._rule = _REFUSE
        self._world: World | None = None
        self.locate(Locator(None, {}))

    # Worlds

    def swap(self, world: World, pools: Mapping[str, ProxyPool], counters: Counters) -> None:
        """Use this World from now on; `pools` have its other regions as servers."""
        balancer = world.plan.balancer
        before = self._world
        assert balancer is not None
        self.pools = pools
        self.draining = world.status.draining and bool(balancer.region_failover.services)
        self.session_share = world.status.session_share
        self._world = world
        if before is None or before.plan is not world.plan:
            self._rule = balancer.region_failover
            self._secret = world.plan.session_secret
            self._old_secrets = world.plan.old_session_secrets
            self._results = {
                result: counters.index("gslb_region_failover_total", result=result)
                for result in ("proxied", "redirected", "no_region", "second_hop")
            } | {
                result: counters.index("gslb_remote_session_requests_total", result=result)
                for result in FORWARDS
            }
            self._cells = counters.cells
            self.locate(Locator(None, self._rule.steered))
        else:
            self._regions.update(world.status)
        states = self._states(world)
        now = self._runtime.clock()
        for name, pool in pools.items():
            if name != self._rule.sessions:  # draining regions keep their sessions
                pool.state.update(pool.state.pool, states, {}, now)

    def locate(self, locator: Locator) -> None:
        """Use this Locator from now on, and discard the cached decisions."""
        status = self._world.status if self._world is not None else Status()
        self._regions = DecisionCache(self._rule.steered, status, locator.find, _first_region)

    def _states(self, world: World) -> Mapping[str, State]:
        """Return the regions that are not up, in the form of `Status.servers`."""
        return {
            f"{pool}/{name}": status.state
            for pool in self.pools
            for name, status in world.status.regions.items()
            if status.state is not State.UP
        }

    def tunnel_unit(self, session: bytes) -> float:
        """Return the `session_unit` of a new tunnel.

        It is -1.0 if no other region could take the tunnel, so that it stays.
        """
        unit = session_unit(session)
        return -1.0 if self.draining and unit >= self.session_share else unit

    @property
    def has_other(self) -> bool:
        """Whether another region can take clients of this one."""
        return any(
            pool.state.usable for name, pool in self.pools.items() if name != self._rule.sessions
        )

    @property
    def has_reachable_other(self) -> bool:
        """Like `has_other`, without the regions whose last connection has failed or was slow."""
        return any(
            pool.state.has_trusted(())
            for name, pool in self.pools.items()
            if name != self._rule.sessions
        )

    # From another region

    def forwarded_client(self, head: RequestHead, host: bytes, peer: Peer) -> Peer | None:
        """Return the client of a request that an edge or another region has forwarded.

        Returns:
            None if the request has no hop field, and `peer` itself if its signature is invalid.
        """
        for field in head.specials:
            if field.name != region_hop.FIELD:
                continue
            client = region_hop.verify(
                field.value,
                head.method,
                host,
                head.target,
                self._secret,
                self._runtime.wall_s,
                self._old_secrets,
            )
            if client is None:
                return peer
            return replace(
                peer,
                address=client.address,
                scheme=client.scheme,
                keeps_session=client.keeps_session,
                trusted=False,
                from_edge=client.from_edge,
            )
        return None

    # To another region

    def applies(self, reason: str, request: UpstreamRequest) -> bool:
        """Whether a request that has failed may be sent to another region."""
        pool = request.pool
        return _may_travel(reason, request) and (
            pool is None or pool.state.pool.name not in self.pools
        )

    def error(
        self, reason: str, request: UpstreamRequest, extras: RequestExtras | None
    ) -> tuple[int, str]:
        """Return the status and the text of an error.

        The status 421 lets the node that has forwarded the request serve it elsewhere.
        """
        status, detail = ERRORS[reason]
        is_forwarded = extras is not None and extras.peer is not None
        if is_forwarded and _may_travel(reason, request):
            return region_hop.MISDIRECTED, detail
        return status, detail

    def decide(
        self,
        host: str,
        request: bytes,
        peer: Peer,
        hop: Peer | None,
        *,
        keeps_session: bool = False,
    ) -> Forward | RegionRedirect | None:
        """Decide where a request goes. Return None if no other region can take it.

        Args:
            host: The request's host, in lower case.
            request: The request before our rules changed it; the other region applies its own.
            peer: The peer of the client connection.
            hop: The client, if another node has forwarded the request (see `forwarded_client`).
            keeps_session: Only this request leaves; its sticky session stays here.
        """
        if hop is not None and not hop.from_edge:
            self._count("second_hop")
            return None
        service, named = self._service(host)
        client = self._client(request, hop or peer)
        choice = None
        if service:
            steered_as = self._steered_as(service, host, named=named)
            choice = self._find(service, steered_as, client.address)
        if choice is None:
            self._count("no_region")
            return None
        pool, server, region = choice
        # An edge forwards only the requests that a redirect would break.
        may_redirect = named and hop is None and not grpc.is_call(request)
        if (
            self._rule.mode == "redirect"
            and may_redirect
            and not is_presigned(request)
            and self._world is not None
        ):
            self._count("redirected")
            url = self._rule.services[service].url_of(region)
            url = url.replace("*", self._world.plan.below(host_name(host)), 1)
            return _redirect(region, url, request)
        self._count("proxied")
        public_name = "" if named else self._public_name(service, host)
        signed = self._signed(request, client._replace(keeps_session=keeps_session), public_name)
        return Forward(pool, server, signed)

    def decide_by_session(
        self, routed: RoutedRequest, host: str, extras: RequestExtras, peer: Peer
    ) -> Forward | RegionRedirect | str:
        """Decide where a request goes whose sticky session may live in another region.

        Args:
            routed: What the rules have decided.
            host: The request's host, in lower case.
            extras: The request's extras.
            peer: The peer of the client connection.

        Returns:
            Where it goes. If it is served here, what becomes of its session: MOVES or STAYS.
        """
        session = routed.session.away
        stickiness = routed.pool.stickiness
        hop = extras.peer
        if (hop is not None and not hop.from_edge) or session is None or stickiness is None:
            return STAYS if hop is not None and hop.keeps_session else MOVES
        service, named = self._service(host)
        # For an unknown host, the other region may serve something else.
        is_known_host = named or bool(self._own_host(host))
        if not is_known_host:
            self._count("unknown_host")
        client = self._client(extras.original, hop or peer)
        states = self._region_states(service, session) if is_known_host else {}
        if states:
            permitted = self._regions.permitted(
                self._steered_as(service, host, named=named), _parsed(client.address)
            )
            states = {
                name: state
                for name, state in states.items()
                if permitted is None or name in permitted
            }
        region = lives_in(session, states, stickiness.sticky.failback_s, self._runtime.wall_s)
        if region == self._runtime.balancer.region:
            return MOVES
        pool = self.pools[self._rule.sessions]
        server = pool.state.only(region)
        if region and server is None:
            self._count("busy")
            # A stale status means that this node is isolated, as with two regions and no store.
            # Then health checks will never mark the other region down.
            return MOVES if self._world is not None and self._world.status.stale else STAYS
        if server is not None and (client.scheme != b"https" or server.protocol == "https"):
            self._count("forwarded")
            name = "" if named else self._public_name(service, host)
            return Forward(pool, server, self._signed(extras.original, client, name))
        if server is not None:
            self._count("no_tls")
        if self.draining:
            return self.decide(host, extras.original, peer, hop) or MOVES
        return MOVES

    def _region_states(self, service: str, session: Session) -> dict[str, State]:
        """Return the states of a service's regions, with this one; {} if it has no other."""
        if self._world is None or service not in self._rule.services:
            return {}
        status = self._world.status
        here = {self._runtime.balancer.region: State.DRAINING if status.draining else State.UP}
        return here | states_for(session, status, service, self._rule.services[service].regions)

    def is_session_pool(self, pool: ProxyPool | None) -> bool:
        """Whether this pool forwards requests to the region of their session."""
        return pool is not None and pool.state.pool.name == self._rule.sessions

    def serves_again(self, reason: str, pool: ProxyPool | None, *, repeatable: bool) -> bool:
        """Whether a request that failed at its session's region is served here.

        It is if it was not sent, or if it is safe to repeat.
        """
        if not self.is_session_pool(pool):
            return False
        if reason not in UNSENT and not (repeatable and reason == "upstream_closed"):
            return False
        self._count("failed")
        return True

    def _count(self, result: str) -> None:
        self._cells[self._results[result]] += 1

    def _own_host(self, host: str) -> str:
        """Return the host or wildcard in this region's URLs that matches `host`, or ""."""
        own_hosts = self._rule.own
        match = host if host in own_hosts else closest(host_name(host), own_hosts)
        return match if match == host or match[:1] == "*" else ""

    def _public_name(self, service: str, host: str) -> str:
        """Translate `host`, from this region's URL, to the name that other regions know."""
        settings = self._rule.services[service]
        labels = below(host_name(host), self._own_host(host))
        return service.replace("*", labels, 1) if settings.is_wildcard else settings.public_name

    def _signed(self, request: bytes, client: region_hop.RegionHop, host: str) -> bytes:
        """Return the request with the signed hop field. `host` replaces its Host, unless empty."""
        runtime = self._runtime
        return region_hop.sign(
            request, runtime.balancer.region, client, self._secret, runtime.wall_s, host.encode()
        )

    def _client(self, request: bytes, peer: Peer) -> region_hop.RegionHop:
        """Return the client's address and scheme. A trusted proxy names them in its fields."""
        if not peer.trusted:
            return region_hop.RegionHop(peer.address, peer.scheme)
        specials = request_specials(request[: request.index(b"\r\n\r\n") + 4])
        address, forwarded_scheme = self._runtime.client_end(peer, specials)
        has_tls = uses_tls(client_scheme(specials, peer, forwarded_scheme))
        return region_hop.RegionHop(address, b"https" if has_tls else b"http")

    def _service(self, host: str) -> tuple[str, bool]:
        """Find the service that a Host stands for.

        Returns:
            The service, or "" if it has no other region; and whether Host is a name of the service.
            Otherwise Host is the name of this region, or of one that it stands in for, and the
            front door has redirected the client there.
        """
        name = host_name(host)
        own_host = self._own_host(host)
        service = self._world.plan.service_of(name) if self._world is not None else ""
        # A wildcard service may also match the name of this region.
        if service in self._rule.services and (not own_host or name == service):
            return service, True
        default = "" if service else next(iter(self._rule.own.values()), "")
        return self._rule.own.get(own_host) or default, False

    def _steered_as(self, service: str, host: str, *, named: bool) -> str:
        """Return the key in `RegionFailoverRule.steered`, for the results of `_service`."""
        if named or not self._rule.shared:
            return service
        key = self._rule.shared_key(self._own_host(host))
        return key if key in self._rule.shared else service

    def _find(
        self, service: str, steered_as: str, address: bytes
    ) -> tuple[ProxyPool, Server, Region] | None:
        """Find the region for a client, and its pool and server. None if no other one is up.

        A retry may go to any server of the pool, so the pool has only regions that the client may
        get.
        """
        client = _parsed(address)
        rule = self._rule
        region = self._regions.find(steered_as, client, self._runtime.clock())
        if region is None:
            return None
        permitted = self._regions.permitted(steered_as, client)
        if permitted is None:
            pool_name = rule.pool_of[service]
        else:
            others = permitted.intersection(other.name for other in rule.services[service].regions)
            pool_name = rule.fenced_pools.get(others) or rule.fenced_pools[frozenset({region.name})]
        pool = self.pools[pool_name]
        for server in pool.state.usable_servers:
            if server.id == region.name:
                return pool, server, region
        return None


def _may_travel(reason: str, request: UpstreamRequest) -> bool:
    """Whether a failed request may go to another region: its last try was not sent, or not read.

    A request that crashes servers must not go from region to region. So after one server was lost
    with it, it may go only if the next server, which never had it, was down too: then something
    else is ending the servers. After two losses it never goes.
    """
    retries = request.retries
    is_unread = reason == "upstream_closed" and retries is not None and retries.unread
    if not is_unread and reason not in UNSENT:
        return False
    if retries is None or not retries.lost_at:
        return True
    return len(retries.lost_at) < LOSSES_MAX and retries.tried[-1] not in retries.lost_at


def _parsed(address: bytes) -> Address:
    return parse_address(address.decode("ascii", "replace")) or NOBODY


def _first_region(decision: Decision) -> Region | None:
    return decision.regions[0] if decision.outcome == "steered" and decision.regions else None


def _redirect(region: Region, url: str, request: bytes) -> RegionRedirect:
    """Redirect like the front door: 302 for GET and HEAD, otherwise 307 (RFC 9110 §15.4)."""
    method, target, _ = request.split(b" ", 2)
    status = HTTPStatus.FOUND if method in _SAFE else HTTPStatus.TEMPORARY_REDIRECT
    target = target if target[:1] == b"/" else b"/"
    line = b"HTTP/1.1 %d %b\r\n" % (status, status.phrase.encode())
    fields = region.name.encode(), url.rstrip("/").encode(), target
    return RegionRedirect(status, line + b"X-Gslb-Region: %b\r\nLocation: %b%b\r\n" % fields)
