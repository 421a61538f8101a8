"""Discovers servers: resolves a DNS name whenever its TTL expires, or watches a Kubernetes Service.

If a lookup fails or a name has no records, the pool keeps its servers, and the node soon
reports a problem. The servers are saved on disk, so a node can start while their source is down.
"""

import asyncio
import logging
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from functools import partial

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, json_fields, to_json
from gslb.common.resolver.client import NoReply
from gslb.common.tasks import keep_running
from gslb.common.text import counted, quoted
from gslb.control.balancing.servers.dns_lookup import DnsLookup
from gslb.control.balancing.servers.responses import DiscoveryStatus, PoolDiscovery
from gslb.control.balancing.servers.rotation import Rotation
from gslb.control.plans.component import Plans
from gslb.errors import KubernetesError
from gslb.model import Discovery, Plan, Server
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
lazy from gslb.control.balancing.servers.endpoint_slices import (
    PODS_MAX,
    servers_at_pods,
    within_limit,
)
lazy from gslb.kubernetes.client import KubernetesClient
lazy from gslb.kubernetes.objects import ENDPOINT_SLICES, SERVICE_LABEL, EndpointSlice
lazy from gslb.kubernetes.reflector import Reflector

# The next lookup follows after the records' TTL, within these limits.
INTERVAL_MIN_S = 1.0
INTERVAL_MAX_S = 300.0
RETRY_S = 5.0  # the delay after a failed lookup
FAILING_MIN_S = 30.0  # shorter failures are no problem, as while a Docker service is replaced
PLAN_INTERVAL_S = 0.25  # changes of pods within this time lead to one Plan

log = logging.getLogger("gslb.discovery")


@dataclass(slots=True)
class DiscoveredPool:
    """The discovered servers of one pool.

    `rule` and `task` are None while the servers have only been restored from disk.

    Attributes:
        rule: The name to resolve, and how.
        servers: The result of the last successful lookup.
        ttl_s: The TTL of that result.
        was_resolved: Whether any lookup has succeeded.
        problem: Why the last lookup has failed; "" if it has succeeded.
        failing_since: When the current series of failures began.
        rotation: Whether the DNS answers each hold another part of the pool.
        task: The task that repeats the lookup.
    """

    rule: Discovery | None = None
    servers: tuple[Server, ...] = ()
    ttl_s: float = 0.0
    was_resolved: bool = False
    problem: str = "not resolved yet"
    failing_since: float | None = None
    rotation: Rotation = field(default_factory=Rotation)
    task: asyncio.Task[None] | None = None


@dataclass(frozen=True, slots=True)
class SavedServer:
    """A discovered server in the state directory."""

    id: str
    host: str
    port: int
    weight: int
    priority: int
    draining: bool = False


class ServerDiscovery(Component):
    """Runs discovery for the pools of one region node.

    Each pool with a discovery rule has a task that looks them up. Whenever the servers change,
    they are saved on disk and put into a new Plan.
    """

    def __init__(self, context: NodeContext, plans: Plans) -> None:
        self._context = context
        self._plans = plans
        self.pools: dict[str, DiscoveredPool] = {}
        context.directory.restore("discovered", self._restore)

    @property
    def servers_by_pool(self) -> dict[str, tuple[Server, ...]]:
        """The servers of each pool for which they are known."""
        return {
            name: pool.servers
            for name, pool in self.pools.items()
            if pool.servers or pool.was_resolved
        }

    # Lifecycle

    async def prepare(self) -> None:
        """Put the saved servers into the first Plan."""
        self._plans.set_discovered_servers(self.servers_by_pool)

    def configure(self, plan: Plan) -> None:
        """Start and stop resolving names. Pools whose rule is unchanged are unaffected."""
        pools = plan.balancer.pools if plan.balancer is not None else {}
        rules = {name: pool.discovery for name, pool in pools.items() if pool.discovery is not None}
        previous = self.pools
        self.pools = {}
        for name, old in previous.items():
            if old.task is not None and old.rule != rules.get(name):
                old.task.cancel()
        for name, rule in rules.items():
            discovered = previous.get(name) or DiscoveredPool()
            # Keep the current servers until the new name resolves: it may contain a typo.
            if discovered.rule != rule:
                discovered = DiscoveredPool(rule, discovered.servers)
                follow = self._watch_forever if rule.kubernetes else self._resolve_forever
                discovered.task = keep_running(
                    f"discovery for pool {name}",
                    partial(follow, name, rule, discovered),
                )
            self.pools[name] = discovered

    async def stop(self) -> None:
        for pool in self.pools.values():
            if pool.task is not None:
                pool.task.cancel()

    async def _resolve_forever(
        self, pool: str, rule: Discovery, discovered: DiscoveredPool
    ) -> None:
        """Resolve the name of one pool whenever its TTL expires, and publish any change."""
        lookup = DnsLookup(rule)
        while True:
            servers = discovered.servers
            problem = ""
            delay_s = RETRY_S
            try:
                resolved, ttl_s = await lookup.servers()
            except NoReply as error:
                problem = f"{rule.name} can't be resolved: {error}"
            else:
                delay_s = min(max(ttl_s, INTERVAL_MIN_S), INTERVAL_MAX_S)
                if resolved:
                    servers = resolved
                    ids = frozenset(server.id for server in servers)
                    discovered.rotation.observe(ids, time.monotonic())
                    discovered.ttl_s = ttl_s
                    discovered.was_resolved = True
                else:
                    problem = f"{rule.name} has no {rule.kind} records that lead to an address"
            self._update(pool, discovered, servers, problem)
            await asyncio.sleep(delay_s)

    async def _watch_forever(self, pool: str, rule: Discovery, discovered: DiscoveredPool) -> None:
        """Watch the EndpointSlices of one pool, and publish any change."""
        try:
            client = KubernetesClient()
        except KubernetesError as error:
            self._update(pool, discovered, discovered.servers, str(error))
            return
        changed = asyncio.Event()
        slices = _slices_of(rule, client, changed.set)
        task = keep_running(f"the watch for pool {pool}", slices.run)
        try:
            while await changed.wait():
                changed.clear()
                self._apply_slices(pool, rule, discovered, slices)
                await asyncio.sleep(PLAN_INTERVAL_S)
        finally:
            task.cancel()
            await client.close()

    def _apply_slices(
        self,
        pool: str,
        rule: Discovery,
        discovered: DiscoveredPool,
        slices: Reflector[EndpointSlice],
    ) -> None:
        """Unlike DNS, Kubernetes can empty a pool: it gives the addresses of old pods to others."""
        servers = discovered.servers
        problem = slices.problem
        if not problem and not any(slices.objects):
            problem = (
                f"{rule.kubernetes} has no EndpointSlices: create the Service, or fix its name"
            )
            if discovered.was_resolved:  # it was deleted, so this is no typo
                servers = ()
        elif not problem:
            try:
                servers, problem = within_limit(rule, servers_at_pods(rule, slices.objects))
                discovered.was_resolved = True
            except KubernetesError as error:
                problem = str(error)
        self._update(pool, discovered, servers, problem)

    def _update(
        self, pool: str, discovered: DiscoveredPool, servers: tuple[Server, ...], problem: str
    ) -> None:
        """Log, save and publish the result of a lookup."""
        if problem and problem != discovered.problem:
            text = f"pool {pool}: discovery failed; keeping {len(servers)} known servers"
            emit(log, "discovery", pool, "failed", text, reason=problem)
        elif servers != discovered.servers or problem != discovered.problem:
            source = "in Kubernetes" if discovered.rule and discovered.rule.kubernetes else "by DNS"
            text = f"pool {pool}: discovered {counted(len(servers), 'server')} {source}"
            emit(
                log, "discovery", pool, "resolved", text, level=logging.INFO, ttl_s=discovered.ttl_s
            )
        discovered.servers = servers
        discovered.problem = problem
        if not problem:
            discovered.failing_since = None
        elif discovered.failing_since is None:
            discovered.failing_since = time.monotonic()
        if self.servers_by_pool != self._plans.discovered_servers:
            self._save()
            self._plans.set_discovered_servers(self.servers_by_pool)

    # State and status

    def _save(self) -> None:
        pools = {
            name: [
                SavedServer(
                    server.id,
                    server.host,
                    server.port,
                    server.weight,
                    server.priority,
                    server.draining,
                )
                for server in servers
            ]
            for name, servers in self.servers_by_pool.items()
        }
        self._context.directory.save("discovered", to_json(pools))

    def _restore(self, document: JsonObject) -> None:
        for name, rows in from_json(dict[str, list[SavedServer]], document).items():
            servers = tuple(Server(**json_fields(row)) for row in rows[:PODS_MAX])
            self.pools[name] = DiscoveredPool(servers=servers)

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        for name, pool in self.pools.items():
            since = pool.failing_since
            if since is not None and snapshot.now - since >= FAILING_MIN_S:
                yield Problem(
                    "discovery_failing",
                    Subject(region=self._context.region, pool=name),
                    f"The discovery of pool {name} fails at {{nodes}}",
                    (quoted(pool.problem), f"it keeps {counted(len(pool.servers), 'server')}"),
                    since=since,
                )
            elif pool.rotation.since is not None:
                yield Problem(
                    "discovery_rotating",
                    Subject(region=self._context.region, pool=name),
                    f"The DNS answers for pool {name} keep rotating at {{nodes}}",
                    (
                        f"the last one has {len(pool.servers)} of {pool.rotation.seen_count} servers",
                        "sticky sessions move with each answer",
                    ),
                    since=pool.rotation.since,
                )

    def describe(self) -> DiscoveryStatus:
        pools = {
            name: PoolDiscovery(
                name=pool.rule.kubernetes or pool.rule.name,
                servers=[server.id for server in pool.servers],
                problem=pool.problem,
            )
            for name, pool in self.pools.items()
            if pool.rule is not None
        }
        return DiscoveryStatus(pools)

    def gauge(self, put: Callable[..., None]) -> None:
        for pool, discovered in self.pools.items():
            put("gslb_discovery_ok", not discovered.problem, pool=pool)


def _slices_of(
    rule: Discovery, client: KubernetesClient, on_change: Callable[[], None]
) -> Reflector[EndpointSlice]:
    namespace, service = rule.kubernetes.partition(":")[0].split("/")
    return Reflector(client, ENDPOINT_SLICES, on_change, namespace, f"{SERVICE_LABEL}={service}")


async def _list_pods(rule: Discovery) -> tuple[Server, ...]:
    client = KubernetesClient()
    try:
        slices = _slices_of(rule, client, lambda: None)
        await slices.list()
    finally:
        await client.close()
    return servers_at_pods(rule, slices.objects)


async def resolve(rule: Discovery) -> tuple[tuple[Server, ...], float]:
    """Look up the servers of a discovery rule once.

    Returns:
        The servers, and their TTL in seconds.

    Raises:
        NoReply: If a DNS lookup fails.
        KubernetesError: If the pods can't be listed.
    """
    if rule.kubernetes:
        return await _list_pods(rule), 0.0
    return await DnsLookup(rule).servers()
