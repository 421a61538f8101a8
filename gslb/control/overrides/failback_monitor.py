"""Holds regions for manual failback. manual_failback.py has the rules."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace

from gslb.common.json_documents import JsonObject, from_json, json_fields
from gslb.control.cluster.members import Member, Members
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.manual_failback import (
    RETURN_TOGETHER_S,
    ServingRegions,
    UnprovenLoss,
    Witness,
    expiring_pairs,
    has_manual_failback,
    held_regions,
    is_confirmed,
    is_lost,
    with_holds,
)
from gslb.control.overrides.models import HEALTH_CHANGED, SavedServing
from gslb.control.overrides.problems import failback_pending, only_held_left
from gslb.control.plans.component import Plans
from gslb.health.regions.region_reports import FRESH_S, VIEW
from gslb.health.regions.region_view import RegionHealth
from gslb.model import OverrideTarget, Plan, Service, State, Status
from gslb.model.identifiers import NodeId
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

START_WAIT_MAX_S = 10.0  # see `may_miss_holds`; the supervisor allows twice that for a start
_CLIENT_COUNTERS = ("gslb_dns_answers_by_region_total", "gslb_frontdoor_requests_total")


class FailbackMonitor(Component):
    """Adds the held regions to each Status. At an edge, it also begins the holds.

    The evaluator calls `evaluate`, and then `last_resort`.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        overrides: OverrideControl,
        regions: RegionHealth,
    ) -> None:
        self._regions = regions
        self._context = context
        self._plans = plans
        self._members = members
        self._overrides = overrides
        self._services: list[Service] = []  # those with a manual failback, without region names
        self._serving = ServingRegions()
        self._lost: set[tuple[str, str]] = set()  # services and regions, at the last evaluation
        self._changed_ms = context.now_ms()
        self._automatic: set[str] = set()  # the other services
        self._unproven: dict[str, UnprovenLoss] = {}  # by the target of the hold
        self._is_first_evaluation = True
        context.directory.restore("serving", self._restore)

    def _restore(self, document: JsonObject) -> None:
        self._serving.restore(from_json(SavedServing, document).regions, time.monotonic())

    def configure(self, plan: Plan) -> None:
        self._services = [
            service
            for service in plan.services.values()
            if has_manual_failback(service) and not service.home
        ]
        for service in self._services:
            if service.name in self._automatic:
                self._serving.adopt(service)
        self._automatic = plan.services.keys() - {service.name for service in self._services}

    def may_miss_holds(self, started_at: float, now: float) -> bool:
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

    def evaluate(self, status: Status, now: float) -> Status:
        """Return the Status with the held regions, including those whose clients it has just moved."""
        lost = {
            (service.name, region.name)
            for service in self._services
            for region in service.regions
            if is_lost(status.of(service.name, region.name))
        }
        if self._is_first_evaluation and self._has_missed_changes(now):
            self._serving.forget()
        self._is_first_evaluation = False
        if lost != self._lost:
            self._lost = lost
            self._changed_ms = self._context.now_ms()
            self._members.own_changed.send()

        if self._context.role == "edge":
            before = self._serving.by_service
            active = self._overrides.overrides.states(self._context.now_ms())
            targets = self._serving.observe(
                self._services,
                self._with_held(status),
                now,
                is_isolated=self._regions.isolated,
                expiring=expiring_pairs(self._services, active),
            )
            self._unproven |= {
                target: UnprovenLoss(self._count_clients())
                for target in targets
                if self._may_be_own_fault(OverrideTarget.parse(target).region)
            }
            self._overrides.begin_holds(targets)
            self._settle_own_holds(status, now)
            if self._serving.by_service != before:
                saved = SavedServing(self._serving.by_service)
                self._context.directory.save("serving", json_fields(saved))
        return self._with_held(status)

    def _has_missed_changes(self, now: float) -> bool:
        """Return whether another edge had settled before this node started."""
        settled_ms = self._changed_ms - RETURN_TOGETHER_S * 1000
        changes_ms = (_witness(edge).changed_ms for edge in self._members.of_region("", now))
        return any(at_ms is not None and at_ms < settled_ms for at_ms in changes_ms)

    def _may_be_own_fault(self, region: str) -> bool:
        """Return whether a region is silent, and the cluster has other edges to serve its clients."""
        observation = self._regions.observations.get(region)
        is_silent = observation is not None and not observation.ok and not observation.answered
        return is_silent and any(not member.region for member in self._members.known.values())

    def _is_proven(self, target: str, now: float) -> bool:
        """Return whether a loss is more than a failure of this edge's uplink."""
        if target not in self._unproven:
            return True
        region = OverrideTarget.parse(target).region
        if region not in self._regions.observations:
            return False
        observation = self._regions.observations[region]
        failed_probe_at = -math.inf if observation.ok else observation.sent_at
        views = (edge.get(VIEW) for edge in self._members.of_region("", now))
        other_edge_agrees = any(view.get(region) is State.DOWN for view in views)
        loss = self._unproven[target]
        if other_edge_agrees or loss.is_proven(self._count_clients(), failed_probe_at, now):
            del self._unproven[target]
        return target not in self._unproven

    def _count_clients(self) -> int:
        return self._plans.series.total(self._context.scoreboard.counters, *_CLIENT_COUNTERS)

    def _with_held(self, status: Status) -> Status:
        services = self._plans.plan.services
        active = self._overrides.overrides.states(self._context.now_ms())
        held = held_regions(services, active) if self._services else {}
        return replace(with_holds(status, active, services.values()), held=held)

    def _settle_own_holds(self, status: Status, now: float) -> None:
        """Share or withdraw the drains that only this edge has, as soon as it can tell."""
        active = self._overrides.overrides.states(self._context.now_ms())
        holds = {hold.target: hold for hold in active if hold.is_unconfirmed}
        self._unproven = {key: loss for key, loss in self._unproven.items() if key in holds}
        for hold in holds.values():
            target = OverrideTarget.parse(hold.target)
            is_up = not is_lost(status.of(target.service, target.region))
            witnesses = [
                _witness(member)
                for member in self._members.alive(now)
                if member.has_values
                and now - member.heard_at <= FRESH_S
                and HEALTH_CHANGED.name not in member.missing_since  # a Redis may withhold it
            ]
            is_over = is_up and self._members.knows_enough(now)
            if not self._is_proven(hold.target, now):
                confirmed = False if is_over else None
            else:
                confirmed = is_confirmed(hold.since_ms, witnesses, is_over=is_over)
            if confirmed is not None:
                self._overrides.settle_hold(hold, is_confirmed=confirmed)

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
            yield from failback_pending(active, snapshot.status, self._context.now_ms())
            yield from only_held_left(self._services, active, snapshot.status)


def _witness(member: Member) -> Witness:
    changed_ms = member.get(HEALTH_CHANGED)
    return Witness(not member.region, None if changed_ms is None else changed_ms - member.ahead_ms)
