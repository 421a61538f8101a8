"""Decides whether this region must not serve a request, or has to although its servers fail.

- A region is *held* if it has failed, and waits for a manual failback. Its data may be stale.
- A pool *fails open* if it uses servers whose checks fail, because it has no others.
"""

import math
from collections.abc import Collection

from gslb.balancer.proxy.regions.facts import KnownRegions, RequestFacts, RequestSite
from gslb.balancer.routing.pool_services import PoolServices
from gslb.http.probe_token import probe_tokens
from gslb.model import Address, State
from gslb.steering.policies.fence import Fence
from gslb.steering.restrictions import Restriction, is_restricted, without_held


def leader_service(request: RequestFacts, regions: KnownRegions) -> str | None:
    """Return the service whose leader must serve a request, if there is one."""
    if request.is_check or request.route.stays_in_region:
        return None
    if request.site is not None and request.site.changes_route:
        return None
    service = regions.service_of(request)
    return service if service in regions.status.leaders else None


# Manual failback


def is_held(regions: KnownRegions) -> bool:
    """Whether this region is held for any service, or may be."""
    status = regions.status
    return bool(status.may_be_held) or any(regions.here in names for names in status.held.values())


def moved_services(regions: KnownRegions) -> frozenset[str]:
    """Return the services for which this region is held, and keeps no sessions."""
    held = (name for name, names in regions.status.held.items() if regions.here in names)
    return frozenset(name for name in held if not _keeps_sessions(name, regions))


def _keeps_sessions(service: str, regions: KnownRegions) -> bool:
    own = regions.status.of(service, regions.here)
    return bool(regions.status.session_share and (own is None or own.session_share))


def closed_tcp_pools(regions: KnownRegions) -> Collection[str]:
    """Return the TCP pools that clients must not reach, because this region is held (rule 34).

    These are all if the whole region is held, and otherwise those whose services have all moved.
    A service for which the region has served last hasn't moved.
    """
    plan, status = regions.plan, regions.status
    if plan.balancer is None or not is_held(regions):
        return ()
    served_last = {
        name
        for name in status.held.keys() & plan.services.keys()
        if (remaining := without_held(plan.services[name], None, status)) is not None
        and regions.here in remaining.regions
    }
    known = PoolServices.of(plan)
    is_regional = math.isinf(plan.regions[regions.here].failback_s)
    may_be_held = status.may_be_held and (is_regional or known.local <= status.may_be_held)
    if may_be_held or not (status.session_share or served_last):
        return plan.balancer.tcp_pools
    moved = (moved_services(regions) - served_last) | status.may_be_held
    by_pool = known.by_pool
    return {pool for pool in plan.balancer.tcp_pools if by_pool[pool] and by_pool[pool] <= moved}


def must_all_clients_leave(regions: KnownRegions) -> bool:
    """Whether the region drains and keeps no sessions, while another one can take its clients.

    Unlike `KnownRegions.is_draining`, this also holds with `region_failover: refuse`.
    """
    status, here = regions.status, regions.here
    if not status.draining or status.session_share:
        return False
    up = {name for name, region in status.regions.items() if region.state is State.UP} - {here}
    shared = (service.region_names for service in regions.plan.services.values())
    return any(here in names and not up.isdisjoint(names) for names in shared)


def must_leave(request: RequestFacts, client: Address, regions: KnownRegions) -> bool:
    """Whether a request must not be served in this region, which `is_held`.

    A drain with `--sessions-until` counts only from that time on.
    """
    plan, status, site = regions.plan, regions.status, request.site
    named = plan.service_of(request.host)
    if request.route.stays_in_region and not named:
        return False  # such as an internal listener
    # Without `secrets.cookie`, no other node can sign a check for this one.
    if request.is_check and plan.probe_tokens == probe_tokens(plan.cluster, ()):
        return False

    # The region's own name may stand for several services, of which only some are held.
    is_for_all = not status.session_share or all(
        regions.here in status.held.get(name, ()) or name in status.may_be_held
        for name in regions.rule.services
    )
    if _is_held_for(site.service if site and is_for_all else named, request, client, regions):
        return True
    if named and (site is None or site.public_name is None):
        return False

    # The Host names no service, but its route may lead to the servers of one that is held.
    by_pool = PoolServices.of(plan).by_pool
    users = {name for pool in request.route.pools for name in by_pool.get(pool, ())}
    verdicts = [
        _is_held_for(name, request._replace(site=RequestSite(name, name)), client, regions)
        for name in users & regions.rule.services.keys()
    ]
    return any(verdicts) and (is_for_all or all(verdicts))


def _is_held_for(name: str, request: RequestFacts, client: Address, regions: KnownRegions) -> bool:
    """Whether this region is held for a service, and the client has another one."""
    status = regions.status
    if name in status.may_be_held:
        return True
    service = regions.plan.services.get(name)
    if service is None or not status.held.get(name) or _keeps_sessions(name, regions):
        return False

    # A fence may allow the client no other region. Only the steering of region failover could
    # tell, so without that, serve the request.
    if is_restricted(service.chain) and request.site is None:
        return False
    permitted = regions.permitted(request.site, client)
    fence = None if permitted is None else Restriction(permitted, Fence.name, "")
    service = service.with_claims(status.claims_for(request.host, name))
    remaining = without_held(service, fence, status)
    return remaining is not None and regions.here not in remaining.regions


# Failing open


def is_last_resort(
    request: RequestFacts, client: Address, regions: KnownRegions, *, has_failed_elsewhere: bool
) -> bool:
    """Whether no other region can serve a request for a pool that fails open.

    This is decided for each request, because the services and the clients of one pool may have
    different regions. The states of the regions are not enough: they lag behind by a moment, and a
    region stays up while one of its pools fails. So a request is also served here if it
    `has_failed_elsewhere`: another region had no server for it, or it has awaited a hold in vain.
    """
    status, site = regions.status, request.site
    name = regions.service_of(request)

    # A service's check must keep failing, and an override for the service holds.
    own = status.of(name, regions.here)
    is_removed = own is not None and own.forced in {State.DRAINING, State.DOWN}
    if request.is_check or is_removed:
        return False
    if has_failed_elsewhere:
        return True
    if request.is_from_region:
        return False  # that region has servers, and takes it back
    # Neither forwarding nor DNS takes these requests to another region.
    if (regions.rule.services and not name) or (site is not None and site.changes_route):
        return True

    configured = regions.plan.services.get(name)
    others = {region.name for region in configured.regions} if configured else {*status.regions}
    others.discard(regions.here)
    permitted = regions.permitted(site, client)
    others = others if permitted is None else others & permitted

    # A drained region gets the clients if no other is up, unless it is held for manual failback.
    others.difference_update(status.held.get(name, ()))
    states = (status.of(name, other) for other in others)
    return all(health is not None and health.state is State.DOWN for health in states)
