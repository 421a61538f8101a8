"""Tells `gslb apply` and `gslb rollback` how far each node has got."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Literal

from gslb.config.files.bundle import Manifest
from gslb.config.files.deploy_keys import PUBLIC_FILE
from gslb.control.rollout.bundles.models import KEY_PREFIX, BundleOverview, BundleState
from gslb.model.identifiers import NodeId


@dataclass(frozen=True, slots=True)
class NodeProgress:
    """The state of one node.

    Attributes:
        state: A node is "lost" if it has become unreachable during the command.
        detail: What the node waits for, or why it has failed.
        needs_restart: The settings that it applies only after a restart.
    """

    state: Literal["done", "waiting", "failed", "lost", "unreachable"]
    detail: str = ""
    needs_restart: Sequence[str] = ()


def node_states(overviews: Sequence[BundleOverview]) -> dict[str, BundleState]:
    """Merge what several nodes see. A node knows its own state best."""
    states = {node: state for overview in overviews for node, state in overview.nodes.items()}
    for overview in overviews:
        if overview.node in overview.nodes:
            states[overview.node] = overview.nodes[overview.node]
    return states


def heard_within(overviews: Sequence[BundleOverview], age_max_s: float) -> set[str]:
    """Return the nodes that have responded, or whose last report is younger than this.

    The state of a dead node is still listed for some seconds, so that alone proves nothing.
    """
    return {overview.node for overview in overviews} | {
        node
        for overview in overviews
        for node, age_s in overview.report_age_s.items()
        if age_s < age_max_s
    }


def newest_manifest(overviews: Sequence[BundleOverview]) -> Manifest | None:
    """Return the newest bundle that one of the nodes knows."""
    manifests = [overview.newest for overview in overviews if overview.newest is not None]
    return max(manifests, key=lambda manifest: manifest.version, default=None)


def cluster_progress(
    overviews: Sequence[BundleOverview],
    bundle: Manifest,
    *,
    is_rollback: bool,
    reached: Collection[str] = (),
) -> dict[str, NodeProgress]:
    """Return the progress of each node with a bundle, or with its rollback; edges come first.

    `reached` has the nodes that were alive at some time during the command.
    """
    states = node_states(overviews)
    progress = {
        node: _node_progress(state, bundle, is_rollback=is_rollback)
        for node, state in states.items()
    }
    lost = {*reached} - states.keys()
    unreachable = lost | {node for overview in overviews for node in overview.unreachable}
    # One node may miss a whole region, of which another knows the nodes.
    regions = {NodeId.parse(node).name for node in (*states, *unreachable) if "/" in node}
    for node in unreachable - states.keys() - regions:
        progress[node] = NodeProgress("lost" if node in lost else "unreachable")
    return dict(sorted(progress.items(), key=lambda item: ("/" in item[0], item[0])))


def _node_progress(state: BundleState, bundle: Manifest, *, is_rollback: bool) -> NodeProgress:
    knows_it = state.newest == bundle.version
    if is_rollback:
        # A node without the key has never left its files, or the replaced bundle.
        is_done = state.uses == bundle.replaces and (
            state.rolled_back or not _trusts(state, bundle)
        )
    else:
        is_done = state.uses == bundle.version
    if is_done:
        return NodeProgress("done", needs_restart=state.needs_restart)
    if not state.keys:
        return NodeProgress("failed", f"it has no key in {PUBLIC_FILE}, and uses its files")
    if not _trusts(state, bundle):
        return NodeProgress("failed", f"its {PUBLIC_FILE} doesn't have this key")
    if knows_it and state.refused and state.rolled_back == is_rollback:
        return NodeProgress("failed", state.refused)
    if state.wants:
        return NodeProgress("waiting", "it needs the bundle from another node")
    return NodeProgress("waiting", state.pending if knows_it and not is_rollback else "")


def _trusts(state: BundleState, bundle: Manifest) -> bool:
    return bundle.key[:KEY_PREFIX] in state.keys
