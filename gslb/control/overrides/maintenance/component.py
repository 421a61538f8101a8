"""Applies the overrides of `gslb maintenance` at one node, and decides when each is over.

During a maintenance, a pool that serves only its services counts as healthy, and so does a service
whose check fails while its region responds. Servers keep their true states.

If a maintenance simply expired while its servers were down, clients would move, and a primary would
be held. So each node reports the *outages* that it sees, and after the planned end:

    any node that is heard reports an outage    the maintenance continues, and pages
    none does                                   it is over at this node, for good

A region that an override has taken out has no clients, so its outages don't count. Without Redis, a
node goes by its own outages: a region without servers keeps its page, and the others open.
"""

import shlex
import time
from collections.abc import Collection, Iterator, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import replace

from gslb.balancer.maintenance_scope import covered_pools, users_of_pools
from gslb.balancer.routing.pool_services import distinct_routes
from gslb.balancer.routing.split import is_depleted
from gslb.control.cluster.members import Members
from gslb.control.health.servers.view import ServerHealth
from gslb.control.health.service_monitor import ServiceMonitor
from gslb.control.overrides.component import OverrideControl
from gslb.control.overrides.holds import HoldIndex
from gslb.control.overrides.maintenance.models import MAINTENANCE, OUTAGES_MAX, Outage
from gslb.control.plans.component import Plans
from gslb.model import Plan, ServerKey, Split, State, Status
from gslb.model.maintenance import MaintenancePage
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext

DETAILS_MAX = 3  # outages that a page names


class MaintenanceControl(Component):
    """The evaluator calls `evaluate` for each new Status."""

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        control: OverrideControl,
        servers: ServerHealth,
        checks: ServiceMonitor,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._control = control
        self._servers = servers
        self._checks = checks
        self._started_at = time.monotonic()
        self._own: dict[str, list[Outage]] = {}  # for each service in maintenance
        # The first checks may end before the first evaluation.
        checks.in_maintenance = control.overrides.maintenance().keys()

    def evaluate(self, status: Status, now: float) -> Status:
        """Add the maintenance to a Status that has this node's servers, and end what is over."""
        active = self._control.overrides.maintenance()
        if not (active or status.maintenance):
            return status
        plan = self._plans.plan
        reported, self._own = self._own, self._find_outages(plan, active.keys(), status)
        now_ms = self._context.now_ms()
        # A node that has just started hasn't heard of the others' outages yet.
        if not self._members.is_discovering(self._started_at, now):
            due = [name for name, one in active.items() if one.expires_ms <= now_ms]
            for name, outages in self.outages(due, now).items():
                if not outages:
                    self._control.complete_maintenance(active.pop(name))
                    del self._own[name]
        if self._own != reported:
            self._members.own_changed.send()

        self._checks.in_maintenance = active.keys()
        pages = {
            name: MaintenancePage(round(self._context.unix_s(one.expires_ms)), one.excepted)
            for name, one in active.items()
        }
        pools = covered_pools(plan, active.keys())
        return replace(status, maintenance=pages, maintenance_pools=pools)

    def outages(self, services: Collection[str], now: float) -> dict[str, list[Outage]]:
        """Return what keeps the maintenance of each of these services from ending."""
        if not services:
            return {}
        reports = self._own, *self._members.values(MAINTENANCE, now).values()
        taken_out = HoldIndex(self._control.active())
        found = {name: {one for own in reports for one in own.get(name, ())} for name in services}
        return {
            name: sorted(one for one in seen if not (one.region and taken_out.of(name, one.region)))
            for name, seen in found.items()
        }

    # This node's evidence

    def _find_outages(
        self, plan: Plan, services: AbstractSet[str], status: Status
    ) -> dict[str, list[Outage]]:
        found: dict[str, list[Outage]] = {name: [] for name in services}
        for name, pool in sorted(self._missing_pools(plan, services, status)):
            found[name].append(Outage(self._context.region, f"pool {pool} has no server"))
        for name, region in sorted(self._checks.excused_failures()):
            if name in found:
                found[name].append(Outage(region, "its check fails"))
        # Only a leader has clients, and the servers of its standbys may always be stopped.
        for name in services & status.leaders.keys():
            found[name] = [] if status.leaders[name].passing else [Outage("", "it has no leader")]
        return found

    def _missing_pools(
        self, plan: Plan, services: AbstractSet[str], status: Status
    ) -> set[tuple[str, str]]:
        """Return each service and pool without servers that would fail or move requests."""
        if plan.balancer is None or status.is_withdrawn:  # then the region's other nodes serve
            return set()
        empty = {name for name in covered_pools(plan, services) if not self._serves(name, status)}
        if not empty:
            return set()
        needed = empty.intersection(plan.balancer.tcp_pools)
        for route in distinct_routes(plan.balancer):
            needed |= route.missing_pools(empty)
            # A canary can't take the requests of the main pool.
            if isinstance(route.action, Split) and is_depleted(route.action.weights, empty):
                needed |= empty.intersection(route.pools)
        return {(name, pool) for pool in needed for name in users_of_pools(plan)[pool]}

    def _serves(self, pool: str, status: Status) -> bool:
        """Whether a pool has a server in use whose last check has passed.

        Its state isn't enough: that is up after this node's start, and while it may be restarting.
        """
        watched_pool = self._servers.pools.get(pool)  # the monitor may have yet to get a new Plan
        for server, watched in watched_pool.members if watched_pool else ():
            key = str(ServerKey(pool, server.id))
            passes = watched is None or watched.passed_at is not None
            is_back = passes or self._servers.forced(key) is State.UP
            if server.weight and is_back and key not in status.servers:
                return True
        return False

    # For other nodes, and for operators

    def report(self) -> Mapping[str, object]:
        rows = {name: [*map(list, own[:OUTAGES_MAX])] for name, own in self._own.items()}
        return {MAINTENANCE.name: rows}

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        now_ms = self._context.now_ms()
        active = self._control.overrides.maintenance()
        due = [name for name, one in active.items() if one.expires_ms <= now_ms]
        for name, outages in self.outages(due, snapshot.now).items():
            if outages:
                command = shlex.join(["gslb", "maintenance", name])
                remedy = f"start the servers, or extend it with `{command} --for TIME`"
                yield Problem(
                    "service_down",
                    Subject(service=name, aspect="maintenance"),
                    f"The maintenance of {name} is overdue, and its clients still get the 503 page",
                    (*map(str, outages[:DETAILS_MAX]), remedy),
                    "page",
                )
