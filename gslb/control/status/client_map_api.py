"""Serves `GET /clients`: the locations of the clients and their regions, for the dashboard.

Edges report the locations of their recent DNS clients, so that every node can respond. The
calculation is in client_map.py.

All maps are calculated from one snapshot of their inputs, which has a version. `GET /cluster` has that
version, so a dashboard knows when to fetch its map again, and any number of dashboards share the work.
"""

import asyncio
import time
from collections import Counter, deque
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from gslb.admin.handlers import Operations
from gslb.admin.request_schema import ClientsQuery
from gslb.control.cluster.members import Members
from gslb.control.plans.comparison.answers import steered_by
from gslb.control.plans.comparison.statuses import with_known_regions
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import locator_of
from gslb.control.status.client_map import (
    ClientMapResponse,
    ConfiguredService,
    ConfiguredServices,
    Selection,
    client_groups,
    evenly_spread,
    group_by_location,
)
from gslb.control.status.models import CLIENTS
from gslb.errors import ChangeRefused
from gslb.model import Plan, Service, Status
from gslb.model.identifiers import service_key
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.steering.engine import destination_key
from gslb.steering.restrictions import fenced_groups, group_key

TICK_S = 1.0
GATHER_S = 60.0  # the interval at which an edge groups its recent client subnets
FIRST_S = 5.0  # the same, while fewer than NETWORKS_MIN are known
NETWORKS_MIN = 30  # fewer subnets don't show where the clients are
BEFORE_MINUTES = 60  # the age of the Status that the map compares with
CACHED_MAX = 16  # cached maps; services that are steered alike share one
# Weights may change several times a second, and with 24 regions a map takes up to 0.6 s. So a snapshot
# is kept for a multiple of the time that its maps have taken, within these limits.
KEEP_FACTOR = 4
KEEP_MIN_S = 1.0
KEEP_MAX_S = 5.0


@dataclass(slots=True)
class _Snapshot:
    """The inputs of the maps at one moment, and the maps that have been calculated from them."""

    version: int
    taken_at: float
    plan: Plan
    networks: Counter[int]
    before: Status
    current: Status
    maps: dict[Hashable, ClientMapResponse] = field(default_factory=dict)  # by `_cache_key`
    work_s: float = 0.0

    async def timed(self, calculate: Callable[[], ClientMapResponse]) -> ClientMapResponse:
        """Calculate a map in a thread, and add its duration to `work_s`."""
        began = time.monotonic()
        response = await asyncio.to_thread(calculate)
        self.work_s += time.monotonic() - began
        return response

    def is_kept(self, now: float) -> bool:
        return now - self.taken_at < min(KEEP_MAX_S, max(KEEP_MIN_S, KEEP_FACTOR * self.work_s))

    def has_same_maps(self, other: _Snapshot) -> bool:
        statuses = (self.before, other.before), (self.current, other.current)
        return (
            self.plan.generation == other.plan.generation
            and self.networks == other.networks
            and all(a == b or destination_key(a) == destination_key(b) for a, b in statuses)
        )


class ClientMap(Component):
    """Tracks the clients of the whole cluster at one node.

    Args:
        status: Returns the current Status, with a region node's own region and all leaders.
    """

    def __init__(
        self, context: NodeContext, plans: Plans, members: Members, status: Callable[[], Status]
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._status = status
        self._own: dict[int, int] = {}  # the result of `group_by_location` for this edge
        self._past = deque[Status](maxlen=BEFORE_MINUTES + 1)  # one for each minute
        self._snapshot: _Snapshot | None = None
        self._lock = asyncio.Lock()  # one map at a time

    async def run(self) -> None:
        gather_at = remember_at = 0.0
        while True:
            now = time.monotonic()
            if now >= remember_at:
                remember_at = now + 60.0
                self._past.append(self._status())
            if self._context.role == "edge" and now >= gather_at:
                gather_at = now + (GATHER_S if sum(self._own.values()) >= NETWORKS_MIN else FIRST_S)
                recent = Counter(
                    unit for units in self._plans.recent.networks().values() for unit in units
                )
                self._own = await asyncio.to_thread(_gathered, self._plans.plan, recent)
            await asyncio.sleep(TICK_S)

    # Reports

    def report(self) -> Mapping[str, Sequence[tuple[int, int]]]:
        return {CLIENTS.name: list(self._own.items())} if self._own else {}

    # Queries

    def _networks(self) -> Counter[int]:
        """Return the recent client subnets of all edges."""
        networks = Counter(self._own)
        for member in self._members.known.values():  # clients outlast the failure of their edge
            if locations := member.get(CLIENTS):
                networks.update(dict(locations))
        return networks

    def recent_networks(self) -> Mapping[int, int]:
        """Return the client subnets that the maps count; none while they use the built-in sample."""
        networks = self._newest().networks
        return networks if networks.total() >= NETWORKS_MIN else {}

    def version(self) -> int:
        """Return a number that changes whenever the response of `GET /clients` may change."""
        return self._newest().version

    def _newest(self) -> _Snapshot:
        old = self._snapshot
        now = time.monotonic()
        if old is not None and old.is_kept(now):
            return old
        # Start at the time, so that a dashboard also notices a change across a restart.
        version = old.version + 1 if old else self._context.now_ms()
        current = self._status()
        before = with_known_regions(self._past[0], current) if self._past else current
        new = _Snapshot(version, now, self._plans.plan, self._networks(), before, current)
        self._snapshot = old if old and old.has_same_maps(new) else new
        return self._snapshot

    async def find(self, service: str | None = None) -> ClientMapResponse:
        """Find the regions that clients get now, and those that they got an hour ago.

        Args:
            service: The name of a service, or None for all services.

        Raises:
            ChangeRefused: If the service is unknown.
            GeoError: If the clients can't be located.
        """
        async with self._lock:
            snapshot = self._newest()
            plan, networks, maps = snapshot.plan, snapshot.networks, snapshot.maps
            if service and service not in plan.services:
                raise ChangeRefused(f"{service!r} is not a service", 404, "service")
            statuses = snapshot.before, snapshot.current
            key = _cache_key(plan.services[service], *statuses) if service else None
            if key not in maps:
                if len(maps) >= CACHED_MAX:
                    maps.clear()
                maps[key] = await snapshot.timed(partial(_map, plan, networks, *statuses, service))
            return maps[key]

    async def preview(
        self, before: Status, after: Status, plan: Plan, services: Selection
    ) -> ClientMapResponse:
        """Find the regions that the clients of some services get with each of two Statuses."""
        inputs = plan, self._networks(), before, after, services
        async with self._lock:
            return await self._newest().timed(partial(_map, *inputs))

    def add_routes(self, api: Operations) -> None:
        api.get("/clients", "The locations of the clients, and their regions", self._clients)
        api.get("/services", "The services with their regions and policies", self._services)

    async def _clients(self, query: ClientsQuery) -> ClientMapResponse:
        return await self.find(query.service or None)

    def _services(self) -> ConfiguredServices:
        services = [
            ConfiguredService(
                name=service.name,
                regions=[region.name for region in service.regions],
                policies=[policy.name for policy in service.chain],
                takes_claims=service.takes_claims,
            )
            for service in self._plans.plan.services.values()
            if not service.home
        ]
        return ConfiguredServices(services)


def _map(
    plan: Plan, networks: Counter[int], before: Status, after: Status, service: Selection
) -> ClientMapResponse:
    locator = locator_of(plan)
    is_measured = networks.total() >= NETWORKS_MIN
    locations = group_by_location(networks, locator) if is_measured else evenly_spread(locator)
    groups = client_groups(plan, locator, locations, before, after, service)
    return ClientMapResponse(is_measured, groups)


def _cache_key(service: Service, *statuses: Status) -> Hashable:
    """Return a key that is equal for services with the same map.

    A service that has states of its own doesn't share its map.
    """
    keys = [service.name, *(group_key(service.name, group) for group in fenced_groups(service))]
    for status in statuses:
        has_states = any(
            service_key(service.name, region.name) in status.services for region in service.regions
        )
        if (
            has_states
            or service.name in status.held
            or not status.last_resort.keys().isdisjoint(keys)
        ):
            return service.name
    return steered_by(service), service.when_all_down, repr(service.overflow)


def _gathered(plan: Plan, networks: Mapping[int, int]) -> dict[int, int]:
    return group_by_location(networks, locator_of(plan)) if networks else {}
