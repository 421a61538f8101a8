"""Reports what this region node can serve, and withdraws it. health/regions/serving.py has the rules."""

import logging
from collections.abc import Collection, Mapping

from gslb.balancer.self_report import routed_pools
from gslb.common.events import emit
from gslb.common.json_documents import json_fields
from gslb.common.text import some_names
from gslb.control.cluster.members import Members
from gslb.control.health.servers.monitor import ServerMonitor
from gslb.health.overrides.kinds import Drain, ForceUp, Override
from gslb.health.regions.serving import (
    ADDRESS_MOVE_S,
    SERVING,
    NodeReport,
    PoolPath,
    by_last_checks,
    fresh_reports,
    missed_pools,
    serving_nodes,
)
from gslb.model import Plan, Pool
from gslb.model.identifiers import is_region_node, region_of_node
from gslb.runtime.component import Component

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
        self._intervals_s: dict[str, float] = {}  # of the checks of each pool with clients
        self._paths: dict[str, PoolPath] = {}
        self.own_report: NodeReport | None = None
        self.fault: str | None = None
        self._withdrawn_since: float | None = None

    def configure(self, plan: Plan) -> None:
        if (balancer := plan.balancer) is not None:
            tcp_pools = (balancer.pools[name] for name in sorted(balancer.tcp_pools))
            pools = (*routed_pools(balancer), *tcp_pools)
            self._intervals_s = {pool.name: _check_interval_s(pool) for pool in pools}
            self._paths = {name: self._paths.get(name) or PoolPath() for name in self._intervals_s}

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
        self._observe_pools(now)
        self.own_report = None if fault else self._describe_node(override, now)
        if self.report() != published:
            self._members.own_changed.send()

        reports = self.reports(self._region, now)
        latest = by_last_checks(reports)
        self.fault = fault or _describe_misses(missed_pools(latest[self._node], latest))
        serving = serving_nodes(reports)
        is_forced_up = isinstance(override, ForceUp)
        is_withdrawn = bool(serving) and self._node not in serving and not is_forced_up
        self._record(serving, override, now, is_withdrawn=is_withdrawn)
        return is_withdrawn

    def _observe_pools(self, now: float) -> None:
        for name, interval_s in self._intervals_s.items():
            self._paths[name].observe(now, interval_s, responds=self._servers.health.reaches(name))

    def _describe_node(self, override: Override | None, now: float) -> NodeReport:
        paths = self._paths.items()
        since = self._withdrawn_since
        return NodeReport(
            is_drained=isinstance(override, Drain),
            reached=tuple(pool for pool, path in paths if path.is_reached),
            unreached=tuple(pool for pool, path in paths if path.is_unreached),
            failing=tuple(pool for pool, path in paths if path.is_failing),
            has_address_moved=since is not None and now - since >= ADDRESS_MOVE_S,
        )

    def _record(
        self, serving: set[str], override: Override | None, now: float, *, is_withdrawn: bool
    ) -> None:
        """Note since when this node is withdrawn, and log each change."""
        node = self._node
        if is_withdrawn and self._withdrawn_since is None:
            self._withdrawn_since = now
            text = f"{node} leaves its clients to {some_names(serving)}"
            reason = self.fault if override is None else f"it is drained: {override.text}"
            emit(log, "node", node, "withdrawn", text, reason=reason)
        elif not is_withdrawn and self._withdrawn_since is not None:
            self._withdrawn_since = None
            emit(log, "node", node, "serving", f"{node} takes clients again", level=logging.INFO)

    def report(self) -> Mapping[str, object]:
        """The only node of a region reports nothing: nobody would act on it."""
        known = self._members.known.values()
        if self.own_report is None or not any(one.region == self._region for one in known):
            return {}
        return {SERVING.name: json_fields(self.own_report)}


def _describe_misses(pools: Collection[str]) -> str | None:
    return f"it can't reach any server of {some_names(pools)}" if pools else None


def _check_interval_s(pool: Pool) -> float:
    checks = (server.health or pool.health for server in pool.servers)
    return max((check.interval_s for check in checks if check is not None), default=0.0)
