"""Tracks the leaders of services with the policy `leader`, and saves them across restarts.

Only edges do this. A region node doesn't check its own region, so it may not know whether there is
a single leader. It uses its results only for the safety rule of overrides.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, json_fields
from gslb.control.health.models import SavedLeaders
from gslb.control.health.problems.restrictions import unclear_leaders
from gslb.control.health.responses import LeadersSection, ServiceLeader
from gslb.control.health.service_monitor import ServiceMonitor
from gslb.health.services.leadership import find_leader
from gslb.model import Leadership, Plan, RegionStatus, Service, State, Status
from gslb.model.problems import Problem
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.steering.restrictions import follows_leader

log = logging.getLogger("gslb.control")


class LeaderMonitor(Component):
    """Determines which region leads each service that has the policy `leader`.

    The leader follows from the results of the service's health check, which `checks` provides.
    """

    def __init__(self, context: NodeContext, checks: ServiceMonitor) -> None:
        self._context = context
        self._checks = checks
        self._leader_services: list[Service] = []
        # The services whose leader this node tracks. A region node tracks none.
        self._tracked_services: list[Service] = []
        self._leaders: dict[str, Leadership] = {}  # by service
        self._saved: dict[str, str] = {}  # the leaders on disk, by service
        context.directory.restore("leaders", self._restore)

    def _restore(self, document: JsonObject) -> None:
        self._saved = dict(from_json(SavedLeaders, document).leaders)
        self._leaders = {service: Leadership(region) for service, region in self._saved.items()}

    def configure(self, plan: Plan) -> None:
        self._leader_services = [
            service for service in plan.services.values() if follows_leader(service.chain)
        ]
        self._tracked_services = self._leader_services if self._context.role == "edge" else []

    def complete(self) -> bool:
        """Return whether all checks of these services have a result.

        Until then, the saved leader may be wrong: it may have changed while this edge was not
        running.
        """
        results = (
            result
            for service in self._tracked_services
            for result in self._check_results(service).values()
        )
        return all(result.state is not State.UNKNOWN for result in results)

    def _check_results(self, service: Service) -> dict[str, RegionStatus]:
        previous = self._leaders.get(service.name, Leadership()).checks
        names = (region.name for region in service.regions)
        return {name: self._checks.result(service.name, name, previous.get(name)) for name in names}

    def known(self) -> dict[str, Leadership]:
        """Return the leaders by service.

        At a region node, and before the first evaluation, they follow from the current results.
        """
        leaders = {}
        for service in self._leader_services:
            last = self._leaders.get(service.name, Leadership())
            if last.checks:
                leaders[service.name] = last
            else:
                leaders[service.name] = find_leader(last.region, self._check_results(service))
        return leaders

    def evaluate(self, status: Status) -> dict[str, Leadership]:
        """Return `Status.leaders`. A new leader is saved before any client is sent to it.

        Args:
            status: A Status to which the overrides have been applied.
        """
        by_service = {}
        for service in self._tracked_services:
            name = service.name
            last = self._leaders.get(name, Leadership()).region
            statuses = {region.name: status.of(name, region.name) for region in service.regions}
            forced_down = [
                region
                for region, region_status in statuses.items()
                if region_status and region_status.forced and region_status.state is State.DOWN
            ]
            leader = find_leader(last, self._check_results(service), forced_down)
            is_replaced = last in leader.checks and last not in {leader.region, *leader.passing}
            if is_replaced and self._checks.health.may_pass_unnoticed(name, last, leader.region):
                reason = f"the check may still pass in {last}, which was the last single leader"
                leader = Leadership(last, reason, leader.checks)
            by_service[name] = leader
            if leader.region and leader.region != last:
                text = f"the leader of {name} is {leader.region}"
                if last:
                    text += f", no longer {last}"
                emit(log, "leader", name, leader.region, text, reason=leader.reason)
        self._leaders = dict(by_service)
        leaders = {name: leader.region for name, leader in by_service.items() if leader.region}
        if leaders != self._saved:
            self._saved = leaders
            self._context.directory.save("leaders", json_fields(SavedLeaders(leaders)))
        return by_service

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if not snapshot.is_starting:
            yield from unclear_leaders(snapshot.status.leaders)  # a region node's Status has none

    def describe(self) -> LeadersSection:
        if not self._tracked_services:
            return LeadersSection()
        leaders = {
            name: ServiceLeader(leader.region or None, leader.passing, leader.reason)
            for name, leader in self._leaders.items()
        }
        return LeadersSection(leaders)
