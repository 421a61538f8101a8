"""Tracks the leaders of services with the policy `leader`, and saves them across restarts.

An edge tracks all of them, to answer queries. A region node tracks those of its own services, to
forward requests. Only edges report problems and events, which would otherwise be repeated.
"""

import logging
import math
from collections.abc import Iterator, Mapping

from gslb.common.events import emit
from gslb.common.json_documents import JsonObject, from_json, json_fields
from gslb.config.files.zone_names import zone_of
from gslb.control.health.models import SavedLeaders
from gslb.control.health.problems.restrictions import unclear_leaders
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.responses import LeadersSection, ServiceLeader
from gslb.control.health.service_monitor import ServiceMonitor
from gslb.control.plans.component import Plans
from gslb.health.services.leadership import OUTVOTED_S, find_leader, with_cut_off
from gslb.model import Leadership, Plan, RegionStatus, Service, State, Status
from gslb.model.problems import Problem
from gslb.model.regions import family_of
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.steering.restrictions import follows_leader

log = logging.getLogger("gslb.control")


class LeaderMonitor(Component):
    """Determines which region leads each service that has the policy `leader`.

    The leader follows from the results of the service's health check, which `checks` provides.
    """

    def __init__(
        self, context: NodeContext, plans: Plans, regions: RegionMonitor, checks: ServiceMonitor
    ) -> None:
        self._context = context
        self._plans = plans
        self._regions = regions
        self._checks = checks
        self._is_edge = context.role == "edge"
        self._leader_services: list[Service] = []
        # The services whose leader this node tracks.
        self._tracked_services: list[Service] = []
        self._leaders: dict[str, Leadership] = {}  # by service
        self._saved: dict[str, str] = {}  # the leaders on disk, by service
        # By service, since when this edge has reached nothing but the region of its last leader.
        self._alone_since: dict[str, float] = {}
        # By service, since when other nodes have voted out a leader whose check passes here.
        self._outvoted_since: dict[str, float] = {}
        self._confirmed_services = plans.config.services  # from before any trial
        self._for_workers: dict[str, Leadership] = {}
        context.directory.restore("leaders", self._restore)

    def _restore(self, document: JsonObject) -> None:
        self._saved = dict(from_json(SavedLeaders, document).leaders)
        self._leaders = {service: Leadership(region) for service, region in self._saved.items()}

    def configure(self, plan: Plan) -> None:
        self._leader_services = [
            service for service in plan.services.values() if follows_leader(service.chain)
        ]
        self._tracked_services = [
            service
            for service in self._leader_services
            if self._is_edge or any(one.name == self._context.region for one in service.regions)
        ]
        self._alone_since = {
            name: at for name, at in self._alone_since.items() if name in plan.services
        }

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
        results = {
            name: self._checks.result(service.name, name, previous.get(name)) for name in names
        }
        if any(result.state is State.UP for result in results.values()):
            # These results will never come, so they must not keep the last leader.
            for name in self._uncheckable(service.name, results):
                results[name] = RegionStatus(State.DOWN, "this node can't check it")
        return results

    def _uncheckable(self, service: str, results: Mapping[str, RegionStatus]) -> list[str]:
        """Return the regions that this region node can't check, and on which no other node reports."""
        if self._is_edge:
            return []
        unknown = (name for name, result in results.items() if result.state is State.UNKNOWN)
        return [name for name in unknown if self._checks.health.is_out_of_reach((service, name))]

    def known(self) -> dict[str, Leadership]:
        """Return the leaders by service.

        Those that this node doesn't track, or hasn't evaluated yet, follow from the current results.
        """
        leaders = {}
        for service in self._leader_services:
            last = self._leaders.get(service.name, Leadership())
            if last.checks:
                leaders[service.name] = last
            else:
                leaders[service.name] = find_leader(last.region, self._check_results(service))
        return leaders

    def assume(self, status: Status) -> dict[str, Leadership]:
        """Return the leaders of all services with the overrides of any Status, and change nothing."""
        leaders = self.known() | self._for_workers
        for service in self._leader_services:
            leader = leaders[service.name]
            if len(leader.passing) > 1:  # only then do overrides matter
                forced_down = _forced_down(service, status)
                leaders[service.name] = find_leader(leader.region, leader.checks, forced_down)
        return leaders

    def evaluate(
        self, status: Status, forced_here: State | None, now: float
    ) -> dict[str, Leadership]:
        """Return `Status.leaders`. A new leader is saved before any client moves to it.

        Args:
            status: A Status to which the overrides have been applied.
            forced_here: The state that an override gives this node's region, which a Status lacks.
            now: The time on the monotonic clock.
        """
        by_service = {}
        outvoted_since, self._outvoted_since = self._outvoted_since, {}
        for service in self._tracked_services:
            name = service.name
            last = self._leaders.get(name, Leadership()).region
            forced_down = _forced_down(service, status, forced_here)
            leader = find_leader(last, self._check_results(service), forced_down)
            is_replaced = last in leader.checks and last not in {leader.region, *leader.passing}
            if last and leader.region and is_replaced:
                if self._checks.health.passes((name, last)):
                    self._outvoted_since[name] = outvoted_since.get(name, now)
                is_recent = now - self._outvoted_since.get(name, -math.inf) < OUTVOTED_S
                if is_recent or self._checks.health.may_pass_unnoticed(name, last, leader.region):
                    reason = f"the check may still pass in {last}, which was the last single leader"
                    leader = Leadership(last, reason, leader.checks)
            by_service[name] = self._with_cut_off(name, leader, now) if self._is_edge else leader
            if leader.region and leader.region != last:
                text = f"the leader of {name} is {leader.region}"
                if last:
                    text += f", no longer {last}"
                if self._is_edge:
                    emit(log, "leader", name, leader.region, text, reason=leader.reason)
                else:
                    log.info("%s", text, extra={"reason": leader.reason})
        self._leaders = dict(by_service)
        leaders = {name: leader.region for name, leader in by_service.items() if leader.region}
        if leaders != self._saved:
            self._saved = leaders
            self._context.directory.save("leaders", json_fields(SavedLeaders(leaders)))
        # A region that this node can't check may be the leader, so requests neither wait nor leave.
        checkable = {
            name: self._unless_unsaved(name, leader)
            for name, leader in by_service.items()
            if not self._uncheckable(name, leader.checks)
        }
        self._for_workers = self._without_untried_checks(checkable)
        return self._for_workers

    def _unless_unsaved(self, service: str, leader: Leadership) -> Leadership:
        """Keep the workers' leader while its successor is being saved. They get the new checks."""
        old = self._for_workers.get(service, Leadership())
        if old.region in {None, leader.region} or not self._context.directory.pending("leaders"):
            return leader
        reason = f"the change of the leader to {leader.region} is being saved"
        return Leadership(old.region, reason, leader.checks, old.is_cut_off)

    def _without_untried_checks(self, leaders: dict[str, Leadership]) -> dict[str, Leadership]:
        """Let a region serve as before while a check that is on trial passes nowhere.

        The check may be wrong, or the leader may get its route only in a later wave. Neither means
        that the database has no primary, so requests must not wait for one.
        """
        services = self._plans.config.services
        if self._is_edge or self._plans.revisions.on_trial is None:
            self._confirmed_services = services
            return leaders

        kept = {}
        for name, leader in leaders.items():
            confirmed = self._confirmed_services.get(name)
            is_changed = (
                confirmed is None
                or not follows_leader(confirmed.steering)
                or confirmed.check != services[name].check
            )
            if leader.passing or not is_changed:
                kept[name] = leader
            elif name in self._for_workers:
                kept[name] = self._for_workers[name]
        return kept

    def _with_cut_off(self, service: str, leader: Leadership, now: float) -> Leadership:
        """Apply `with_cut_off` if resolvers have another edge to ask, and log the changes."""
        responding = {
            name for name in leader.checks if self._checks.health.responds((service, name))
        }
        if responding - {leader.region} or self._regions.health.reaches_beyond(leader.region, now):
            self._alone_since.pop(service, None)
        elif self._has_other_name_servers(service):
            alone_s = now - self._alone_since.setdefault(service, now)
            leader = with_cut_off(leader, responding, alone_s)

        was_cut_off = self._leaders.get(service, Leadership()).is_cut_off
        if leader.is_cut_off and not was_cut_off:
            text = f"this edge leaves {service} to the other edges"
            emit(log, "leader", service, "cut off", text, reason=leader.reason)
        elif was_cut_off and not leader.is_cut_off:
            text = f"this edge answers for {service} again"
            emit(log, "leader", service, "answering", text, level=logging.INFO)
        return leader

    def _has_other_name_servers(self, service: str) -> bool:
        """Whether the zone has several name servers. Two names or families may be one edge."""
        zones = self._plans.config.zones
        zone = zone_of(service, zones)
        if zone is None or len(zones[zone].nameservers) == 1:
            return False
        # The addresses of name servers outside the zone may be in another one.
        with_glue = [zones[zone]] if any(zones[zone].nameservers.values()) else zones.values()
        addresses = set[str]().union(
            *(one for each in with_glue for one in each.nameservers.values())
        )
        return len(addresses) > len({family_of(address) for address in addresses})

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._is_edge and not snapshot.is_starting:
            problems = unclear_leaders(snapshot.status.leaders, self._regions.new)
            yield from (one for one in problems if one.subject.service not in self._checks.paused)

    def describe(self) -> LeadersSection:
        if not self._tracked_services:
            return LeadersSection()
        leaders = {
            name: ServiceLeader(leader.region, leader.passing, leader.reason)
            for name, leader in self._leaders.items()
        }
        return LeadersSection(leaders)


def _forced_down(service: Service, status: Status, forced_here: State | None = None) -> list[str]:
    """Return the regions that an operator has ruled out as the leader."""
    statuses = {name: status.of(service.name, name) for name in service.region_names}
    forced = {name: one.forced if one else forced_here for name, one in statuses.items()}
    return [name for name, state in forced.items() if state is State.DOWN]
