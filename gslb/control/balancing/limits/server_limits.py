"""Shares the `max_connections` of servers among the nodes of a region.

This component measures and reports how many slots this node uses. balancer/limit_shares.py has the
rules that turn the reports into shares.
"""

import math
from collections import Counter
from collections.abc import Mapping
from typing import Annotated

from gslb.balancer.availability import by_pool, eligible, fail_open_by_pool
from gslb.balancer.limit_shares import SlotUsage, divide, stale_usage_factor, summarize
from gslb.balancer.passive_health import PassiveHealth
from gslb.balancer.server_stats import ACTIVE, SLOTLESS
from gslb.common.report_fields import Entries, Name, ReportField, Row, declare_field
from gslb.common.telemetry import Counters
from gslb.control.cluster.members import Member, Members
from gslb.control.plans.component import Plans
from gslb.health.regions.region_reports import FRESH_S
from gslb.model import WHOLE_LIMIT, Balancer, LimitShare, Plan, Pool, ServerKey, Status
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

INTERVAL_S = 0.45  # evaluations come every 0.25 s or sooner, so this gives about half a second
ARRIVALS_S = 5.0  # the requests of this time show whether more come to this node
POOLS_MAX = 1000  # further pools aren't divided

# The pools that aren't listed are nearly idle at the sender, or have no limit to share.
SLOT_USAGE: ReportField[Mapping[str, SlotUsage]] = declare_field(
    "slot_usage",
    Annotated[Mapping[Name, Row[SlotUsage]], Entries(POOLS_MAX)],
    default={},
    from_any_region=False,
    readers="region",
    is_urgent=False,
)


class ServerLimits(Component):
    """Computes `Status.limit_shares`. It is idle at an edge, and at a region's only node."""

    def __init__(
        self, context: NodeContext, plans: Plans, members: Members, passive_health: PassiveHealth
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._passive_health = passive_health
        self._balancer: Balancer | None = None
        self._limits: dict[str, dict[str, int]] = {}  # those to share, by pool and server
        self._used: dict[str, dict[str, float]] = {}  # in the same form, as percentages
        self._usage: dict[str, SlotUsage] = {}
        self._shares: dict[str, LimitShare] = {}
        self._evaluated_at = -math.inf
        self._heard_at = -math.inf  # when any other node was last heard
        self._arrivals_when_heard = Counter[str]()  # by pool

    def configure(self, plan: Plan) -> None:
        self._balancer = plan.balancer
        self._limits = {}
        for pool in plan.balancer.pools.values() if plan.balancer else ():
            shared = (one for one in pool.servers if one.max_connections and not one.is_host_local)
            if limits := {server.id: server.max_connections for server in shared}:
                self._limits[pool.name] = limits
        self._used = {name: used for name, used in self._used.items() if name in self._limits}

    def evaluate(self, status: Status, now: float) -> Mapping[str, LimitShare]:
        """Return the shares, and take a new sample after INTERVAL_S."""
        if now - self._evaluated_at >= INTERVAL_S:
            self._evaluated_at = now
            self._usage = {}
            self._shares = {}
            if self._limits and (siblings := self._siblings(now)):
                self._divide(siblings, status, now)
        return self._shares

    def _siblings(self, now: float) -> list[Member]:
        """Return the region's other nodes that may be using its servers.

        A silent one has failed only if others are heard meanwhile. Otherwise Redis may be down.
        One whose usage Redis withholds is left out too, or its last usage would hold slots forever.
        """
        members = self._members
        return [
            member
            for member in members.known.values()
            if member.region == self._context.region
            and members.last_heard_at - member.current_at(SLOT_USAGE) <= FRESH_S
            and not (member.has_left or members.has_failed(member, now))
        ]

    def _divide(self, siblings: list[Member], status: Status, now: float) -> None:
        balancer = self._balancer
        assert balancer is not None
        arrivals = self._count_arrivals(now)
        if self._heard_at != self._members.last_heard_at:
            self._heard_at = self._members.last_heard_at
            self._arrivals_when_heard = arrivals

        fail_open = fail_open_by_pool(status.server_flags)
        states, breakers = by_pool(status.servers), by_pool(status.breakers)
        for name, limits in self._limits.items():
            pool = balancer.pools[name]
            usable = eligible(pool, states[name], breakers[name], (), fail_open.get(name, ())).by_id
            in_use = usable.keys() & limits.keys()
            own = summarize(self._measure(pool), in_use, self._count_streams(pool))
            if own != SlotUsage():
                self._usage[name] = own

            others = [sibling.get(SLOT_USAGE).get(name, SlotUsage()) for sibling in siblings]
            if now - self._heard_at > FRESH_S:
                factor = stale_usage_factor(self._arrivals_when_heard[name], arrivals[name])
                others = [usage.scaled(factor) for usage in others]
            slots = sum(limits[server] for server in in_use)
            share = divide(own, others, slots, is_tcp=name in balancer.tcp_pools)
            if share != WHOLE_LIMIT:
                self._shares[name] = share

    def _count_arrivals(self, now: float) -> Counter[str]:
        arrivals = Counter[str]()
        for group, counts in self._passive_health.counts(now - ARRIVALS_S).items():
            arrivals[group.pool] += counts.requests
        return arrivals

    def _measure(self, pool: Pool) -> dict[str, float]:
        """Return the percentage of each server's limit that this node uses, as a moving average."""
        rows = self._context.scoreboard.counters
        previous = self._used.get(pool.name, {})
        used = self._used[pool.name] = {}
        for server, limit in self._limits[pool.name].items():
            first = self._plans.series.servers.get(str(ServerKey(pool.name, server)))
            slots = sum(row[first + ACTIVE] - row[first + SLOTLESS] for row in rows) if first else 0
            used[server] = (previous.get(server, 0.0) + 100 * max(0, slots) / limit) / 2
        return used

    def _count_streams(self, pool: Pool) -> int:
        rows = self._context.scoreboard.counters
        counters = Counters(rows[0], self._plans.series.slots)
        cell = counters.own("gslb_http_stream_slots", pool=pool.name)
        return 0 if cell is None else sum(row[cell] for row in rows)

    def report(self) -> Mapping[str, object]:
        rows = {
            pool: [usage.typical, usage.by_server, usage.streams]
            for pool, usage in self._usage.items()
        }
        return {SLOT_USAGE.name: rows} if rows else {}
