"""What `gslb apply` and `gslb rollback` conclude from the states of the nodes."""

from dataclasses import replace

import pytest

from gslb.config.files.bundle import Manifest
from gslb.control.rollout.bundles.models import BundleOverview, BundleState
from gslb.control.rollout.bundles.progress import NodeProgress, cluster_progress

BUNDLE = Manifest(cluster="test", version="5", replaces="4", key="AAAAAAAAaaaa")
OLD = BundleState(uses="4", newest="4", keys=("AAAAAAAA",))
NEW = replace(OLD, uses="5", newest="5")


def overview(node, nodes, unreachable=()):
    return BundleOverview(node=node, cluster="test", nodes=nodes, unreachable=unreachable)


@pytest.mark.parametrize(
    ("state", "is_rollback", "expected", "detail"),
    [
        (NEW, False, "done", ""),
        (replace(OLD, refused="of version 4"), False, "waiting", ""),
        (replace(OLD, newest="5", pending="the canary"), False, "waiting", "the canary"),
        (replace(OLD, newest="5", refused="no secret"), False, "failed", "no secret"),
        (BundleState(), False, "failed", "uses its files"),
        (replace(OLD, keys=("BBBBBBBB",)), False, "failed", "doesn't have this key"),
        (NEW, True, "waiting", ""),
        (replace(OLD, newest="5", pending="the canary"), True, "waiting", ""),
        (replace(OLD, newest="5", refused="no secret"), True, "waiting", ""),
        (replace(OLD, newest="5", rolled_back=True), True, "done", ""),
        (replace(NEW, rolled_back=True, refused="no secret"), True, "failed", "no secret"),
    ],
)
def test_the_progress_of_a_node(state, is_rollback, expected, detail):
    views = [overview("edge-1", {"edge-1": state})]
    [progress] = cluster_progress(views, BUNDLE, is_rollback=is_rollback).values()
    assert progress.state == expected
    assert detail in progress.detail


def test_a_node_is_unreachable_only_if_none_hears_it_and_knows_its_own_state_best():
    views = [
        overview("edge-1", {"edge-1": NEW}, ["edge-2", "west", "east"]),
        overview("edge-2", {"edge-1": OLD, "edge-2": NEW, "west/a": NEW}, ["east"]),
    ]
    done = NodeProgress("done")
    assert cluster_progress(views, BUNDLE, is_rollback=False) == {
        "edge-1": done,
        "edge-2": done,
        "west/a": done,
        "east": NodeProgress("unreachable"),
    }
