"""The steps of `gslb apply` in a confirmed commit. transitions.py has the side of the nodes.

1. Stage: every node checks the candidate, and changes nothing.
2. Try, in waves: one edge and one node of a region, one node of each other region, and the rest.
   Regions that gain a service go before all that, and those that lose one after it: see `Turn`.
   A wave ends when its nodes have passed their own trials, and answer probes: see readiness.py.
3. Confirm, once all have passed.

For example, a cluster has two edges, and two nodes each in dublin and virginia. A change of the routes
of both regions is staged on all six nodes, and then tried in three waves:

    edge-1 and dublin/a,  then virginia/a,  then edge-2, dublin/b and virginia/b

If virginia/a fails its trial, the first three nodes return to the confirmed revision, and the last
three never use the candidate. __init__.py defines the terms.

There is no undo. On any failure the command aborts, so that no node waits for its trial deadline.
cli/rollout.py sends the current step, and passes in the reports. Times are on the command's
monotonic clock.
"""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, IntEnum, auto
from typing import Literal, NamedTuple

from gslb.common.text import counted
from gslb.config.files.bundle import Manifest, StepAction
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.control.rollout.models import (
    KEY_PREFIX,
    CandidateState,
    ConfigurationState,
    RegionChanges,
)
from gslb.control.rollout.readiness import NEW_MAX_S, ROUND_MAX_S, WaveReadiness, WaveSites
from gslb.control.rollout.transitions import TRIAL_DEADLINE_S
from gslb.errors import GslbError
from gslb.model.findings import ConfigFinding, unaccepted
from gslb.model.identifiers import NodeId, is_region_node, region_of_node

SILENT_S = 15.0  # a node that isn't heard for this long is gone
# Replaces SILENT_S for all nodes if any restarts in place: it may be the edge that relays their reports.
RESTART_MAX_S = 60.0
# Nodes must still be heard this long after a wave has passed, in case the revision then kills them.
SURVIVAL_S = 1.0
STEP_MAX_S = 900.0  # in addition to the canary; an edge may need minutes to sign a large zone
TTL_WAIT_MAX_S = 300.0  # for resolvers to forget a region that leaves a service
YEAR = 10**10  # the difference of two serial numbers (YYYYMMDDhhmmss) that are a year apart

NO_REGION = (
    "No node of a region can try this change, which affects regions. To apply it without that, "
    "add --skip-canary."
)


class Urgency(Enum):
    """How much caution an attempt can afford.

                 command              canary   findings       failed nodes   can be rolled back
    NORMAL       apply                yes      all            abort it       yes
    IMMEDIATE    apply --skip-canary  no       all            abort it       yes
    ROLLBACK     rollback             no       credentials    stay behind    no
    RECOVERY     after a compromise   no       all            stay behind    no

    `_left_behind` has the failures that abort even the last two. An attempt without a canary ends any
    other one. Nodes learn of the columns "canary" and "findings" from `skip_canary` and
    `is_rollback` in the signed Manifest.
    """

    NORMAL = auto()
    IMMEDIATE = auto()
    ROLLBACK = auto()
    RECOVERY = auto()

    @property
    def has_canary(self) -> bool:
        return self is Urgency.NORMAL

    @property
    def leaves_nodes_behind(self) -> bool:
        """Whether the attempt goes on without the nodes that fail or fall silent.

        In an emergency, the confirmed revision is the danger. It may be crashing a node, or an
        attacker may suppress a node's reports. An abort would then keep all nodes on that revision.
        """
        return self in {Urgency.ROLLBACK, Urgency.RECOVERY}


class Standing(Enum):
    """What a node means for an attempt. Those that don't decide catch up once it is confirmed.

                   the node                                  waves wait   exit code 0 needs it
    DECIDES        has begun to stage it                     yes          yes
    EXCLUDED       is removed, has no key, or `--without`    no           no
    ABSENT         has missed the staging                    no           if it is heard
    STOPPED        has announced its stop since then         no           if it is back
    LEFT_BEHIND    has failed or is late; see Urgency        no           yes
    """

    DECIDES = auto()
    EXCLUDED = auto()
    ABSENT = auto()
    STOPPED = auto()
    LEFT_BEHIND = auto()


class Turn(IntEnum):
    """The order of the nodes. All those of one turn pass before the next begins."""

    JOINING = auto()  # a region must serve a name before edges or other regions send it clients
    USUAL = auto()
    LEAVING = auto()  # and it must serve one until they have stopped


class HeardState(NamedTuple):
    """The last state of a node, and when an edge has last heard from it."""

    state: ConfigurationState
    heard_at: float
    has_stopped: bool = False  # it has announced its stop since then


@dataclass(frozen=True, slots=True)
class NodeProgress:
    """The state of one node.

    Attributes:
        state: A node is "lost" if it has fallen silent after staging, and "unreachable" if before.
            It has "returned" to its confirmed revision after the failure of another one.
        detail: Why it has failed, or what else the operator should know.
    """

    state: Literal[
        "waiting",
        "checking",
        "staged",
        "trying",
        "passed",
        "confirmed",
        "returned",
        "failed",
        "lost",
        "unreachable",
        "stopped",
    ]
    detail: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Commit:
    """One attempt to change the configuration.

    Attributes:
        step: What the nodes should do now.
        step_at: When that step began.
        sites: The edges and regions that have a say, in the order of the configuration.
        without: The nodes of these that have none.
        adds_edges: Whether it names edges that have never run. They are installed afterwards.
        affects_regions: Whether a node of a region must try it.
        regions: Which of them must try it, and when.
        canary_s: `reload.canary`.
        readiness: What the probes have shown; None if the attempt needs none.
        participants: The nodes that have begun to stage it.
        dropped: The nodes that are STOPPED or LEFT_BEHIND. They never decide again.
        stops: All nodes that have announced their stop, including those without a say.
        nodes: The progress of each node; edges come first.
        passed_at: Since when all nodes of the current wave have passed.
        failure: Why the command has aborted, if no node has failed or was lost.
        findings: What the operator must accept to get past that.
        lost: The nodes that were lost when it aborted. They may have returned since.
        is_over: Whether there is nothing more to wait for.
    """

    step: Manifest
    step_at: float
    sites: Sequence[str]
    without: Collection[str] = ()
    adds_edges: bool = False
    affects_regions: bool = False
    urgency: Urgency = Urgency.NORMAL
    regions: RegionChanges = field(default_factory=RegionChanges)
    canary_s: float = 0.0
    readiness: WaveReadiness | None = None
    reports: Mapping[str, HeardState] = field(default_factory=dict)
    participants: frozenset[str] = frozenset()
    dropped: Mapping[str, Standing] = field(default_factory=dict)
    stops: frozenset[str] = frozenset()
    nodes: Mapping[str, NodeProgress] = field(default_factory=dict)
    passed_at: float | None = None
    failure: str | None = None
    findings: Sequence[ConfigFinding] = ()
    lost: Sequence[str] = ()
    is_over: bool = False

    def standing(self, node: str) -> Standing:
        if NodeId.parse(node).name not in self.sites or node in self.without:
            return Standing.EXCLUDED
        if node in self.dropped:
            return self.dropped[node]
        return Standing.DECIDES if node in self.participants else Standing.ABSENT

    @property
    def deciding(self) -> set[str]:
        return {node for node in self.participants if self.standing(node) is Standing.DECIDES}

    def nodes_in(self, *states: str) -> list[str]:
        return [node for node, progress in self.nodes.items() if progress.state in states]

    def candidate_at(self, node: str) -> CandidateState | None:
        """Return what a node has reported about this attempt."""
        candidate = self.reports[node].state.candidate
        return candidate if candidate and candidate.version == self.step.version else None

    @property
    def has_succeeded(self) -> bool:
        """Whether all reachable nodes use the revision, and have confirmed it."""
        others = self.nodes.keys() - self.nodes_in("confirmed", "unreachable", "stopped")
        return self.step.action == "confirm" and not others


def advanced(commit: Commit, reports: Mapping[str, HeardState], now: float) -> Commit:
    """Return a commit after a round of reports. `reports` lacks the nodes that weren't heard."""
    commit = _with_reports(commit, reports, now)
    is_overdue = now - commit.step_at > STEP_MAX_S + commit.canary_s
    if commit.step.action in {"confirm", "abort"}:
        return replace(commit, is_over=is_overdue or not commit.nodes_in("waiting"))
    if is_overdue:
        late = ", ".join(commit.nodes_in("waiting", "checking", "trying"))
        return aborted(commit, now, f"Gave up waiting for {late}.")

    behind = dict.fromkeys(_left_behind(commit, now), Standing.LEFT_BEHIND)
    commit = replace(commit, dropped={**behind, **commit.dropped})
    ignored = commit.dropped.keys()
    deciding = commit.deciding
    has_failed = bool({*commit.nodes_in("failed", "lost")} - ignored) or not deciding
    if commit.step.action == "stage":
        if {*commit.nodes_in("waiting", "checking")} - ignored:
            return commit  # so that the operator gets all findings at once
        return aborted(commit, now) if has_failed else _after_staging(commit, now)

    if has_failed:
        return aborted(commit, now)
    passed = {*commit.nodes_in("passed")}
    if not set(commit.step.nodes) - ignored <= passed:
        return replace(commit, passed_at=None)
    passed_at = now if commit.passed_at is None else commit.passed_at
    wait_s = max(SURVIVAL_S, ttl_wait_s(commit))
    if any(commit.reports[node].heard_at < passed_at + wait_s for node in deciding):
        return replace(commit, passed_at=passed_at)
    return _next_wave(commit, now)


def _after_staging(commit: Commit, now: float) -> Commit:
    """Begin the first wave, unless a region would get its change without a trial."""
    if not commit.urgency.has_canary:
        return _next_wave(commit, now)
    present = {_region_of(node) for node in commit.deciding if is_region_node(node)}
    if commit.affects_regions and not present:
        return aborted(commit, now, NO_REGION)

    text = "No node of {} can try the change to that region, which would get it without a trial"
    untried = [
        ConfigFinding.of("untried", region, text=text.format(region))
        for region in commit.regions.changed
        if region not in present
    ]
    if findings := unaccepted(untried, commit.step.accepted):
        return _aborted_for(commit, now, findings)
    return _next_wave(commit, now)


def _left_behind(commit: Commit, now: float) -> set[str]:
    """Return the nodes without which an emergency goes on. They try to catch up afterwards."""
    if not commit.urgency.leaves_nodes_behind:
        return set()
    states = ["failed"] if commit.step.action == "try" else []
    if now - commit.step_at > SILENT_S:
        states += ["waiting", "checking", "trying"]
        states += ["staged"] if commit.step.action == "try" else []
    behind = {*commit.nodes_in("lost"), *filter(is_region_node, commit.nodes_in(*states))}

    # A rollback goes on without a node that can't stage it, if another of the same role can: the host
    # may just lack a file. But it aborts if the node has a finding, or knows a revision that the
    # operator hasn't seen. Either may mean that the rollback would restore a revoked credential.
    if commit.urgency is Urgency.ROLLBACK and commit.step.action == "stage":
        staged_roles = set(map(is_region_node, commit.nodes_in("staged")))
        for node in commit.nodes_in("failed"):
            candidate = commit.candidate_at(node)
            has_findings = candidate is not None and bool(candidate.findings)
            knows_newer = commit.reports[node].state.newest > commit.step.parent
            if is_region_node(node) in staged_roles and not (has_findings or knows_newer):
                behind.add(node)
    return behind


def _may_stop(commit: Commit, node: str) -> bool:
    """Whether an attempt can go on without a node that has announced its stop."""
    candidate = commit.candidate_at(node)
    if candidate is None or candidate.phase == "ended":
        return False
    # One stop during a trial may be chance. A second one suggests that the revision is the cause, as
    # when Kubernetes stops each pod that fails its liveness probe with it.
    if node in commit.step.nodes and not commit.dropped.keys().isdisjoint(commit.step.nodes):
        return False

    # Another node must be able to try what this one would have.
    others = commit.deciding - {node}
    if not is_region_node(node):
        edges = [other for other in others if not is_region_node(other)]
        # If the revision may have stopped this edge, don't try it on the only one that is left.
        edges_min = 2 if node in commit.step.nodes else 1
        return len(edges) >= edges_min
    if _is_affected(commit, node) or candidate.phase == "checking":
        return any(NodeId.parse(other).name == NodeId.parse(node).name for other in others)
    return any(map(is_region_node, others))


def _with_step(commit: Commit, action: StepAction, now: float, nodes: Sequence[str] = ()) -> Commit:
    step = replace(commit.step, action=action, nodes=tuple(nodes))
    readiness = commit.readiness and WaveReadiness(before=commit.readiness.before)
    return replace(commit, step=step, step_at=now, passed_at=None, readiness=readiness)


def aborted(commit: Commit, now: float, failure: str | None = None) -> Commit:
    """Return a commit that only waits for the nodes to go back."""
    lost = commit.nodes_in("lost")
    return replace(_with_step(commit, "abort", now, commit.step.nodes), failure=failure, lost=lost)


def _aborted_for(commit: Commit, now: float, findings: Sequence[ConfigFinding]) -> Commit:
    failure = " ".join(f"{finding.text}." for finding in findings)
    return replace(aborted(commit, now, failure), findings=findings)


# Waves


def _next_wave(commit: Commit, now: float) -> Commit:
    rest = _untried(commit)
    if not rest:
        return _with_step(commit, "confirm", now)
    wave = rest
    if commit.urgency.has_canary:
        turn = min(_turn(commit, node) for node in rest)
        rest = [node for node in rest if _turn(commit, node) is turn]
        wave = _rest_of_first_region(commit, rest) or _canaries(commit, rest) or rest
    return _with_step(commit, "try", now, (*commit.step.nodes, *wave))


def _untried(commit: Commit) -> list[str]:
    stopped = {node for node in commit.dropped if commit.standing(node) is Standing.STOPPED}
    rest = commit.participants - stopped - {*commit.step.nodes}
    return sorted(rest, key=lambda node: _rank(commit, node))


def _region_of(node: str) -> str | None:
    return region_of_node(node) or None


def _turn(commit: Commit, node: str) -> Turn:
    if _region_of(node) in commit.regions.joining:
        return Turn.JOINING
    return Turn.LEAVING if _region_of(node) in commit.regions.leaving else Turn.USUAL


def ttl_wait_s(commit: Commit) -> float:
    """Return how long the next wave must wait for the answers that resolvers have cached."""
    is_next = {_turn(commit, node) for node in _untried(commit)} == {Turn.LEAVING}
    has_begun = any(_turn(commit, node) is Turn.LEAVING for node in commit.step.nodes)
    return min(commit.regions.ttl_s, TTL_WAIT_MAX_S) if is_next and not has_begun else 0.0


def _rank(commit: Commit, node: str) -> tuple[bool, bool, int, str]:
    """The regions whose own settings change go first, and the unaffected nodes last."""
    candidate = commit.candidate_at(node)
    is_changed = candidate is not None and candidate.changes_region
    is_affected = _is_affected(commit, node)
    return not is_changed, not is_affected, commit.sites.index(NodeId.parse(node).name), node


def _is_affected(commit: Commit, node: str) -> bool:
    candidate = commit.candidate_at(node)
    if candidate is None:
        return False
    # A node doesn't report a new check of its region as a change, but it has to pass that check.
    if _turn(commit, node) is Turn.JOINING:
        return True
    return candidate.affects_clients or candidate.changes_region or candidate.needs_restart


def _canaries(commit: Commit, rest: Sequence[str]) -> list[str]:
    """Return the nodes that go next; none if all the `rest` may."""
    # A canary that was stopped has shown nothing, so another one replaces it.
    tried = [node for node in commit.step.nodes if node not in commit.dropped]
    affected = {
        node: candidate
        for node in filter(is_region_node, (*tried, *rest))
        if (candidate := commit.candidate_at(node))
        and _is_affected(commit, node)
        and _turn(commit, node) is _turn(commit, rest[0])
    }
    first_of_region: dict[str, str] = {}
    for node in affected:
        first_of_region.setdefault(NodeId.parse(node).name, node)
    untried = [node for node in first_of_region.values() if node not in tried]

    edges = [node for node in rest if not is_region_node(node)]
    if edges and all(map(is_region_node, tried)):
        return [*edges[:1], *untried[:1]]
    # Until a canary has had enough clients to show errors, risk only one more region at a time.
    could_tell = any(not affected[node].has_too_few_clients for node in tried if node in affected)
    return untried if could_tell else untried[:1]


def _rest_of_first_region(commit: Commit, rest: Sequence[str]) -> list[str]:
    """Return the other nodes of the first region, if probes can't judge its canary alone.

    A new or changed check has to pass only once all nodes of the region use the candidate. And behind
    a shared address, other nodes answer for a canary that has restarted with a wrong listener. In both
    cases, finishing this region shows the mistake before a second region gets it.
    """
    for node in filter(is_region_node, commit.step.nodes):
        candidate = commit.candidate_at(node)
        if _turn(commit, node) is Turn.JOINING or (candidate and candidate.needs_restart):
            return [other for other in rest if _region_of(other) == _region_of(node)]
    return []


# Readiness probes


def wave_sites(commit: Commit) -> WaveSites:
    """Return the regions whose probes count for the current wave. None stands for the edges."""
    begun = {
        _region_of(node)
        for node in commit.deciding.intersection(commit.step.nodes)
        if _is_affected(commit, node) or not is_region_node(node)
    }
    incomplete = {*map(_region_of, _untried(commit))}
    if None in incomplete:  # a new region gets its certificates through the edges
        incomplete |= {*commit.regions.joining} - {*commit.regions.changed}
    if commit.adds_edges:
        incomplete.add(None)
    return WaveSites(begun, begun - incomplete, {*map(_region_of, commit.stops)})


def _is_ready(commit: Commit) -> bool:
    readiness = commit.readiness
    return readiness is None or readiness.is_ready(wave_sites(commit), commit.step.accepted)


def needs_probes(commit: Commit, now: float) -> bool:
    """Return whether an edge should probe now. Old workers may still listen just after a restart."""
    since = commit.readiness.since if commit.readiness else None
    return since is not None and now >= since + SURVIVAL_S and not _is_ready(commit)


def probed(commit: Commit, readiness: WaveReadiness, now: float) -> Commit:
    """Return a commit after an edge was asked to probe."""
    commit = replace(commit, readiness=readiness)
    if findings := readiness.findings(wave_sites(commit), commit.step.accepted):
        return _aborted_for(commit, now, unaccepted(findings, ()))
    assert readiness.since is not None
    limit_s = NEW_MAX_S + ROUND_MAX_S * len(readiness.edges)
    if now - readiness.since > limit_s and not readiness.has_all_edges:
        late = ", ".join(sorted({*readiness.edges} - readiness.asked_at.keys())) or "any edge"
        return aborted(commit, now, f"Gave up waiting for the probes of {late}.")
    return commit


def _with_activation(commit: Commit, now: float) -> Commit:
    """Record when all nodes of a wave have begun to use the revision."""
    readiness = commit.readiness
    if readiness is None or readiness.since is not None or commit.step.action != "try":
        return commit
    states = [commit.reports[node].state for node in commit.deciding & {*commit.step.nodes}]
    if any(state.version != commit.step.version or state.activating for state in states):
        return commit
    return replace(commit, readiness=replace(readiness, since=now))


# The progress of each node


def _with_reports(commit: Commit, reports: Mapping[str, HeardState], now: float) -> Commit:
    """Merge a round of reports, and work out who takes part, and how far each node is."""
    merged = dict(commit.reports)
    for node, report in reports.items():
        is_newer = report.heard_at >= merged.get(node, report).heard_at
        if is_newer and commit.standing(node) is not Standing.EXCLUDED:
            merged[node] = report
    stops = commit.stops.union(node for node, report in reports.items() if report.has_stopped)
    commit = replace(commit, reports=merged, stops=stops)
    if commit.step.action == "stage":
        joined = filter(commit.candidate_at, merged)
        commit = replace(commit, participants=commit.participants.union(joined))
    for node in sorted(commit.deciding):
        if merged[node].has_stopped and _may_stop(commit, node):
            commit = replace(commit, dropped={**commit.dropped, node: Standing.STOPPED})
    commit = _with_activation(commit, now)

    candidates = filter(None, map(commit.candidate_at, merged))
    # Once it is confirmed, a node that has lost its candidate may restart, too.
    may_restart = commit.step.action == "confirm" or any(one.needs_restart for one in candidates)
    silent_s = RESTART_MAX_S if may_restart and commit.step.action != "stage" else SILENT_S
    nodes = sorted(merged, key=lambda node: (is_region_node(node), node))
    progress = {node: _progress(commit, node, silent_s, now) for node in nodes}
    if not _is_ready(commit):
        for node in progress.keys() - commit.nodes_in("passed"):
            if progress[node].state == "passed":
                progress[node] = NodeProgress(
                    "trying", "waiting for the readiness probes of its wave"
                )
    return replace(commit, nodes=progress)


def _progress(commit: Commit, node: str, silent_s: float, now: float) -> NodeProgress:
    step = commit.step
    state, heard_at, has_stopped = commit.reports[node]
    before = commit.nodes.get(node, NodeProgress("waiting"))
    if step.action == "confirm" and state.confirmed == step.version and not state.activating:
        if state.unsaved:
            # The further steps of a recovery must not wait for a disk.
            detail = f"a restart would lose the change: {state.unsaved}"
            is_recovery = commit.urgency is Urgency.RECOVERY
            return NodeProgress("confirmed" if is_recovery else "failed", detail)
        keys = ", ".join(state.needs_restart)
        return NodeProgress("confirmed", keys and f"stop and start it to change {keys}")
    standing = commit.standing(node)
    if standing is Standing.STOPPED and (has_stopped or step.action != "confirm"):
        return NodeProgress("stopped", "it catches up if it returns")
    if node not in commit.participants and now - heard_at > SILENT_S:
        return NodeProgress("unreachable")
    if now - heard_at > (SILENT_S if before.state == "lost" else silent_s):
        return before if before.state in {"failed", "returned"} else NodeProgress("lost")

    if step.action == "abort":
        return _after_abort(commit, node, before, now)
    if standing is Standing.ABSENT and step.action == "try":
        return NodeProgress("waiting", "it has missed the staging, and will catch up")
    if state.refused and not state.version:  # its reports can't be read
        return NodeProgress("failed", state.refused)
    is_fresh = heard_at > commit.step_at + SURVIVAL_S
    if is_fresh and step.key[:KEY_PREFIX] not in state.keys:
        return NodeProgress("failed", f"its {PUBLIC_FILE} is missing, or doesn't have this key")
    if step.action == "confirm":
        return _after_confirmation(step, state, now - commit.step_at)

    candidate = commit.candidate_at(node)
    if candidate is None:
        return _without_candidate(step, state, now - commit.step_at)
    if candidate.phase == "ended":
        return NodeProgress("failed", candidate.reason)
    if candidate.phase == "trying":
        return NodeProgress("trying", "it restarts in place" if candidate.needs_restart else "")
    return (
        _passed(step, candidate) if candidate.phase == "passed" else NodeProgress(candidate.phase)
    )


def _passed(step: Manifest, candidate: CandidateState) -> NodeProgress:
    edges = sum(not is_region_node(node) for node in step.nodes)
    if candidate.watched_edges is not None and candidate.watched_edges < edges:
        return NodeProgress("trying", "waiting for the clients of the services that it joins")
    seen = candidate.seen
    if seen is None:  # also with `canary: 0s`
        return NodeProgress("passed", "not tested" if step.skip_canary else "")
    traffic = f"{counted(seen.requests, 'request')} from {counted(seen.networks, 'network')}"
    return NodeProgress("passed", traffic if seen.requests else "probes only")


def _without_candidate(step: Manifest, state: ConfigurationState, waited_s: float) -> NodeProgress:
    """Return the progress of a node that doesn't report this attempt: it is late, or has refused it."""
    other = state.candidate
    if state.highest < step.version and waited_s < TRIAL_DEADLINE_S:
        return NodeProgress("waiting")
    if other is not None and other.phase != "ended":
        author = other.author or "an operator"
        return NodeProgress("failed", f"{author} is changing it to the version {other.version}")
    if state.highest < step.version:
        return NodeProgress("failed", "it hasn't received this change")
    return NodeProgress("failed", "this change conflicts with another one: apply again")


def _after_confirmation(step: Manifest, state: ConfigurationState, waited_s: float) -> NodeProgress:
    if state.newest > step.version:
        return NodeProgress("failed", f"the version {state.newest} has replaced this one")
    if state.refused and step.version in {state.declined, state.confirmed}:
        return NodeProgress("failed", state.refused)
    if state.newest < step.version and waited_s > TRIAL_DEADLINE_S:
        return NodeProgress("failed", "it hasn't received the confirmation")
    return NodeProgress("waiting")


def _after_abort(commit: Commit, node: str, before: NodeProgress, now: float) -> NodeProgress:
    state = commit.reports[node].state
    candidate = commit.candidate_at(node)
    is_in_use = state.version == commit.step.version
    if is_in_use and state.refused and not state.activating:
        return NodeProgress("failed", state.refused)
    if candidate is None:
        return before if before.state == "failed" else NodeProgress("returned")
    if candidate.phase != "ended" and now - commit.step_at > TRIAL_DEADLINE_S + SILENT_S:
        return NodeProgress("lost")
    if candidate.phase != "ended" or is_in_use or state.activating:
        return NodeProgress("waiting")
    if candidate.is_aborted:
        return NodeProgress("returned")
    return NodeProgress("failed", candidate.reason)


# Versions


def next_serial(highest: str, serial_now: str, urgency: Urgency = Urgency.NORMAL) -> str:
    """Return the serial number of a new attempt: the time, if that is higher than all versions.

    With the time, the later of two bundles wins even if its author couldn't see the earlier one.

    Raises:
        GslbError: `highest` is implausible. A wrong clock could use up all numbers.
    """
    if not highest:
        return serial_now
    serial = highest.partition("-")[0]
    is_number = serial.isascii() and serial.isdigit() and len(serial) == len(serial_now)
    # A rollback can't wait for a new deploy key, and a century leaves plenty of numbers.
    lead_max = 100 * YEAR if urgency is Urgency.ROLLBACK else YEAR
    if not is_number or int(serial) > int(serial_now) + lead_max:
        raise GslbError(
            f"the cluster reports the version {highest}, which is over a year ahead of this host's "
            "clock; if the clock is right, replace the deploy key: see docs/howto/apply.md"
        )
    return str(max(int(serial) + 1, int(serial_now)))
