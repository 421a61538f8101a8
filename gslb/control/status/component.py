"""Serves `GET /cluster` and `GET /nodes`.

This collects what the node knows as ClusterFacts, from which cluster_view.py builds the responses.
The alerts and the history get their figures from the same facts, so that all of them agree.
"""

import asyncio
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from gslb.admin.handlers import Operations
from gslb.common.report_fields import ReportField
from gslb.common.text import quoted
from gslb.control.alerts.silences import Silence
from gslb.control.cluster.members import ALIVE_S, Member, Members
from gslb.control.cluster.nodes.models import SUMMARY
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.control.plans.component import Plans
from gslb.control.problems.component import ProblemList
from gslb.control.rollout.models import CONFIGURATION
from gslb.control.status.cluster_facts import ClusterFacts, NodeFacts, RegionFacts
from gslb.control.status.cluster_responses import (
    ClusterNodesResponse,
    ClusterNodeState,
    ClusterOverride,
    ClusterResponse,
    ClusterSilence,
)
from gslb.control.status.cluster_view import cluster_view, moment_of, node_table
from gslb.control.status.history.component import History
from gslb.control.status.history.entries import EventFilter
from gslb.control.status.history.models import EventResponse
from gslb.control.status.history.timeline import MOMENT_S, Moment
from gslb.control.status.impact import describe_spillovers, impact_for_alerts
from gslb.control.status.models import OVERRIDDEN_HEALTH, QUERY_RATE, TargetHealth
from gslb.control.status.traffic_flows import spillovers
from gslb.control.traffic.models import TRAFFIC
from gslb.health.overrides.display import without_covered_holds
from gslb.health.overrides.kinds import Override, action_of
from gslb.health.overrides.override_map import Overrides
from gslb.health.regions.serving import SERVING, fresh_reports, node_conditions
from gslb.model import State, Status
from gslb.model.identifiers import region_of_node
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

PASSING = TargetHealth(State.UP)
NO_SERVERS = TargetHealth(State.DOWN, "no servers left")
_TAKEN_OUT = frozenset({State.DRAINING, State.DOWN})
# Applies if the node's region fails its health checks. Its nodes then report twice a second.
REPORT_TIMEOUT_IF_DOWN_S = 3.0
EVENTS_READ = 1000  # many nodes may report the same change
EVENTS_TIMEOUT_S = 0.5  # a slow disk must not delay the response


class ClusterMonitor(Component):
    """Tracks the state of all nodes at this node. `status` is `WhatIf.current`."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        status: Callable[[], Status],
        regions: RegionMonitor,
        servers: ServerMonitor,
        members: Members,
        overrides: Overrides,
        problems: ProblemList,
        history: History,
        silences: Callable[[], Sequence[Silence]] = tuple,
    ) -> None:
        self._context = context
        self._plans = plans
        self._status = status
        self._members = members
        self._regions = regions
        self._servers = servers
        self._overrides = overrides
        self._problems = problems
        self._history = history
        self._silences = silences
        self.steering_version: Callable[[], int] = int  # set to `ClientMap.version`
        self.last_moment: Moment | None = None

    async def run(self) -> None:
        """Record the traffic for the history."""
        while True:
            await asyncio.sleep(MOMENT_S)
            self.last_moment = moment_of(self._facts([], time.monotonic()))
            self._history.add_moment(self.last_moment)

    def add_routes(self, api: Operations) -> None:
        text = "The state of the cluster: client impact, problems, overrides, regions and nodes"
        api.get("/cluster", text, self.view)
        api.get("/nodes", "All nodes with their state, version and traffic", self._get_nodes)

    def _get_nodes(self) -> ClusterNodesResponse:
        return ClusterNodesResponse(node_table(self._facts([], time.monotonic())))

    async def view(self) -> ClusterResponse:
        """Return the response of `GET /cluster`."""
        try:
            async with asyncio.timeout(EVENTS_TIMEOUT_S):
                events = await self._history.events(EventFilter(), EVENTS_READ)
        except TimeoutError:
            events = None
        self._problems.refresh()  # after the wait, so that they agree with the states of regions
        view = cluster_view(self._facts(events, time.monotonic()))
        return replace(view, steering_version=self.steering_version())

    def known_impact(self) -> str | None:
        """Return how clients are affected, if there is evidence that they may be."""
        return impact_for_alerts(self._facts([], time.monotonic()))

    def describe_spillovers(self, service: str) -> list[str]:
        """Say where the clients of a service's failing regions go, or why they stay."""
        moves = describe_spillovers(self._facts([], time.monotonic()), service)
        stays = (stay.text for stay in self._problems.stays() if stay.service == service)
        return [*moves, *dict.fromkeys(stays)]

    def forwarding_regions(self, service: str) -> set[str]:
        """Return the regions that are measured to forward requests of a service as spillover."""
        return {flow.region for flow in spillovers(self._facts([], time.monotonic()), service)}

    def _facts(self, events: Sequence[EventResponse] | None, now: float) -> ClusterFacts:
        plan = self._plans.plan
        now_ms = self._context.now_ms()
        active = without_covered_holds(self._overrides.active(now_ms))
        status = self._status()
        return ClusterFacts(
            node=self._context.node,
            now_s=self._context.unix_s(),
            isolation_reason=self._isolation_reason(),
            nodes=self._nodes(now),
            edges=self._plans.config.edges.keys(),
            regions=self._region_facts(status),
            services=[service for service in plan.services.values() if not service.home],
            status=status,
            events=events,
            overrides=[self._describe_override(override, now_ms) for override in active],
            silences=[self._describe_silence(silence) for silence in self._silences()],
            problems=self._problems.problems,
            has_primary_pools=any(
                pool.role
                for balancer in self._plans.config.balancers.values()
                for pool in balancer.pools.values()
            ),
        )

    def _describe_override(self, override: Override, now_ms: int) -> ClusterOverride:
        unix_s = self._context.unix_s
        return ClusterOverride(
            target=override.target,
            action=action_of(override),
            author=quoted(override.author),
            reason=quoted(override.reason),
            since_unix_s=unix_s(min(override.since_ms, now_ms)),
            until_unix_s=unix_s(override.expires_ms) if override.expires_ms else None,
            health=self._describe_health(override.target) or "",
        )

    def _describe_silence(self, silence: Silence) -> ClusterSilence:
        return ClusterSilence(
            rule=silence.rule,
            author=silence.author,
            reason=silence.reason,
            until_unix_s=self._context.unix_s(silence.until_ms),
        )

    def _isolation_reason(self) -> str | None:
        """Return why this node receives no reports, or None if it does."""
        if self._members.is_connected:
            return None
        if "state.redis" in self._plans.needs_restart:
            return "the configured Redis is used only after a restart"
        return (
            "Redis is unreachable" if self._plans.config.state.redis else "the nodes share no Redis"
        )

    def _nodes(self, now: float) -> dict[str, NodeFacts]:
        """Return the nodes that have reported recently, and this node, which needs no store."""
        unix_s = self._context.unix_s()
        nodes = {}
        for node, member in self._members.known.items():
            heard_unix_s = unix_s - (now - member.heard_at)
            state = self._state_of(member, now)
            nodes[node] = node_facts(member.region, heard_unix_s, state, member.get)
        nodes[self._context.node] = node_facts(
            self._context.region,
            unix_s,
            ClusterNodeState.UP,
            lambda key: key.read(self._members.own),
        )

        reports = fresh_reports(self._members.known.values(), now)
        if own := SERVING.read(self._members.own):
            reports[self._context.node] = own
        for region in set(map(region_of_node, reports)):
            siblings = {name: one for name, one in reports.items() if nodes[name].region == region}
            for name, condition in node_conditions(siblings).items():
                nodes[name] = replace(nodes[name], condition=condition)
        return nodes

    def _state_of(self, member: Member, now: float) -> ClusterNodeState:
        if member.node in self._members.rejected:
            return ClusterNodeState.REJECTED
        if member.has_left:
            return ClusterNodeState.STOPPED
        health = self._regions.health
        region = member.region
        # If all probes fail, the regions keep their last state.
        is_down = health.evaluated.get(region) is State.DOWN or (region and health.isolated)
        if now - member.heard_at <= (REPORT_TIMEOUT_IF_DOWN_S if is_down else ALIVE_S):
            return ClusterNodeState.UP
        if is_down or self._members.has_failed(member, now):
            return ClusterNodeState.UNREACHABLE
        return ClusterNodeState.UNKNOWN

    def is_reporting(self, region: str) -> bool:
        """Return whether any other node of a region is reporting."""
        now = time.monotonic()
        return any(
            member.region == region and self._state_of(member, now) is ClusterNodeState.UP
            for member in self._members.known.values()
        )

    # Health

    def _region_facts(self, status: Status) -> dict[str, RegionFacts]:
        """Return the regions as this node sees them. A node doesn't check its own region."""
        config = self._plans.config
        mirrors = config.mirrors
        regions = {}
        for name, region in self._plans.plan.regions.items():
            # While all regions fail at once, steering keeps states that the checks contradict.
            state, _ = self._regions.health.by_checks(name)
            if name in status.regions and status.regions[name].forced in _TAKEN_OUT:
                state = State.DRAINING
            elif name == self._context.region:
                state = State.UP
            regions[name] = RegionFacts(state, name in config.balancers, region, name in mirrors)
        return regions

    def report(self) -> Mapping[str, object]:
        """Report the health of this region's servers that have an override, since no other checks them."""
        by_target = {}
        for override in self._overrides.active(self._context.now_ms()):
            target = override.parsed_target
            if target.region == self._context.region and target.pool:
                health = self._servers.health.by_health(str(target.server_key))
                if health is not None:
                    by_target[override.target] = TargetHealth.of(*health)
        return {OVERRIDDEN_HEALTH.name: by_target} if by_target else {}

    def _describe_health(self, target: str) -> str | None:
        """Describe the health of a region or a server, if it is known."""
        if target == self._context.region:
            return (PASSING if self._servers.has_servers() else NO_SERVERS).text
        if target in self._regions.health.names:
            return TargetHealth.of(*self._regions.health.by_checks(target)).text
        own = OVERRIDDEN_HEALTH.read(self._members.own)
        others = self._members.values(OVERRIDDEN_HEALTH, time.monotonic()).values()
        return next((one[target].text for one in (own, *others) if target in one), None)


def node_facts(
    region: str, at_s: float, state: ClusterNodeState, get: Callable[[ReportField[Any]], Any]
) -> NodeFacts:
    """Describe a node with those of its values that the status of the cluster needs."""
    return NodeFacts(
        region,
        at_s,
        state,
        version=get(SUMMARY).get("version"),
        queries_per_s=get(QUERY_RATE),
        traffic=get(TRAFFIC),
        configuration=get(CONFIGURATION),
    )
