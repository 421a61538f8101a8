"""Collects what one node knows about all regions, and derives the health of each.

A failed probe doesn't tell whether the region is at fault, the path to it, or the node that sent
the probe. So nodes compare their results. This module decides whose results count. quorum.py then
counts them, and mass_failure.py may delay the outcome.

- An *observer* is a node that probes regions. Its *view* is the state of each by its own probes.
- A *vantage* is a place with one vote. Each edge is one, and the nodes of a region share one,
  because they share a network.
- A *self-report* is what a region says about itself, in the store or in response to a probe.
- Views and self-reports are *fresh* for 3 s. Older ones don't count.
- A *suspect* is a vantage that sees all regions down, while another sees them up.
- An observer is *isolated* if no region responds to it, and it hears of none that is up.

For example, three edges probe three regions that send no self-reports. Three probes of eu-west fail
at edge-1, so its view has that region down. What edge-1 concludes depends on the rest:

    its other probes   the other edges    eu-west is
    pass               see eu-west down   down, by 3 of 3 votes
    pass               see all up         up, by 2 of 3 votes: only one path is broken
    get no response    see all up         up, by 2 of 2 votes: edge-1 is a suspect
    get no response    aren't heard       up, its last known state: edge-1 is isolated
"""

import json
import math
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from statistics import fmean

from gslb.common.distance import RoundTrip
from gslb.common.text import quoted
from gslb.health.regions.evidence import OWN_PROBE, Evidence
from gslb.health.regions.mass_failure import LastProbes, MassFailureGuard
from gslb.health.regions.observers import FULL_MESH_MAX
from gslb.health.regions.probe_options import RESPONSE_TIMEOUT_S, ProbeOptions
from gslb.health.regions.quorum import (
    OutsideFailures,
    SelfReportState,
    best_state_first,
    collect_votes,
    decide_status,
    fails_from_outside,
    is_up_only_on_its_host,
    votes_on,
)
from gslb.health.regions.region_reports import (
    FAILURES,
    FRESH_S,
    HAS_SERVERS,
    HEALTHY,
    LAST_REPORT_S,
    POOLS,
    REASON_MAX,
    REGION_STATE,
    VIEW,
    WITHDRAWN,
    PoolReport,
    RegionReports,
    Voter,
    mean_of_nodes,
)
from gslb.health.regions.serving import by_last_checks, fresh_reports, unserving_nodes
from gslb.health.regions.slow_probes import PassedProbes, with_slowness
from gslb.health.regions.uptimes import Uptimes
from gslb.health.tracker import Tracker
from gslb.model import RegionStatus, State

# `failures` lists at most this many reasons.
FAILURES_MAX = 3
# An isolated node sees all regions go down within this time.
ISOLATION_ONSET_S = 5.0
# A shorter isolation may be chance, in a network that loses half of all packets.
ISOLATION_MIN_S = 4.5
# The consecutive successes after which an observer that was isolated sees a region up. Until then,
# the views of other observers decide.
RISE_AFTER_ISOLATION = 5
# The longest time between two probes, as a multiple of their interval.
ROUND = 1.1
_BEST_REPORT_FIRST = tuple(SelfReportState).index  # a sort key


@dataclass(slots=True)
class RegionObservation:
    """The results of this observer's own probes of one region.

    Attributes:
        tracker: Derives the region's state from the series of results.
        options: How the region is probed.
        ok: Whether the last probe succeeded, or None before the first one.
        sent_at: When the last probe was sent.
        at: When it ended.
        reason: The result of the last probe, in words.
        answered: Whether the last probe got any response. Even a wrong one shows that this node's
            network works.
        abstains: Whether this node can't check the region, such as for lack of IPv6.
        last: When the region last passed a probe, and since when it has been failing.
        durations: How long the last successful probes took.
        self_report: The last one that came in the response to a probe.
        passed: Unlike `last`, this leaves out the failures that were ignored.
        has_stalled: That of the last probe that failed: see ProbeResult.
    """

    tracker: Tracker
    options: ProbeOptions = field(default_factory=ProbeOptions)
    ok: bool | None = None
    sent_at: float = 0.0
    at: float = 0.0
    reason: str = "not probed yet"
    answered: bool = False
    abstains: bool = False
    last: LastProbes = field(default_factory=LastProbes)
    durations: RoundTrip = field(default_factory=RoundTrip)
    self_report: SelfReport | None = None
    passed: PassedProbes = field(default_factory=PassedProbes)
    has_stalled: bool = False

    @property
    def was_reached(self) -> bool:
        """Whether the region responds now, or has passed a probe since this node started."""
        return self.answered or self.last.answered_at is not None

    @property
    def usual_s(self) -> float:
        """How long a probe takes if no packet is lost."""
        return self.durations.seconds or 0.0

    @property
    def round_s(self) -> float:
        """The time within which a region that is up passes its next probe."""
        response_s = self.options.timeout_s or RESPONSE_TIMEOUT_S + self.usual_s
        return ROUND * self.options.interval_s + response_s


@dataclass(slots=True)
class SelfReport:
    """The last self-report of a region from one source, and when it arrived."""

    state: SelfReportState
    at: float
    healthy: float = 1.0  # the healthy fraction of its servers
    pools: tuple[PoolReport, ...] = ()
    requests_per_s: float | None = None
    is_withdrawn: bool = False
    has_servers: bool = True  # see HAS_SERVERS

    @property
    def state_without_drain(self) -> SelfReportState:
        if self.state is not SelfReportState.DRAINING:
            return self.state
        return SelfReportState.UP if self.has_servers else SelfReportState.NO_SERVERS


@dataclass(slots=True)
class RegionHealth:
    """Collects the evidence about all regions, and derives the status of each one.

    Call `configure` with the regions to observe. Pass in the results of probes with
    `record_probe`, and call `evaluate` for the statuses. The attributes from `views` on are
    by-products of the last evaluation.

    Attributes:
        node: This observer's name.
        region: The region that this observer belongs to and doesn't probe, or None at an edge.
        peers: The table of the other nodes, which has their views and self-reports.
        rate_of: Returns the rate of requests that a peer reports, if it does.
        names: The regions that get a status.
        observations: The results of this observer's probes, for those of them that it probes.
        last_good: The last known state of each region, which counts while there is no evidence.
        restored: The regions whose states were known before this node started.
        shared_hosts: The other vantages on the hosts of each region, if there are any.
        views: The fresh views by vantage, without those of suspects.
        agreed: The regions that two or more vantages see down.
        without_servers: The regions that report that they have no servers.
        healthy: The healthy fraction of each region's servers, as the mean of its serving nodes.
        pool_reports: What each region reports about its pools, likewise, if it has a fresh report.
        evaluated: The state of each region before the mass failure guard was applied.
        sees_nothing: Whether all probes fail without a response, and no other vantage sees a region
            up. The node's other checks then say nothing about their targets.
        isolated: Like `sees_nothing`, but false if all regions report that they drain.
        split: For each region that some vantages see up and others down, what each of them sees.
        blocked: The regions that only their own host sees up.
        unconfirmed: Those of them that stay up because no other region is confirmed from outside.
        suspects: The vantages that see no region up while others do. Their views don't count.
        stale: Whether the last known good state of some region was used.
    """

    node: str
    options: ProbeOptions
    region: str | None = None
    peers: Mapping[str, Voter] = field(default_factory=dict)
    rate_of: Callable[[Voter], float | None] = lambda _: None
    names: Sequence[str] = ()
    observations: dict[str, RegionObservation] = field(default_factory=dict)
    last_good: dict[str, State] = field(default_factory=dict)
    restored: frozenset[str] = frozenset()
    shared_hosts: Mapping[str, Collection[str]] = field(default_factory=dict)
    views: Mapping[str, Mapping[str, State]] = field(default_factory=dict)
    agreed: set[str] = field(default_factory=set)
    without_servers: set[str] = field(default_factory=set)
    healthy: dict[str, float] = field(default_factory=dict)
    pool_reports: RegionReports = field(default_factory=dict)
    evaluated: dict[str, State] = field(default_factory=dict)
    uptimes: Uptimes = field(default_factory=Uptimes)
    sees_nothing: bool = False
    isolated: bool = False
    split: dict[str, dict[str, State]] = field(default_factory=dict)
    blocked: set[str] = field(default_factory=set)
    unconfirmed: list[str] = field(default_factory=list)
    _outside_failures: OutsideFailures[str] = field(default_factory=OutsideFailures)
    _isolated_at: float = 0.0
    _reconnected_at: float = -math.inf  # when a region last responded after none did
    suspects: tuple[str, ...] = ()
    mass_failure: MassFailureGuard = field(default_factory=MassFailureGuard)
    stale: bool = False

    @property
    def vantage(self) -> str:
        """The name under which this observer votes: that of its region, or its own at an edge."""
        return self.region or self.node

    def restore(self, states: Mapping[str, State]) -> None:
        """Restore the last known good states after a restart. They count until evidence arrives."""
        self.last_good = {name: state for name, state in states.items() if name in self.names}
        self.restored = frozenset(self.last_good)

    def configure(
        self,
        names: Sequence[str],
        options: ProbeOptions,
        own: Mapping[str, ProbeOptions] | None = None,
        unprobed: Collection[str] = (),
    ) -> None:
        """Set the regions to observe. The evidence about those that remain is kept.

        Args:
            names: The regions.
            options: The default options of their probes.
            own: The options of the regions that have their own.
            unprobed: The regions that only other nodes probe.
        """
        self.names = names
        self.options = options
        self.mass_failure.grace_period_s = options.grace_period_s

        # A region keeps its tracker unless the limits of its probes have changed.
        previous = self.observations
        self.observations = {}
        for name in names:
            if name in unprobed:
                continue
            region_options = (own or {}).get(name, options)
            observation = previous.get(name)
            if observation is None or observation.options.limits != region_options.limits:
                observation = RegionObservation(region_options.tracker())
            observation.options = region_options
            self.observations[name] = observation

        # Forget the regions that are no longer observed.
        tables = self.last_good, self.uptimes.up_since, self.uptimes.good_at
        for table in tables:
            for name in table.keys() - set(names):
                del table[name]

    # Evidence

    def record_probe(
        self, name: str, ok: bool, reason: str, body: bytes | None, now: float, took_s: float = 0.0
    ) -> None:
        """Record the result of a probe. The body of a successful response is a self-report."""
        observation = self.observations.get(name)
        if observation is None:
            return

        if (ok or body is not None) and self._reaches_no_region():
            self._reconnected_at = now
        observation.tracker.observe(ok, now)
        if observation.ok is not None and now - took_s < observation.sent_at:
            return  # a later probe has overtaken this one
        observation.ok = ok
        observation.sent_at = now - took_s
        observation.at = now
        observation.reason = reason
        observation.answered = body is not None

        # A series of failures is dated from when its first response was due. The probe of a distant
        # region may have begun a second before the fault.
        if ok:
            observation.last = LastProbes(now)
            observation.durations.add(took_s)
        elif observation.last.failing_since is None:
            due_at = min(now, observation.sent_at + observation.usual_s)
            observation.last = LastProbes(observation.last.answered_at, due_at)

        if ok and body and (report := parse_self_report(body, now)) is not None:
            observation.self_report = report

    def _fresh_peers(self, now: float) -> list[Voter]:
        return [peer for peer in self.peers.values() if now - peer.heard_at <= FRESH_S]

    def reaches_beyond(self, region: str | None, now: float) -> bool:
        """Whether another region responds to probes, or a node outside this region is heard."""
        others = (one for name, one in self.observations.items() if name != region)
        responds = any(one.ok or one.answered for one in others)
        return responds or any(peer.region != region for peer in self._fresh_peers(now))

    def votes_on(self, name: str, now: float) -> set[State]:
        """Return the states in which other nodes see a region."""
        views = (peer.get(VIEW) for peer in self._fresh_peers(now))
        return {view[name] for view in views if name in view}

    def _self_reports(self, peers: Iterable[Voter]) -> dict[str, dict[str, SelfReport]]:
        """Return the last self-reports, by region and then by source: a node, or OWN_PROBE."""
        reports: dict[str, dict[str, SelfReport]] = defaultdict(dict)
        for name, observation in self.observations.items():
            if observation.self_report is not None:
                reports[name][OWN_PROBE] = observation.self_report
        for peer in peers:
            if (state := peer.get(REGION_STATE)) is not None:
                # A Redis that passes heartbeats but withholds values must not keep clients away.
                is_current = peer.heard_at - peer.current_at(POOLS) <= FRESH_S
                pools = peer.get(POOLS) if is_current else ()
                report = SelfReport(
                    state,
                    peer.heard_at,
                    peer.get(HEALTHY),
                    pools,
                    self.rate_of(peer),
                    has_servers=peer.get(HAS_SERVERS),
                )
                reports[peer.region][peer.node] = report
        return reports

    # Evaluation

    def own_view(self) -> dict[str, State]:
        """Return the states by this observer's own probes, as it reports them to others."""
        return {
            name: observation.tracker.state
            for name, observation in self.observations.items()
            if observation.ok is not None and not observation.abstains
        }

    def own_failures(self) -> dict[str, str]:
        """Return the last probe error of each region that this observer sees down."""
        return {
            name: observation.reason[:REASON_MAX]
            for name, observation in self.observations.items()
            if observation.ok is False and observation.tracker.state is State.DOWN
        }

    def reasons(self, name: str) -> dict[str, str]:
        """Return why each vantage sees this region down."""
        reasons = {
            peer.region or peer.node: peer.get(FAILURES)[name]
            for peer in self.peers.values()
            if name in peer.get(FAILURES)
        }
        own_failures = self.own_failures()
        if name in own_failures:
            reasons[self.vantage] = own_failures[name]
        return reasons

    def failures(self) -> str:
        """Describe why this observer's last probes failed, with one region for each reason."""
        regions = {
            observation.reason: name
            for name, observation in self.observations.items()
            if observation.ok is False
        }
        return "; ".join(
            f"{name}: {reason}" for reason, name in list(regions.items())[:FAILURES_MAX]
        )

    def self_report(self, name: str, now: float) -> SelfReportState | None:
        """Return the state that a region reports; None without a fresh report."""
        return self._best_state(name, self._self_reports(self._fresh_peers(now))[name], now)

    def reported_at(self, now: float) -> dict[str, float]:
        """Return when the newest self-report of each region has arrived, if it is fresh."""
        reports = self._self_reports(self._fresh_peers(now))
        times = {name: max(one.at for one in own.values()) for name, own in reports.items()}
        return {name: at for name, at in times.items() if now - at <= FRESH_S}

    def _best_state(
        self, name: str, reports: Mapping[str, SelfReport], now: float, *, is_drained: bool = False
    ) -> SelfReportState | None:
        """Return the best state in a region's fresh self-reports: one node is enough to serve.

        Once the probes see the region down, a report that came with a probe doesn't count, because
        it is the same evidence. A report from the store then counts only for LAST_REPORT_S, because
        the region may have died right after sending it.
        """
        observation = self.observations.get(name)
        is_down = observation is not None and observation.tracker.state is State.DOWN
        fresh_s = LAST_REPORT_S if is_down else FRESH_S

        states = [
            report.state_without_drain if is_drained else report.state
            for source, report in reports.items()
            if now - report.at <= fresh_s and not (is_down and source == OWN_PROBE)
        ]
        return min(states, key=_BEST_REPORT_FIRST, default=None)

    def evaluate(self, now: float, drained: Collection[str] = ()) -> dict[str, RegionStatus]:
        """Return the health of every region, by the precedence in quorum.py.

        Args:
            now: The time on the monotonic clock.
            drained: The regions whose nodes drain because an override tells them to. This is all
                that this class knows of overrides, and it has three effects:

                - Only `has_servers` counts in their self-reports. Otherwise the drain would come back
                  as their health, hide a loss of servers, and outlast `gslb undrain`.
                - Reaching one of them makes no corroborator against another region (`_update_blocked`),
                  because the clients of that region would have nowhere to go.
                - They lose their `uptimes`, so that `when_all_down: last_good` doesn't choose them.
        """
        reports = self._self_reports(self._fresh_peers(now))
        of_nodes = {name: self._of_serving_nodes(one, now) for name, one in reports.items()}
        self.healthy = {
            name: fmean([report.healthy for report in fresh] or [1.0])
            for name, fresh in of_nodes.items()
        }
        self.pool_reports = {
            name: mean_of_nodes(
                [report.pools for report in fresh], [report.requests_per_s for report in fresh]
            )
            for name, fresh in of_nodes.items()
            if fresh
        }
        reported = {name: self._best_state(name, reports[name], now) for name in self.names}
        # The regions of a new cluster drain, and fail their probes because they have no
        # certificates yet. That doesn't mean that this node is isolated.
        all_drain = all(reported[name] is SelfReportState.DRAINING for name in self.observations)
        for name in reported.keys() & drained:
            reported[name] = self._best_state(name, reports[name], now, is_drained=True)

        # The end of an isolation may reset this observer's trackers, so collect the views again.
        vantages = self._views_by_vantage(now)
        self.sees_nothing = self._sees_nothing(vantages)
        isolated = self.sees_nothing and not all_drain
        if self._update_isolation(isolated, now):
            vantages = self._views_by_vantage(now)

        self.stale = self.isolated
        self.split = {}
        statuses: dict[str, RegionStatus] = {}
        up: dict[str, bool] = {}

        # Failures count as simultaneous if they occur within the longest round of probes. The rare
        # probes of download mirrors must not delay the decisions about our own regions.
        own = [one for one in self.observations.values() if not one.options.is_mirror]
        rounds_s = [observation.round_s for observation in own or self.observations.values()]
        self.mass_failure.together_s = max(rounds_s, default=0.0)
        self._update_blocked(vantages, drained, now)

        for name in self.names:
            observation = self.observations.get(name)
            views = votes_on(name, vantages)
            if {State.UP, State.DOWN} <= {*views.values()}:
                self.split[name] = views

            # Without any fresh evidence, the status rests on the last known good state.
            report = reported[name]
            silent = report is None and all(state is State.UNKNOWN for state in views.values())
            if silent and observation and not observation.abstains and name in self.last_good:
                self.stale = True

            status = self._decide(name, report, views, now)
            # Uptimes follow only actual evidence. An isolated observer can't confirm that a region is up.
            if not silent:
                up[name] = status.state is State.UP and not (self.isolated or name in drained)
            if report is not SelfReportState.NO_SERVERS:
                status = self._with_failure(name, status)
                if observation is not None and observation.has_stalled:
                    status = with_slowness(status, observation.tracker)
            statuses[name] = status

        self.evaluated = {name: status.state for name, status in statuses.items()}
        self.uptimes.observe(up, drained, now)
        self.views = vantages
        self.agreed = _agreed_down(vantages, statuses)
        self.unconfirmed = [
            name
            for name, status in statuses.items()
            if name in self.blocked
            and name not in self._outside_failures.since
            and status.state is State.UP
        ]

        # Let the guard keep regions in service if all of them have failed at once.
        self.without_servers = {
            name for name in statuses if reported[name] is SelfReportState.NO_SERVERS
        }
        probes = self._last_probes(vantages, now)
        statuses = self.mass_failure.apply(statuses, probes, now, reported=self.without_servers)

        # Remember the states for times without evidence.
        for name, status in statuses.items():
            if status.state is not State.UNKNOWN:
                self.last_good[name] = status.state
        return statuses

    def by_checks(self, name: str) -> tuple[State, str]:
        """Return what the checks of a region say, and why, even while it keeps its last state."""
        observation = self.observations.get(name)
        state = self.evaluated.get(name, State.UNKNOWN)
        if name in self.without_servers:  # its nodes still answer probes
            return state, "no servers left"
        if observation is None:
            return state, "no other node reaches it"
        return observation.tracker.state if self.stale else state, observation.reason

    def _of_serving_nodes(self, reports: Mapping[str, SelfReport], now: float) -> list[SelfReport]:
        """Return the fresh reports of a region's serving nodes, or else that of the last probe."""
        fresh = {source: one for source, one in reports.items() if now - one.at <= FRESH_S}
        nodes = [self.peers[source] for source in fresh if source != OWN_PROBE]
        unserving = unserving_nodes(by_last_checks(fresh_reports(nodes, now)))
        return [fresh[one.node] for one in nodes if one.node not in unserving] or [*fresh.values()]

    def _with_failure(self, name: str, status: RegionStatus) -> RegionStatus:
        """Add the result of the last probe to the reason.

        If this node is outvoted, its own probes pass, and wouldn't explain why the region is down.
        The failure of another observer is shown instead.
        """
        observation = self.observations.get(name)
        passes_here = observation and observation.ok and observation.tracker.state is not State.DOWN
        if not (passes_here and status.state is State.DOWN):
            return _with_probe_result(status, observation, self.node)
        failures = self.reasons(name)
        if not failures:
            return status
        vantage = min(failures)
        failure = f"last probe from {vantage}: {quoted(failures[vantage])}"
        return replace(status, reason=f"{status.reason}; {failure}")

    def _update_blocked(
        self, vantages: Mapping[str, Mapping[str, State]], drained: Collection[str], now: float
    ) -> None:
        """Find the regions that only their own host sees up, as behind a wrong firewall rule.

        Such a region goes down only if there is a *corroborator*: a vantage that reaches a serving
        region on another host. That shows that the clients have somewhere to go. See
        `fails_from_outside`.
        """
        self.blocked = {
            name
            for name, on_its_host in self.shared_hosts.items()
            if is_up_only_on_its_host(votes_on(name, vantages), on_its_host)
        }
        # A region that drains or has no servers passes its probes, but takes no clients. So its
        # evaluated state must be up, too.
        corroborators = {
            vantage
            for vantage, states in vantages.items()
            for name, state in states.items()
            if state is State.UP
            and vantage not in self.shared_hosts.get(name, ())
            and self.evaluated.get(name, State.UP) is State.UP
            and name not in drained
        }
        failing = (
            name
            for name in self.blocked
            if fails_from_outside(votes_on(name, vantages), self.shared_hosts[name], corroborators)
        )
        # If several hosts accuse each other, the links between them may be at fault.
        self._outside_failures.update(failing if len(self.blocked) == 1 else (), now)

    def _decide(
        self, name: str, report: SelfReportState | None, views: Mapping[str, State], now: float
    ) -> RegionStatus:
        # If two hosts lose the link between them, each sees the other's region down, and the votes
        # are tied. A tie usually keeps the previous state. But the hosts may have different
        # previous states, from a time when they didn't hear each other, and would never agree. So
        # this tie means up.
        is_mutual = name in self.blocked and len(self.blocked) > 1
        was_down = self.evaluated.get(name) is State.DOWN
        round_s = self.mass_failure.together_s
        is_overruled = self._outside_failures.decides(name, round_s, now, was_down=was_down)
        decide = partial(
            decide_status,
            self_report=report,
            views=views,
            before=None if is_mutual else self.evaluated.get(name),
            on_its_host=self.shared_hosts[name] if is_overruled else (),
        )
        observation = self.observations.get(name)
        if observation is None or observation.abstains:
            # No probe would ever correct its last known state, so it is unknown without votes.
            return decide(isolated=False, last_good=None)

        # When the network returns, one region is the first to respond. The failures of the others
        # mean nothing until they have been probed again.
        is_outdated = observation.ok is False and observation.sent_at < self._reconnected_at
        return decide(
            isolated=self.isolated or is_outdated,
            last_good=self.last_good.get(name),
            changes_in_s=observation.tracker.changes_in(observation.options.fast_interval_s),
            recovering=observation.tracker.recovering,
            sees_up=observation.tracker.state is State.UP,
        )

    def _reaches_no_region(self) -> bool:
        """Whether the last probe of each region has failed without a response."""
        return bool(self.observations) and all(
            observation.ok is False and not observation.answered
            for observation in self.observations.values()
        )

    def _sees_nothing(self, vantages: Mapping[str, Mapping[str, State]]) -> bool:
        """Whether all probes fail without a response, and no other vantage sees a region up."""
        return self._reaches_no_region() and not any(
            State.UP in states.values()
            for vantage, states in vantages.items()
            if vantage != self.vantage
        )

    def _update_isolation(self, isolated: bool, now: float) -> bool:
        """Record whether this node is isolated, and return True if an isolation has just ended.

        Regions that went down meanwhile become unknown again, because their failures were evidence
        about this node. They go down one after another, some before the isolation is detected, so
        this looks back by ISOLATION_ONSET_S. A moment in which all probes happen to fail doesn't
        count.
        """
        ended = self.isolated and not isolated
        if isolated and not self.isolated:
            self._isolated_at = now
        elif ended and now - self._isolated_at > ISOLATION_MIN_S:
            for observation in self.observations.values():
                tracker = observation.tracker
                if (
                    tracker.state is State.DOWN
                    and tracker.since >= self._isolated_at - ISOLATION_ONSET_S
                ):
                    observation.tracker = observation.options.tracker(first=RISE_AFTER_ISOLATION)

        self.isolated = isolated
        return ended

    def _views_by_vantage(self, now: float) -> dict[str, dict[str, State]]:
        """Return the fresh views by vantage, including this observer's but not those of suspects."""
        regions = {*self.names, self.region} if self.region else {*self.names}
        views = [(self.vantage, self.own_view())]
        voters = (peer for peer in self._fresh_peers(now) if peer.get(VIEW))
        views += [(peer.region or peer.node, _view_of(peer)) for peer in voters]
        known = ((vantage, _known(view, regions)) for vantage, view in views)
        vantages = collect_votes(known, best_state_first)

        self.suspects = _find_suspects(vantages)
        if self.suspects and len(regions) > FULL_MESH_MAX:
            # A region probes only a few others, which may really have failed together.
            up = _seen_up(vantages)
            self.suspects = tuple(
                name for name in self.suspects if name not in regions or up & vantages[name].keys()
            )
        return {
            vantage: states for vantage, states in vantages.items() if vantage not in self.suspects
        }

    def _last_probes(
        self, vantages: Mapping[str, Mapping[str, State]], now: float
    ) -> dict[str, LastProbes]:
        """Return when each region last answered, and since when it fails.

        If this node is a suspect or doesn't probe a region, the views of the others count instead,
        which arrive later.
        """
        up = _seen_up(vantages)
        answered_at = now - self.mass_failure.together_s
        probes = {name: LastProbes(answered_at if name in up else None) for name in self.names}
        if self.vantage not in self.suspects:
            probes |= {name: observation.last for name, observation in self.observations.items()}
        return probes

    def evidence(self, now: float) -> dict[str, dict[str, Evidence]]:
        """Return the evidence behind each region's status, by region and source."""
        peers = [self.peers[node] for node in sorted(self.peers)]
        reports = self._self_reports(peers)
        evidence: dict[str, dict[str, Evidence]] = {name: {} for name in self.names}
        for name, observation in self.observations.items():
            message = f"{observation.tracker.state.value}: {observation.reason}"
            age_s = None if observation.ok is None else round(now - observation.at, 3)
            evidence[name][OWN_PROBE] = Evidence(
                message, age_s, observation.tracker.state, self.node
            )

        for name, by_source in evidence.items():
            for source, report in sorted(reports[name].items()):
                age_s = round(now - report.at, 3)
                is_down = report.state is SelfReportState.NO_SERVERS
                state = State.DOWN if is_down else State(report.state.value)
                by_source[f"self-report ({source})"] = Evidence(report.state.value, age_s, state)

        for peer in peers:
            age_s = round(now - peer.heard_at, 3)
            note = " (stale)" if age_s > FRESH_S else ""
            if (peer.region or peer.node) in self.suspects:
                note = " (ignored: this observer sees no region up)"
            for name, state in _view_of(peer).items():
                if name in evidence:
                    evidence[name][f"view of {peer.node}"] = Evidence(
                        state.value + note, age_s, state, peer.node
                    )
        return evidence


def _view_of(peer: Voter) -> dict[str, State]:
    """Return a node's votes. Its view of its own region isn't one."""
    view = dict(peer.get(VIEW))
    view.pop(peer.region, None)
    return view


def _known(view: Mapping[str, State], regions: Collection[str]) -> dict[str, State]:
    return {
        name: state
        for name, state in view.items()
        if name in regions and state is not State.UNKNOWN
    }


def _seen_up(views: Mapping[str, Mapping[str, State]]) -> set[str]:
    """Return the regions that any vantage sees up."""
    return {
        region for states in views.values() for region, state in states.items() if state is State.UP
    }


def _agreed_down(views: Mapping[str, Mapping[str, State]], names: Iterable[str]) -> set[str]:
    """Return the regions that two or more vantages see down.

    A vantage counts only if it sees a region up, or is itself seen up.
    """
    up = _seen_up(views)
    connected = [
        states for vantage, states in views.items() if vantage in up or State.UP in states.values()
    ]
    return {
        name for name in names if sum(states.get(name) is State.DOWN for states in connected) > 1
    }


def _with_probe_result(
    status: RegionStatus, observation: RegionObservation | None, node: str
) -> RegionStatus:
    """Add the result of the last probe, if the status or this observer sees the region down."""
    if observation is None or observation.ok is None or observation.abstains:
        return status
    if State.DOWN not in (status.state, observation.tracker.state):
        return status
    result = describe_result(observation.reason, observation.tracker, ok=observation.ok)
    return replace(status, reason=f"{status.reason}; last probe from {node}: {result}")


def describe_result(reason: str, tracker: Tracker, *, ok: bool) -> str:
    """Describe the result of a check. One success may not be enough for a target to be up."""
    if not (ok and tracker.state is State.DOWN):
        return reason
    passed, needed = tracker.recovery_progress
    return f"{reason}; recovering: {passed} of {needed} checks passed"


def _find_suspects(views: Mapping[str, Mapping[str, State]]) -> tuple[str, ...]:
    """Return the vantages that see all of two or more regions down, if another contradicts them.

    The other vantage must see at least half of its regions up. If most vantages see nothing up, it
    must see all of their regions up, except its own: anything less may be chance in a network that
    loses many packets.
    """
    blind = sorted(
        vantage
        for vantage, states in views.items()
        if len(states) > 1 and all(state is State.DOWN for state in states.values())
    )
    most_are_blind = 2 * len(blind) > len(views)
    their_regions = {name for vantage in blind for name in views[vantage]}

    for vantage, states in views.items():
        up = {name for name, state in states.items() if state is State.UP}
        sees_all_of_theirs_up = their_regions <= {*up, vantage}
        sees_half_up = 2 * len(up) >= len(states) > 0
        contradicts = sees_all_of_theirs_up if most_are_blind else sees_half_up
        if contradicts:
            return tuple(blind)
    return ()


def parse_self_report(body: bytes, now: float = 0.0) -> SelfReport | None:
    """Parse a response of `/.well-known/gslb` that has arrived at `now`; None if it is invalid."""
    try:
        document = json.loads(body)
        state = SelfReportState(document["state"])
        healthy, pools = HEALTHY.read(document), POOLS.read(document)
        return SelfReport(
            state,
            now,
            healthy,
            pools,
            is_withdrawn=WITHDRAWN.read(document),
            has_servers=HAS_SERVERS.read(document),
        )
    except ValueError, KeyError, TypeError, RecursionError:
        return None
