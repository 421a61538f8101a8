"""Decides when a node may apply a new configuration: after its canary on another node.

Edges follow the first edge. The nodes of a region follow the first one of them, which follows the
first node of the first region. No coordinator is needed: the first edge or region is the first one
in the configuration that is running, but regions that the revision changes come before the others.
The first node of a region is the first by name. All nodes see this in each other's reports. Without
the shared store, a node can't see the others. Then the first edge or region in the configuration
goes first, and the others follow by the clock.

The canary node is the node that applies a new configuration first. Another node applies it only
after the canary node has used it for the configured time without a problem.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum

from gslb.common.text import quoted
from gslb.control.cluster.members import ranked
from gslb.control.rollout.models import ConfigurationReport
from gslb.model import NodeId
from gslb.model.identifiers import region_of_node

# A node refuses a new configuration if its canary node hasn't applied it within this time.
BEGIN_MAX_MS = 600_000

Reports = Mapping[str, ConfigurationReport]  # by node, with times on the clock of this node


class CanaryStep(Enum):
    """What to do with a new configuration now."""

    APPLY = "apply"
    WAIT = "wait"
    REFUSE = "refuse"


@dataclass(frozen=True, slots=True)
class Canary:
    """The canary of a new configuration, as one node follows it.

    Attributes:
        version: The version of the configuration.
        requested_ms: When this node received the reload, on its clock.
        duration_ms: The duration of a canary.
        canary_node: The canary node, once it has reported that it uses this version.
        outlasts_refusal: An operator has confirmed it here, and may yet do so at the canary node.
    """

    version: str
    requested_ms: int
    duration_ms: int
    canary_node: str = ""
    outlasts_refusal: bool = False


@dataclass(frozen=True, slots=True)
class CanaryDecision:
    """The result of evaluating a canary.

    Attributes:
        step: What to do.
        reason: The reason, for operators.
        until_ms: When the canary ends; 0 if it hasn't begun.
        canary_node: The node that is the canary; "" if that is not settled yet.
    """

    step: CanaryStep
    reason: str = ""
    until_ms: int = 0
    canary_node: str = ""


def evaluate_canary(
    canary: Canary,
    node: str,
    order: Sequence[str],
    reports: Reports | None,
    now_ms: int,
) -> CanaryDecision:
    """Decide what a node does with a new configuration.

    Args:
        canary: The canary of this configuration.
        node: The name of the node.
        order: The edges or the regions, in the order of the configuration.
        reports: What the other running nodes report, by name; None without the shared store.
        now_ms: The time on the node's clock.
    """
    canary_node = canary.canary_node or canary_node_for(node, order, reports)
    if reports is None:
        until_ms = canary.requested_ms + canary.duration_ms
        if canary_node == node or now_ms >= until_ms:
            return CanaryDecision(CanaryStep.APPLY, canary_node=canary_node)
        reason = (
            f"{canary_node} is the canary, and without Redis the result is unknown: this node waits"
        )
        return CanaryDecision(CanaryStep.WAIT, reason, until_ms)
    if canary_node == node:
        return CanaryDecision(CanaryStep.APPLY, canary_node=node)

    report = reports.get(canary_node)
    if report is not None and report.state.latest == canary.version:
        if report.state.activating:
            return CanaryDecision(CanaryStep.WAIT, f"{canary_node} goes first", 0, canary_node)
        if _has_refused(report, canary.version) and not canary.outlasts_refusal:
            upstream = evaluate_canary(
                replace(canary, canary_node=""), canary_node, order, reports, now_ms
            )
            if upstream.step is CanaryStep.REFUSE:
                return upstream  # it names the cause
            reason = f"{canary_node} doesn't accept this configuration: see `gslb status`"
            return CanaryDecision(CanaryStep.REFUSE, reason)
    if report is None or report.state.version != canary.version:
        if canary.canary_node:
            outcome = "no longer uses it" if report else "is unreachable"
            return CanaryDecision(
                CanaryStep.REFUSE,
                f"{canary_node} was the canary for this configuration, and {outcome}",
            )
        return _before_canary(canary, canary_node, order, reports, now_ms)
    if report.problem:
        reason = (
            f"{canary_node} has had a problem since it applied this configuration: "
            f"{quoted(report.problem)}"
        )
        return CanaryDecision(CanaryStep.REFUSE, reason)
    until_ms = report.since_ms + canary.duration_ms
    has_passed = now_ms >= until_ms and not report.state.watching
    step = CanaryStep.APPLY if has_passed else CanaryStep.WAIT
    return CanaryDecision(step, f"{canary_node} is the canary", until_ms, canary_node)


def _before_canary(
    canary: Canary,
    canary_node: str,
    order: Sequence[str],
    reports: Reports,
    now_ms: int,
) -> CanaryDecision:
    """Decide what to do while the canary node hasn't applied the configuration yet.

    That node may itself be waiting for another one, so its own decision is evaluated first.
    """
    upstream_decision = evaluate_canary(canary, canary_node, order, reports, now_ms)
    if upstream_decision.step is CanaryStep.REFUSE:
        return upstream_decision
    if upstream_decision.step is CanaryStep.WAIT:
        if not upstream_decision.until_ms:
            return CanaryDecision(CanaryStep.WAIT, upstream_decision.reason)
        reason = f"{canary_node} is the next canary"
        return CanaryDecision(
            CanaryStep.WAIT, reason, upstream_decision.until_ms + canary.duration_ms
        )
    if now_ms >= max(canary.requested_ms, upstream_decision.until_ms) + BEGIN_MAX_MS:
        reason = f"{canary_node} must apply it first, but has another one"
        return CanaryDecision(CanaryStep.REFUSE, reason)
    reason = f"{canary_node} must apply it first"
    return CanaryDecision(CanaryStep.WAIT, reason)


def changed_first(
    order: Sequence[str], changed: Collection[str], version: str, node: str, reports: Reports
) -> tuple[str, ...]:
    """Return the regions in `order`, but with those first that a version changes.

    `changed` has the regions that differ from this node's own previous revision. Another node may
    have had another one, and two nodes that disagree would wait for each other. So whatever a region
    says about itself counts instead.
    """
    reported: dict[str, bool] = {}
    for other, report in reports.items():
        if report.state.latest == version and report.changes_region is not None:
            region = region_of_node(other)
            reported[region] = reported.get(region, False) or report.changes_region
    own = region_of_node(node)
    reported[own] = reported.get(own, False) or own in changed
    return tuple(sorted(order, key=lambda region: not reported.get(region, region in changed)))


def undone_elsewhere(version: str, reports: Reports) -> str:
    """Return why no further node takes a version that any edge or region has undone; "" if none has."""
    for node, report in sorted(reports.items()):
        if report.state.latest == version and report.state.undone:
            return f"the clients of {node} have fared worse with it"
    return ""


def _has_refused(report: ConfigurationReport, version: str) -> bool:
    state = report.state
    return state.latest == version != state.version and bool(state.refused) and not state.pending


def _of_same_region(node: str, reports: Reports) -> Reports:
    region = region_of_node(node)
    return {other: each for other, each in reports.items() if region_of_node(other) == region}


def has_missed_canary(canary: Canary, node: str, reports: Reports) -> bool:
    """Return whether a canary had passed before this node got the revision, so it needn't wait.

    Its own canary node may have had an unrelated problem since.
    """
    neighbours = _of_same_region(node, reports)
    is_first = ranked({node, *neighbours})[0] == node
    return any(
        report.state.version == canary.version
        and not (report.problem or report.state.activating or report.state.watching)
        and canary.requested_ms >= report.since_ms + canary.duration_ms
        for report in (reports if is_first else neighbours).values()
    )


def restarts_before(version: str, node: str, order: Sequence[str], reports: Reports) -> str:
    """Return a node that must finish its restart for a version before this one begins, or ""."""
    places = {name: place for place, name in enumerate(order)}
    queue = ranked({node, *reports}, lambda each: places.get(NodeId.parse(each).name, len(order)))
    for other in queue[: queue.index(node)]:
        state = reports[other].state
        if state.latest == version and (
            state.activating or (state.pending and state.needs_restart)
        ):
            return other
    return ""


def refusal_by_peers(version: str, node: str, reports: Reports, earlier: str) -> str:
    """Return why a starting node must not serve with a version; "" if it may.

    The nodes of its own region count, if it has any, since they share its clients. An `earlier`
    refusal lasts even if they have moved on to another version.
    """
    peers = _of_same_region(node, reports) or reports
    if not peers or any(report.state.version == version for report in peers.values()):
        return ""
    for peer, report in sorted(peers.items()):
        if _has_refused(report, version):
            return f"{peer} has refused the version {version}: {quoted(report.state.refused)}"
    return earlier


def evaluate_file_canary(
    canary: Canary,
    node: str,
    order: Sequence[str],
    reports: Reports | None,
    now_ms: int,
) -> CanaryDecision:
    """Decide what an edge does with a file that each edge finds itself, such as a GeoIP database.

    The arguments are those of `evaluate_canary`.
    """
    canary_node = canary_node_for(node, order, reports)
    if canary_node == node:
        return CanaryDecision(CanaryStep.APPLY, canary_node=node)
    until_ms = canary.requested_ms + canary.duration_ms
    if now_ms < until_ms:
        return CanaryDecision(CanaryStep.WAIT, f"{canary_node} is the canary", until_ms)
    report = reports.get(canary_node) if reports is not None else None
    if report is not None and report.problem:
        reason = f"{canary_node}, which uses it, has a problem: {quoted(report.problem)}"
        return CanaryDecision(CanaryStep.REFUSE, reason)
    return CanaryDecision(CanaryStep.APPLY)


def canary_node_for(node: str, order: Sequence[str], running: Collection[str] | None) -> str:
    """Return the canary node that `node` follows; `node` itself if it goes first.

    Args:
        node: The name of a node.
        order: The edges or the regions, in the order of the configuration.
        running: The other running nodes; None if they aren't known.
    """
    group = NodeId.parse(node).name  # its edge or region
    if running is None:
        first = next(iter(order), group)
        return node if first == group else first
    first_of_group: dict[str, str] = {}
    for name in ranked({node, *running}):
        first_of_group.setdefault(NodeId.parse(name).name, name)
    if first_of_group[group] != node:
        return first_of_group[group]
    for name in order or sorted(first_of_group):
        if name in first_of_group:
            return first_of_group[name]
    return node
