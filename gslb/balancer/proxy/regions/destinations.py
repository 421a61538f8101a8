"""Decides whether a request may go to another region, and to which: `choose_region`.

Whether it may depends on the request, and on the *purpose* for which it would leave:

    a request that …                        ForLeader   ForSession   the other purposes
    was already forwarded (region_hop.py)   no          no           no
    has a route that stays in its region    no          no           no
    has no site, or would change its route  no          no           no
    has its site only by its route          yes         no           until it is turned back
    is for a service with a `leader`        yes         only to it   no

The first line prevents loops, the next three keep rule 25 of RULES.md, and the last rule 27.

Nothing here changes a request or a pool, so a test can try every combination.
"""

from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from gslb.balancer.proxy.placement import (
    AT_LEADER,
    AT_SESSION,
    EVACUATED,
    FAILED_OVER,
    MOVED,
    OFFERED,
    PlacementState,
)
from gslb.balancer.proxy.regions.facts import KnownRegions, RequestFacts, RequestSite
from gslb.balancer.routing.split import may_leave_split
from gslb.balancer.sessions.session import Session, after_drills, lives_in, states_for
from gslb.model import Address, Destination, PoolSpillover, Region, Server, ServicePool, State
from gslb.model.balancing import ForeignHost
from gslb.steering.hashing import client_unit
from gslb.steering.restrictions import follows_leader, needs_hold
from gslb.steering.traffic_weight import excess, spills_over, traffic_weight_of


@dataclass(slots=True)
class ForDrain:
    """This region drains, or a drill acts as if it did. Its servers still work."""


@dataclass(slots=True)
class ForFailback:
    """This region is held for manual failback, and must not serve the request."""


@dataclass(slots=True)
class ForServers:
    """No server of its pool could take the request."""


@dataclass(slots=True)
class ForSpillover:
    """The request's pool fails, is slow or is full, but could still serve it.

    Attributes:
        key: Its service is "" if it is unknown.
        spillover: The state of the pool. It may have no destinations, as for a single retry. Each
            other region then takes the share of the clients that DNS gives it.
    """

    key: ServicePool
    spillover: PoolSpillover


@dataclass(slots=True)
class ForSplit:
    """This pool of the request's split is lost, and the others are only its last resort."""

    pool: str


@dataclass(slots=True)
class ForLeader:
    """This other region leads the request's service."""

    region: str


@dataclass(slots=True)
class ForSession:
    """The request's sticky session may live in another region. See `lives_in` for the times."""

    session: Session
    failback_s: float
    wall_s: int
    has_tls: bool  # on the client's connection


Failover = ForDrain | ForFailback | ForServers
Purpose = Failover | ForSpillover | ForSplit | ForLeader | ForSession


class Obstacle(Enum):
    """Why a request doesn't leave."""

    SECOND_HOP = auto()
    LOCAL_ROUTE = auto()
    UNKNOWN_HOST = auto()  # another region may serve something else for it
    HAS_LEADER = auto()
    NO_REGION = auto()

    # Only for a session:
    SESSION_IS_HERE = auto()
    DRILLED = auto()  # this region stands in for that of the session
    BUSY = auto()  # its region is full or unreachable, but not down
    PRESUMED_DOWN = auto()  # the same, but no health check would ever tell
    NO_TLS = auto()  # a request with TLS would go over a plain connection


class RegionTarget(NamedTuple):
    """Where a request goes.

    Attributes:
        state: Its placement from then on.
        pool: A retry may go to any server of this pool, so it has only regions that are allowed.
        server: Stands for the region, whose name is its id.
        redirect_to: The same region, if the purpose allows a redirect instead.
    """

    state: PlacementState
    pool: str
    server: Server
    redirect_to: Region | None = None


def choose_region(
    request: RequestFacts, client: Address, purpose: Purpose, regions: KnownRegions, now: float
) -> RegionTarget | Obstacle:
    """Return the other region for a request, or why it stays. `now` is in monotonic seconds."""
    site = forwardable_site(request, purpose, regions)
    if isinstance(site, Obstacle):
        return site

    query = _Query(request.host, site, client, now)
    match purpose:
        case ForLeader():
            return _to_leader(purpose.region, regions)
        case ForSession():
            return _to_session(query, purpose, regions)
        case ForSpillover():
            return _spill_over(query, purpose, regions)
        case ForSplit():
            return _leave_split(query, purpose, regions)
        case _:
            return _fail_over(query, purpose, regions)


def forwardable_site(
    request: RequestFacts, purpose: Purpose, regions: KnownRegions
) -> RequestSite | Obstacle:
    """Return the site of a request if it may leave for a purpose: see the table at the top."""
    site = request.site
    if request.is_from_region:
        return Obstacle.SECOND_HOP
    if request.route.stays_in_region:
        return Obstacle.LOCAL_ROUTE
    if site is None or site.changes_route:
        return Obstacle.UNKNOWN_HOST

    if isinstance(purpose, ForLeader):
        return site
    if isinstance(purpose, ForSession):
        return Obstacle.UNKNOWN_HOST if site.is_by_route else site
    if site.is_by_route and request.was_turned_back:
        return Obstacle.UNKNOWN_HOST
    if isinstance(purpose, ForSplit) and (request.was_turned_back or request.is_check):
        return Obstacle.NO_REGION
    if follows_leader(regions.rule.services[site.service].chain):
        return Obstacle.HAS_LEADER
    return site


def choose_own_region(
    request: RequestFacts, host: ForeignHost, client: Address, known: KnownRegions, now: float
) -> RegionTarget | Obstacle:
    """Return the region that DNS would give the client of a foreign service: see boundary.py."""
    regions, status = known.foreign, known.status
    if request.is_from_region:
        return Obstacle.SECOND_HOP
    if regions is None or host.service not in regions.rule.services:
        return Obstacle.NO_REGION

    # Only the region of a URL is known to have a route for its host.
    names = regions.rule.services[host.service].region_names
    excluded = names - (host.regions or names)
    query = _Query(request.host, RequestSite(host.service, host.service), client, now)
    steered = _steer(query, regions, excluded)
    if steered is None:
        return Obstacle.NO_REGION

    # A standby must get nothing because we can't reach the primary, until that is held (rule 34).
    service = regions.plan.services[host.service]
    for other in service.region_names - {steered.region.name} if not host.regions else ():
        health = status.of(service.name, other)
        is_usable = other in names and (not health or health.state in (State.UP, State.UNKNOWN))
        if not is_usable and needs_hold(service, other, status):
            return Obstacle.NO_REGION

    pool = steered.pool
    if excluded or service.is_active_passive:  # a retry must not reach another region
        pool = regions.rule.fenced_pools[frozenset({steered.region.name})]
    return RegionTarget(EVACUATED, pool, steered.server)


class _Query(NamedTuple):
    """What steering needs to know of a request that may leave."""

    host: str
    site: RequestSite
    client: Address
    now: float


class _Steered(NamedTuple):
    pool: str
    server: Server
    region: Region
    is_draining: bool


def _to_leader(leader: str, regions: KnownRegions) -> RegionTarget | Obstacle:
    """The state of that region doesn't matter, since no other may serve the request.

    It is never redirected, because a browser would stay at that region's URL.
    """
    pool = _pool_with_only(leader, regions)
    if pool is None:
        return Obstacle.NO_REGION
    return RegionTarget(AT_LEADER, pool, regions.pools[pool].pool.servers[0])


def _to_session(
    query: _Query, purpose: ForSession, regions: KnownRegions
) -> RegionTarget | Obstacle:
    """Find the region of the session, among those to which this client may be sent."""
    status, here = regions.status, regions.here
    service = query.site.service
    states = {here: State.DRAINING if status.draining else State.UP}
    states |= states_for(purpose.session, status, service, regions.rule.services[service].regions)
    permitted = regions.permitted(query.site, query.client)
    states = {name: states[name] for name in states if permitted is None or name in permitted}

    drilled = status.drill.region if status.drill and status.drill.percent else ""
    session = after_drills(purpose.session, status.passed_drills)
    home = lives_in(session, states, purpose.failback_s, purpose.wall_s, drilled)
    if not home:
        return Obstacle.NO_REGION
    if home == here:
        return Obstacle.SESSION_IS_HERE
    if home in status.failing_regions.get(service, ()):  # a split may have sent it there
        return Obstacle.NO_REGION
    if here in states and _is_fully_drilled(home, regions):
        return Obstacle.DRILLED

    server = regions.pools[regions.rule.sessions].only(home)
    if server is None:
        return Obstacle.PRESUMED_DOWN if regions.lacks_evidence(home) else Obstacle.BUSY
    if purpose.has_tls and server.protocol != "https":
        return Obstacle.NO_TLS
    return RegionTarget(AT_SESSION, regions.rule.sessions, server)


def _is_fully_drilled(region: str, regions: KnownRegions) -> bool:
    """Whether a drill has taken all requests from a region, also those of its sessions."""
    drill = regions.status.drill
    if drill is None or drill.region != region:
        return False
    return drill.forwards_sessions and drill.percent == 100


def _spill_over(
    query: _Query, purpose: ForSpillover, regions: KnownRegions
) -> RegionTarget | Obstacle:
    """Choose the best region that takes the client. Unlike in a failover, it is never a full one."""
    site, client = query.site, query.client
    # The destinations were chosen for one service, so the request must leave as that service. If
    # that is unknown, only a request for this region's own name may leave.
    if not (site.service == purpose.key.service if purpose.key.service else site.public_name):
        return Obstacle.UNKNOWN_HOST

    status = regions.status
    service = regions.rule.services[site.service]
    names = frozenset(region.name for region in service.regions)
    unit = client_unit(int(client), client.version)
    key = status.spillover_key
    destinations = purpose.spillover.destinations or dict.fromkeys(names, Destination())
    with_room = (
        name
        for name, destination in destinations.items()
        if name not in status.full_regions.get(purpose.key, ())
        and not spills_over(destination.weight, name, unit, key)
        and excess(traffic_weight_of(service, name, status), name, unit, key) is None
    )
    limits = regions.steering.spillover_limits(site.steered_as, client, regions.here)
    takers = limits.destinations(with_room, is_outage=purpose.spillover.is_outage)

    # Prefer the regions that the service's `overflow` names for this one.
    overflow = takers.intersection(service.overflow.get(regions.here, ()))
    for candidates in filter(None, (overflow, takers)):
        steered = _steer(query, regions, excluded=names - candidates)
        if steered is not None and not steered.is_draining:
            # The service's pool has all its regions, so a retry could reach one that is ruled out.
            pool = _pool_with_only(steered.region.name, regions) or steered.pool
            return RegionTarget(MOVED, pool, steered.server)
    return Obstacle.NO_REGION


def _leave_split(
    query: _Query, purpose: ForSplit, regions: KnownRegions
) -> RegionTarget | Obstacle:
    """Choose the region as in a failover, but only one that is better than the last resort here.

    `full_regions` has those that have lost the same pool, or fail its requests.
    """
    status, service = regions.status, regions.plan.services[query.site.service]
    if not may_leave_split(service, regions.rule.mode):
        return Obstacle.NO_REGION
    unit, key = client_unit(int(query.client), query.client.version), status.spillover_key
    excluded = status.full_regions.get(ServicePool(service.name, purpose.pool), frozenset())
    for name in service.region_names:
        weight = traffic_weight_of(service, name, status)
        # DNS still sends a region some of the clients that it forwards, but it can't forward ours.
        sends_away = spills_over(weight.passive_health.value, name, unit, key)
        if sends_away or excess(weight, name, unit, key):
            excluded |= {name}
    while (steered := _steer(query, regions, excluded)) and not steered.is_draining:
        # The service's pool has all its regions, so a retry could reach one that is ruled out.
        pool = _pool_with_only(steered.region.name, regions) or steered.pool
        if steered.server.id not in regions.pools[pool].suspects:
            return RegionTarget(MOVED, pool, steered.server)
        excluded |= {steered.region.name}  # until the pool's background test can connect again
    return Obstacle.NO_REGION


def _fail_over(query: _Query, purpose: Failover, regions: KnownRegions) -> RegionTarget | Obstacle:
    """Choose the region that DNS would give the client without this one."""
    service = query.site.service
    if regions.needs_hold(service) and not _is_drilled(purpose, regions):
        return Obstacle.NO_REGION
    steered = _steer(query, regions) or _steer_to_slow_region(query, purpose, regions)
    if steered is None:
        return Obstacle.NO_REGION

    # Like DNS, use a draining region only if this one can't serve the request either: it is held, or
    # has no servers. A lack of servers doesn't justify going to a region that is held itself.
    if steered.is_draining and not isinstance(purpose, ForFailback):
        is_held_there = steered.region.name in regions.status.held.get(service, ())
        if regions.has_servers_here or is_held_there:
            return Obstacle.NO_REGION

    if isinstance(purpose, ForServers):
        state = FAILED_OVER
    elif isinstance(purpose, ForDrain) and query.site.is_by_route:
        state = OFFERED  # the servers here can still take what the other region hands back
    else:
        state = EVACUATED
    pool = steered.pool
    if regions.plan.services[service].is_active_passive:  # a retry must not reach a third region
        pool = _pool_with_only(steered.region.name, regions) or pool
    return RegionTarget(state, pool, steered.server, steered.region)


def _steer_to_slow_region(
    query: _Query, purpose: Failover, regions: KnownRegions
) -> _Steered | None:
    """Choose a region that is down only for slow probes. A late response is better than an error."""
    service = query.site.service
    if isinstance(purpose, ForDrain):
        return None  # the servers here still work
    # The edges set no hold while the standby is down, although `forwards_without_hold` assumes one.
    if isinstance(purpose, ForServers) and regions.plan.services[service].is_active_passive:
        return None
    held = frozenset(regions.status.held.get(service, ()))
    return _steer(query, regions, excluded=held, with_slow=True)


def _is_drilled(purpose: Failover, regions: KnownRegions) -> bool:
    """Whether a request leaves for the override of a drill."""
    drill = regions.status.drill
    return isinstance(purpose, ForDrain) and drill is not None and drill.region == regions.here


def _steer(
    query: _Query,
    regions: KnownRegions,
    excluded: frozenset[str] = frozenset(),
    *,
    with_slow: bool = False,
) -> _Steered | None:
    """Choose another region for a client, except the `excluded`. Return None if all are down."""
    rule = regions.rule
    host, site, client, now = query
    claims = regions.status.claims_for(host, site.service)
    steering = regions.steering.with_slow_regions() if with_slow else regions.steering
    best = steering.find_without(excluded, site.steered_as, client, now, claims)
    if best is None:
        return None
    region, is_draining = best
    if claims and all(claim.region != region.name for claim in claims):
        return None

    # If the client is restricted to some regions, use a pool with just those regions. If there
    # is no such pool, use the one with only the chosen region.
    permitted = regions.permitted(site, client)
    if permitted is None:
        pool = rule.pool_of[site.service]
    else:
        others = permitted.intersection(other.name for other in rule.services[site.service].regions)
        pool = rule.fenced_pools.get(others) or rule.fenced_pools[frozenset({region.name})]

    state = regions.pools[pool]
    for server in state.pool.servers if is_draining or with_slow else state.usable_servers:
        if server.id == region.name:
            return _Steered(pool, server, region, is_draining)
    return None


def _pool_with_only(region: str, regions: KnownRegions) -> str | None:
    """Return a pool in which no retry can reach another region, if the Plan has one."""
    return regions.rule.fenced_pools.get(frozenset({region}))
