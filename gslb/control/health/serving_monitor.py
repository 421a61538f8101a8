"""Reports what this region node can serve, and withdraws it. health/serving.py has the rules."""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping

from gslb.balancer.self_report import routed_pools
from gslb.common.events import emit
from gslb.common.json_documents import json_fields
from gslb.common.text import some_names
from gslb.control.cluster.members import Members
from gslb.control.health.server_monitor import ServerMonitor
from gslb.health.overrides import Override
from gslb.health.serving import SERVING, NodeReport, fresh_reports, missed_pools, serving_nodes
from gslb.model import Plan, Pool
from gslb.model.identifiers import is_region_node, region_of_node
from gslb.runtime.component import Component

# When the servers of a pool fail or return, the nodes notice that up to one check interval apart.
# This is added to it, for the report of the last one to arrive.
REPORT_MARGIN_S = 2.0

log = logging.getLogger("gslb.control")


class ServingMonitor(Component):
    """Knows the serving nodes of every region. The evaluator calls `evaluate` at a region node.

    Attributes:
        own_report: What this node can do; None at an edge, and while it can't serve.
        fault: Why it can't take its share of the clients; None if it can.
    """

    def __init__(self, members: Members, servers: ServerMonitor) -> None:
        self._members = members
        self._servers = servers
        self._node = members.node
        self._region = region_of_node(members.node)
        self._pools: dict[str, Pool] = {}  # those that have clients
        self._missed_since: dict[str, float] = {}  # by pool: see `missed_pools`
        self.own_report: NodeReport | None = None
        self.fault: str | None = None
        self._is_withdrawn = False

    def configure(self, plan: Plan) -> None:
        if (balancer := plan.balancer) is not None:
            tcp_pools = (balancer.pools[name] for name in sorted(balancer.tcp_pools))
            self._pools = {pool.name: pool for pool in (*routed_pools(balancer), *tcp_pools)}

    def reports(self, region: str, now: float) -> dict[str, NodeReport]:
        """Return the fresh reports of a region's nodes, including this one."""
        reports = fresh_reports(self._members.of_region(region, now), now)
        if region == self._region and self.own_report is not None:
            reports[self._node] = self.own_report
        return reports

    def nodes(self) -> list[str]:
        """Return the nodes of all regions, also those that have recently stopped or failed."""
        return sorted(filter(is_region_node, (self._node, *self._members.known)))

    def evaluate(self, override: Override | None, fault: str | None, now: float) -> bool:
        """Return `Status.is_withdrawn`, and announce the changes.

        Args:
            override: That of this node.
            fault: Why it can't serve at all, such as for lack of certificates.
            now: The time on the monotonic clock.
        """
        published = self.report()
        self.own_report = None if fault else self._measure(override)
        if self.report() != published:
            self._members.own_changed.send()

        reports = self.reports(self._region, now)
        missed = self._lasting_misses(reports, now)
        serving = serving_nodes(reports)
        is_forced_up = override is not None and override.action == "up"
        reason = None
        if serving and self._node not in serving and not is_forced_up:
            reason = fault or _describe(missed, override)
        self._log_change(reason, serving)
        self._is_withdrawn = reason is not None
        self.fault = fault or _describe(self._missed_since, None)
        return self._is_withdrawn

    def _measure(self, override: Override | None) -> NodeReport:
        is_reached = {name: self._servers.reaches(pool) for name, pool in self._pools.items()}
        return NodeReport(
            is_drained=override is not None and override.action == "drain",
            reached=tuple(name for name in is_reached if is_reached[name]),
            unreached=tuple(name for name in is_reached if not is_reached[name]),
        )

    def _lasting_misses(self, reports: Mapping[str, NodeReport], now: float) -> list[str]:
        """Return the `missed_pools` of this node that a later check of a sibling can't explain."""
        missed = missed_pools(self.own_report, reports) if self.own_report else ()
        self._missed_since = {pool: self._missed_since.get(pool, now) for pool in missed}
        return [
            pool
            for pool, since in sorted(self._missed_since.items())
            if now - since >= _check_interval_s(self._pools[pool]) + REPORT_MARGIN_S
        ]

    def _log_change(self, reason: str | None, serving: set[str]) -> None:
        node = self._node
        if reason and not self._is_withdrawn:
            text = f"{node} leaves its clients to {some_names(sorted(serving))}"
            emit(log, "node", node, "withdrawn", text, reason=reason)
        elif self._is_withdrawn and not reason:
            emit(log, "node", node, "serving", f"{node} takes clients again", level=logging.INFO)

    def report(self) -> Mapping[str, object]:
        """The only node of a region reports nothing: nobody would act on it."""
        known = self._members.known.values()
        if self.own_report is None or not any(one.region == self._region for one in known):
            return {}
        return {SERVING.name: json_fields(self.own_report)}


def _describe(missed: Collection[str], override: Override | None) -> str | None:
    if missed:
        return f"it can't reach any server of {some_names(missed)}"
    return None if override is None else f"it is drained: {override.text}"


def _check_interval_s(pool: Pool) -> float:
    checks = (server.health or pool.health for server in pool.servers)
    return max((check.interval_s for check in checks if check is not None), default=0.0)
