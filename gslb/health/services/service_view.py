"""Decides in which regions a service is down, from the checks of several observers.

A region can be up while one of its applications is broken. A service's own check finds that, and
removes the region from the answers for this service only. If the region itself is down, so are all
its services, and if a service is down everywhere, `when_all_down` applies.

A *pair* is a service in one of its regions, such as api@eu-west. It is *in doubt* while an observer
sees it down, or this node's checks may be about to change its state. region_view.py defines the
other terms, and quorum.py counts the votes.

For example, three edges check api in eu-west and us-east, and it begins to respond with 503 in
eu-west. After three failed checks, edge-1 reports that pair as down. One vote of three removes
nothing, but makes the other edges check at once. When edge-2 agrees, api@eu-west is down, and its
clients get us-east. The other services of eu-west stay there.

There may be thousands of pairs, and nearly all are up nearly always. So only five nodes are chosen
to check each, and a pair is evaluated only if it is in doubt, and its evidence has changed.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from hashlib import blake2b

from gslb.common.json_documents import JsonObject
from gslb.common.text import quoted
from gslb.health.regions.probe_options import ProbeOptions
from gslb.health.regions.quorum import best_state_first, collect_votes, decide_status, votes_on
from gslb.health.regions.region_reports import FRESH_S, Voter
from gslb.health.regions.slow_probes import PassedProbes, with_slowness
from gslb.health.services.probes import Pair
from gslb.health.services.reports import (
    SERVICE_CHECKS,
    ServiceReport,
    ServiceView,
    read_report,
    write_report,
)
from gslb.health.tracker import Tracker
from gslb.model import RegionStatus, State
from gslb.model.identifiers import is_region_node, service_key

# At most this many nodes check a service in one region.
OBSERVERS = 5
# After a check without a response, this many checks with one show that the network works again. By
# then, the checks of the other regions have had a response, too, if they can.
RESPONSES_AFTER_SILENCE = 6
_NO_VIEW = ServiceView("", ServiceReport())


@dataclass(slots=True)
class ServiceObservation:
    """The results of this observer's checks of one service in one region."""

    tracker: Tracker
    options: ProbeOptions
    ok: bool | None = None
    reason: str = ""
    # The last error. If one of a region's addresses fails, the checks in between succeed.
    failure: str = ""
    responded: bool = True  # whether the last check got a response, even if a wrong one
    responses_missing: int = 0  # of RESPONSES_AFTER_SILENCE
    has_ever_responded: bool = False
    abstains: bool = False  # whether the target is in a network that this node doesn't reach
    passed: PassedProbes = field(default_factory=PassedProbes)
    has_stalled: bool = False  # that of the last check that failed: see ProbeResult

    @property
    def doubtful(self) -> bool:
        """Whether it isn't up, or may soon be down."""
        return self.ok is not None and (self.tracker.state is not State.UP or self.tracker.changing)


@dataclass(slots=True)
class ServiceHealth:
    """Collects the evidence about services in regions, and derives where each one is down.

    Call `configure` for each Plan, and `choose` periodically to update which pairs this node
    checks. Pass in evidence with `record_probe` and `read_votes`, and call `evaluate` for the
    result.

    Attributes:
        node: This observer's name.
        region: The region that this observer belongs to, or None at an edge.
        shared: Maps each pair to the pair whose check it uses, because pairs with equal probes
            share one. See `shared` in probes.py.
        options: The probe options of each pair that any node checks.
        observations: The results for the pairs that this node checks.
        views: The decoded results of the other observers that are fresh, by node.
        down: The pairs that were down in the last evaluation.
    """

    node: str
    region: str | None = None
    shared: Mapping[Pair, Pair] = field(default_factory=dict)
    options: Mapping[Pair, ProbeOptions] = field(default_factory=dict)
    observations: dict[Pair, ServiceObservation] = field(default_factory=dict)
    views: dict[str, ServiceView] = field(default_factory=dict)
    down: frozenset[Pair] = frozenset()
    _region_observers: Mapping[str, Collection[str]] = field(default_factory=dict)
    _always_checked: Collection[Pair] = ()
    # The observers among which `observations` were chosen.
    _observers: Mapping[str, str] = field(default_factory=dict)
    # The cached result of `report`, or None if it is out of date.
    _report: JsonObject | None = None
    # The result of the last evaluation, which is reused for the pairs without newer evidence.
    _statuses: dict[Pair, RegionStatus] = field(default_factory=dict)
    _changed_pairs: set[Pair] = field(default_factory=set)
    # The inputs of that evaluation that affect all pairs: the suspects, whether this node was
    # isolated, and the regions that were evaluated. If they change, nothing is reused.
    _last_inputs: tuple[set[str], bool, set[str]] | None = None

    @property
    def vantage(self) -> str:
        """The name under which this observer votes: that of its region, or its own at an edge."""
        return self.region or self.node

    def configure(
        self,
        shared: Mapping[Pair, Pair],
        options: Mapping[Pair, ProbeOptions],
        region_observers: Mapping[str, Collection[str]],
        always_checked: Iterable[Pair] = (),
    ) -> None:
        """Set the services that have a check. The evidence about those that remain is kept.

        `region_observers` has the regions that probe each region. This node checks the pairs in
        `always_checked` even if enough others do.
        """
        self._always_checked = {shared[pair] for pair in always_checked}
        self._region_observers = region_observers
        self.shared = shared
        self.options = {pair: options[pair] for pair in {*shared.values()}}
        self.down = self.down.intersection(self.options)
        self._assign_checks()

    # Assignment of checks

    def choose(self) -> bool:
        """Choose this node's checks again if observers have joined or left; return True if so."""
        if self._current_observers() == self._observers:
            return False
        self._assign_checks()
        return True

    def _current_observers(self) -> dict[str, str]:
        """Return the vantage of each observer."""
        observers = {node: view.vantage for node, view in self.views.items()}
        observers[self.node] = self.vantage
        return observers

    def _assign_checks(self) -> None:
        """Work out which pairs this node checks. Those that it already checks keep their state."""
        regions: dict[str, dict[str, Collection[str]]] = {}
        for service, region in self.options:
            regions.setdefault(service, {})[region] = self._region_observers[region]

        self._observers = self._current_observers()
        chosen = {
            service: choose(service, names, self._observers) for service, names in regions.items()
        }

        # A check keeps its tracker unless its limits have changed.
        previous = self.observations
        self.observations = {}
        for pair, options in self.options.items():
            service, region = pair
            if self.node not in chosen[service][region] and pair not in self._always_checked:
                continue
            observation = previous.get(pair)
            if observation is None or observation.options.limits != options.limits:
                observation = ServiceObservation(options.tracker(), options)
            observation.options = options
            self.observations[pair] = observation

        # Invalidate the cached report and the cached evaluation.
        self._report = None
        self._last_inputs = None

    # Evidence

    def record_probe(
        self, pair: Pair, ok: bool, reason: str, now: float, *, responded: bool = True
    ) -> bool:
        """Record the result of a check, and return whether it changes this observer's view."""
        observation = self.observations.get(pair)
        if observation is None:
            return False

        before = observation.ok, observation.reason, observation.doubtful
        observation.ok = ok
        observation.reason = reason
        observation.responded = responded
        if responded:
            observation.has_ever_responded = True
            observation.responses_missing = max(0, observation.responses_missing - 1)
        else:
            observation.responses_missing = RESPONSES_AFTER_SILENCE
        if not ok:
            observation.failure = reason
        changed = observation.tracker.observe(ok, now) is not None

        # Most checks only repeat the previous result. Those leave the caches valid.
        if changed or before != (ok, reason, observation.doubtful):
            self._report = None
            self._changed_pairs.add(pair)
        return changed

    def read_votes(self, peers: Iterable[Voter], now: float) -> set[Pair]:
        """Bring `views` up to date. Only the reports that have changed are decoded.

        Returns:
            The pairs that others newly see down, and that this node should check at once.
        """
        previous = self.views
        self.views = {}
        newly_down: set[Pair] = set()
        for peer in sorted(peers, key=lambda peer: peer.node):  # so that reasons are stable
            report = peer.get(SERVICE_CHECKS)
            # A Redis that passes heartbeats but withholds values must not keep old votes fresh.
            if report is None or now - peer.current_at(SERVICE_CHECKS) > FRESH_S:
                continue
            old = previous.get(peer.node, _NO_VIEW)
            if old.report is report:
                self.views[peer.node] = old
                continue
            new = read_report(peer.region or peer.node, report)
            self.views[peer.node] = new

            # Only the pairs on which the two reports differ have to be evaluated again.
            self._changed_pairs |= old.up ^ new.up
            self._changed_pairs.update(pair for pair, _ in old.down.items() ^ new.down.items())
            newly_down |= new.down.keys() - old.down.keys()
        return {pair for pair in newly_down if pair in self.observations}

    def report(self) -> JsonObject:
        """Return the results of this node's checks, for other observers.

        That a region reaches itself doesn't show that clients do, so those results are left out.
        """
        if self._report is None:
            results = (
                (pair, observation.tracker.state, observation.failure)
                for pair, observation in sorted(self.observations.items())
                if pair[1] != self.region
            )
            regions = {region for _, region in self.observations if region != self.region}
            self._report = write_report(results, regions)
        return self._report

    # Evaluation

    def evaluate(
        self,
        regions: Mapping[str, RegionStatus],
        suspects: Collection[str] = (),
        *,
        isolated: bool = False,
    ) -> Mapping[Pair, RegionStatus]:
        """Return the pairs that are down or in doubt (with `changes_in_s`).

        Args:
            regions: The health of each region. The services of one that is down are left out.
            suspects: The vantages whose views don't count.
            isolated: Whether this node reaches no region.
        """
        own = self.vantage not in suspects
        open_regions = {name for name, status in regions.items() if status.state is not State.DOWN}

        inputs = {*suspects}, isolated, open_regions
        if inputs == self._last_inputs and not self._changed_pairs:
            return self._statuses

        # Only a pair that was down, or that some observer doubts, can be down now.
        views = {node: view for node, view in self.views.items() if view.vantage not in suspects}
        doubtful = {pair for pair, observation in self.observations.items() if observation.doubtful}
        candidates = doubtful.union(self.down, *(view.down for view in views.values()))

        # If the common inputs are unchanged, reuse the statuses of pairs without new evidence.
        statuses: dict[Pair, RegionStatus] = {}
        if inputs == self._last_inputs:
            statuses = {
                pair: status
                for pair, status in self._statuses.items()
                if pair not in self._changed_pairs
            }
            candidates &= self._changed_pairs

        down = {*self.down}
        for pair in candidates:
            if pair not in self.options or pair[1] not in open_regions:
                continue
            status = self._evaluate_pair(pair, views, own=own, isolated=isolated)
            if status.state is State.DOWN:
                down.add(pair)
            else:
                down.discard(pair)
            if status.state is State.DOWN or status.changes_in_s is not None:
                statuses[pair] = status

        self.down = frozenset(down)
        self._statuses = statuses
        self._last_inputs = inputs
        self._changed_pairs = set()
        return statuses

    def _evaluate_pair(
        self, pair: Pair, views: Mapping[str, ServiceView], *, own: bool, isolated: bool
    ) -> RegionStatus:
        states = self._collect_votes(pair, views, own=own)
        observation = self.observations.get(pair)
        before = State.DOWN if pair in self.down else State.UP
        is_changing = (
            observation is not None and observation.ok is not None and observation.tracker.changing
        )

        status = decide_status(
            self_report=None,
            views=states,
            isolated=isolated,
            # Without votes, nothing would correct the state of a pair that this node doesn't check.
            last_good=None if self._is_unprobed(pair[1]) else before,
            before=before,
            changes_in_s=0.0 if is_changing else None,
            recovering=observation is not None and observation.tracker.recovering,
            sees_up=observation is not None and observation.tracker.state is State.UP,
        )
        if observation is not None and observation.has_stalled:
            status = with_slowness(status, observation.tracker)
        return self._with_last_probe(status, pair, views, own=own)

    def _is_unprobed(self, region: str) -> bool:
        return self.region is not None and self.region not in self._region_observers[region]

    def result(self, pair: Pair, suspects: Collection[str], before: State | None) -> RegionStatus:
        """Return whether a check passes (UP) or fails (DOWN) by vote; UNKNOWN without any votes.

        This is for the `leader` policy. Unlike `evaluate`, it assumes neither that an unchecked
        service is up, nor that the state of the region counts.

        Args:
            pair: The service and the region.
            suspects: The vantages whose views don't count.
            before: The last result. A tie keeps it if it was DOWN.
        """
        pair = self.shared.get(pair, pair)
        views = {node: view for node, view in self.views.items() if view.vantage not in suspects}
        own = self.vantage not in suspects
        observation = self.observations.get(pair)
        if observation is not None and pair[1] == self.region:
            # A check that never had a response may have no path, as behind NAT without hairpinning.
            own = observation.has_ever_responded
            if observation.tracker.state is State.UP:
                views = {}  # a leader that others don't reach still serves the clients that do
        states = self._collect_votes(pair, views, own=own)
        if states.get(self.vantage) is State.UNKNOWN:
            # All checks so far have failed. Count that as down at once, so that a node that has
            # just started doesn't wait for `fall` failures.
            states[self.vantage] = State.DOWN

        status = decide_status(
            self_report=None,
            views=states,
            isolated=False,
            last_good=None,
            before=before,
            changes_in_s=0.0 if observation is not None and observation.tracker.changing else None,
        )
        return self._with_last_probe(status, pair, views, own=own)

    def _collect_votes(
        self, pair: Pair, views: Mapping[str, ServiceView], *, own: bool
    ) -> dict[str, State]:
        """Return the state that each vantage sees."""
        reports = (
            (view.vantage, {pair: State.DOWN if pair in view.down else State.UP})
            for view in views.values()
            if pair in view.down or pair in view.up
        )
        states = votes_on(pair, collect_votes(reports, best_state_first))

        # This node's own result takes precedence at its vantage.
        observation = self.observations.get(pair)
        if observation is not None and observation.ok is not None and own:
            states[self.vantage] = observation.tracker.state
        return states

    def _with_last_probe(
        self, status: RegionStatus, pair: Pair, views: Mapping[str, ServiceView], *, own: bool
    ) -> RegionStatus:
        """Add this node's last probe to the reason, or another's failure if it is outvoted."""
        failures = (
            f"last probe from {node}: {quoted(failure)}"
            for node, view in views.items()
            if (failure := view.down.get(pair))
        )
        last_probe = next(failures, None)

        observation = self.observations.get(pair)
        if observation is not None and observation.ok is not None and own:
            own_probe = f"last probe from {self.node}: {observation.reason}"
            if observation.ok and observation.tracker.state is State.DOWN:
                last_probe = f"{own_probe}; recovering after {observation.failure}"
            elif not (observation.ok and status.state is State.DOWN):
                last_probe = own_probe
        if last_probe is None:
            return status
        return replace(status, reason=f"{status.reason}; {last_probe}")

    def observation_of(self, pair: Pair) -> ServiceObservation | None:
        """Return this node's results for a service in a region, which may share its check."""
        return self.observations.get(self.shared.get(pair, pair))

    def passes(self, pair: Pair) -> bool:
        """Whether this node's last check has passed."""
        observation = self.observation_of(pair)
        return observation is not None and bool(observation.ok)

    def responds(self, pair: Pair) -> bool:
        """Whether this node's last check got a response, even a wrong one."""
        observation = self.observation_of(pair)
        return observation is not None and observation.ok is not None and observation.responded

    def is_recovering(self, pair: Pair) -> bool:
        """Whether this node sees a service down, although its last check has passed."""
        observation = self.observation_of(pair)
        return observation is not None and observation.tracker.recovering

    def is_out_of_reach(self, pair: Pair) -> bool:
        """Whether this node has tried a check, and seems to have no path to its target."""
        observation = self.observation_of(pair)
        if observation is None:
            return False
        is_silent = observation.tracker.state is State.DOWN and not observation.has_ever_responded
        return observation.abstains or (is_silent and pair[1] == self.region)

    def may_pass_unnoticed(self, service: str, failing: str, passing: str) -> bool:
        """Whether the check in `failing` may fail only because of this node's own network.

        Suppose that two regions both claim to lead, and this node's network returns after an
        outage. The check of one region passes first, and for a moment that seems to be the only
        leader. The caller keeps the last leader while this is true.
        """
        failed, passed = (self.observation_of((service, region)) for region in (failing, passing))
        if failed is None or passed is None:  # other nodes run these checks
            return False
        if failed.tracker.recovering:
            return True
        were_both_silent = not failed.responded and passed.responses_missing > 0
        return were_both_silent and not self.agreed(service, failing)

    def votes(self, service: str, region: str) -> dict[str, State]:
        """Return the state in which each vantage sees a service in a region."""
        pair = self.shared.get((service, region), (service, region))
        return self._collect_votes(pair, self.views, own=True)

    def agreed(self, service: str, region: str) -> bool:
        """Whether several vantages see a service down in a region."""
        pair = self.shared.get((service, region), (service, region))
        vantages = {view.vantage for view in self.views.values() if pair in view.down}
        observation = self.observations.get(pair)
        if observation is not None and observation.tracker.state is State.DOWN:
            vantages.add(self.vantage)
        return len(vantages) > 1

    def statuses(
        self,
        services: Collection[str],
        regions: Mapping[str, RegionStatus],
        evaluated: Mapping[Pair, RegionStatus],
    ) -> dict[str, RegionStatus]:
        """Return the health of each `service@region` that is down or in doubt.

        `evaluated` is the result of `evaluate`. Only those of `services` are returned.
        """
        statuses: dict[str, RegionStatus] = {}
        for (service, region), checked in self.shared.items() if evaluated else ():
            if service in services and (result := evaluated.get(checked)):
                status = result if result.state is State.DOWN else regions[region]
                if result.changes_in_s is not None:
                    status = replace(status, changes_in_s=0.0)
                statuses[service_key(service, region)] = status
        return statuses


def choose(
    check: str, regions: Mapping[str, Collection[str]], observers: Mapping[str, str]
) -> dict[str, tuple[str, ...]]:
    """Choose the nodes that run a check in each region, so that not every node runs every check.

    All nodes that know the same observers make the same choice, by rendezvous hashing (Thaler,
    Ravishankar: Using name-based mappings to increase hit rates, 1998). If an observer leaves, only
    its own checks move.

    Args:
        check: The name of the service.
        regions: Its regions, each with the regions that probe it. Edges probe all of them.
        observers: The vantage of each node. A vantage has one vote, so one of its nodes is enough.
    """
    # At each vantage, the node with the highest score runs the check.
    best: dict[str, tuple[bytes, str]] = {}
    for node, vantage in observers.items():
        scored_node = _rendezvous_score(check, node), node
        best[vantage] = max(best.get(vantage, scored_node), scored_node)
    node_at = {vantage: node for vantage, (_, node) in best.items()}

    ranked = sorted(node_at, key=lambda vantage: _rendezvous_score(check, vantage), reverse=True)
    edges = [node_at[vantage] for vantage in ranked if not is_region_node(node_at[vantage])]
    chosen = {}
    for region, probed_by in regions.items():
        # Regions come first: each probes only a few others, so it has time for frequent checks.
        nodes = [node_at[vantage] for vantage in ranked if vantage in probed_by] + edges
        chosen[region] = tuple(nodes[:OBSERVERS])
    return chosen


def _rendezvous_score(check: str, name: str) -> bytes:
    return blake2b(f"{check} {name}".encode(), digest_size=8).digest()
