"""Compiles region failover: a region's services, restricted to the other regions."""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Literal
from urllib.parse import urlsplit

from gslb.balancer.routing.router import RoutesByHost
from gslb.balancer.selection.algorithm import ALGORITHMS
from gslb.config.compile.region_names import authorities, direct_addresses
from gslb.http.region_hop import MISDIRECTED
from gslb.model import (
    Connections,
    Pool,
    Region,
    RegionFailoverRule,
    Retries,
    Route,
    Server,
    ServerTls,
    Service,
    host_of,
)
from gslb.model.units import port_of
from gslb.steering.restrictions import fenced_groups, fences, follows_leader, with_fences_of
from gslb.steering.spillover import has_spillover_limits

# Names that no configured pool can have.
POOL = "@failover"
SESSIONS = "@sessions"
FENCED = "@failover-to"
FOREIGN = "@foreign"
# For a service and a host that fails over with it, the services whose fences apply, by name.
_Users = dict[tuple[str, str], dict[str, Service]]
_UNSERVED = frozenset({MISDIRECTED})
# One lost SYN to the other side of the Earth doesn't make a region slow.
_CONNECTIONS = Connections(slow_s=1.6, between_sites=True)


def compile_region_failover(
    mode: Literal["proxy", "redirect", "refuse"],
    region: Region,
    services: Mapping[str, Service],
    routes: Sequence[Route] = (),
    *,
    sessions: bool = False,
    ca: str = "",
    http2: bool = False,
    untrusting: Collection[str] = frozenset(),
) -> RegionFailoverRule:
    """Compile where a region sends requests while it can't serve them.

    Services with the same other regions share a pool, which keeps the number of pools small.

    Args:
        mode: The value of ``region_failover``.
        region: This region.
        services: All services, by name.
        routes: The routes of this region.
        sessions: Whether any pool forwards requests to the region of their session.
        ca: The CA file for verifying other regions; see `ServerTls`.
        http2: See `region_pool`.
        untrusting: The regions that can't verify the signed address of a client.
    """
    if mode == "refuse":
        return RegionFailoverRule(mode)
    movable: dict[str, Service] = {}
    # A host that several services share goes with the first, and must not follow a leader or a
    # TCP pool by chance.
    ordered = sorted(
        services.items(), key=lambda item: (bool(item[1].tcp_pool), follows_leader(item[1].chain))
    )
    local = {
        name: service for name, service in ordered if not service.home and region in service.regions
    }
    for name, service in local.items():
        others = tuple(
            other
            for other in service.regions
            if other.name != region.name and other.url and not other.is_redirect_only
        )
        if others:
            movable[name] = replace(service, regions=others)
    peers = {other.name: other for service in movable.values() for other in service.regions}
    servers = {
        name: region_server(other, direct_addresses(other, services))
        for name, other in peers.items()
    }
    hosts = {name: authorities(service, region, services) for name, service in local.items()}
    service_of_host: dict[str, str] = {}
    for name in movable:
        service_of_host.setdefault(hosts[name][0], name)
    for name in movable:
        service_of_host.update(
            {host: name for host in hosts[name][1:] if host not in service_of_host}
        )

    of_route, users = _services_of_hosts(routes, service_of_host, movable, local, hosts)
    steered_as, shared = _with_shared_fences(movable, users)

    pools: dict[frozenset[str], str] = {}
    for service in movable.values():
        pools.setdefault(service.region_names, f"{POOL}-{len(pools) + 1}" if pools else POOL)
    pool_of = {name: pools[service.region_names] for name, service in movable.items()}
    # Named after their regions, so that a reload never adds a region to the pool of a request that
    # is being retried.
    fenced_pools = {
        regions: f"{FENCED}-{'+'.join(sorted(regions))}"
        for service in (*movable.values(), *shared.values())
        for regions in _fenced_sets(service)
    }
    by_name = {
        name: region_pool(name, [servers[member] for member in sorted(regions)], ca, http2=http2)
        for regions, name in (*pools.items(), *fenced_pools.items())
    }
    sessions_pool = SESSIONS if sessions and movable else ""
    if sessions_pool:
        by_name[SESSIONS] = _sessions_pool(servers.values(), ca)
    return RegionFailoverRule(
        mode,
        movable,
        by_name,
        pool_of,
        service_of_host,
        sessions_pool,
        shared,
        fenced_pools,
        of_route,
        steered_as,
        hides_clients=not servers.keys().isdisjoint(untrusting),
    )


def compile_foreign_rule(
    foreign: Mapping[str, Service], services: Mapping[str, Service], ca: str, *, http2: bool
) -> RegionFailoverRule:
    """Compile `RegionFailoverRule.foreign`.

    Args:
        foreign: Services that don't list this region, each with the regions that it may forward to.
        services: All services, by name.
        ca: See `compile_region_failover`.
        http2: See `region_pool`.
    """
    regions = {one.name: one for service in foreign.values() for one in service.regions}
    servers = {
        name: region_server(one, direct_addresses(one, services)) for name, one in regions.items()
    }
    sets = {frozenset({name}) for name in regions}
    for service in foreign.values():
        sets.update((service.region_names, *_fenced_sets(service)))
    names = {one: f"{FOREIGN}-{'+'.join(sorted(one))}" for one in sorted(sets, key=sorted)}
    return RegionFailoverRule(
        services=foreign,
        pools={
            name: region_pool(name, [servers[one] for one in sorted(members)], ca, http2=http2)
            for members, name in names.items()
        },
        pool_of={name: names[service.region_names] for name, service in foreign.items()},
        fenced_pools=names,
    )


def _services_of_hosts(
    routes: Sequence[Route],
    service_of_host: Mapping[str, str],
    movable: Mapping[str, Service],
    local: Mapping[str, Service],
    hosts: Mapping[str, tuple[str, ...]],
) -> tuple[dict[int, str], _Users]:
    """Compute `RegionFailoverRule.of_route`, and the services that share each host.

    Args:
        routes: The routes of this region.
        service_of_host: See `RegionFailoverRule.own`.
        movable: The services that can fail over, restricted to the other regions.
        local: All services of this region.
        hosts: The hosts in this region's URLs that the clients of each service use.
    """
    by_host = RoutesByHost(routes)
    by_route: dict[int, dict[str, Service]] = {}
    for name, service in local.items():
        for public_name in (name, *service.aliases):
            for index in by_host.reachable(host_of(public_name)):
                by_route.setdefault(index, {})[name] = service

    of_route = {}
    users: _Users = {}
    for index, services in by_route.items():
        if first := next((name for name in services if name in movable), ""):
            of_route[index] = first
            users.setdefault((first, ""), {}).update(services)

    at_host: dict[str, dict[str, Service]] = {}
    for name, service in local.items():
        for host in hosts[name]:
            at_host.setdefault(host, {})[name] = service
    for host, default in service_of_host.items():
        by_its_routes = {of_route.get(index, "") for index in by_host.reachable(host_of(host))}
        # There may be a row for each service of the host, so keep only one with each kind of fence.
        distinct = {repr(fences(one.chain)): one for one in at_host[host].values()}
        for name in sorted({default, *by_its_routes} & at_host[host].keys()):
            users[name, host] = {one.name: one for one in distinct.values()}
    return of_route, users


def _with_shared_fences(
    movable: Mapping[str, Service], users: _Users
) -> tuple[dict[tuple[str, str], str], dict[str, Service]]:
    """Compute `RegionFailoverRule.steered_as` and `shared`.

    Nobody knows for which of its services a shared host is meant, so the fences of all apply.
    """
    steered_as = {}
    shared = {}
    for (name, host), services in users.items():
        chain = with_fences_of(movable[name].chain, services.values())
        key = name if chain == movable[name].chain else f"@{name}@{host}"
        steered_as[name, host] = key
        if key != name:
            shared[key] = replace(movable[name], chain=chain)
    return steered_as, shared


def _fenced_sets(service: Service) -> Iterator[frozenset[str]]:
    """Yield the sets of other regions for `RegionFailoverRule.fenced_pools`."""
    if has_spillover_limits(service) or service.is_active_passive:
        yield from (frozenset({region.name}) for region in service.regions)
    for group in fenced_groups(service):
        regions = group & service.region_names
        if regions:
            yield regions
            yield from (frozenset({name}) for name in sorted(regions))


def region_pool(name: str, regions: Iterable[Server], ca: str, *, http2: bool) -> Pool:
    """Create a pool whose servers are regions. If one is unreachable, another is tried.

    gRPC calls use HTTP/2 only if the node has it anyway, which ``http2`` says. Otherwise any client
    could make the node load nghttp2, by an HTTP/1.1 request with the content type of gRPC.
    """
    return Pool(
        name,
        tuple(regions),
        ALGORITHMS.get("round_robin")(),
        retries=Retries(statuses=_UNSERVED),
        tls=ServerTls(ca=ca),
        connections=_CONNECTIONS,
        http2_for_grpc=http2,
    )


def _sessions_pool(regions: Iterable[Server], ca: str) -> Pool:
    """Create a pool whose servers are regions, for requests that only one region can serve.

    It has no circuit breaker, with which one client's failing requests would cut all sessions off
    from their region. A region that accepts no connections is avoided as a suspect.
    """
    pool = region_pool(SESSIONS, regions, ca, http2=False)
    return replace(pool, retries=replace(pool.retries, attempts=1))


def region_server(region: Region, addresses: tuple[str, ...]) -> Server:
    """Represent a region as a server at its URL. For ``addresses``, see `Server`."""
    parts = urlsplit(region.url)
    return Server(
        region.name,
        parts.hostname or "",
        port_of(parts),
        protocol=parts.scheme,
        addresses=addresses,
    )
