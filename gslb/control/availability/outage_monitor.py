"""At an edge, follows which regions are unreachable, and has their losses estimated (outages.py)."""

import asyncio
import itertools
import time
from collections.abc import Mapping

from gslb.control.availability.outages import BASELINE_S, KEPT_S, Outages, Steering
from gslb.control.availability.sums import MINUTE_S, STEP_S, Estimate, HourSums
from gslb.control.cluster.members import Members
from gslb.control.plans.component import Plans
from gslb.health.regions.region_view import RegionHealth
from gslb.model import Plan, State
from gslb.model.identifiers import region_of_node
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

POLL_S = 1
UNSAVED_MAX = 500  # estimates
ANSWERS = "gslb_dns_answers_by_region_total"


class OutageMonitor(Component):
    """Passes the verdicts on regions, the DNS answers and the nodes' sums to `Outages`.

    Attributes:
        unsaved: The estimates by minute and region, until the archive has stored them.
        latest: The newest record of each node.
    """

    def __init__(
        self, context: NodeContext, plans: Plans, members: Members, health: RegionHealth
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._health = health
        self.unsaved: dict[tuple[int, str], Estimate] = {}
        self._outages = Outages()
        self._steering: Mapping[str, Steering] = {}
        self.latest: dict[str, HourSums] = {}
        self._probes: dict[str, tuple[bool, float]] = {}  # whether they pass, and since when
        self._reached: set[str] = set()  # the regions whose probes have passed since the start
        self._answers: Mapping[tuple[str, ...], int] = {}

    def configure(self, plan: Plan) -> None:
        self._steering = {
            name: Steering({region.name for region in service.regions}, service.ttl_max_s)
            for name, service in plan.services.items()
            if not service.home
        }

    async def run(self) -> None:
        for seconds in itertools.count(POLL_S, POLL_S):
            await asyncio.sleep(POLL_S)
            now_s = self._context.unix_s()
            self._follow_regions(now_s)
            if self._outages.lasting and seconds % STEP_S == 0:
                self._follow_answers(now_s)
            if seconds % MINUTE_S == 0:
                self.estimate()

    def count(self, node: str, sums: HourSums) -> None:
        """Take what is new in a record of a node. A failure at a front door has arrived, too."""
        last = self.latest.get(node)
        if sums.until_s <= (last.until_s if last else self._context.unix_s() - KEPT_S):
            return
        self.latest[node] = sums
        requests, from_s = sums.requests_by_service(), sums.since_s
        if last is not None and last.since_s == sums.since_s:
            requests, from_s = requests - last.requests_by_service(), last.until_s
        self._outages.count(region_of_node(node), from_s, sums.until_s, requests)

    def estimate(self) -> None:
        """Bring `unsaved` up to date."""
        for estimate in self._outages.estimates(self._steering, self._context.unix_s()):
            self.unsaved[estimate.minute_s, estimate.region] = estimate
        self.unsaved = dict(list(self.unsaved.items())[-UNSAVED_MAX:])
        known = self._members.known
        self.latest = {
            node: sums
            for node, sums in self.latest.items()
            if node in known or node == self._context.node
        }

    def _follow_regions(self, now_s: float) -> None:
        """An outage needs the verdict of the cluster, but lasts as long as the probes fail."""
        health = self._health
        for region in self._outages.lasting.keys() - health.observations.keys():
            self._outages.end(region, now_s)  # it was removed
        previous, self._probes = self._probes, {}
        self._reached = {
            region
            for region, observation in health.observations.items()
            if observation.ok or region in self._reached
        }
        for region, observation in health.observations.items():
            passed, since_s = previous.get(region, (None, now_s))
            if passed != observation.ok:
                since_s = now_s - POLL_S / 2
            self._probes[region] = bool(observation.ok), since_s
            # A region without servers still answers its clients, and counts them.
            is_down = health.by_checks(region)[0] is State.DOWN
            is_down = is_down and region not in health.without_servers
            if is_down and region not in self._outages.lasting:
                from_s = min(now_s if observation.ok else since_s, self._heard_s(region, now_s))
                hourly = self._hourly_rates(region)
                self._outages.begin(region, from_s, now_s, hourly, is_new=region in self._reached)
                self._answers = self._count_answers()
            elif not is_down and region in self._outages.lasting:
                self._outages.end(region, since_s if observation.ok else now_s)

    def _heard_s(self, region: str, now_s: float) -> float:
        """Return when a region fell silent, if that was lately. Probes take longer to time out."""
        members = (one for one in self._members.known.values() if one.region == region)
        silence_s = min((time.monotonic() - one.heard_at for one in members), default=0.0)
        is_recent = self._members.is_connected and silence_s < BASELINE_S / 2
        return now_s - silence_s if is_recent else now_s

    def _hourly_rates(self, region: str) -> Mapping[str, float]:
        rates: dict[str, float] = {}
        for node, sums in self.latest.items():
            if region_of_node(node) == region and sums.until_s > self._context.unix_s() - KEPT_S:
                for name, requests in sums.requests_by_service().items():
                    rate = requests / max(BASELINE_S, sums.until_s - sums.since_s)
                    rates[name] = rates.get(name, 0.0) + rate
        return rates

    def _count_answers(self) -> Mapping[tuple[str, ...], int]:
        """Return how often this edge has answered with each unreachable region, by service."""
        rows = self._context.scoreboard.counters
        return {
            labels: sum(row[cell] for row in rows)
            for labels, cell in self._plans.series.series(ANSWERS)
            if labels[1] in self._outages.lasting
        }

    def _follow_answers(self, now_s: float) -> None:
        previous, self._answers = self._answers, self._count_answers()
        for (service, region), count in self._answers.items():
            if count > previous.get((service, region), count):
                self._outages.answered(service, region, now_s)
