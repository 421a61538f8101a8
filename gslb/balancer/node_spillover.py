"""Derives the spillover of a region node's pools from its passive health checks.

This module decides who may go where. health/passive/spillover_controller.py decides how many do.
"""

import math
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from gslb.balancer.depleted_splits import ForwardedOutage, depleted_splits
from gslb.balancer.passive_health import GroupWindows, PassiveHealth
from gslb.balancer.pool_settings import PoolSettings, SpilloverScope
from gslb.balancer.self_report import checked_capacity
from gslb.health.passive.full_pool import NOTICED_S, is_full
from gslb.health.passive.pool_evidence import PoolEvidence
from gslb.health.passive.sample_window import COUNTED_S, PRECISE_VOTES
from gslb.health.passive.samples import Served
from gslb.health.passive.score import NETWORKS_MIN, Score
from gslb.health.passive.score_comparison import MARGIN
from gslb.health.passive.spillover_controller import Phase, SpilloverController
from gslb.health.passive.stay import Stay, StayReason, fails_late, needs_reason
from gslb.health.regions.region_reports import PoolReport, RegionReports
from gslb.model import (
    Destination,
    Plan,
    PoolSpillover,
    Service,
    ServicePool,
    Spillover,
    SpilloverCause,
    State,
    Status,
)

MAJOR_SHARE = 0.25
SCORE_STEP = 0.02  # smaller changes aren't worth a message to all workers and nodes
ROUND_TRIP_S = 0.2  # is assumed for a region that this node doesn't probe
MEASURED_S = 10.0  # the figures of clients that are moved cover this time: they change quickly
RETRIED_MIN = 5  # fewer requests that other regions serve by retries in this time aren't reported


@dataclass(frozen=True, slots=True)
class ClusterEvidence:
    """What a region node knows about the rest of the cluster.

    Attributes:
        status: Has the states and traffic weights of the other regions, and of its own servers.
        reports: What each other region reports about its pools.
        round_trips_s: To each region that it probes.
        sibling_rates: The `served_per_s` of each other node of its own region; None for a node
            that hasn't reported it.
        saturated: Its own pools in which no server can begin another request now.
        is_standby: Returns whether steering sends none of a service's clients to its own region.
    """

    status: Status
    reports: RegionReports = field(default_factory=dict)
    round_trips_s: Mapping[str, float] = field(default_factory=dict)
    sibling_rates: Collection[float | None] = ()
    saturated: Collection[str] = ()
    is_standby: Callable[[Service], bool] = lambda _: False


class Spill(NamedTuple):
    """A service and pool whose clients are served by other regions, as it is reported to people.

    Attributes:
        share: The measured share of its requests that this node still serves. Those that DNS sends
            elsewhere can't be counted, so `dns_weight` stands for them.
    """

    share: float
    dns_weight: float
    cause: SpilloverCause
    reason: str


class NodeSpillover:
    """Runs a controller for each service and pool with requests.

    Call `configure` with each Plan, and `update` once a second. Both pass the call on to `health`.
    Times are monotonic seconds.

    Attributes:
        health: The evidence.
        spills: Those that move clients, other than for a trial, or retry many requests elsewhere.
        stays: Those whose clients get errors here, and aren't moved. Their service is known.
        full_regions: `Status.full_regions`.
        failing_regions: `Status.failing_regions`.
        lost: Those of `depleted_splits`. They are reported as full, and may have no controller.
    """

    def __init__(self, health: PassiveHealth) -> None:
        self.health = health
        self.controllers: dict[ServicePool, SpilloverController] = {}
        self.spills: dict[ServicePool, Spill] = {}
        self.stays: dict[ServicePool, Stay] = {}
        self.full_regions: dict[ServicePool, frozenset[str]] = {}
        self.failing_regions: dict[str, frozenset[str]] = {}
        self.lost: set[ServicePool] = set()
        self._forwarded: dict[tuple[ServicePool, str], ForwardedOutage] = {}  # by region, too
        self._saturated_updates: dict[str, int] = {}  # in a row, by pool
        # By service and pool, and when they were counted: see `_is_major`.
        self._requests = defaultdict[str, Counter[str]](Counter)
        self._requests_at = 0.0

    def configure(self, plan: Plan, pools: Mapping[str, Collection[str]]) -> None:
        """Apply a Plan with a balancer. `pools` has the names of the pools of each region."""
        self.health.configure(plan)
        self._pools_by_region = pools

    @property
    def _settings(self) -> PoolSettings:
        return self.health.settings

    def update(self, cluster: ClusterEvidence, now: float) -> dict[ServicePool, PoolSpillover]:
        """Run all controllers, and return `Status.pool_spillover`."""
        evacuated = {
            key
            for key, controller in self.controllers.items()
            if controller.is_outage and controller.phase is Phase.MOVING
        }
        # A pool whose clients have all left by DNS keeps its controller, so that they return.
        windows = self.health.update(cluster.status, now, spilling=self.spills, evacuated=evacuated)
        self.controllers = {
            key: self.controllers.get(key) or SpilloverController() for key in windows
        }

        load = self._load(cluster, now)
        pool_spillover = {}
        self.spills = {}
        self.stays = {}
        self.lost = {
            ServicePool(service, pool)
            for split in depleted_splits(self._settings.plan, cluster.status)
            for service in split.services
            for pool in split.lost
        }
        self.full_regions = self._find_full_regions(cluster)
        # The clients of a region that fails are better off at our last resort, so it must stay open.
        without_room = self.lost - self._exclude_failing_regions(cluster, now)
        for key, controller in self.controllers.items():
            here = self.health.here(key)
            if controller.rest(here, load, now):
                if fails_late(here, now) and needs_reason(here, now):
                    self._note_stay(key, Stay(StayReason.LATE_FAILURES))
                elif here.ignored_paths and needs_reason(here, now):
                    self._note_stay(key, Stay(StayReason.BROKEN_URL))
                continue
            own = windows[key]
            scope = self._settings.scope_of(key)
            evidence = PoolEvidence(
                here,
                moved={group.region: own[group] for group in own if group.served is Served.MOVED},
                others=self._reported_scores(key, scope, cluster),
                full=self.full_regions.get(key, ()),
                load=load,
                dns_ttl_s=None if _forwards(scope, controller) else scope.ttl_s,
                needs_outage=scope.spillover is not Spillover.ALWAYS,
                rule=scope.outage,
                history=self.health.histories[key],
            )
            if (stay := controller.update(evidence, now)) is not None:
                self._note_stay(key, stay)

            spillover = self._spillover_of(key, scope, cluster, now)
            if spillover.score or spillover.is_failing or controller.phase is not Phase.KEEPING:
                pool_spillover[key] = spillover
                if scope.is_tcp:
                    pool_spillover |= {
                        ServicePool(name, key.pool): spillover for name in scope.services
                    }
            if (spill := _measure_spill(controller, spillover.dns_weight, own, now)) is not None:
                self.spills[key] = spill

        self._note_stalls(cluster)
        full_pools = self._find_full_pools(cluster.saturated, now)
        for key in sorted(without_room.union(k for k in self.controllers if k.pool in full_pools)):
            pool_spillover[key] = replace(pool_spillover.get(key, PoolSpillover()), is_full=True)
        return pool_spillover

    def _note_stalls(self, cluster: ClusterEvidence) -> None:
        for key, history in self.health.histories.items():
            stalls_everywhere = not all(history.stalls.stalled.values())
            if stalls_everywhere and key not in self.stays:
                others = self._reported_scores(key, self._settings.scope_of(key), cluster)
                reason = StayReason.LATE_FAILURES if others else StayReason.NO_REGION
                self._note_stay(key, Stay(reason))

    def _load(self, cluster: ClusterEvidence, now: float) -> float:
        """Return the region's load as a share of its `capacity`; 0 if it has none."""
        capacity = self._settings.plan.regions[self._settings.balancer.region].capacity
        if not capacity:
            return 0.0
        own = self.health.served_per_s(now)
        others = sum(own if rate is None else rate for rate in cluster.sibling_rates)
        capacity *= checked_capacity(self._settings.balancer, cluster.status)
        return (own + others) / capacity if capacity else 0.0

    def _note_stay(self, key: ServicePool, stay: Stay) -> None:
        scope = self._settings.scope_of(key)
        if scope.spillover is Spillover.OFF:
            stay = Stay(StayReason.SPILLOVER_OFF if key.service else StayReason.UNKNOWN_SERVICE)
        if key.service:
            self.stays[key] = stay
            return
        of_pool = self._settings.services.by_pool.get(key.pool, ())
        for name in scope.services if scope.is_tcp else of_pool:
            is_off = self._settings.plan.services[name].spillover is Spillover.OFF
            own = Stay(StayReason.SPILLOVER_OFF) if is_off else stay
            self.stays.setdefault(ServicePool(name, key.pool), own)

    def _find_full_pools(self, saturated: Iterable[str], now: float) -> set[str]:
        previous = self._saturated_updates
        self._saturated_updates = {pool: previous.get(pool, 0) + 1 for pool in saturated}
        return {
            pool
            for pool, updates in self._saturated_updates.items()
            if is_full(updates, self.health.votes_of_pool(pool, now - NOTICED_S, now))
        }

    def _find_full_regions(self, cluster: ClusterEvidence) -> dict[ServicePool, frozenset[str]]:
        full = defaultdict[ServicePool, frozenset[str]](frozenset)
        for region, by_service in cluster.reports.items():
            if not any(report.is_full for reports in by_service.values() for report in reports):
                continue  # there may be thousands of services
            for key in self.controllers.keys() | self.lost:
                scope = self._settings.scope_of(key)
                reports = self._counterparts(key.pool, scope, region, cluster)
                is_destination = region in scope.regions or key in self.lost
                if is_destination and any(report.is_full for report in reports):
                    full[key] |= {region}
        return dict(full)

    def _exclude_failing_regions(self, cluster: ClusterEvidence, now: float) -> set[ServicePool]:
        """Add to `full_regions` those that fail the requests of a lost pool, and return these pools.

        What we have measured in a region is forgotten when it is no longer up, or reports the fault
        itself, because we then learn of its recovery.
        """
        previous, self._forwarded = self._forwarded, {}
        lasting = defaultdict[str, frozenset[str]](frozenset)
        affected = set()
        for key in self.lost:
            scope = self._settings.scope_of(key)
            for region in self._settings.balancer.region_failover.services[
                key.service
            ].region_names:
                health = cluster.status.of(key.service, region)
                if health and health.state in {State.DOWN, State.DRAINING}:
                    continue
                reports = self._counterparts(key.pool, scope, region, cluster)
                # After an outage, the region first has to serve all its own clients again.
                if any(one.is_failing or (one.is_outage and one.weight < 1.0) for one in reports):
                    is_failing = True
                    has_lasted = any(one.is_failing and not one.is_brief for one in reports)
                else:
                    outage = previous.get((key, region)) or ForwardedOutage(key, region)
                    self._forwarded[key, region] = outage
                    outage.update(self.health, now)
                    is_failing, has_lasted = outage.is_failing, outage.has_lasted
                if is_failing:
                    self.full_regions[key] = self.full_regions.get(key, frozenset()) | {region}
                    affected.add(key)
                if has_lasted:
                    lasting[key.service] |= {region}
        self.failing_regions = dict(lasting)
        return affected

    def _reported_scores(
        self, key: ServicePool, scope: SpilloverScope, cluster: ClusterEvidence
    ) -> dict[str, Score]:
        """Return `PoolEvidence.others`: the regions that are up for all of the services."""
        if cluster.status.draining:
            return {}
        scores = {}
        for region in scope.regions:
            statuses = [cluster.status.of(service, region) for service in scope.services]
            if all(
                one and one.state is State.UP and one.traffic_weight.weight.value
                for one in statuses
            ):
                reports = self._counterparts(key.pool, scope, region, cluster)
                scores[region] = Score(
                    bad=max((report.score for report in reports), default=0.0),
                    failed=max((report.failed for report in reports), default=0.0),
                )
        return scores

    def _counterparts(
        self, pool: str, scope: SpilloverScope, region: str, cluster: ClusterEvidence
    ) -> list[PoolReport]:
        """Return a region's reports on the pool of the same name, or else on all that may match."""
        by_service = cluster.reports.get(region, {})
        reports = [report for name in scope.services for report in by_service.get(name, ())]
        if pool in self._pools_by_region.get(region, ()):
            return [report for report in reports if report.pool == pool]
        return reports

    def _spillover_of(
        self, key: ServicePool, scope: SpilloverScope, cluster: ClusterEvidence, now: float
    ) -> PoolSpillover:
        controller = self.controllers[key]
        destinations = {}
        dns_weight = controller.dns_weight
        if _forwards(scope, controller):
            for region, weight in controller.destinations.items():
                # It has no room for the networks that it sends away itself.
                reports = self._counterparts(key.pool, scope, region, cluster)
                room = min((report.weight for report in reports), default=1.0)
                round_trip_s = cluster.round_trips_s.get(region, ROUND_TRIP_S)
                destinations[region] = Destination(round(weight * room, 2), round_trip_s)
        # A minor pool must not move its whole service, unless the region never forwards.
        if scope.can_forward and dns_weight < 1.0 and not self._is_major(key, now):
            dns_weight = 1.0
        is_trial = controller.phase is Phase.TRYING
        kept = controller.weight if _forwards(scope, controller) else dns_weight
        score = self._score_to_report(key, scope, now)
        return PoolSpillover(
            score=_in_steps(score.bad),
            failed=_in_steps(score.failed),
            weight=kept if is_trial else round(kept, 2),
            dns_weight=dns_weight,
            cause=controller.cause,
            is_outage=controller.is_outage,
            is_trial=is_trial,
            only_networks=controller.only_networks,
            destinations=destinations,
            is_failing=self._fails_clients(key, scope, cluster, now),
            is_brief=controller.is_brief,
        )

    def _fails_clients(
        self, key: ServicePool, scope: SpilloverScope, cluster: ClusterEvidence, now: float
    ) -> bool:
        """Return `PoolSpillover.is_failing`, for which the failures of scanners don't count."""
        controller = self.controllers[key]
        if not controller.is_failing or controller.phase is Phase.MOVING:
            return controller.is_failing
        if not self._is_idle(key, now):
            return True
        # Real clients look like scanners if they are few, or if the node has started in the outage.
        # A trial tells them apart. Without one, they count unless the pool should have no clients.
        clients = self.health.histories[key].clients(now)
        return not scope.can_forward and (
            len(clients) >= min(scope.outage.min_networks, NETWORKS_MIN)
            or not all(
                cluster.is_standby(self._settings.plan.services[name]) for name in scope.services
            )
        )

    def _score_to_report(self, key: ServicePool, scope: SpilloverScope, now: float) -> Score:
        """Return what the clients of other regions should expect of a pool.

        All requests to an idle standby may be those of a scanner. If it reported their errors, a
        failing region wouldn't even try it. Without forwarding, there is no trial to rely on.
        """
        score = self.controllers[key].reported_score
        return Score() if score.failed and scope.can_forward and self._is_idle(key, now) else score

    def _is_idle(self, key: ServicePool, now: float) -> bool:
        """Whether all but a few networks only ask a pool for URLs that have never worked."""
        here = self.health.here(key)
        if not here:
            return False
        return self.health.histories[key].paths.is_idle(
            here.all_votes(now, -math.inf, PRECISE_VOTES)
        )

    def _is_major(self, key: ServicePool, now: float) -> bool:
        """Whether a pool has got at least MAJOR_SHARE of the requests for its service."""
        if self._requests_at != now:
            self._requests_at = now
            self._requests = defaultdict(Counter)
            for group, counts in self.health.counts(now - COUNTED_S).items():
                if group.served is not Served.RETRIED:
                    self._requests[group.service][group.pool] += counts.requests
        requests = self._requests[key.service]
        return requests[key.pool] >= MAJOR_SHARE * requests.total()


def _measure_spill(
    controller: SpilloverController,
    dns_weight: float,
    windows: GroupWindows,
    now: float,
) -> Spill | None:
    """Return where the recent requests of a service and pool were served, if that is news."""
    requests = Counter[Served]()
    for group, window in windows.items():
        requests[group.served] += window.counts(now - MEASURED_S).requests
    retried = requests[Served.RETRIED]
    total = requests[Served.HERE] + requests[Served.MOVED] + requests[Served.ELSEWHERE]
    kept = max(0, requests[Served.HERE] - retried) / total if total else 1.0

    if controller.phase is Phase.MOVING:
        return Spill(round(kept * dns_weight, 2), dns_weight, controller.cause, controller.reason)
    if retried < max(RETRIED_MIN, MARGIN * total):
        return None
    score = controller.score
    cause = SpilloverCause.ERRORS if score.is_mostly_failures else SpilloverCause.SLOW
    kept = max(kept, 1.0 - score.bad)  # one busy client isn't most of the clients
    return Spill(round(kept, 2), dns_weight, cause, "requests are retried in other regions")


def _in_steps(score: float) -> float:
    return round(round(score / SCORE_STEP) * SCORE_STEP, 2)


def _forwards(scope: SpilloverScope, controller: SpilloverController) -> bool:
    return scope.can_forward and not controller.cannot_forward
