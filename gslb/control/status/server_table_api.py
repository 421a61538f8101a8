"""Serves `GET /regions/{name}` and `GET /cluster/servers`: the servers of every region.

A region's nodes share their server tables only on demand: the node that receives a request names
the region in its report. At other times the tables cost nothing, however many servers there are.

For example, a dashboard asks edge-1 for eu-west. edge-1 *subscribes* to that region, and waits up to
3 s for the first table. The nodes of eu-west keep renewing theirs, so later requests needn't wait. The
subscription ends 15 s after the last request.
"""

import asyncio
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from functools import partial

from gslb.admin.handlers import Operations
from gslb.admin.request_schema import ClusterServersQuery
from gslb.balancer.server_stats import NOTHING
from gslb.common.tasks import keep_running
from gslb.control.cluster.members import Members
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.plans.component import Plans
from gslb.control.status.models import SERVER_TABLE, WANTED_TABLES
from gslb.control.status.region_responses import (
    ClusterServers,
    RegionDetails,
)
from gslb.control.traffic.sampler import TrafficSampler
from gslb.control.traffic.server_table import (
    RegionServer,
    ServerRow,
    ServerRows,
    merge,
    pool_sizes,
    search,
    table_of,
)
from gslb.control.traffic.summary import server_changes
from gslb.errors import ChangeRefused
from gslb.model import OverrideTarget, ServerKey
from gslb.model.server_address import server_address
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.long_lists import in_turns
lazy from gslb.control.balancing.servers.component import ServerRegistry

SUBSCRIPTION_S = 15.0  # how long a region's tables are requested after the last API request
RENEW_S = 2.0  # the shortest interval between two shared tables
ROWS_PER_S = 100  # a large table is shared less often, because each reader validates all its rows
# A table is reused for this multiple of the time that it took to build. 3,000 servers take 0.2 s.
REUSE_FACTOR = 10
WAIT_S = 3.0  # how long the first request waits for the region's nodes
POLL_S = 0.1
OLD_S = 10.0  # an older table isn't reused


class ServerTables(Component):
    """Builds this node's server table, and collects those of other nodes.

    Args:
        registry: The servers of this node's region, or None at an edge.
        traffic: Their traffic, or None at an edge.
        is_reporting: Returns whether any node of a region is reporting.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        regions: RegionMonitor,
        registry: ServerRegistry | None,
        traffic: TrafficSampler | None,
        members: Members,
        is_reporting: Callable[[str], bool],
    ) -> None:
        self._context = context
        self._plans = plans
        self._regions = regions
        self._registry = registry
        self._traffic = traffic
        self._members = members
        self._is_reporting = is_reporting
        # By region: the tables that were shown last.
        self._listed: dict[str, Mapping[str, ServerRows]] = {}
        # By region: the time of the last API request for it at this node.
        self._subscriptions: dict[str, float] = {}
        self._check_demand = asyncio.Event()
        self._own = ServerRows(0, ())
        self._own_expires_at = 0.0
        self._build_lock = asyncio.Lock()
        self._shared: object = None  # this node's table, while another node wants it
        # Only one thread runs at a time: several would take the CPU from the event loop.
        self._thread_lock = asyncio.Lock()
        members.watch(lambda _: self._check_demand.set(), WANTED_TABLES)

    async def run(self) -> None:
        if self._traffic is not None:
            sharing = keep_running("sharing the table of servers", self._share)
            try:
                while True:
                    self._check_demand.set()  # a member may return with the same values
                    await self._traffic.wait()
            finally:
                sharing.cancel()

    # Reports

    def report(self) -> Mapping[str, object]:
        now = time.monotonic()
        self._subscriptions = {
            region: requested_at
            for region, requested_at in self._subscriptions.items()
            if now - requested_at < SUBSCRIPTION_S
        }
        self._members.want(SERVER_TABLE, self._subscriptions)
        fields: dict[str, object] = {}
        if self._subscriptions:
            fields[WANTED_TABLES.name] = sorted(self._subscriptions)
        if self._shared:
            fields[SERVER_TABLE.name] = self._shared
        return fields

    async def _share(self) -> None:
        """Keep a recent table in this node's reports while another node wants it."""
        while True:
            await self._check_demand.wait()
            try:
                while self._is_wanted():
                    is_first = not self._shared
                    table = await self._own_table()
                    self._shared = table.to_payload()
                    if is_first:
                        self._members.own_changed.send()
                    await asyncio.sleep(max(RENEW_S, len(table.rows) / ROWS_PER_S))
            finally:
                self._shared = None
                self._check_demand.clear()

    def _is_wanted(self) -> bool:
        wanted = self._members.values(WANTED_TABLES, time.monotonic())
        return any(self._context.region in regions for regions in wanted.values())

    # This node's servers

    def _rows(self, now: float) -> Iterator[ServerRow]:
        assert self._registry is not None
        assert self._traffic is not None
        oldest = self._traffic.samples[0]
        changes = server_changes(oldest, self._traffic.measure())
        for server in self._registry.servers():
            row = ServerRow(
                server.pool,
                server.server_id,
                server_address(server.host, server.port),
                server.state,
                server.reason,
                server.check_age_s,
                server.since_s,
                server.weight,
                server.active_connections,
            )
            change = changes.get(ServerKey(row.pool, row.server), NOTHING)
            yield row.with_traffic(change, max(now - oldest.at, 1.0))

    async def _own_table(self) -> ServerRows:
        """Return a recent table of this node's servers.

        Building tables takes at most a tenth of the time, however many dashboards request them.
        """
        async with self._build_lock:
            started = time.monotonic()
            if started >= self._own_expires_at:
                self._own = await self._build_table(started)
                ended = time.monotonic()
                self._own_expires_at = ended + min(REUSE_FACTOR * (ended - started), OLD_S)
            return self._own

    async def _build_table(self, now: float) -> ServerRows:
        """Build this node's table. The p95 is costly, so only the rows that fit get one."""
        table = table_of(await in_turns(self._rows(now)))
        return table._replace(rows=await in_turns(map(self._with_p95, table.rows)))

    def _with_p95(self, row: ServerRow) -> ServerRow:
        assert self._traffic is not None
        if row.average_s is None:
            return row
        return replace(row, p95_s=self._traffic.p95_s(ServerKey(row.pool, row.server)))

    # Endpoints

    def add_routes(self, api: Operations) -> None:
        api.get(
            "/regions/{name}", "The evidence for a region's state, and its servers", self._region
        )
        api.get(
            "/cluster/servers",
            "The servers of all regions, unhealthy ones first",
            self._all_servers,
        )

    def servers_elsewhere(self) -> list[str] | None:
        """List the servers of other regions as `region/pool/server`.

        Returns:
            The configured servers, and the discovered or added ones that this node listed last.
            None if an override from this node wouldn't reach them.
        """
        if not self._members.is_connected:
            return None
        targets: list[str] = []
        for region, balancer in self._plans.config.balancers.items():
            if region != self._context.region:
                keys = [
                    (name, server.name)
                    for name, pool in balancer.pools.items()
                    for server in pool.servers
                ]
                for table in self._listed.get(region, {}).values():
                    keys += [(row.pool, row.server) for row in table.rows]
                targets += [str(OverrideTarget(region, *key)) for key in dict.fromkeys(keys)]
        return targets

    async def _all_servers(self, query: ClusterServersQuery) -> ClusterServers:
        plan = self._plans.plan
        fetched = await asyncio.gather(*map(self.fetch, plan.regions))
        regions = dict(zip(plan.regions, fetched, strict=True))

        def run_search() -> tuple[int, list[RegionServer]]:
            servers = [server for name, tables in regions.items() for server in merge(name, tables)]
            return len(servers), search(servers, query.search)

        searched, matches = await self._in_thread(run_search)
        total = sum(_total(tables) for tables in regions.values())
        # Those with an external load balancer never have a table, so they come last.
        unknown = [name for name, tables in regions.items() if not tables]
        unknown.sort(key=lambda name: name not in self._plans.config.balancers)
        return ClusterServers(
            total=total,
            # A node sends a limited number of rows: see `table_of`.
            not_searched=max(0, total - searched),
            matching=len(matches),
            servers=matches[: query.limit],
            unknown_regions={name: self._unknown_reason(name) for name in unknown},
        )

    async def _region(self, name: str) -> RegionDetails:
        if name not in self._plans.plan.regions:
            raise ChangeRefused(f"there is no region {name!r}", 404, "name")
        tables = await self.fetch(name)
        servers = await self._in_thread(partial(merge, name, tables))
        pools = await self._in_thread(partial(pool_sizes, tables.values()))
        return RegionDetails(
            name=name,
            evidence=self._regions.evidence().get(name, {}),
            nodes=sorted(tables),
            total=_total(tables),
            servers=servers,
            pools=pools,
            unknown_reason="" if tables else self._unknown_reason(name),
        )

    async def fetch(self, region: str) -> dict[str, ServerRows]:
        """Subscribe to the tables of a region, and return them by node.

        The first call waits for a table, unless none of the region's nodes is reporting.
        """
        now = time.monotonic()
        is_new = region not in self._subscriptions and region in self._plans.config.balancers
        self._subscriptions[region] = now
        if is_new:
            self._members.want(SERVER_TABLE, self._subscriptions)
            self._members.own_changed.send()
        if region == self._context.region:  # the other nodes of this region share their tables, too
            return self._tables_of(region) | {self._context.node: await self._own_table()}
        if is_new:
            while (
                not self._tables_of(region)
                and self._is_reporting(region)
                and time.monotonic() < now + WAIT_S
            ):
                await asyncio.sleep(POLL_S)
        return self._tables_of(region)

    def _tables_of(self, region: str) -> dict[str, ServerRows]:
        """Return the tables of a region's live members, by node."""
        tables = {
            member.node: table
            for member in self._members.of_region(region, time.monotonic())
            if (table := member.get(SERVER_TABLE))
        }
        if tables:
            self._listed[region] = tables
        return tables

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        """Run work on thousands of servers outside the event loop, which also decides failover."""
        async with self._thread_lock:
            return await asyncio.to_thread(work)

    def _unknown_reason(self, region: str) -> str:
        if region not in self._plans.config.balancers:
            return f"another balancer serves {region}"
        if not self._members.is_connected:
            return f"no Redis connects {self._context.node} with the nodes of {region}"
        return f"no node of {region} is reporting"


def _total(tables: Mapping[str, ServerRows]) -> int:
    """Return the number of servers in a region. Its nodes have the same servers."""
    return max((table.total for table in tables.values()), default=0)
