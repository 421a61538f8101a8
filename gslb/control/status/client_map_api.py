"""Serves `GET /clients`: the locations of the clients and their regions, for the dashboard.

Edges report the locations of their recent DNS clients, so that every node can respond. The
calculation is in client_map.py.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter, deque
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import replace

from gslb.admin.handlers import Operations
from gslb.admin.request_schema import ClientsQuery
from gslb.control.cluster.members import Members
from gslb.control.plans.comparison.answers import steered_by
from gslb.control.plans.comparison.statuses import destinations, with_known_regions, with_own_region
from gslb.control.plans.component import Plans
from gslb.control.plans.plan_comparison import locator_of
from gslb.control.status.client_map import (
    ClientGroup,
    ClientMapResponse,
    ConfiguredService,
    ConfiguredServices,
    client_groups,
    evenly_spread,
    group_by_location,
)
from gslb.control.status.models import CLIENTS
from gslb.errors import ChangeRefused
from gslb.model import Leadership, Plan, Service, Status
from gslb.model.identifiers import service_key
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher
from gslb.steering.restrictions import fenced_groups, group_key

TICK_S = 1.0
GATHER_S = 60.0  # the interval at which an edge groups its recent client subnets
FIRST_S = 5.0  # the same, while fewer than NETWORKS_MIN are known
NETWORKS_MIN = 30  # fewer subnets don't show where the clients are
BEFORE_S = 3600.0  # the age of the Status that the map compares with
CHANGES_MAX = 200  # Statuses that are kept for that time
CACHED_MAX = 16  # cached maps; services that are steered alike share one


class ClientMap(Component):
    """Tracks the clients of the whole cluster at one node.

    Args:
        leaders: Returns the leaders by service. See `LeaderMonitor.known`.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        members: Members,
        leaders: Callable[[], Mapping[str, Leadership]],
    ) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._members = members
        self._leaders = leaders
        self._own: dict[int, int] = {}  # the result of `group_by_location` for this edge
        self._past = deque[tuple[float, Status]](maxlen=CHANGES_MAX)
        # By `_cache_key`: the inputs of a map, and the map.
        self._cache: dict[Hashable, tuple[object, list[ClientGroup]]] = {}
        self._lock = asyncio.Lock()  # a map may take half a second of CPU time

    async def run(self) -> None:
        gather_at = 0.0
        last: Status | None = None
        while True:
            now = time.monotonic()
            status = self.status
            if last is None or (status != last and destinations(status) != destinations(last)):
                self._past.append((now, status))
            last = status
            while len(self._past) > 1 and self._past[1][0] < now - BEFORE_S:
                self._past.popleft()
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

    @property
    def status(self) -> Status:
        """The current Status, including a region node's own region and the leaders."""
        status = with_own_region(self._plans.plan, self._publisher.status)
        # The Status of a region node has only the leaders of its own services.
        return replace(status, leaders={**self._leaders(), **status.leaders})

    def _networks(self) -> Counter[int]:
        """Return the recent client subnets of all edges."""
        networks = Counter(self._own)
        for member in self._members.known.values():  # clients outlast the failure of their edge
            if locations := member.get(CLIENTS):
                networks.update(dict(locations))
        return networks

    async def find(
        self, service: str | None = None, after: Status | None = None
    ) -> list[ClientGroup]:
        """Find the regions that clients get now, and those that they got an hour ago.

        Args:
            service: The name of a service, or None for all services.
            after: If given, compare this Status with the current one instead.

        Raises:
            ChangeRefused: If the service is unknown.
            GeoError: If the clients can't be located.
        """
        plan = self._plans.plan
        now = self.status
        if service and service not in plan.services:
            raise ChangeRefused(f"{service!r} is not a service", 404, "service")
        if after is not None or not self._past:
            before = now
        else:
            before = with_known_regions(self._past[0][1], now)
        networks = self._networks()

        def compute() -> list[ClientGroup]:
            locator = locator_of(plan)
            if networks.total() >= NETWORKS_MIN:
                locations = group_by_location(networks, locator)
            else:
                locations = evenly_spread(locator)
            return client_groups(plan, locator, locations, before, after or now, service)

        if after is not None:
            async with self._lock:
                return await asyncio.to_thread(compute)
        inputs = (plan.generation, destinations(before), destinations(now), networks)
        key = _cache_key(plan.services[service], before, now) if service else None
        async with self._lock:
            if key not in self._cache or self._cache[key][0] != inputs:
                if len(self._cache) >= CACHED_MAX:
                    self._cache.clear()
                self._cache[key] = (inputs, await asyncio.to_thread(compute))
            return self._cache[key][1]

    def add_routes(self, api: Operations) -> None:
        api.get("/clients", "The locations of the clients, and their regions", self._clients)
        api.get("/services", "The services with their regions and policies", self._services)

    async def _clients(self, query: ClientsQuery) -> ClientMapResponse:
        # Read this first: more clients may become known while `find` waits.
        is_measured = self._networks().total() >= NETWORKS_MIN
        return ClientMapResponse(is_measured, await self.find(query.service or None))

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
