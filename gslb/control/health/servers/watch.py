"""Says what is remembered of a server and its pool after a new Plan, or a restart of control."""

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from gslb.balancer.primary_wait import restart_timeout_s
from gslb.balancer.routing.pool_services import PoolServices
from gslb.control.health.models import SavedServers
from gslb.control.health.servers.evidence import WatchedPool, WatchedServer
from gslb.control.health.servers.states import checked_state
from gslb.control.health.servers.targets import check_url, is_checked_directly
from gslb.health.checks.tcp import TcpCheck
from gslb.health.passive.temporary_limit import TemporaryLimiter
from gslb.health.primaries import Role
from gslb.health.tracker import Tracker
from gslb.model import Balancer, Plan, Pool, Server, Spillover, State
from gslb.model.identifiers import ServerKey
from gslb.model.units import host_port


class Past(NamedTuple):
    """What a server that gets a new Tracker is taken to have done.

    Attributes:
        state: The one with which its Tracker starts; None for the `initial` of its check.
        is_new: Whether it must pass a check before it gets requests.
    """

    state: State | None = None
    is_new: bool = True
    has_passed: bool = False
    is_replaced: bool = False


class RestoredServers:
    """The states of the last control process. They apply to the first Plan.

    Args:
        saved: The result of `save`.
        is_recent: The node has kept running. Otherwise `initial` applies to the servers that were
            up: one may be a database that is no longer the primary.
    """

    def __init__(self, saved: SavedServers, *, is_recent: bool) -> None:
        self._states = {
            key: state for key, state in saved.checks.items() if is_recent or state is State.DOWN
        }
        self._passed = set(saved.passed)
        self._replaced = set(saved.replaced)

    def past_of(self, key: ServerKey, address: str) -> Past:
        name = f"{key} {address}"
        saved = self._states.get(name)
        # A server that was up gets requests, and is shown as not checked yet.
        state = saved if saved in {None, State.DOWN} else State.UNKNOWN
        return Past(state, saved is State.UNKNOWN, name in self._passed, name in self._replaced)


def save(servers: Iterable[WatchedServer]) -> SavedServers:
    """Return the states that must survive a restart."""
    named = {f"{server.key} {server.address}": server for server in servers}
    checks = {name: checked_state(server) for name, server in named.items()}
    passed = [name for name, server in named.items() if server.has_passed]
    replaced = [name for name, server in named.items() if server.is_replaced]
    return SavedServers(checks, passed, replaced)


def watch_server(
    balancer: Balancer,
    pool: Pool,
    server: Server,
    old: WatchedServer | None,
    restored: RestoredServers | None,
) -> WatchedServer | None:
    """Return `old` if a server is checked as before, or else a new record; None if it has no check.

    `restored` is None except for the first Plan.
    """
    health = server.health or pool.health
    if health is None:
        return None
    is_tcp = pool.name in balancer.tcp_pools
    # Only HTTP has responses that show a server to be busy, and a way to fail open.
    is_strict = pool.panic == "fail" or is_tcp
    is_database = bool(pool.role) and is_tcp
    key, address = ServerKey(pool.name, server.id), host_port(server.host, server.port)
    check_settings = (
        health.check,
        health.rise,
        health.fall,
        check_url(pool, server, health),
        health.tls or pool.tls_to(server),
        pool.role,
        is_database,
    )
    # A TCP check doesn't wait behind the requests, so neither its passes nor its timeouts show a queue.
    may_limit = health.shed_load and not (
        is_strict or server.max_connections or isinstance(health.check, TcpCheck)
    )
    if old is not None and old.check_settings == check_settings and old.address == address:
        old.health = health
        old.is_strict = is_strict
        old.limiter = (old.limiter or TemporaryLimiter()) if may_limit else None
        return old

    past = _past_of(old, address) if restored is None else restored.past_of(key, address)
    initial = State(health.initial) if past.state is None else past.state
    # Switchovers aren't flapping, and all clients wait while a new primary rises.
    rise_max = health.rise if pool.role else None
    tracker = Tracker(health.rise, health.fall, initial=initial, rise_max=rise_max)
    role = None
    if pool.role:
        liveness = Tracker(1, health.fall, rise_max=1)
        role = Role(tracker, liveness, is_replaced=past.is_replaced and is_database)
        role.primary_since = 0.0 if past.has_passed else None
    return WatchedServer(
        key,
        tracker,
        check_settings,
        address,
        past.is_new,
        health,
        is_checked_directly=is_checked_directly(server, health),
        is_strict=is_strict,
        has_passed=past.has_passed,
        accepts=past.has_passed,
        role=role,
        limiter=TemporaryLimiter() if may_limit else None,
    )


def _past_of(old: WatchedServer | None, address: str) -> Past:
    if old is None or old.address != address:
        return Past()
    was_up = checked_state(old) is State.UP
    return Past(State.UNKNOWN if was_up else None, not was_up, old.has_passed, old.is_replaced)


def watch_pools(
    plan: Plan, servers: Mapping[str, WatchedServer], old: Mapping[str, WatchedPool]
) -> dict[str, WatchedPool]:
    """Return the records of a Plan's pools. Those in `old` continue, without removed servers."""
    assert plan.balancer is not None
    unsplit = {name for name, one in plan.services.items() if one.spillover is Spillover.OFF}
    services = PoolServices.of(plan).by_pool
    pools = {}
    for pool in plan.balancer.pools.values():
        watched = pools[pool.name] = old.get(pool.name) or WatchedPool()
        watched.weighted = pool.weighted
        watched.members = [
            (server, servers.get(str(ServerKey(pool.name, server.id)))) for server in pool.servers
        ]
        watched.restart_timeout_s = 0.0 if pool.panic == "fail" else restart_timeout_s(pool, plan)
        watched.has_spillover = unsplit.isdisjoint(services.get(pool.name, ()))
        names = {server.id for server in pool.servers}
        watched.busy.keep_only(names)
        watched.history.keep_only(names)
    return pools
