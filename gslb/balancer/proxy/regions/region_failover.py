"""Prepares the requests that leave this region, and counts them.

`RegionFailover` connects three parts: sites.py finds the site of a request, destinations.py chooses
its region, and hop.py signs it. The result is a verdict, which the RequestHandler carries out.
"""

from collections.abc import Mapping
from http import HTTPStatus

from gslb.balancer.primary_wait import FAILOVER_LAG_S
from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.exchange import (
    CompiledRoute,
    Forward,
    HttpExchange,
    Refusal,
    RegionRedirect,
    ServedHere,
)
from gslb.balancer.proxy.placement import FAILED_OVER
from gslb.balancer.proxy.regions import local_service
from gslb.balancer.proxy.regions.boundary import ForeignHosts
from gslb.balancer.proxy.regions.destinations import (
    Failover,
    ForDrain,
    ForFailback,
    ForLeader,
    ForServers,
    ForSession,
    ForSpillover,
    ForSplit,
    Obstacle,
    Purpose,
    RegionTarget,
    choose_own_region,
    choose_region,
    forwardable_site,
)
from gslb.balancer.proxy.regions.facts import KnownRegions, RequestFacts, RequestSite, best_region
from gslb.balancer.proxy.regions.goaway_delay import GoawayDelay
from gslb.balancer.proxy.regions.hop import HopSigner
from gslb.balancer.proxy.regions.sites import SiteFinder
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest
from gslb.balancer.routing.router import Router
from gslb.balancer.sessions.stickiness import MOVES, STAYS
from gslb.common.telemetry import Counters
from gslb.http import grpc
from gslb.http.client_address import NOBODY, parse_address
from gslb.http.forwarding import uses_tls
from gslb.http.region_hop import RegionHop
from gslb.http.request import host_name
from gslb.http.signed_urls import is_presigned
from gslb.model import Address, Plan, Region, Service, State, World
from gslb.model.balancing import ForeignHost
from gslb.model.regions import authority
from gslb.steering.decision_cache import DecisionCache
from gslb.steering.geo.locate import Locator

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
        "sign_on_unavailable",
        "passwords_unavailable",
    }
)

# The values of the label `result` of `gslb_remote_session_requests_total`.
FORWARDS = ("forwarded", "busy", "failed", "no_tls", "unknown_host")
_SESSION_RESULTS = {
    Obstacle.UNKNOWN_HOST: "unknown_host",
    Obstacle.BUSY: "busy",
    Obstacle.PRESUMED_DOWN: "busy",
    Obstacle.NO_TLS: "no_tls",
}


class RegionFailover:
    """Sends the requests of one worker to other regions. The proxy updates it with `swap`.

    Attributes:
        pools: The pools whose servers are the other regions, by name.
        draining: Whether this region drains. Requests then go to another region, unless their
            session stays here.
        session_share: The share of the sessions that stay during a drain. See Status.
        is_held: Whether this region is held for manual failback of any service.
        moved_services: See `local_service.moved_services`.
        is_standby: Whether it is in `Status.standbys` for any.
        foreign_table: That of `foreign_hosts`; empty before the first Plan.
    """

    foreign_hosts: ForeignHosts  # `configure` sets it
    # `swap` sets these.
    sites: SiteFinder
    hop: HopSigner
    regions: KnownRegions

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._plan: Plan | None = None
        self._router = Router[CompiledRoute]((), ())
        self.pools: Mapping[str, ProxyPool] = {}
        self.draining = False
        self.session_share = 1.0
        self.is_held = False
        self.moved_services = frozenset[str]()
        self.is_standby = False
        self.foreign_table: Mapping[str, ForeignHost | None] = {}
        self._goaway_delay = GoawayDelay()
        self._foreign_goaway_delay = GoawayDelay()

    # Worlds

    def configure(self, plan: Plan) -> None:
        """Prepare for a new Plan, before its routes are compiled."""
        self.foreign_hosts = ForeignHosts(plan)
        self.foreign_table = self.foreign_hosts.table

    def routes_compiled(self, router: Router[CompiledRoute]) -> None:
        """Note the routes of the Plan that the next `swap` brings."""
        self._router = router

    def swap(self, world: World, pools: Mapping[str, ProxyPool], counters: Counters) -> None:
        """Apply a new Plan or Status. The servers of `pools` are the other regions."""
        plan, status = world.plan, world.status
        assert plan.balancer is not None
        rule = plan.balancer.region_failover

        if plan is self._plan:
            steering = self.regions.steering
            steering.update(status)
        else:
            self._plan = plan
            self.sites = SiteFinder(plan, self._router)
            self.hop = HopSigner(self._runtime, plan)
            self._bind_metrics(counters)
            locator = Locator(None, rule.steered)  # until `locate`
            steering = DecisionCache(rule.steered, status, locator.find, best_region)

        self.pools = pools
        self.regions = KnownRegions(world, steering, {name: pools[name].state for name in pools})
        self.draining = self.regions.is_draining
        self.session_share = status.session_share
        self.is_held = local_service.is_held(self.regions)
        self.moved_services = local_service.moved_services(self.regions)
        self.is_standby = any(self.regions.here in names for names in status.standbys.values())
        self._goaway_delay.follow(self.regions, self.moved_services, self._runtime.clock())
        if (known := self.regions.foreign) is not None:
            left = frozenset(known.rule.services)
            self._foreign_goaway_delay.follow(known, left, self._runtime.clock())

        # Keep retries from regions that are down or drain. The pool for sessions is exempt, because
        # a draining region still serves its sessions.
        unavailable = {
            f"{pool}/{name}": region.state
            for pool in pools
            for name, region in status.regions.items()
            if region.state not in (State.UP, State.UNKNOWN)
        }
        states = {name: pools[name].state for name in pools if name != rule.sessions}
        for state in states.values():
            state.update(state.pool, unavailable, {}, self._runtime.clock())
        foreign = rule.foreign.pools if rule.foreign else {}
        self._failover_pools = [state for name, state in states.items() if name not in foreign]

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

    def locate(self, locator: Locator) -> None:
        """Use this Locator from now on, and discard the cached decisions."""
        old = self.regions
        steering = DecisionCache(old.rule.steered, old.status, locator.find, best_region)
        self.regions = KnownRegions(World(old.plan, old.status), steering, old.pools)

    @property
    def has_other(self) -> bool:
        """Whether another region can take clients of this one."""
        return any(pool.usable for pool in self._failover_pools)

    @property
    def has_reachable_other(self) -> bool:
        """Like `has_other`, without the regions whose last connection has failed or was slow."""
        return any(pool.has_trusted(()) for pool in self._failover_pools)

    def delays_goaway(self, connection: ClientSide) -> bool:
        """Whether a drain or a hold leaves a connection open for now. See goaway_delay.py."""
        if not self._goaway_delay.applies_to(connection, self._runtime.clock()):
            return False
        return self.has_reachable_other or not self.has_other  # without one, it is served here

    def began_in_goaway_delay(self, connection: ClientSide) -> bool:
        """See `GoawayDelay.has_attracted`."""
        return self._goaway_delay.has_attracted(connection, self._runtime.clock())

    # Questions about a request

    def leader_service(self, exchange: HttpExchange) -> str | None:
        """See `local_service.leader_service`."""
        if not self.regions.status.leaders:
            return None
        return local_service.leader_service(self._facts(exchange), self.regions)

    def must_leave(self, exchange: HttpExchange) -> bool:
        """See `local_service.must_leave`. A reload may also have made its service foreign."""
        if self.foreign_table and self.foreign_hosts[exchange.host]:
            return True
        if not self.is_held or exchange.is_signed_check:
            return False
        client = _address_of(self.hop.client_of(exchange))
        return local_service.must_leave(self._facts(exchange), client, self.regions)

    def is_last_resort(self, exchange: HttpExchange) -> bool:
        """See `local_service.is_last_resort`."""
        hop = exchange.hop
        came_unserved = hop is not None and not hop.from_edge and hop.is_unserved
        # A pool that still fails after `failover_delay` has not caused a failover.
        is_stuck = self.service_to_hold(exchange) is not None and not self.awaits_hold(exchange)
        has_failed_over = exchange.placement.state is FAILED_OVER
        return local_service.is_last_resort(
            self._facts(exchange),
            _address_of(self.hop.client_of(exchange)),
            self.regions,
            has_failed_elsewhere=came_unserved or has_failed_over or is_stuck,
        )

    def may_leave(self, exchange: HttpExchange) -> bool:
        """Whether a request could fail over if another region were up."""
        site = forwardable_site(self._facts(exchange), ForDrain(), self.regions)
        return not isinstance(site, Obstacle)

    def service_to_hold(self, exchange: HttpExchange) -> Service | None:
        """Return the service of a request that may fail over only once this region is held."""
        site = forwardable_site(self._facts(exchange), ForServers(), self.regions)
        if isinstance(site, Obstacle) or not self.regions.needs_hold(site.service):
            return None
        return self.regions.plan.services[site.service]

    def awaits_hold(self, exchange: HttpExchange) -> bool:
        """Whether the pool of such a request has lost its servers within `failover_delay`."""
        pool = exchange.pool
        if pool.outage.lost_at is None or pool.state.pool.role or exchange.request.is_check:
            return False
        service = self.service_to_hold(exchange)
        if service is None:
            return False
        # A server that keeps crashing restarts the pool's timer, but not that of a request.
        wait = exchange.placement.history.wait
        began = pool.outage.lost_at if wait is None else min(wait.began, pool.outage.lost_at)
        timeout_s = pool.restart_timeout_s + service.failover_delay_s + FAILOVER_LAG_S
        return self._runtime.clock() < began + timeout_s

    def applies(self, reason: str, request: UpstreamRequest) -> bool:
        """Whether a request has failed in this region, and may be sent to another one."""
        has_left = request.pool is not None and request.pool.state.pool.name in self.pools
        return may_be_sent_again(reason, request) and not has_left

    def _facts(self, exchange: HttpExchange) -> RequestFacts:
        return RequestFacts(
            host_name(exchange.host),
            self.sites.find(exchange),
            exchange.route.config,
            self.hop.was_forwarded(exchange),
            exchange.placement.history.was_turned_back,
            exchange.request.is_check,
        )

    # To another region. With `keeps_session`, only the request leaves, and its sticky session stays.

    def close_at_standby(self, exchange: HttpExchange) -> None:
        """Make a client ask DNS again, which would otherwise go on writing here after a failback.

        Its request isn't forwarded: this node may have missed a hold, and the primary be stale.
        """
        if not self.is_standby or exchange.hop is not None or exchange.request.private is not None:
            return
        service = self.regions.service_of(self._facts(exchange))
        if self.regions.here in self.regions.status.standbys.get(service, ()):
            _close_after_response(exchange)

    def leave(
        self, exchange: HttpExchange, purpose: Failover, *, keeps_session: bool = False
    ) -> Forward | RegionRedirect | None:
        """Like `decide`. In a drain or a hold, it also makes the client reconnect elsewhere."""
        stays = exchange.route.config.stays_in_region
        verdict = None if stays else self.decide(exchange, purpose, keeps_session=keeps_session)

        # A connection with a login stays open, because the login would be lost.
        is_left = self.draining or isinstance(purpose, ForFailback)
        if is_left and exchange.request.private is None:
            is_served = verdict is not None or isinstance(purpose, ForDrain)
            if not (is_served and self.delays_goaway(exchange.connection)):
                _close_after_response(exchange)
        return verdict

    def decide(
        self, exchange: HttpExchange, purpose: Failover, *, keeps_session: bool = False
    ) -> Forward | RegionRedirect | None:
        """Forward or redirect a request. Return None if no other region can take it."""
        request = self._facts(exchange)
        client = self.hop.client_of(exchange)
        target = self._choose(request, client, purpose)
        # Health checks never stop. If they counted as forwarded clients, no drain would look done.
        is_check = request.is_check
        if isinstance(target, Obstacle):
            self._count(_failover_result(target), is_check=is_check)
            return None

        if redirect := self._redirect(exchange, request, client, target):
            self._count("redirected", is_check=is_check)
            return redirect

        # The last connection to this region has failed or was slow, and no health check will remove
        # it. So prefer another one, until the pool's background test can connect again.
        pool = self.regions.pools[target.pool]
        if target.server.id in pool.suspects and self.regions.lacks_evidence(target.server.id):
            target = target._replace(server=pool.pick(None, self._runtime.clock()) or target.server)

        self._count("proxied", is_check=is_check)
        is_unserved = target.state is FAILED_OVER
        client = client._replace(keeps_session=keeps_session, is_unserved=is_unserved)
        return self._forward(exchange, request, client, target)

    def to_own_regions(self, exchange: HttpExchange) -> Forward | Refusal:
        """Forward or refuse a request for a foreign service. See boundary.py."""
        host = self.foreign_hosts[exchange.host]
        assert host is not None
        site = RequestSite(host.service, host.service, is_service_name=True)
        request = RequestFacts(
            host_name(exchange.host), site, exchange.route.config, self.hop.was_forwarded(exchange)
        )
        client = self.hop.client_of(exchange)
        now = self._runtime.clock()
        target = choose_own_region(request, host, _address_of(client), self.regions, now)

        # The connection of another node also carries the requests of other clients.
        is_of_node = exchange.hop is not None and not exchange.has_invalid_signature
        is_delayed = self._foreign_goaway_delay.applies_to(exchange.connection, now)
        if not is_of_node and (isinstance(target, Obstacle) or not is_delayed):
            _close_after_response(exchange)
        if isinstance(target, Obstacle):
            return Refusal.of("wrong_region")
        return self._forward(exchange, request, client, target)

    def to_leader(self, exchange: HttpExchange, leader: str) -> Forward | None:
        """Forward a request to the region that leads its service. Return None if that can't be done."""
        request = self._facts(exchange)
        client = self.hop.client_of(exchange)
        target = self._choose(request, client, ForLeader(leader))
        if isinstance(target, Obstacle):
            self._count(_failover_result(target))
            if target is not Obstacle.SECOND_HOP:
                _close_after_response(exchange)  # the client then follows DNS to the leader
            return None

        self._count("proxied")
        has_waited = exchange.placement.history.has_passed_limits
        client = client._replace(is_unserved=True, has_waited=has_waited)
        return self._forward(exchange, request, client, target)

    def move(
        self, exchange: HttpExchange, purpose: ForSpillover | ForSplit, *, keeps_session: bool
    ) -> Forward | None:
        """Forward a request that could be served here to the best region with room, if there is one."""
        request = self._facts(exchange)
        client = self.hop.client_of(exchange)._replace(keeps_session=keeps_session)
        target = self._choose(request, client, purpose)
        if isinstance(target, Obstacle):
            return None
        self._count("proxied")
        return self._forward(exchange, request, client, target)

    def decide_by_session(self, exchange: HttpExchange) -> Forward | RegionRedirect | ServedHere:
        """Decide where a request goes whose sticky session may live in another region."""
        session = exchange.session.away
        stickiness = exchange.pool.stickiness
        hop = exchange.hop

        # A request that came from another region is served here. That region has decided whether
        # the session moves with it.
        if exchange.is_from_region or session is None or stickiness is None:
            return ServedHere(STAYS if hop is not None and hop.keeps_session else MOVES)

        request = self._facts(exchange)
        client = self.hop.client_of(exchange)
        has_tls = client.scheme == b"https"
        purpose = ForSession(session, stickiness.sticky.failback_s, self._runtime.wall_s, has_tls)
        target = self._choose(request, client, purpose)
        if not isinstance(target, Obstacle):
            self._count("forwarded")
            return self._forward(exchange, request, client, target)

        if target in _SESSION_RESULTS:
            self._count(_SESSION_RESULTS[target])
        match target:
            case Obstacle.BUSY | Obstacle.DRILLED:  # its region will serve it again
                return ServedHere(STAYS)
            case Obstacle.UNKNOWN_HOST | Obstacle.NO_REGION | Obstacle.NO_TLS if self.draining:
                return self.decide(exchange, ForDrain()) or ServedHere(MOVES)
            case _:
                return ServedHere(MOVES)

    def session_region_failed(self) -> None:
        """Count a request that is served here because the region of its session couldn't."""
        self._count("failed")

    def _choose(
        self, request: RequestFacts, client: RegionHop, purpose: Purpose
    ) -> RegionTarget | Obstacle:
        now = self._runtime.clock()
        return choose_region(request, _address_of(client), purpose, self.regions, now)

    def _forward(
        self, exchange: HttpExchange, request: RequestFacts, client: RegionHop, target: RegionTarget
    ) -> Forward:
        assert request.site is not None
        signed = self.hop.sign(exchange, client, request.site)
        return Forward(self.pools[target.pool], target.server, signed, target.state)

    def _redirect(
        self, exchange: HttpExchange, request: RequestFacts, client: RegionHop, target: RegionTarget
    ) -> RegionRedirect | None:
        """With `region_failover: redirect`, redirect a request that would work at the target's URL."""
        regions, site, region = self.regions, request.site, target.redirect_to
        if regions.rule.mode != "redirect" or site is None or region is None:
            return None
        # An edge forwards only the requests that a redirect would break. And only its Host tells
        # the application whose domain a request is for.
        if not site.is_service_name or exchange.hop is not None or exchange.is_for_domain:
            return None
        message = exchange.as_received
        if grpc.is_call(message) or is_presigned(message):
            return None

        service = regions.rule.services[site.service]
        labels = regions.plan.below(request.host)
        url = service.url_of(region).replace("*", labels, 1)
        own_url = service.url_of(regions.plan.regions[regions.here]).replace("*", labels, 1)
        # After a redirect, the Host is the other region's name, which may get another service's
        # route there. We don't know its routes, so we test our own name against ours instead.
        if not self.sites.has_same_route(exchange, authority(own_url)):
            return None
        if uses_tls(client.scheme) and not url.startswith("https:"):
            return None
        return _redirect_to(region, url, message)

    def _count(self, result: str, *, is_check: bool = False) -> None:
        if not is_check:
            self._cells[self._result_cells[result]] += 1


def may_be_sent_again(reason: str, request: UpstreamRequest) -> bool:
    """Whether a failed request may be sent to another region.

    It may only if its last try wasn't sent, or wasn't read by the server.

    A request that crashes servers must not go from region to region. If one server has died with
    the request, it may leave only if the next server, which never received it, was down too. That
    shows that something else is ending the servers. After two such losses, the request never
    leaves.
    """
    retries = request.retries
    if retries is not None and retries.stays_in_pool:
        return False
    is_unread = reason == "upstream_closed" and retries is not None and retries.unread
    if not is_unread and reason not in UNSENT:
        return False

    if retries is None or not retries.lost_at:
        return True
    return len(retries.lost_at) < LOSSES_MAX and retries.tried[-1] not in retries.lost_at


def _address_of(client: RegionHop) -> Address:
    return parse_address(client.address.decode("ascii", "replace")) or NOBODY


def _failover_result(obstacle: Obstacle) -> str:
    return "second_hop" if obstacle is Obstacle.SECOND_HOP else "no_region"


def _close_after_response(exchange: HttpExchange) -> None:
    exchange.connection.writer.close_after_response()
    exchange.connection.socket.go_away()


def _redirect_to(region: Region, url: str, request: bytes) -> RegionRedirect:
    """Redirect like the front door: 302 for GET and HEAD, otherwise 307 (RFC 9110 §15.4)."""
    method, target, _ = request.split(b" ", 2)
    status = HTTPStatus.FOUND if method in _METHODS_FOR_302 else HTTPStatus.TEMPORARY_REDIRECT
    target = target if target[:1] == b"/" else b"/"
    line = b"HTTP/1.1 %d %b\r\n" % (status, status.phrase.encode())
    fields = region.name.encode(), url.rstrip("/").encode(), target
    return RegionRedirect(status, line + b"X-Gslb-Region: %b\r\nLocation: %b%b\r\n" % fields)
