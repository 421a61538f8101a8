"""Makes regions wait for their manual failback. manual_failback.py has the rules."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from dataclasses import replace

from gslb.common.json_documents import JsonObject, from_json, json_fields
from gslb.control.cluster.members import Member, Members
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.manual_failback import (
    ServingRegions,
    Witness,
    has_manual_failback,
    is_confirmed,
    is_lost,
    waiting_regions,
    with_waits,
)
from gslb.control.overrides.models import HEALTH_CHANGED, SavedServing
from gslb.control.overrides.problems import failback_pending, only_waiting_left
from gslb.control.plans.component import Plans
from gslb.health.region_reports import FRESH_S
from gslb.model import OverrideTarget, Plan, Service, Status
from gslb.model.identifiers import NodeId
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

START_WAIT_MAX_S = 10.0  # see `may_miss_waits`; the supervisor allows twice that for a start


class FailbackMonitor(Component):
    """Adds the regions that wait to each Status. At an edge, it also makes them wait.

    The evaluator calls `evaluate`, and then `last_resort`.
    """

    def __init__(
        self, context: NodeContext, plans: Plans, members: Members, overrides: OverrideControl
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._overrides = overrides
        self._services: list[Service] = []  # those with a manual failback, without region names
        self._serving = ServingRegions()
        self._lost: set[tuple[str, str]] = set()  # services and regions, at the last evaluation
        self._changed_ms = context.now_ms()
        context.directory.restore("serving", self._restore)

    def _restore(self, document: JsonObject) -> None:
        self._serving.restore(from_json(SavedServing, document).regions, time.monotonic())

    def configure(self, plan: Plan) -> None:
        self._services = [
            service
            for service in plan.services.values()
            if has_manual_failback(service) and not service.home
        ]

    def may_miss_waits(self, started_at: float, now: float) -> bool:
        """Whether an edge that has just started should listen to the others before it answers.

        Its saved state is from before it went away, perhaps together with the region.
        """
        members = self._members
        if not self._services or now - started_at >= START_WAIT_MAX_S:
            return False
        heard = {
            NodeId.parse(member.node).name
            for member in members.of_region("", now)
            if member.get(HEALTH_CHANGED) is not None and not member.missing_since
        }
        edges = self._plans.config.edges.keys()
        hears_all = bool(edges) and edges <= {*heard, NodeId.parse(members.node).name}
        return not hears_all and members.is_discovering(started_at, now)

    # Evaluation

    def evaluate(self, status: Status, now: float, *, is_isolated: bool) -> Status:
        """Return the Status with the regions that wait, including those that lose clients by it."""
        lost = {
            (service.name, region.name)
            for service in self._services
            for region in service.regions
            if is_lost(status.of(service.name, region.name))
        }
        if lost != self._lost:
            self._lost = lost
            self._changed_ms = self._context.now_ms()
            self._members.own_changed.send()

        if self._context.role == "edge":
            before = self._serving.by_service
            targets = self._serving.observe(
                self._services, self._with_waiting(status), now, is_isolated=is_isolated
            )
            self._overrides.begin_waits(targets)
            self._settle_own_waits(status, now)
            if self._serving.by_service != before:
                saved = SavedServing(self._serving.by_service)
                self._context.directory.save("serving", json_fields(saved))
        return self._with_waiting(status)

    def _with_waiting(self, status: Status) -> Status:
        services = self._plans.plan.services
        active = self._overrides.overrides.states(self._context.now_ms())
        waiting = waiting_regions(services, active) if self._services else {}
        return replace(with_waits(status, active, services.values()), waiting=waiting)

    def _settle_own_waits(self, status: Status, now: float) -> None:
        """Share or withdraw the drains that only this edge has, as soon as it can tell."""
        for wait in self._overrides.overrides.states(self._context.now_ms()):
            if not wait.is_unconfirmed:
                continue
            target = OverrideTarget.parse(wait.target)
            is_up = not is_lost(status.of(target.service, target.region))
            witnesses = [
                _witness(member)
                for member in self._members.alive(now)
                if member.has_values and now - member.current_at(HEALTH_CHANGED) <= FRESH_S
            ]
            is_over = is_up and self._members.knows_enough(now)
            confirmed = is_confirmed(wait.since_ms, witnesses, is_over=is_over)
            if confirmed is not None:
                self._overrides.settle_wait(wait, is_confirmed=confirmed)

    def last_resort(self) -> dict[str, tuple[str, ...]]:
        """Return the entries of `Status.last_resort` that keep clients where they were."""
        kept = dict(self._serving.last_resort)
        if kept:
            for service in self._plans.plan.services.values():
                if service.users and service.users[0] in kept:
                    kept[service.name] = kept[service.users[0]]
        return kept

    def report(self) -> Mapping[str, object]:
        active = self._overrides.overrides.states(self._context.now_ms())
        if not self._services or any(override.is_unconfirmed for override in active):
            return {}
        return {HEALTH_CHANGED.name: self._changed_ms}

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._context.role == "edge":
            active = self._overrides.overrides.states(self._context.now_ms())
            yield from failback_pending(active, snapshot.status)
            yield from only_waiting_left(self._services, active, snapshot.status)


def _witness(member: Member) -> Witness:
    changed_ms = member.get(HEALTH_CHANGED)
    return Witness(not member.region, None if changed_ms is None else changed_ms - member.ahead_ms)
