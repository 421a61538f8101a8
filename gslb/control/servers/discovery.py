"""Discovers servers by DNS, and resolves each pool's name again when its TTL expires.

If a name can't be resolved or has no records, the pool keeps its servers, and `/status` and a
metric report the problem. The servers are saved on disk, so a node can start while DNS is down.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, to_json
from gslb.common.resolver.client import NoReply, lookup, system_resolvers
from gslb.common.tasks import keep_running
from gslb.common.text import counted
from gslb.control.plans.component import Plans
from gslb.control.servers.dns_records import SERVERS_MAX, servers_at_addresses, servers_at_targets
from gslb.control.servers.responses import (
    DiscoveryStatus,
    PoolDiscovery,
)
from gslb.model import Discovery, Plan, Server
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

RETRY_S = 5.0  # the delay after a failed lookup
TARGETS_MAX = 100  # targets of one SRV name

log = logging.getLogger("gslb.discovery")


@dataclass(slots=True)
class DiscoveredPool:
    """The discovered servers of one pool.

    `rule` and `task` are None while the servers have only been restored from disk.

    Attributes:
        rule: The name to resolve, and how.
        servers: The result of the last successful lookup.
        ttl_s: The TTL of that result.
        resolved_at: The time of that lookup on the monotonic clock; None if there was none.
        problem: Why the last lookup has failed; "" if it has succeeded.
        task: The task that repeats the lookup.
    """

    rule: Discovery | None = None
    servers: tuple[Server, ...] = ()
    ttl_s: float = 0.0
    resolved_at: float | None = None
    problem: str = "not resolved yet"
    task: asyncio.Task[None] | None = None


@dataclass(frozen=True, slots=True)
class SavedServer:
    """A discovered server in the state directory."""

    id: str
    host: str
    port: int
    weight: int
    priority: int


class ServerDiscovery(Component):
    """Runs DNS discovery for the pools of one region node.

    Each pool with a discovery rule has a task that resolves its name. Whenever the servers change,
    they are saved on disk and put into a new Plan.
    """

    def __init__(self, context: NodeContext, plans: Plans) -> None:
        self._context = context
        self._plans = plans
        self.pools: dict[str, DiscoveredPool] = {}
        context.directory.restore("discovered", self._restore)

    @property
    def servers_by_pool(self) -> dict[str, tuple[Server, ...]]:
        """The servers of each pool that has any."""
        return {name: pool.servers for name, pool in self.pools.items() if pool.servers}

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
                discovered.task = keep_running(
                    f"discovery for pool {name}",
                    partial(self._resolve_forever, name, rule, discovered),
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
        while True:
            servers = discovered.servers
            problem = ""
            delay_s = RETRY_S
            try:
                resolved, ttl_s = await resolve(rule)
            except NoReply as error:
                problem = f"{rule.name} can't be resolved: {error}"
            else:
                delay_s = min(max(ttl_s, rule.min_interval_s), rule.max_interval_s)
                if resolved:
                    servers = resolved
                    discovered.ttl_s = ttl_s
                    discovered.resolved_at = time.monotonic()
                else:
                    problem = f"{rule.name} has no {rule.kind} records that lead to an address"
            changed = servers != discovered.servers
            if problem and problem != discovered.problem:
                text = f"pool {pool}: discovery failed; keeping {len(servers)} known servers"
                emit(log, "discovery", pool, "failed", text, reason=problem)
            elif changed or problem != discovered.problem:
                text = f"pool {pool}: discovered {counted(len(servers), 'server')} by DNS"
                emit(
                    log,
                    "discovery",
                    pool,
                    "resolved",
                    text,
                    level=logging.INFO,
                    ttl_s=discovered.ttl_s,
                )
            discovered.servers = servers
            discovered.problem = problem
            if changed:
                self._save()
                self._plans.set_discovered_servers(self.servers_by_pool)
            await asyncio.sleep(delay_s)

    # State and status

    def _save(self) -> None:
        pools = {
            name: [
                SavedServer(server.id, server.host, server.port, server.weight, server.priority)
                for server in servers
            ]
            for name, servers in self.servers_by_pool.items()
        }
        self._context.directory.save("discovered", to_json(pools))

    def _restore(self, document: JsonObject) -> None:
        for name, rows in from_json(dict[str, list[SavedServer]], document).items():
            servers = tuple(
                Server(row.id, row.host, row.port, row.weight, priority=row.priority)
                for row in rows[:SERVERS_MAX]
            )
            self.pools[name] = DiscoveredPool(servers=servers)

    def describe(self) -> DiscoveryStatus:
        now = time.monotonic()
        pools = {
            name: PoolDiscovery(
                name=pool.rule.name,
                type=pool.rule.kind,
                servers=[server.id for server in pool.servers],
                ttl_s=pool.ttl_s,
                age_s=None if pool.resolved_at is None else round(now - pool.resolved_at, 1),
                problem=pool.problem,
            )
            for name, pool in self.pools.items()
            if pool.rule is not None
        }
        return DiscoveryStatus(pools)

    def gauge(self, put: Callable[..., None]) -> None:
        for pool, discovered in self.pools.items():
            put("gslb_discovery_ok", not discovered.problem, pool=pool)
            put("gslb_discovery_servers", len(discovered.servers), pool=pool)


async def resolve(rule: Discovery) -> tuple[tuple[Server, ...], float]:
    """Resolve the name of a discovery rule.

    Returns:
        The servers, and their TTL in seconds.

    Raises:
        NoReply: If a lookup fails.
    """
    resolvers = list(rule.resolvers) or system_resolvers()
    reply = await lookup(resolvers, rule.name, rule.kind)
    if rule.kind != "SRV":
        return servers_at_addresses(reply.addresses, rule.port), reply.ttl_s
    addresses: dict[str, tuple[str, ...]] = {}
    ttl_s = reply.ttl_s
    for host in list(dict.fromkeys(target.host for target in reply.targets))[:TARGETS_MAX]:
        if host in reply.glue:
            addresses[host] = reply.glue[host]
            continue
        for kind in ("A", "AAAA"):
            host_reply = await lookup(resolvers, host, kind)
            if host_reply.addresses:
                addresses[host] = (*addresses.get(host, ()), *host_reply.addresses)
                ttl_s = min(ttl_s, host_reply.ttl_s)
    return servers_at_targets(reply.targets, addresses), ttl_s
