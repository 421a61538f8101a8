"""The endpoints of `gslb pause`. Only edges answer, because only they may speak for all regions."""

import time
from dataclasses import replace

from gslb.admin.handlers import Operations
from gslb.control.cluster.members import Member, Members
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.pauses.models import PAUSES, PausedNode, PauseRequest, PauseResponse
from gslb.control.plans.component import Plans
from gslb.control.traffic.models import TRAFFIC, TrafficReport
from gslb.errors import ChangeRefused, UnknownName
from gslb.health.overrides.kinds import PAUSE_MAX_S, TEXT_MAX, ServicePause
from gslb.model import Plan, Service, service_key
from gslb.model.balancing import Queue
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext


def whole_service(plan: Plan, name: str, field: str) -> Service:
    """Return the service with a name or an alias, or raise ChangeRefused for the request's `field`."""
    service = plan.services.get(plan.service_of(name.lower()))
    if service is None or service.home:
        names = [key for key, one in plan.services.items() if not one.home]
        raise ChangeRefused(str(UnknownName("service", name, names)), 404, field)
    # A claimed name shares its service with those of other teams, which would be affected, too.
    if service.takes_claims and service.name != name:
        raise ChangeRefused(f"this is possible only for all of {service.name}", 400, field)
    return service


def check_reach(members: Members, field: str) -> None:
    """Raise ChangeRefused unless this node can tell all regions of a change."""
    if not members.is_connected:
        message = f"no Redis connects {members.node} with the regions, so it can't tell them"
        raise ChangeRefused(message, 503, field)
    if not members.knows_enough(time.monotonic()):
        message = f"{members.node} may not know all nodes yet: try again in a few seconds"
        raise ChangeRefused(message, 503, field)


class PauseApi(Component):
    """Turns the steps of a pause into overrides, and collects the reports of the region nodes."""

    def __init__(
        self, context: NodeContext, plans: Plans, members: Members, control: OverrideControl
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._control = control

    def add_routes(self, api: Operations) -> None:
        api.get("/pauses/{service}/{pause_id}", "Show the progress of a pause", self._progress)
        api.change("POST", "/pauses", "Pause or resume a service", self._apply, self._preview)

    def _service(self, name: str) -> Service:
        if self._context.region:
            raise ChangeRefused("only an edge can pause a service", 404, "service")
        return whole_service(self._plans.plan, name, "service")

    # Changes

    def _preview(self, body: PauseRequest) -> PauseResponse:
        self._next_override(body)
        return self._progress(body.service, body.id)

    def _apply(self, body: PauseRequest) -> PauseResponse:
        if override := self._next_override(body):
            self._control.apply_pause(override)
        return self._progress(body.service, body.id)

    def _next_override(self, body: PauseRequest) -> ServicePause | None:
        """Return the override after a step, or None if that changes nothing."""
        overrides = self._control.overrides
        now_ms = self._context.now_ms()
        target = service_key(self._service(body.service).name, "*")
        author = body.author[:TEXT_MAX] or "anonymous"
        current = overrides.entries.get((target, body.id))
        if not isinstance(current, ServicePause):
            if body.action != "pause":
                raise ChangeRefused(f"{self._context.node} doesn't know this pause", 404, "id")
            self._check_start(target, now_ms)
            return ServicePause(
                target=target,
                reason=body.reason,
                author=author,
                stamp=overrides.tick(now_ms),
                expires_ms=now_ms + PAUSE_MAX_S * 1000,
                since_ms=now_ms,
                pause_id=body.id,
            )
        if body.action == "pause" or not current.is_active(now_ms):
            return None
        current = replace(current, stamp=overrides.tick(now_ms))
        if body.action == "resume":
            return None if current.is_resuming else replace(current, is_resuming=True)
        return replace(current, is_over=True, author=author, since_ms=now_ms)

    def _check_start(self, target: str, now_ms: int) -> None:
        check_reach(self._members, "service")
        for other in self._control.overrides.pauses(now_ms).values():
            if other.target == target and other.is_active(now_ms):
                left_s = (other.expires_ms - now_ms) / 1000
                message = f"the service is already paused, for up to {left_s:.0f} s: {other.text}"
                raise ChangeRefused(message, 409, "service")

    # Progress

    def _progress(self, service: str, pause_id: str) -> PauseResponse:
        paused = self._service(service)
        regions = (region.name for region in paused.regions)
        return PauseResponse({name: self._nodes(name, paused.name, pause_id) for name in regions})

    def _nodes(self, region: str, service: str, pause_id: str) -> dict[str, PausedNode] | None:
        """Return the nodes of a region. A silent one may still serve, unless it was stopped."""
        balancer = self._plans.config.balancers.get(region)
        if balancer is None:
            return None
        now = time.monotonic()
        queue_size = min((pool.queue or Queue()).size for pool in balancer.pools.values())
        return {
            member.node: PausedNode(
                is_reporting=member.is_alive(now),
                queue_full_in_s=_queue_full_in_s(member, service, queue_size),
                progress=member.get(PAUSES).get(pause_id),
            )
            for member in self._members.known.values()
            if member.region == region and (member.is_alive(now) or not member.has_left)
        }


def _queue_full_in_s(member: Member, service: str, queue_size: int) -> float | None:
    traffic = member.get(TRAFFIC) or TrafficReport()
    rates = [row.requests_per_s for row in traffic.services or () if row.service == service]
    rates += [row.requests_per_s for row in traffic.forwarded if row.service == service]
    rate = round(max(rates, default=0.0), 3)
    return round(queue_size / rate, 1) if rate else None
