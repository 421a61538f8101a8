"""The endpoints of `gslb maintenance`. Only an edge can start one, but any node can end it."""

import time
from collections.abc import Collection, Iterator, Sequence
from collections.abc import Set as AbstractSet

from gslb.admin.handlers import Operations
from gslb.common.text import some_names
from gslb.config.schema.config import Config
from gslb.control.cluster.members import Members
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.maintenance.component import MaintenanceControl
from gslb.control.overrides.maintenance.models import (
    MAINTENANCE,
    SERVICES_MAX,
    MaintenanceList,
    MaintenancePreview,
    MaintenanceRequest,
    ServiceMaintenance,
)
from gslb.control.overrides.maintenance.preview import (
    PoolUsers,
    preview_end,
    preview_start,
    users_in_all_regions,
)
from gslb.control.overrides.pauses.api import check_reach, whole_service
from gslb.control.plans.component import Plans
from gslb.errors import ChangeRefused
from gslb.health.overrides.kinds import TEXT_MAX, Maintenance
from gslb.health.overrides.override_map import OVERRIDES_MAX
from gslb.model import Service, Status, service_key
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.runtime.publisher import Publisher


class MaintenanceApi(Component):
    """Checks the requests of operators, and turns them into one override for each service."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        publisher: Publisher,
        members: Members,
        control: OverrideControl,
        maintenance: MaintenanceControl,
    ) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._members = members
        self._control = control
        self._maintenance = maintenance
        # The dashboard repeats its preview, so this is kept with the configuration that it is for.
        self._users: tuple[Config | None, PoolUsers] = None, {}

    def add_routes(self, api: Operations) -> None:
        api.get("/maintenance", "List the services in maintenance", self._list)
        summary = "Start or end the maintenance of services"
        api.change("POST", "/maintenance", summary, self._apply, self._preview)

    # Changes

    async def _preview(self, body: MaintenanceRequest) -> MaintenancePreview:
        if body.action == "end":
            names = self._check_end(body)
            return preview_end(body, names, self._publisher.status, self._still_down(names))
        return await self._describe_start(body, self._check_start(body), self._publisher.status)

    async def _describe_start(
        self, body: MaintenanceRequest, services: Sequence[Service], before: Status
    ) -> MaintenancePreview:
        config = self._plans.config
        if self._users[0] is not config:
            self._users = config, await self._plans.in_thread(lambda: users_in_all_regions(config))
        return preview_start(body, services, config, before, self._users[1])

    async def _apply(self, body: MaintenanceRequest) -> MaintenancePreview:
        if body.action == "end":
            preview = await self._preview(body)
            await self._record(body, preview.services)
            return preview
        # The description takes seconds in a large cluster, and the page must not wait for that.
        services, before = self._check_start(body), self._publisher.status
        await self._record(body, [service.name for service in services])
        return await self._describe_start(body, services, before)

    async def _record(self, body: MaintenanceRequest, names: Sequence[str]) -> None:
        now_ms = self._context.now_ms()
        reasons = {name: one.reason for name, one in self._control.overrides.maintenance().items()}
        self._control.apply_maintenance(
            Maintenance(
                target=service_key(name, "*"),
                reason=body.reason or reasons.get(name, ""),
                author=body.author[:TEXT_MAX] or "anonymous",
                stamp=self._control.overrides.tick(now_ms),
                since_ms=now_ms,
                expires_ms=now_ms + int(1000 * (body.duration or 0)),
                excepted=body.excepted,
                is_over=body.action == "end",
            )
            for name in names
        )
        await self._context.directory.wait_before_response("overrides")

    def _check_start(self, body: MaintenanceRequest) -> list[Service]:
        """Return the services of a request, each once. Raises ChangeRefused."""
        if self._context.region:
            raise ChangeRefused("only an edge can start a maintenance", 404, "services")
        if not body.duration:
            raise ChangeRefused("a maintenance needs a duration, such as 30m", 400, "for")
        found = (whole_service(self._plans.plan, name, "services") for name in body.services)
        services = {service.name: service for service in found}
        for name, service in services.items():
            if service.tcp_pool:
                message = f"{name} is a TCP service, so it has no page: drain its regions instead"
                raise ChangeRefused(message, 400, "services")
            if service.region_names.isdisjoint(self._plans.config.balancers):
                message = f"no region of {name} runs gslb's balancer, which would show the page"
                raise ChangeRefused(message, 400, "services")
        self._check_nodes()

        running = self._control.overrides.maintenance().keys()
        room = min(SERVICES_MAX - len(running), OVERRIDES_MAX - len(self._control.active()))
        if len(services.keys() - running) > max(0, room):
            message = (
                f"there is room for {max(0, room)} more services: a cluster has at most "
                f"{SERVICES_MAX} in maintenance, and {OVERRIDES_MAX} overrides"
            )
            raise ChangeRefused(message, 409, "services")
        return list(services.values())

    def _check_nodes(self) -> None:
        """Refuse if a node is too old: a region would go on serving, and an edge would fail over."""
        check_reach(self._members, "services")
        now = time.monotonic()
        known = (one for one in self._members.known.values() if not one.has_left)
        lacking = [one for one in known if MAINTENANCE.name not in one.values]
        if older := [one.node for one in lacking if one.has_values]:
            message = (
                f"an older version of gslb runs on {some_names(older)}: upgrade all nodes first"
            )
            raise ChangeRefused(message, 409, "services")
        if starting := [one.node for one in lacking if one.is_alive(now)]:
            message = f"the version of {some_names(starting)} isn't known yet: try again"
            raise ChangeRefused(message, 503, "services")
        if self._control.overrides.drill(self._context.now_ms()):
            message = "a live drill is running, and would fail: wait for it, or stop it"
            raise ChangeRefused(message, 409, "services")

    def _check_end(self, body: MaintenanceRequest) -> list[str]:
        """Return the names of the services of a request, each once. Raises ChangeRefused."""
        if body.duration or body.excepted:
            raise ChangeRefused("an end takes neither a duration nor networks", 400, "action")
        running = self._control.overrides.maintenance()  # one may have left the configuration
        names = {
            name if name in running else whole_service(self._plans.plan, name, "services").name
            for name in body.services
        }
        if not body.break_glass and (still_down := self._still_down(names)):
            message = (
                f"clients would fail or move: {some_names(still_down)}. Start the servers, or "
                "drain that region; --break-glass ends the maintenance anyway"
            )
            raise ChangeRefused(message, 409, "services")
        return sorted(names)

    def _still_down(self, names: Collection[str]) -> list[str]:
        outages = self._maintenance.outages(names, time.monotonic())
        return sorted({str(one) for own in outages.values() for one in own})

    # Progress

    def _list(self) -> MaintenanceList:
        now_ms = self._context.now_ms()
        running = self._control.overrides.maintenance()
        outages = self._maintenance.outages(running, time.monotonic())
        services = {
            name: ServiceMaintenance(
                ends_in_s=round(max(0, one.expires_ms - now_ms) / 1000, 1),
                excepted=one.excepted,
                reason=one.reason,
                author=one.author,
                still_down=[*map(str, outages[name])],
            )
            for name, one in sorted(running.items())
        }
        unconfirmed: dict[str, list[str]] = {}
        for name, node in sorted(self._unconfirmed(running.keys())):
            unconfirmed.setdefault(name, []).append(node)
        return MaintenanceList(services, unconfirmed)

    def _unconfirmed(self, running: AbstractSet[str]) -> Iterator[tuple[str, str]]:
        """Yield each service with the nodes whose last report differs, and its unknown regions."""
        now = time.monotonic()
        members = [
            one for one in self._members.known.values() if one.is_alive(now) or not one.has_left
        ]
        for member in members:
            yield from ((name, member.node) for name in running ^ member.get(MAINTENANCE).keys())
        known = {self._context.region, *(member.region for member in self._members.known.values())}
        unknown = self._plans.config.balancers.keys() - known
        services = self._plans.plan.services
        entries = self._control.overrides.entries.values()  # the ended ones, too
        names = {one.parsed_target.service for one in entries if isinstance(one, Maintenance)}
        for name in names & services.keys():
            yield from ((name, region) for region in services[name].region_names & unknown)
