"""Builds the input of autoscaling: each pool's servers, and its recent load."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace

from gslb.balancer.server_stats import NOTHING, ServerStats
from gslb.control.balancing.autoscaling.decisions import Load
from gslb.control.balancing.autoscaling.models import PoolServer
from gslb.control.balancing.autoscaling.reconciler import PoolView
from gslb.control.balancing.servers.component import ServerRegistry
from gslb.control.plans.component import Plans
from gslb.control.traffic.sampler import TrafficSampler
from gslb.control.traffic.summary import server_changes
from gslb.model import Balancer, Pool, ServerKey, State
from gslb.runtime.publisher import Publisher

IN_MAINTENANCE = "its services are in maintenance"


class PoolViews:
    """Measures the pools of one region node, for the autoscaler.

    Each call of `measure` describes the pools' servers, and their load between the last two samples.

    Args:
        plans: Provides the configured pools.
        publisher: Provides the current states of the servers.
        registry: Provides the registered servers.
        traffic: Provides the samples.
        forced: Returns the servers, as `pool/server id`, whose state is set by an override.
    """

    def __init__(
        self,
        plans: Plans,
        publisher: Publisher,
        registry: ServerRegistry,
        traffic: TrafficSampler,
        forced: Callable[[], Iterable[str]],
    ) -> None:
        self._plans = plans
        self._publisher = publisher
        self._registry = registry
        self._forced_servers = forced
        self._traffic = traffic

    def measure(self, balancer: Balancer, names: Iterable[str]) -> Iterator[tuple[str, PoolView]]:
        """Measure pools, and yield the name and the view of each.

        Args:
            balancer: The balancer of the current Plan.
            names: The pools to measure.
        """
        old, new = self._traffic.last_step()
        changes = server_changes(old, new)
        active_counts = self._registry.active_servers()
        forced = set(self._forced_servers())
        addresses = {
            (server.host, server.port)
            for pool in balancer.pools.values()
            for server in pool.servers
        }
        registered: dict[str, set[str]] = {}
        from_driver: dict[str, set[str]] = {}
        for key in self._registry.rows:
            registered.setdefault(key.pool, set()).add(key.server)
            if self._registry.is_from_driver(key):
                from_driver.setdefault(key.pool, set()).add(key.server)
        problem = (
            f"the registry is unavailable: {self._registry.reason}" if self._registry.reason else ""
        )
        in_maintenance = self._publisher.status.maintenance_pools
        for name in names:
            pool = balancer.pools[name]
            declared = self._plans.declared_pools[name]
            keys = [
                ServerKey(name, one.id) for one in pool.servers if not one.draining and one.weight
            ]
            in_use = [self._measure_server(key) for key in keys]
            # The requests of a server that has just been drained count, too: the others now get them.
            finished = [changes.get(ServerKey(name, server.id), NOTHING) for server in pool.servers]
            view = PoolView(
                servers=self._pool_servers(pool, declared, forced),
                load=_compute_load(in_use, active_counts.get(name, 0), finished, new.at - old.at),
                # A pool that shrank for lack of clients would be too small when they return.
                problem=problem or (IN_MAINTENANCE if name in in_maintenance else ""),
                registered=registered.get(name, set()),
                from_driver=from_driver.get(name, set()),
                addresses=addresses,
                discovered=len(declared.servers) if pool.discovery is not None else 0,
            )
            yield name, view

    def _measure_server(self, key: ServerKey) -> ServerStats:
        """A server that is down or drained may still report its CPU, which would hide an overload."""
        stats = self._traffic.of(key)
        is_up = self._publisher.status.servers.get(str(key), State.UP) is State.UP
        return stats if is_up else replace(stats, cpu=None)

    def _pool_servers(
        self, pool: Pool, declared: Pool, forced: set[str]
    ) -> Mapping[str, PoolServer]:
        """Return a pool's servers. Those that an override takes out of use count as draining."""
        states = self._publisher.status.servers
        rows = self._registry.rows
        declared_ids = {server.id for server in declared.servers}
        servers = {}
        for server in pool.servers:
            key = ServerKey(pool.name, server.id)
            is_forced = str(key) in forced
            state = states.get(str(key), State.UP)
            draining = server.draining or not server.weight or (is_forced and state is not State.UP)
            row = None if server.id in declared_ids else rows.get(key)
            servers[server.id] = PoolServer(
                server.id,
                server.host,
                server.port,
                State.UP if is_forced else state,
                draining,
                self._traffic.of(key).active,
                row.created_at if row is not None else 0.0,
            )
        return servers


def _compute_load(
    in_use: list[ServerStats], active: int, finished: list[ServerStats], elapsed_s: float
) -> Load:
    """Compute a pool's load from its servers' gauges, and what they finished in `elapsed_s`."""
    responses = sum(change.answers for change in finished)
    response_time_s = sum(change.seconds for change in finished)
    # One server that reports 100 for 100 % must not outweigh all others.
    cpus = [min(stats.cpu, 1.0) for stats in in_use if stats.cpu is not None]
    divisor = max(active, 1)
    return Load(
        servers=len(in_use),
        active=active,
        cpu=sum(cpus) / len(cpus) if cpus else None,
        connections=sum(stats.active for stats in in_use) / divisor,
        requests=sum(change.total for change in finished) / elapsed_s / divisor,
        latency_s=response_time_s / responses if responses else None,
    )
