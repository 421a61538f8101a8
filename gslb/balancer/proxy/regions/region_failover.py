"""Chooses another region for a request that this region can't serve.

This happens while the region drains, or when it has no usable server. The choice follows the same
steering as at the front door, but leaves out this region. A request is also forwarded if its sticky
session lives in another region, or if its pool spills over.

The other regions are the servers of special pools, with persistent connections. This module only
decides, and the handler carries out the decision. A request goes to at most one other region (see
`http/region_hop.py`).

Forwarding never changes which route a request is for, because another route may lead to another
application. So the Host matters. For example, eu-west drains, and its service www.example.com is also
in us-east:

    Host                  what it is                     the request
    www.example.com       the service, or an alias       goes to us-east with this Host
    eu-west.example.com   this region, on www's route    goes there as www.example.com, since
                                                         us-east may not know our name
    example.com           no service, on www's route     goes there with this Host
    wiki.example.org      no service, on its own route   stays here

If us-east has another route for example.com than for www, it hands that request back unsent. The
request is then *turned back*: eu-west serves it after all.

Other terms:

- The *hop field* is a signed header field, which tells the other region who the client is.
- A region is *held* if it has failed, and waits for a manual failback. Its data may be stale.
- A pool *fails open* if it uses servers whose checks fail, because it has no others.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from http import HTTPStatus
from typing import NamedTuple

from gslb.balancer.proxy.exchange import (
    CompiledRoute,
    Forward,
    HttpExchange,
    RegionRedirect,
    ServedHere,
)
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest
from gslb.balancer.routing.pool_services import PoolServices
from gslb.balancer.routing.router import Router
from gslb.balancer.self_report import has_servers
from gslb.balancer.sessions.session import Session, lives_in, session_unit, states_for
from gslb.balancer.sessions.stickiness import MOVES, STAYS
from gslb.common.telemetry import Cells, Counters
from gslb.http import grpc, region_hop
from gslb.http.client_address import LISTS, NOBODY, parse_address
from gslb.http.client_certificate import forwarded_certificate
from gslb.http.forwarding import Peer, client_scheme, uses_tls
from gslb.http.probe_token import is_signed_check, probe_tokens
from gslb.http.request import host_name
from gslb.http.request_head import RequestHead, request_specials
from gslb.http.signed_urls import is_presigned
from gslb.model import (
    Address,
    Decision,
    Destination,
    PoolSpillover,
    Region,
    RegionFailoverRule,
    Server,
    ServicePool,
    State,
    Status,
    World,
    below,
    closest,
    host_of,
)
from gslb.model.regions import authority
from gslb.steering.decision_cache import DecisionCache
from gslb.steering.geo.locate import Locator
from gslb.steering.hashing import client_unit
from gslb.steering.policies.fence import Fence
from gslb.steering.restrictions import Restriction, follows_leader, is_restricted, without_held
from gslb.steering.traffic_weight import excess, spills_over, traffic_weight_of

_REFUSE = RegionFailoverRule("refuse")

# A request isn't sent again after this many servers have received it without answering.
LOSSES_MAX = 2

_METHODS_FOR_302 = frozenset({b"GET", b"HEAD"})

# After these errors, it is certain that no server has received the request.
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

# The values of the label `result` of `gslb_remote_session_requests_total`.
FORWARDS = ("forwarded", "busy", "failed", "no_tls", "unknown_host")


class _Choice(NamedTuple):
    """Another region, with the pool and the server that stand for it."""

    pool: ProxyPool
    server: Server
    region: Region
    is_draining: bool


class _Site(NamedTuple):
    """The web site that the Host of a request stands for: see the table at the top.

    Attributes:
        service: The service with which the request fails over.
        steered_as: The key in `RegionFailoverRule.steered` by which the request is steered.
        is_service_name: The Host is the name of the service, or an alias.
        public_name: The name of the service that replaces the Host, if that is a name of this region
            or of one that it stands in for. The front door redirects clients to those.
    """

    service: str
    steered_as: str
    is_service_name: bool = False
    public_name: str | None = None

    @property
    def is_by_route(self) -> bool:
        """Whether only its route ties the request to the service."""
        return not (self.is_service_name or self.public_name)


class RegionFailover:
    """Decides whether a request leaves this region, and where it goes.

    Each worker has one instance, which the proxy updates with `swap`. A handler calls `leave` for a
    request that can't be served here, and `decide_by_session` for one whose session may live
    elsewhere. In the receiving region, `forwarded_client` verifies the request's signature.

    Attributes:
        pools: The pools whose servers are the other regions, by name.
        draining: Whether this region drains. Requests then go to another region, unless their
            session stays here.
        session_share: The share of the sessions that stay during a drain. See Status.
        is_held: Whether this region is held for manual failback of any service.
    """

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self.pools: Mapping[str, ProxyPool] = {}
        self.draining = False
        self.session_share = 1.0
        self.is_held = False
        self._secret = b""
        self._old_secrets: tuple[bytes, ...] = ()
        self._rule = _REFUSE
        self._pool_services: Mapping[str, frozenset[str]] = {}
        self._router = Router[CompiledRoute]((), ())
        self._world: World | None = None
        self._has_servers: bool | None = None  # cached by `_may_go_to` until the next `swap`
        # The metrics are looked up by `swap`.
        self._cells: Cells
        self._result_cells: dict[str, int] = {}
        self.locate(Locator(None, {}))

    # Worlds

    def swap(self, world: World, pools: Mapping[str, ProxyPool], counters: Counters) -> None:
        """Apply a new Plan or Status. The servers of `pools` are the other regions."""
        balancer = world.plan.balancer
        previous = self._world
        assert balancer is not None

        self.pools = pools
        self.draining = world.status.draining and bool(balancer.region_failover.services)
        self.session_share = world.status.session_share
        self.is_held = any(balancer.region in names for names in world.status.held.values())
        self._world = world
        self._has_servers = None

        if previous is None or previous.plan is not world.plan:
            self._rule = balancer.region_failover
            self._pool_services = PoolServices.of(world.plan).by_pool
            self._secret = world.plan.session_secret
            self._old_secrets = world.plan.old_session_secrets
            self._bind_metrics(counters)
            self.locate(Locator(None, self._rule.steered))
        else:
            self._decisions.update(world.status)

        # Stop failing over to unavailable regions, except by `_may_go_to`. The pool for sessions is
        # exempt, because a draining region still serves its sessions.
        states = self._unavailable_regions(world)
        now = self._runtime.clock()
        for name, pool in pools.items():
            if name != self._rule.sessions:
                pool.state.update(pool.state.pool, states, {}, now)

    def _bind_metrics(self, counters: Counters) -> None:
        """Look up the cells of the metrics, which can move with each Plan."""
        self._cells = counters.cells
        self._result_cells = {
            result: counters.index("gslb_region_failover_total", result=result)
            for result in ("proxied", "redirected", "no_region", "second_hop")
        }
        for result in FORWARDS:
            self._result_cells[result] = counters.index(
                "gslb_remote_session_requests_total", result=result
            )

    def routes_compiled(self, router: Router[CompiledRoute]) -> None:
        """Use the routes of a new Plan."""
        self._router = router

    def locate(self, locator: Locator) -> None:
        """Use this Locator from now on, and discard the cached decisions."""
        status = self._world.status if self._world is not None else Status()
        self._decisions = DecisionCache(self._rule.steered, status, locator.find, _first_region)

    def _unavailable_regions(self, world: World) -> Mapping[str, State]:
        """Return the regions that are down or drain, in the form of `Status.servers`."""
        return {
            f"{pool}/{name}": status.state
            for pool in self.pools
            for name, status in world.status.regions.items()
            if status.state not in (State.UP, State.UNKNOWN)
        }

    def _lacks_evidence(self, region: str) -> bool:
        """Whether health checks would never mark a region down, so that only requests can tell.

        Either this node is isolated, as with two regions and no store, or it neither probes the
        region nor has votes on it.
        """
        assert self._world is not None
        status = self._world.status
        health = status.regions.get(region)
        return status.stale or (health is not None and health.state is State.UNKNOWN)

    def tunnel_unit(self, session: bytes) -> float:
        """Return the number that decides when a new tunnel is closed in a drain.

        This is normally the `session_unit` of its session. If that session should have left
        already, no other region could take the tunnel; then the result is -1.0, so that the tunnel
        stays.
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
                is_unserved=client.is_unserved,
                service=client.service,
                has_waited=client.has_waited,
                certificate=forwarded_certificate(head.specials, client.certificate_digest),
            )
        return None

    def is_misdirected(self, exchange: HttpExchange) -> bool:
        """Whether a request has left another region on a service's route, but gets another here."""
        if exchange.hop is None or not exchange.hop.service:
            return False
        assert self._world is not None
        service = self._world.plan.services.get(exchange.hop.service)
        names = (service.name, *service.aliases) if service else ()
        return not any(self._has_same_route(exchange, host_of(name)) for name in names)

    def has_signed_check(self, exchange: HttpExchange) -> bool:
        """Whether a request has the signature of a service's check."""
        return is_signed_check(exchange, (self._secret, *self._old_secrets))

    # Leaders

    def leader_service(self, exchange: HttpExchange) -> str | None:
        """Return the service whose leader must serve a request, if there is one."""
        assert self._world is not None
        leaders = self._world.status.leaders
        if not leaders or exchange.request.is_check or exchange.route.config.stays_in_region:
            return None
        site = self._find_site(exchange)
        service = site.service if site else self._world.plan.service_of(host_name(exchange.host))
        if service not in leaders or self._would_change_route(exchange, site):
            return None
        return service

    def to_leader(self, exchange: HttpExchange, leader: str) -> Forward | None:
        """Forward a request to the region that leads its service. Return None if that can't be done.

        The state of that region doesn't matter, since no other may serve the request. It is never
        redirected, because a browser would stay at that region's URL.
        """
        if exchange.is_from_region:
            self._count("second_hop")
            return None
        site = self._find_site(exchange)
        pool = self._pool_with_only(leader)
        if pool is None or site is None:
            self._count("no_region")
            # On a new connection, the client follows DNS to the leader.
            exchange.connection.writer.close_after_response()
            exchange.connection.socket.go_away()
            return None

        self._count("proxied")
        client = self._identify_client(exchange)
        client = client._replace(is_unserved=True, has_waited=exchange.has_passed_limits)
        return Forward(pool, pool.state.pool.servers[0], self._sign(exchange, client, site))

    # Manual failback

    def must_all_clients_leave(self) -> bool:
        """Whether the region drains and keeps no sessions, while another one can take its clients.

        Unlike `draining` and `has_other`, this also holds with `region_failover: refuse`.
        """
        assert self._world is not None
        status = self._world.status
        if not status.draining or status.session_share:
            return False
        here = self._runtime.balancer.region
        up = {name for name, region in status.regions.items() if region.state is State.UP} - {here}
        shared = (service.region_names for service in self._world.plan.services.values())
        return any(here in names and not up.isdisjoint(names) for names in shared)

    def is_held_as_a_whole(self) -> bool:
        """Whether the whole region is held, and has not served last for any service."""
        if not self.is_held or self.session_share:
            return False
        assert self._world is not None
        services, status = self._world.plan.services, self._world.status
        here = self._runtime.balancer.region
        remaining = (
            without_held(services[name], None, status)
            for name in status.held.keys() & services.keys()
        )
        return not any(each is not None and here in each.regions for each in remaining)

    def must_leave(self, exchange: HttpExchange) -> bool:
        """Whether a request must not be served here, because this region is held for manual failback.

        An operator's drain lets sessions and late clients finish, so it counts only once they end.
        """
        if not self.is_held or exchange.is_signed_check or exchange.route.config.stays_in_region:
            return False
        assert self._world is not None
        plan, status = self._world.plan, self._world.status
        # Without `secrets.cookie`, no other node can sign a check for this one.
        if exchange.request.is_check and plan.probe_tokens == probe_tokens(plan.cluster, ()):
            return False
        here = self._runtime.balancer.region
        site = self._find_site(exchange)
        named = plan.service_of(host_name(exchange.host))

        # The region's own name may stand for several services, of which only some are held.
        is_for_all = not self.session_share or all(
            here in status.held.get(name, ()) for name in self._rule.services
        )
        if self._is_held_for(exchange, site.service if site and is_for_all else named, site):
            return True
        if named and (site is None or site.public_name is None):
            return False

        # The Host names no service, but its route may lead to the servers of one that is held.
        pools = exchange.route.config.pools
        users = {name for pool in pools for name in self._pool_services.get(pool, ())}
        verdicts = [
            self._is_held_for(exchange, name, _Site(name, name))
            for name in users & self._rule.services.keys()
        ]
        return any(verdicts) and (is_for_all or all(verdicts))

    def _is_held_for(self, exchange: HttpExchange, name: str, site: _Site | None) -> bool:
        """Whether this region is held for a service, and the request's client has another one."""
        assert self._world is not None
        status = self._world.status
        here = self._runtime.balancer.region
        service = self._world.plan.services.get(name)
        if service is None or not status.held.get(name):
            return False
        own = status.of(name, here)
        if self.session_share and (own is None or own.session_share):
            return False

        # A fence may allow the client no other region. Only the steering of region failover could
        # tell, so without that, serve the request.
        if is_restricted(service.chain) and site is None:
            return False
        permitted = self._permitted(exchange, site) if site else None
        fence = None if permitted is None else Restriction(permitted, Fence.name, "")
        service = service.with_claims(status.claims_for(host_name(exchange.host), name))
        remaining = without_held(service, fence, status)
        return remaining is not None and here not in remaining.regions

    def _permitted(self, exchange: HttpExchange, site: _Site) -> frozenset[str] | None:
        """Return the regions that the client of a request may get, or None for all."""
        client = self._identify_client(exchange)
        return self._decisions.permitted(site.steered_as, _parse_client_address(client.address))

    # Failing open

    def is_last_resort(self, exchange: HttpExchange, *, has_returned: bool = False) -> bool:
        """Whether no other region can serve a request for a pool that fails open.

        This is decided for each request, because the services and the clients of one pool may have
        different regions. The states of the regions are not enough: they lag behind by a moment,
        and a region stays up while one of its pools fails. So a request that another region had no
        server for is served here, and so is one that `has_returned` from there unserved.
        """
        assert self._world is not None
        status = self._world.status
        hop = exchange.hop
        site = self._find_site(exchange)
        name = site.service if site else self._world.plan.service_of(host_name(exchange.host))

        # A service's check must keep failing, and an override for the service holds.
        own = status.of(name, self._runtime.balancer.region)
        is_removed = own is not None and own.forced and own.state is not State.UP
        if exchange.request.is_check or is_removed:
            return False
        if has_returned:
            return True
        if hop is not None and not hop.from_edge:
            return hop.is_unserved
        # Neither forwarding nor DNS takes these requests to another region.
        if (self._rule.services and not name) or self._would_change_route(exchange, site):
            return True

        configured = self._world.plan.services.get(name)
        others = {region.name for region in configured.regions} if configured else {*status.regions}
        others.discard(self._runtime.balancer.region)
        if site is not None:
            permitted = self._permitted(exchange, site)
            others = others if permitted is None else others & permitted

        # A drained region gets the clients if no other is up, unless it is held for manual failback.
        others.difference_update(status.held.get(name, ()))
        states = (status.of(name, other) for other in others)
        return all(health is not None and health.state is State.DOWN for health in states)

    # To another region

    def applies(self, reason: str, request: UpstreamRequest) -> bool:
        """Whether a request that has failed may be sent to another region."""
        return may_be_sent_again(reason, request) and not self.has_left(request)

    def may_leave(self, exchange: HttpExchange) -> bool:
        """Whether a request with this Host and route is ever served by another region."""
        return self._forwardable_site(exchange) is not None

    def has_left(self, request: UpstreamRequest) -> bool:
        """Whether a request was sent to another region."""
        return request.pool is not None and request.pool.state.pool.name in self.pools

    def leave(
        self, exchange: HttpExchange, *, keeps_session: bool = False, is_excluded: bool = False
    ) -> Forward | RegionRedirect | None:
        """Like `decide`, unless the request's route rules out region failover."""
        connection = exchange.connection

        # In a drain, close the connection after this response, so that the client reconnects
        # elsewhere. A connection with a login stays open, because the login would be lost.
        if self.draining and exchange.request.private is None:
            connection.writer.close_after_response()
            connection.socket.go_away()

        if exchange.route.config.stays_in_region:
            return None
        return self.decide(
            exchange,
            keeps_session=keeps_session,
            is_unserved=bool(exchange.reason),
            is_excluded=is_excluded,
        )

    def decide(
        self,
        exchange: HttpExchange,
        *,
        keeps_session: bool = False,
        is_unserved: bool = False,
        is_excluded: bool = False,
    ) -> Forward | RegionRedirect | None:
        """Decide where a request goes. Return None if no other region can take it.

        Args:
            exchange: The request.
            keeps_session: Only this request leaves; its sticky session stays here.
            is_unserved: The request leaves because no server here could take it.
            is_excluded: It leaves because of `must_leave`.
        """
        # Health checks never stop. If they counted as forwarded clients, no drain would look done.
        is_check = exchange.request.is_check

        # A request that came from another region is never forwarded again, which prevents loops.
        if exchange.is_from_region:
            self._count("second_hop", is_check=is_check)
            return None

        site = self._forwardable_site(exchange)
        if site is None or (is_unserved and self._would_split(exchange, site.service)):
            self._count("no_region", is_check=is_check)
            return None
        client = self._identify_client(exchange)
        choice = self._choose_region(site, client.address, exchange.host)
        if choice is None or not self._may_go_to(choice, site.service, is_excluded=is_excluded):
            self._count("no_region", is_check=is_check)
            return None
        pool, server, region, _ = choice

        if self._rule.mode == "redirect" and self._may_redirect(exchange, site):
            url = self._url_of(region, exchange, site)
            if url.startswith("https:") or not uses_tls(client.scheme):  # never from HTTPS to HTTP
                self._count("redirected", is_check=is_check)
                return _redirect(region, url, _as_received(exchange))

        # The last connection to this region has failed or was slow, and no health check will remove
        # it. So prefer another one, until the pool's background test can connect again.
        if server.id in pool.state.suspects and self._lacks_evidence(server.id):
            server = pool.state.pick(None, self._runtime.clock()) or server

        self._count("proxied", is_check=is_check)
        client = client._replace(keeps_session=keeps_session, is_unserved=is_unserved)
        # In a drain, the servers here can still take what the other region hands back.
        may_turn_back = site.is_by_route and not (is_unserved or is_excluded)
        return Forward(pool, server, self._sign(exchange, client, site), may_turn_back)

    def _would_split(self, exchange: HttpExchange, service: str) -> bool:
        """Whether a passive region would serve a request while another node serves this region.

        No failover would follow, so nobody would learn that the passive region has taken writes.
        """
        assert self._world is not None
        plan, status = self._world.plan, self._world.status
        if self.draining or exchange.pool.state.pool.name not in status.sibling_pools:
            return False
        return plan.services[service].is_active_passive

    def _may_redirect(self, exchange: HttpExchange, site: _Site) -> bool:
        """Whether a request would still work at the URL of another region."""
        request = _as_received(exchange)
        # An edge forwards only the requests that a redirect would break.
        if not site.is_service_name or exchange.hop is not None:
            return False
        if grpc.is_call(request) or is_presigned(request):
            return False

        # After a redirect, the Host is the other region's name, which may get another service's
        # route there. We don't know its routes, so we test our own name against ours instead.
        assert self._world is not None
        here = self._world.plan.regions[self._runtime.balancer.region]
        return self._has_same_route(exchange, authority(self._url_of(here, exchange, site)))

    def _url_of(self, region: Region, exchange: HttpExchange, site: _Site) -> str:
        """Return the URL of a region for a request whose Host is a name of the service."""
        assert self._world is not None
        url = self._rule.services[site.service].url_of(region)
        return url.replace("*", self._world.plan.below(host_name(exchange.host)), 1)

    def move(
        self, exchange: HttpExchange, service: str, spillover: PoolSpillover, *, keeps_session: bool
    ) -> Forward | None:
        """Forward a request to the best region that takes its client as spillover, if there is one.

        Unlike with `decide`, this region could still serve the request. So it never goes to a region
        that is full.

        Args:
            exchange: The request.
            service: The service that `spillover` is for; "" if it is unknown.
            spillover: The state of the request's pool. It may have no destinations, as for a single
                retry. Each other region then takes the share of the clients that DNS gives it.
            keeps_session: Only this request leaves; its sticky session stays here.
        """
        assert self._world is not None
        site = self._forwardable_site(exchange)
        if exchange.is_from_region or site is None:
            return None
        # The destinations were chosen for `service`, so the request must leave as that service. If
        # that is unknown, only a request for this region's own name may leave.
        if not (site.service == service if service else site.public_name):
            return None

        client = self._identify_client(exchange)
        settings = self._rule.services[site.service]
        regions = frozenset(region.name for region in settings.regions)
        address = _parse_client_address(client.address)
        unit = client_unit(int(address), address.version)
        status = self._world.status
        key = status.spillover_key
        destinations = spillover.destinations or dict.fromkeys(regions, Destination())
        full = status.full_regions.get(ServicePool(service, exchange.pool.name), ())
        with_room = (
            name
            for name, destination in destinations.items()
            if name not in full
            and not spills_over(destination.weight, name, unit, key)
            and excess(traffic_weight_of(settings, name, status), name, unit, key) is None
        )
        here = self._runtime.balancer.region
        limits = self._decisions.spillover_limits(site.steered_as, address, here)
        takers = limits.destinations(with_room, is_outage=spillover.is_outage)
        overflow = takers.intersection(settings.overflow.get(here, ()))
        # Prefer the regions that the service's `overflow` names for this one.
        for candidates in filter(None, (overflow, takers)):
            choice = self._choose_region(site, client.address, exchange.host, regions - candidates)
            if choice is not None and not choice.is_draining:
                self._count("proxied")
                signed = self._sign(exchange, client._replace(keeps_session=keeps_session), site)
                # The service's pool has all its regions, so a retry could reach one that is ruled out.
                pool = self._pool_with_only(choice.region.name) or choice.pool
                return Forward(pool, choice.server, signed, may_turn_back=True)
        return None

    def decide_by_session(self, exchange: HttpExchange) -> Forward | RegionRedirect | ServedHere:
        """Decide where a request goes whose sticky session may live in another region."""
        session = exchange.session.away
        stickiness = exchange.pool.stickiness
        hop = exchange.hop

        # A request that came from another region is served here. That region has decided whether
        # the session moves with it.
        if exchange.is_from_region or session is None or stickiness is None:
            return ServedHere(STAYS if hop is not None and hop.keeps_session else MOVES)

        if exchange.route.config.stays_in_region:
            return ServedHere(MOVES)

        # Don't forward a request for an unknown host, for which the other region may serve
        # something else.
        site = self._find_site(exchange)
        if site is None or site.is_by_route or self._would_change_route(exchange, site):
            self._count("unknown_host")
            return self._move_session(exchange)

        # Find the region of the session, among those to which this client may be sent.
        client = self._identify_client(exchange)
        states = self._region_states(site.service, session)
        if states:
            permitted = self._permitted(exchange, site)
            states = {
                name: state
                for name, state in states.items()
                if permitted is None or name in permitted
            }
        region = lives_in(session, states, stickiness.sticky.failback_s, self._runtime.wall_s)
        if region == self._runtime.balancer.region:
            return ServedHere(MOVES)
        if self._stands_in_for(region) and self._runtime.balancer.region in states:
            return ServedHere(STAYS)

        pool = self.pools[self._rule.sessions]
        server = pool.state.only(region)
        if region and server is None:
            self._count("busy")
            return ServedHere(MOVES if self._lacks_evidence(region) else STAYS)

        # Forward the request, unless that would take a request with TLS over a plain connection.
        if server is not None and (client.scheme != b"https" or server.protocol == "https"):
            self._count("forwarded")
            return Forward(pool, server, self._sign(exchange, client, site))
        if server is not None:
            self._count("no_tls")
        return self._move_session(exchange)

    def _stands_in_for(self, region: str) -> bool:
        """Whether a drill has taken all requests from a region, also those of its sessions."""
        assert self._world is not None
        drill = self._world.status.drill
        if drill is None or drill.region != region:
            return False
        return drill.forwards_sessions and drill.percent == 100

    def _move_session(self, exchange: HttpExchange) -> Forward | RegionRedirect | ServedHere:
        """Move a session that can't be served in its region: here, or elsewhere during a drain."""
        if self.draining:
            return self.decide(exchange) or ServedHere(MOVES)
        return ServedHere(MOVES)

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
        """Whether a request that has failed in the region of its session is served here instead.

        This requires that the request wasn't sent, or that it is safe to repeat.
        """
        if not self.is_session_pool(pool):
            return False
        if reason not in UNSENT and not (repeatable and reason == "upstream_closed"):
            return False
        self._count("failed")
        return True

    def _count(self, result: str, *, is_check: bool = False) -> None:
        if not is_check:
            self._cells[self._result_cells[result]] += 1

    def _sign(self, exchange: HttpExchange, client: region_hop.RegionHop, site: _Site) -> bytes:
        """Return the request for another region, with the signed hop field."""
        runtime = self._runtime
        request = _as_received(exchange)
        host = site.public_name.encode() if site.public_name else b""
        if site.is_by_route:
            client = client._replace(service=site.service)
        return region_hop.sign(
            request, runtime.balancer.region, client, self._secret, runtime.wall_s, host
        )

    def _identify_client(self, exchange: HttpExchange) -> region_hop.RegionHop:
        """Return the client's address and scheme, from the headers if the peer is trusted."""
        peer = exchange.hop or exchange.connection.peer
        digest = peer.certificate.digest
        if not peer.trusted:
            return region_hop.RegionHop(peer.address, peer.scheme, certificate_digest=digest)

        request = _as_received(exchange)
        specials = request_specials(request[: request.index(b"\r\n\r\n") + 4])
        # If a trusted proxy doesn't name its client, sign NOBODY and not the proxy's address, which
        # the other region's access rules might allow. The head has already been rewritten for our
        # servers, so only a list such as X-Forwarded-For still shows that the client is unknown.
        header = peer.real_ip_header if peer.real_ip_header in LISTS else "x-forwarded-for"
        address, forwarded_scheme = self._runtime.client_end(peer, specials, NOBODY, header)
        has_tls = uses_tls(client_scheme(specials, peer, forwarded_scheme))
        return region_hop.RegionHop(
            address, b"https" if has_tls else b"http", certificate_digest=digest
        )

    # Hosts and routes

    def _find_site(self, exchange: HttpExchange) -> _Site | None:
        """Find the service with which a request fails over; None if it has no other region."""
        assert self._world is not None
        rule = self._rule
        name = host_name(exchange.host)
        own_host = self._own_host(exchange.host)
        service = self._world.plan.service_of(name)

        # A wildcard service may also match the name of this region. In that case the region's name
        # takes precedence, unless Host is exactly the name of the service.
        if service in rule.services and (not own_host or name == service):
            return _Site(service, service, is_service_name=True)

        # The route may be that of an older Plan, whose service is gone.
        of_route = exchange.route.service
        if own_host:
            service = of_route if (of_route, own_host) in rule.steered_as else rule.own[own_host]
            public_name = rule.services[service].public_name
            if rule.services[service].is_wildcard:
                public_name = service.replace("*", below(name, own_host), 1)
            return _Site(service, rule.steered_as[service, own_host], public_name=public_name)

        if service or (of_route, "") not in rule.steered_as:
            return None
        return _Site(of_route, rule.steered_as[of_route, ""])

    def _own_host(self, host: str) -> str | None:
        """Return the host or wildcard in this region's URLs that matches `host`, or None."""
        own_hosts = self._rule.own
        match = host if host in own_hosts else closest(host_name(host), own_hosts)
        return match if match and (match == host or match[0] == "*") else None

    def _forwardable_site(self, exchange: HttpExchange) -> _Site | None:
        """Like `_find_site`, but None if failover and spillover must not take the request away."""
        site = self._find_site(exchange)
        if site is None or exchange.route.config.stays_in_region:
            return None
        if follows_leader(self._rule.services[site.service].chain):
            return None  # only `to_leader` knows where to
        if site.is_by_route and exchange.was_turned_back:
            return None
        return None if self._would_change_route(exchange, site) else site

    def _would_change_route(self, exchange: HttpExchange, site: _Site | None) -> bool:
        """Whether the Host that another region would get leads to another route."""
        if site is None or site.public_name is None:
            return False
        return not self._has_same_route(exchange, site.public_name)

    def _has_same_route(self, exchange: HttpExchange, host: str) -> bool:
        return self._router.choose(exchange, host) is self._router.choose(exchange)

    # Choosing the region

    def _choose_region(
        self, site: _Site, address: bytes, host: str, excluded: frozenset[str] = frozenset()
    ) -> _Choice | None:
        """Choose another region for a client, except the `excluded`. Return None if all are down.

        A retry may go to any server of the returned pool. That pool therefore contains only the
        regions to which this client may be sent.
        """
        client = _parse_client_address(address)
        rule = self._rule
        service, steered_as = site.service, site.steered_as
        claims = self._world.status.claims_for(host_name(host), service) if self._world else ()
        now = self._runtime.clock()
        found = self._decisions.find_without(excluded, steered_as, client, now, claims)
        if found is None:
            return None
        region, is_draining = found
        if claims and all(claim.region != region.name for claim in claims):
            return None

        # If the client is restricted to some regions, use a pool with just those regions. If there
        # is no such pool, use the one with only the chosen region.
        permitted = self._decisions.permitted(steered_as, client)
        if permitted is None:
            pool_name = rule.pool_of[service]
        else:
            others = permitted.intersection(other.name for other in rule.services[service].regions)
            pool_name = rule.fenced_pools.get(others) or rule.fenced_pools[frozenset({region.name})]
        pool = self.pools[pool_name]

        for server in pool.state.pool.servers if is_draining else pool.state.usable_servers:
            if server.id == region.name:
                return _Choice(pool, server, region, is_draining)
        return None

    def _pool_with_only(self, region: str) -> ProxyPool | None:
        """Return a pool in which no retry can reach another region, if the Plan has one."""
        name = self._rule.fenced_pools.get(frozenset({region}))
        return None if name is None else self.pools.get(name)

    def _may_go_to(self, choice: _Choice, service: str, *, is_excluded: bool) -> bool:
        """Whether a request may go to the chosen region, which may be draining.

        Steering chooses a draining region if no other is up. Like DNS, use it only if this region
        can't serve the request either: it is held (`is_excluded`), or has no servers. A lack of
        servers doesn't justify going to a region that is held itself.
        """
        if not choice.is_draining or is_excluded:
            return True
        assert self._world is not None
        status = self._world.status
        if self._has_servers is None:
            self._has_servers = has_servers(self._runtime.balancer, status)
        return not (self._has_servers or choice.region.name in status.held.get(service, ()))


def may_be_sent_again(reason: str, request: UpstreamRequest) -> bool:
    """Whether a failed request may be sent to another region.

    It may only if its last try wasn't sent, or wasn't read by the server.

    A request that crashes servers must not go from region to region. If one server has died with
    the request, it may leave only if the next server, which never received it, was down too. That
    shows that something else is ending the servers. After two such losses, the request never
    leaves.
    """
    retries = request.retries
    is_unread = reason == "upstream_closed" and retries is not None and retries.unread
    if not is_unread and reason not in UNSENT:
        return False

    if retries is None or not retries.lost_at:
        return True
    return len(retries.lost_at) < LOSSES_MAX and retries.tried[-1] not in retries.lost_at


def _as_received(exchange: HttpExchange) -> bytes:
    """Return a request as it was before our rules changed it. Another region applies its own."""
    return exchange.original or exchange.request.message


def _parse_client_address(address: bytes) -> Address:
    return parse_address(address.decode("ascii", "replace")) or NOBODY


def _first_region(decision: Decision) -> tuple[Region, bool] | None:
    """Return the best region, and whether it drains. None if all are down."""
    if decision.outcome not in {"steered", "draining"} or not decision.regions:
        return None
    return decision.regions[0], decision.outcome == "draining"


def _redirect(region: Region, url: str, request: bytes) -> RegionRedirect:
    """Redirect like the front door: 302 for GET and HEAD, otherwise 307 (RFC 9110 §15.4)."""
    method, target, _ = request.split(b" ", 2)
    status = HTTPStatus.FOUND if method in _METHODS_FOR_302 else HTTPStatus.TEMPORARY_REDIRECT
    target = target if target[:1] == b"/" else b"/"
    line = b"HTTP/1.1 %d %b\r\n" % (status, status.phrase.encode())
    fields = region.name.encode(), url.rstrip("/").encode(), target
    return RegionRedirect(status, line + b"X-Gslb-Region: %b\r\nLocation: %b%b\r\n" % fields)
