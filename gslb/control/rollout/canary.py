"""Decides when a node may apply a new configuration: after its canary on another node. Pure.

Edges follow the first edge. The nodes of a region follow the first one of them, which follows the
first node of the first region. No coordinator is needed: the first edge or region is the first one
in the configuration that is running, and the first node of a region is the first by name. All nodes
see this in each other's reports. Without the shared store, a node can't see the others. Then the
first edge or region in the configuration goes first, and the others follow by the clock.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from gslb.model.identifiers import NodeId

BEGIN_MAX_MS = 600_000  # the first edge must apply the configuration within this time


class CanaryStep(Enum):
    """What to do with a new configuration now."""

    USE = "use"
    WAIT = "wait"
    REFUSE = "refuse"


@dataclass(frozen=True, slots=True)
class Use:
    """What a node reports about its configuration.

    Attributes:
        version: The version that it uses.
        since_ms: Since when, converted to the clock of this node (runtime/clock.py).
        problem: What has gone wrong since then; "" if nothing.
        refused: A newer version that would leave its clients without servers.
    """

    version: str
    since_ms: int
    problem: str = ""
    refused: str = ""


@dataclass(frozen=True, slots=True)
class Canary:
    """The canary of a new configuration, as one node follows it.

    Attributes:
        version: The version of the configuration.
        asked_ms: When this node was told to reload, on its clock.
        lasts_ms: The duration of a canary.
        tried_by: The canary node, once it has reported that it uses this version.
    """

    version: str
    asked_ms: int
    lasts_ms: int
    tried_by: str = ""


@dataclass(frozen=True, slots=True)
class CanaryDecision:
    """The result of evaluating a canary.

    Attributes:
        step: What to do.
        reason: The reason, for operators.
        until_ms: When the canary ends; 0 if it hasn't begun.
        tried_by: See Canary.
    """

    step: CanaryStep
    reason: str = ""
    until_ms: int = 0
    tried_by: str = ""


def evaluate_canary(
    canary: Canary, node: str, order: Sequence[str], uses: Mapping[str, Use] | None, now_ms: int
) -> CanaryDecision:
    """Decides what a node does with a new configuration.

    Args:
        canary: The canary of this configuration.
        node: The name of the node.
        order: The edges or the regions, in the order of the configuration.
        uses: What the other running nodes report, by name; None without the shared store.
        now_ms: The time on the node's clock.
    """
    first = canary.tried_by or before(node, order, uses)
    if uses is None:
        until_ms = canary.asked_ms + canary.lasts_ms
        if first == node or now_ms >= until_ms:
            return CanaryDecision(CanaryStep.USE, tried_by=first)
        reason = f"{first} tries it first, and without Redis the result is unknown: this node waits"
        return CanaryDecision(CanaryStep.WAIT, reason, until_ms)
    if first == node:
        return CanaryDecision(CanaryStep.USE, tried_by=node)

    use = uses.get(first)
    if use is not None and use.refused == canary.version:
        reason = f"{first} doesn't accept this configuration: `gslb status` says why"
        return CanaryDecision(CanaryStep.REFUSE, reason)
    if use is None or use.version != canary.version:
        if canary.tried_by:
            outcome = "no longer uses it" if use else "was lost"
            return CanaryDecision(
                CanaryStep.REFUSE, f"{first} tried this configuration, and {outcome}"
            )
        return _before_canary(canary, first, order, uses, now_ms)
    if use.problem:
        reason = f"{first} has had a problem since it applied this configuration: {use.problem}"
        return CanaryDecision(CanaryStep.REFUSE, reason)
    until_ms = use.since_ms + canary.lasts_ms
    step = CanaryStep.USE if now_ms >= until_ms else CanaryStep.WAIT
    return CanaryDecision(step, f"{first} tries this configuration", until_ms, first)


def _before_canary(
    canary: Canary, first: str, order: Sequence[str], uses: Mapping[str, Use], now_ms: int
) -> CanaryDecision:
    """Decides while the canary node `first` hasn't applied the configuration. It may wait, too."""
    theirs = evaluate_canary(canary, first, order, uses, now_ms)
    if theirs.step is CanaryStep.REFUSE:
        return theirs
    if theirs.step is CanaryStep.WAIT:
        if not theirs.until_ms:
            return theirs
        reason = f"{first} tries this configuration next"
        return CanaryDecision(CanaryStep.WAIT, reason, theirs.until_ms + canary.lasts_ms)
    if now_ms >= max(canary.asked_ms, theirs.until_ms) + BEGIN_MAX_MS:
        reason = f"{first} must apply it first, but has another one: run `gslb reload` there"
        return CanaryDecision(CanaryStep.REFUSE, reason)
    reason = f"{first} must apply it first: run `gslb reload` there, too"
    return CanaryDecision(CanaryStep.WAIT, reason)


def evaluate_file_canary(
    canary: Canary, node: str, order: Sequence[str], uses: Mapping[str, Use] | None, now_ms: int
) -> CanaryDecision:
    """Decides what an edge does with a file that each edge finds itself, such as a GeoIP database.

    The arguments are those of `evaluate_canary`.
    """
    first = before(node, order, uses)
    if first == node:
        return CanaryDecision(CanaryStep.USE, tried_by=node)
    until_ms = canary.asked_ms + canary.lasts_ms
    if now_ms < until_ms:
        return CanaryDecision(CanaryStep.WAIT, f"{first} tries it", until_ms)
    use = uses.get(first) if uses is not None else None
    if use is not None and use.problem:
        reason = f"{first}, which uses it, has a problem: {use.problem}"
        return CanaryDecision(CanaryStep.REFUSE, reason)
    return CanaryDecision(CanaryStep.USE)


def before(node: str, order: Sequence[str], running: Collection[str] | None) -> str:
    """Returns the canary node that `node` follows; `node` itself if it goes first.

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
    for name in sorted({node, *running}):
        first_of_group.setdefault(NodeId.parse(name).name, name)
    if first_of_group[group] != node:
        return first_of_group[group]
    for name in order or sorted(first_of_group):
        if name in first_of_group:
            return first_of_group[name]
    return node
