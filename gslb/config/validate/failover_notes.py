"""The notes of ``gslb check`` about risky defaults of failovers and health checks.

gslb can't know whether they suit the application, so writing any choice ends the note.
"""

from collections.abc import Iterator, Sequence

from gslb.balancer.own_address import is_loopback
from gslb.common.remarks import Remark, about
from gslb.common.text import some_names
from gslb.config.schema.config import Config
from gslb.config.schema.pool import PoolSection
from gslb.config.schema.region import BalancerSection
from gslb.config.validate.reachability import checked_listener
from gslb.config.validate.route_hosts import RouteIndex, route_indexes
from gslb.health.checks.tcp import TcpCheck
from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S
from gslb.model import Plan, Spillover
from gslb.steering.restrictions import follows_leader

MYSQL_PORT = 3306


def failover_notes(config: Config, plan: Plan) -> Iterator[Remark]:
    """Yield all notes about failovers and health checks."""
    yield from _note_unlimited_servers(config, plan)
    yield from _note_service_checks(config, plan)
    yield from _note_listener_checks(config)
    yield from _note_unnamed_tcp_pools(config)
    yield from _note_health_checks(config)


def _note_unlimited_servers(config: Config, plan: Plan) -> Iterator[Remark]:
    """Note services without spillover, whose servers are marked down when they are overloaded."""
    balancers = config.balancers
    indexes = route_indexes(config)
    affected: dict[str, list[str]] = {}
    for name, service in config.services.items():
        if plan.services[name].spillover is not Spillover.OFF or len(service.regions) < 2:
            continue
        # A service's own addresses may lead past the balancer, as those of a database do.
        proxied = (balancers.keys() & service.regions) - service.addresses.keys()
        pools = {region: _pools_of(balancers[region], indexes[region], name) for region in proxied}
        if regions := [region for region in proxied if _lack_limit(pools[region])]:
            affected.setdefault(some_names(regions), []).append(name)
    for where, names in affected.items():
        yield from about(
            names,
            f"the servers in {where} have no `max_connections`. With "
            "`spillover: off`, which `leader` and `failback: manual` imply, a long overload can "
            "take a region down. Set a limit (see docs/howto/overload.md), or 0 for none",
        )


def _lack_limit(pools: Sequence[PoolSection]) -> bool:
    """Return whether pools have servers in the file, and none with `max_connections`."""
    servers = [server for pool in pools for server in pool.servers]
    return bool(servers) and not any("max_connections" in one.model_fields_set for one in servers)


def _pools_of(balancer: BalancerSection, index: RouteIndex, service: str) -> list[PoolSection]:
    """Return the HTTP pools of a service."""
    pools = set() if balancer.routes else balancer.pools.keys() - balancer.tcp_pools
    for route in index.serving(service):
        pools.update(route.pool_names)
        if route.match.takes_all:
            break
    return [balancer.pools[name] for name in pools]


def _note_service_checks(config: Config, plan: Plan) -> Iterator[Remark]:
    """Note services that can't fail over without a check, or whose check cuts a restart short."""
    balancers = config.balancers
    indexes = route_indexes(config)
    unchecked = set()
    hasty = set()
    for name, service in config.services.items():
        if len(service.regions) < 2 or follows_leader(service.steering):
            continue
        for region in balancers.keys() & service.regions:
            if service.check is not None:
                timeout_s = service.check.timeout_s or config.probe.timeout_s or ACCEPTED_TIMEOUT_S
                pools = _pools_of(balancers[region], indexes[region], name)
                if any((pool.restart_timeout_s or 0) > timeout_s for pool in pools):
                    hasty.add(name)
            elif plan.services[name].has_manual_failback_in(region):
                pools = _pools_of(balancers[region], indexes[region], name)
                if pools and all(pool.health is None or pool.role for pool in pools):
                    unchecked.add(name)
    if unchecked:
        yield from about(
            unchecked,
            "with `failback: manual`, the loss of a pool that has "
            "`health: none` or a `role` causes no failover. Give the service a `check`",
        )
    if hasty:
        yield from about(
            hasty,
            "the service's `check` moves the clients before "
            "`restart_timeout` has passed. Give the check a longer `timeout`",
        )


def _note_listener_checks(config: Config) -> Iterator[Remark]:
    """Note `tcp` checks of services that our own listener passes, whatever its servers do."""
    affected: dict[str, set[str]] = {}  # by remedy
    for name, service in config.services.items():
        rule = service.check
        if rule is None or not isinstance(rule.check, TcpCheck) or rule.check.expect:
            continue
        for region in sorted(config.balancers.keys() & service.regions):
            if listener := checked_listener(service, rule, config.regions[region]):
                remedy = "Use a check that needs a server's response"
                if listener.pool and not config.balancers[region].pools[listener.pool].role:
                    remedy = f"Replace it with `tcp_pool: {listener.pool}`"
                affected.setdefault(remedy, set()).add(name)
    for remedy, names in affected.items():
        yield from about(
            names,
            f"the `tcp` check only connects to gslb's own listener, so it "
            f"passes even if all servers are down. {remedy}",
        )


def _note_unnamed_tcp_pools(config: Config) -> Iterator[Remark]:
    """Note services that would stay in a region without HTTP after the loss of their pool."""
    regions = {
        region
        for region, balancer in config.balancers.items()
        if not any(route.pool_names for route in balancer.routes)
        and len(balancer.tcp_pools) > 1
        and not all(balancer.pools[name].role for name in balancer.tcp_pools)
    }
    affected = [
        name
        for name, service in config.services.items()
        if len(service.regions) > 1
        and not (service.check or service.tcp_pool or regions.isdisjoint(service.regions))
    ]
    if affected:
        yield from about(
            affected,
            "a region with only TCP pools is up while any of them has a "
            "server. Name the service's own pool in `tcp_pool`, so that it fails over without it",
        )


def _note_health_checks(config: Config) -> Iterator[Remark]:
    """Note checks that lock us out of MySQL, and pools that only seem to be strict."""
    blocked = []
    lenient = []
    for region, balancer in config.balancers.items():
        for name, pool in balancer.pools.items():
            if _only_connects_to_mysql(pool):
                blocked.append(f"{region}/{name}")
            if _seems_strict(pool) and name not in balancer.tcp_pools:
                lenient.append(f"{region}/{name}")
    if blocked:
        yield from about(
            blocked,
            f"MySQL and MariaDB block a host after 100 health checks in a "
            "row that don't log in. Use the check in docs/reference/tcp.md#mariadb, or write "
            f"`port: {MYSQL_PORT}` in `health` to keep this one",
        )
    if lenient:
        yield from about(
            lenient,
            "despite `initial: down` and `close_on_down`, servers that "
            "fail their check get requests if they are busy, or if all fail. Write `role: primary` "
            "or `panic: fail` to prevent that, or `panic: all` to accept it",
        )


def _only_connects_to_mysql(pool: PoolSection) -> bool:
    health = pool.health
    if health is None or health.port or not isinstance(health.check, TcpCheck) or health.check.send:
        return False
    if pool.discovery is not None and pool.discovery.port == MYSQL_PORT:
        return True
    # MySQL never blocks loopback.
    return any(one.port == MYSQL_PORT and not is_loopback(one.host) for one in pool.servers)


def _seems_strict(pool: PoolSection) -> bool:
    if pool.role or "panic" in pool.model_fields_set:
        return False
    return pool.close_on_down and pool.health is not None and pool.health.initial == "down"
