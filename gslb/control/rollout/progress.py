"""Tells `gslb apply`, `gslb reload` and `gslb rollback` how far each node has got."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Literal

from gslb.config.files.bundle import Manifest
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.control.rollout.bundle_versions import version_in_use
from gslb.control.rollout.models import (
    KEY_PREFIX,
    UNKNOWN_VERSION,
    ConfigurationState,
    RolloutOverview,
)
from gslb.model.identifiers import NodeId, is_region_node


@dataclass(frozen=True, slots=True)
class NodeProgress:
    """The state of one node.

    Attributes:
        state: A node is "lost" if it has become unreachable during the command. It is "undone"
            if it has gone back by itself, because its clients fared worse, and "stuck" if it can't.
        detail: What the node waits for, or why it has failed.
    """

    state: Literal[
        "done", "waiting", "activating", "failed", "undone", "stuck", "lost", "unreachable"
    ]
    detail: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Goal:
    """What a command waits for.

    Attributes:
        version: The version in question; "" for the latest one of each node.
        is_rollback: Whether the nodes should leave it.
        bundle: Its manifest, if it is a bundle.
        only: The nodes, edges and regions that count; all if it is empty.
    """

    version: str = ""
    is_rollback: bool = False
    bundle: Manifest | None = None
    only: Collection[str] = ()

    def includes(self, node: str) -> bool:
        return not self.only or node in self.only or NodeId.parse(node).name in self.only


def bundle_in_use(state: ConfigurationState) -> str:
    """Return the version of a node's bundle; "" for files, whose digest has no hyphen."""
    return state.version if "-" in state.version else ""


def node_states(overviews: Sequence[RolloutOverview]) -> dict[str, ConfigurationState]:
    """Merge what several nodes see. A node knows its own state best."""
    states = {node: state for overview in overviews for node, state in overview.others.items()}
    return states | {overview.node: overview.own for overview in overviews}


def heard_within(overviews: Sequence[RolloutOverview], age_max_s: float) -> set[str]:
    """Return the nodes that have responded, or whose last report is younger than this.

    The state of a dead node is still listed for some seconds, so that alone proves nothing.
    """
    return {overview.node for overview in overviews} | {
        node
        for overview in overviews
        for node, age_s in overview.report_age_s.items()
        if age_s < age_max_s
    }


def newest_manifest(overviews: Sequence[RolloutOverview]) -> Manifest | None:
    """Return the newest bundle that one of the nodes knows."""
    manifests = [overview.newest for overview in overviews if overview.newest is not None]
    return max(manifests, key=lambda manifest: manifest.version, default=None)


def replaced_version(overviews: Sequence[RolloutOverview]) -> str:
    """Return the version to which a rollback of the next bundle returns.

    It skips one that the edges have refused while the regions use it, or the reverse, and one that
    any node has undone.
    """
    states = node_states(overviews)
    version = version_in_use(map(bundle_in_use, states.values()))
    newest = newest_manifest(overviews)
    if newest is not None and any(
        one.undone and one.latest == newest.version for one in states.values()
    ):
        return newest.replaces
    if newest is None or newest.version != version:
        return version
    for is_region in (False, True):
        group = [state for node, state in states.items() if is_region_node(node) == is_region]
        refusing = [one for one in group if one.refused and bundle_in_use(one) == newest.replaces]
        if refusing and 2 * len(refusing) >= len(group):
            return newest.replaces
    return version


def cluster_progress(
    overviews: Sequence[RolloutOverview], goal: Goal, reached: Collection[str] = ()
) -> dict[str, NodeProgress]:
    """Return the progress of each node; edges come first.

    `reached` has the nodes that were alive at some time during the command.
    """
    states = node_states(overviews)
    progress = {node: _node_progress(state, goal) for node, state in states.items()}
    lost = {*reached} - states.keys()
    unreachable = lost | {node for overview in overviews for node in overview.unreachable}
    # One node may miss a whole region, of which another knows the nodes.
    regions = {NodeId.parse(node).name for node in (*states, *unreachable) if "/" in node}
    for node in unreachable - states.keys() - regions:
        progress[node] = NodeProgress("lost" if node in lost else "unreachable")
    nodes = sorted(filter(goal.includes, progress), key=lambda node: ("/" in node, node))
    return {node: progress[node] for node in nodes}


def _node_progress(state: ConfigurationState, goal: Goal) -> NodeProgress:
    if state.version == UNKNOWN_VERSION:
        return NodeProgress("waiting", state.pending)
    keys = ", ".join(state.needs_restart)
    if state.activating:
        return NodeProgress("activating", keys and f"it restarts in place for {keys}")
    is_applied = goal.version and not goal.is_rollback
    if is_applied and state.undone and state.version == goal.version:
        return NodeProgress("stuck", state.refused)
    if _is_done(state, goal):
        if is_applied and state.watching:
            return NodeProgress("waiting", "it uses the version, and watches what its clients get")
        details = keys and f"stop and start it to change {keys}", state.note if is_applied else ""
        return NodeProgress("done", "; ".join(filter(None, details)))
    if not _trusts(state, goal):
        return NodeProgress("failed", f"its {PUBLIC_FILE} is missing, or doesn't have this key")
    if goal.version not in {"", state.rolled_back if goal.is_rollback else state.latest}:
        return NodeProgress("waiting")
    if state.refused:
        return NodeProgress("undone" if state.undone else "failed", state.refused)
    return NodeProgress("waiting", state.pending)


def _is_done(state: ConfigurationState, goal: Goal) -> bool:
    if not goal.version:
        return not (state.pending or state.refused)
    if not goal.is_rollback:
        return state.version == goal.version
    if goal.bundle and bundle_in_use(state) != goal.bundle.replaces:
        return False
    # A node without the key has never had the bundle.
    may_get_it = _trusts(state, goal) if goal.bundle else state.latest == goal.version
    return state.version != goal.version and (state.rolled_back == goal.version or not may_get_it)


def _trusts(state: ConfigurationState, goal: Goal) -> bool:
    return goal.bundle is None or goal.bundle.key[:KEY_PREFIX] in state.keys
