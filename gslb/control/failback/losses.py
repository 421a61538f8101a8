"""Collects what an edge knows about each lost region, from the monitors and the witnesses."""

from collections.abc import Collection, Iterable, Mapping

from gslb.control.cluster.members import Members
from gslb.control.failback.models import LostPool
from gslb.control.failback.proof import OBJECTION_S, Loss, Uplink
from gslb.control.failback.witnesses import Witnesses
from gslb.control.health.region_monitor import RegionMonitor
from gslb.control.plans.component import Plans
from gslb.health.regions.region_reports import FRESH_S
from gslb.health.services.probes import Pair
from gslb.health.services.service_view import ServiceHealth
from gslb.model import State, Status
from gslb.runtime.context import NodeContext
from gslb.steering.standbys import is_lost


class Losses:
    """Builds the `Loss` of each service and region. proof.py judges them.

    Attributes:
        heard_edges: The other edges that vote if the configuration lists none. While a region is
            lost, silent ones stay, or a long partition would give the minority side a majority.
    """

    def __init__(
        self,
        context: NodeContext,
        plans: Plans,
        members: Members,
        regions: RegionMonitor,
        checks: ServiceHealth,
        witnesses: Witnesses,
    ) -> None:
        self._context = context
        self._plans = plans
        self._members = members
        self._monitor = regions
        self._regions = regions.health
        self._checks = checks
        self._witnesses = witnesses
        self._uplink = Uplink()
        self._since: dict[Pair, float] = {}
        self.heard_edges: frozenset[str] = frozenset()

    def collect(
        self, lost: Collection[Pair], status: Status, pools: Mapping[Pair, LostPool], now: float
    ) -> dict[Pair, Loss]:
        """Return the evidence on all that is `lost`. `pools` is what the regions report."""
        self._uplink = self._uplink.reached(self._witnesses.reached_at)
        self._since = {pair: self._since.get(pair, now) for pair in lost}
        heard = frozenset(one.node for one in self._members.known.values() if not one.region)
        is_calm = not lost and self._members.hears_all and self._members.knows_enough(now)
        self.heard_edges = heard if is_calm else heard | self.heard_edges
        return {pair: self._loss(pair, status, pools.get(pair), now) for pair in lost}

    def _loss(self, pair: Pair, status: Status, pool: LostPool | None, now: float) -> Loss:
        service, region = pair
        health = status.of(service, region)
        # In a large cluster, only some regions probe this one. The others can't vote.
        voters = self._edges() | self._monitor.observers[region]
        voters |= self._plans.config.balancers.keys() & {region}
        # An answer from before the loss says nothing about it.
        asked_since = max(self._since[pair], now - OBJECTION_S)
        return Loss(
            since=self._since[pair],
            failing_since=self._failing_since(pair, status, pool, now),
            is_self_reported=(
                (pool is not None and pool.is_last)
                or region in self._regions.without_servers
                or (health is not None and health.state is State.DRAINING)
            ),
            votes=len(self._seeing_down(pair) & voters),
            voters=len(voters),
            objectors=self.edges_that_have(pair, status, asked_since),
            uplink=self._uplink if self._witnesses.are_configured else None,
            round_s=self._round_s(pair, status),
        )

    def _views(self, region: str) -> dict[str, State | None]:
        return {vantage: view.get(region) for vantage, view in self._regions.views.items()}

    def _seeing_down(self, pair: Pair) -> set[str]:
        """Return the vantages at which the probes of the region, or the service's checks, fail."""
        _, region = pair
        views = self._views(region)
        down = _seeing(State.DOWN, views) | _seeing(State.DOWN, self._checks.votes(*pair))
        if region in self._regions.blocked:  # only vantages on the region's own host still reach it
            down |= views.keys() & self._regions.shared_hosts[region]
        return down

    def edges_that_have(self, pair: Pair, status: Status, asked_since: float) -> frozenset[str]:
        """Return the other edges that report a service up in a region, in Redis or to a witness."""
        is_checked = pair in self._checks.shared and not is_lost(status.regions.get(pair[1]))
        votes = self._checks.votes(*pair) if is_checked else self._views(pair[1])
        reporting = (_seeing(State.UP, votes) & self._edges()) - self._seeing_down(pair)
        answering = (
            edge
            for edge, said in self._witnesses.testimonies.items()
            if said.asked_at >= asked_since and said.still_has(*pair)
        )
        return frozenset({*reporting, *answering} - {self._context.node})

    def _edges(self) -> set[str]:
        return {self._context.node, *(self._plans.config.edges or self.heard_edges)}

    def has_other_edges(self) -> bool:
        return len(self._edges()) > 1

    def _round_s(self, pair: Pair, status: Status) -> float:
        if is_lost(status.regions.get(pair[1])):
            probes = self._regions.observations.get(pair[1])
            return probes.round_s if probes and not probes.answered else 0.0
        checks = self._checks.observation_of(pair)
        return checks.options.interval_s if checks and not checks.responded else 0.0

    def _failing_since(
        self, pair: Pair, status: Status, pool: LostPool | None, now: float
    ) -> float | None:
        """Return when a lost service began to fail, or else `now`; None if it only awaits `rise`."""
        _, region = pair
        if pool is not None and pool.is_last:
            return now - (self._context.now_ms() - pool.since_ms) / 1000
        if not is_lost(status.regions.get(region)):
            return None if self._checks.is_recovering(pair) else now
        probes = self._regions.observations.get(region)
        if probes is None or region in self._regions.without_servers:
            return now
        if probes.tracker.recovering:
            return None
        # If other vantages saw the region up until now, this edge's earlier failures were caused by
        # its own network path, and must not count towards the delay.
        was_outvoted = probes.tracker.state is State.DOWN and now - probes.tracker.since > FRESH_S
        return now if was_outvoted else probes.last.failing_since or now

    def never_reached(self, regions: Iterable[str], now: float) -> set[str]:
        """Return the regions that this edge has never reached, and of which it has heard nothing.

        It can't tell their loss from a link that isn't open yet (rule 36).
        """
        heard = {member.region for member in self._members.known.values()}

        def is_unknown(region: str) -> bool:
            probes = self._regions.observations.get(region)
            if probes is None or probes.was_reached or not heard.isdisjoint({"", region}):
                return False
            # One other region may be at this edge's own site, behind the same closed link.
            return len(heard) < 2 or State.UP in self._regions.votes_on(region, now)

        return set(filter(is_unknown, regions))


def _seeing(state: State, votes: Mapping[str, State | None]) -> set[str]:
    return {vantage for vantage, vote in votes.items() if vote is state}
