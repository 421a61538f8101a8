"""What `gslb apply` and `gslb rollback` conclude from the states of the nodes."""

from dataclasses import replace

import pytest

from gslb.config.files.bundle import Manifest
from gslb.control.rollout.models import ConfigurationState, RolloutOverview
from gslb.control.rollout.progress import Goal, NodeProgress, cluster_progress

BUNDLE = Manifest(cluster="test", version="5-0", replaces="4-0", key="AAAAAAAAaaaa")
OLD = ConfigurationState(version="4-0", latest="4-0", keys=("AAAAAAAA",))
NEW = replace(OLD, version="5-0", latest="5-0")


def overview(node, nodes, unreachable=()):
    return RolloutOverview(
        node=node, cluster="test", own=nodes.pop(node), others=nodes, unreachable=unreachable
    )


@pytest.mark.parametrize(
    ("state", "is_rollback", "expected", "detail"),
    [
        (NEW, False, "done", ""),
        (replace(NEW, activating=True, needs_restart=("log",)), False, "activating", "for log"),
        (replace(OLD, refused="of version 4"), False, "waiting", ""),
        (replace(OLD, latest="5-0", pending="the canary"), False, "waiting", "the canary"),
        (replace(OLD, latest="5-0", refused="no secret"), False, "failed", "no secret"),
        (ConfigurationState(), False, "failed", "is missing"),
        (replace(OLD, keys=("BBBBBBBB",)), False, "failed", "doesn't have this key"),
        (NEW, True, "waiting", ""),
        (replace(OLD, latest="5-0", pending="the canary"), True, "waiting", ""),
        (replace(OLD, latest="5-0", refused="no secret"), True, "waiting", ""),
        (replace(OLD, latest="5-0", rolled_back="5-0"), True, "done", ""),
        (replace(NEW, rolled_back="5-0", refused="no secret"), True, "failed", "no secret"),
    ],
)
def test_the_progress_of_a_node(state, is_rollback, expected, detail):
    views = [overview("edge-1", {"edge-1": state})]
    [progress] = cluster_progress(
        views, Goal(version="5-0", bundle=BUNDLE, is_rollback=is_rollback)
    ).values()
    assert progress.state == expected
    assert detail in progress.detail


def test_a_node_is_unreachable_only_if_none_hears_it_and_knows_its_own_state_best():
    views = [
        overview("edge-1", {"edge-1": NEW}, ["edge-2", "west", "east"]),
        overview("edge-2", {"edge-1": OLD, "edge-2": NEW, "west/a": NEW}, ["east"]),
    ]
    done = NodeProgress("done")
    assert cluster_progress(views, Goal(version="5-0")) == {
        "edge-1": done,
        "edge-2": done,
        "west/a": done,
        "east": NodeProgress("unreachable"),
    }
