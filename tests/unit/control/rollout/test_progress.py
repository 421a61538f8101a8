"""What `gslb apply` and `gslb rollback` conclude from the states of the nodes."""

from dataclasses import replace

import pytest

from gslb.config.files.bundle import Manifest
from gslb.control.rollout.models import UNKNOWN_VERSION, ConfigurationState, RolloutOverview
from gslb.control.rollout.progress import Goal, NodeProgress, cluster_progress, replaced_version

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
        (replace(NEW, undone=True, refused="it can't"), False, "stuck", "it can't"),
        (replace(OLD, latest="5-0", undone=True, refused="worse"), False, "undone", "worse"),
        (replace(NEW, activating=True, needs_restart=("log",)), False, "activating", "for log"),
        (replace(OLD, refused="of version 4"), False, "waiting", ""),
        (replace(OLD, latest="5-0", pending="the canary"), False, "waiting", "the canary"),
        (replace(OLD, latest="5-0", refused="no secret"), False, "failed", "no secret"),
        (ConfigurationState(), False, "failed", "is missing"),
        (replace(OLD, keys=("BBBBBBBB",)), False, "failed", "doesn't have this key"),
        (ConfigurationState(version=UNKNOWN_VERSION), False, "waiting", ""),
        (ConfigurationState(version=UNKNOWN_VERSION), True, "waiting", ""),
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


REFUSING = replace(OLD, latest="5-0", refused="no secret")


@pytest.mark.parametrize(
    ("states", "version"),
    [
        ({}, "5-0"),
        ({"edge-2": REFUSING}, "4-0"),
        ({"edge-2": OLD}, "5-0"),
        ({"edge-2": replace(NEW, refused="a later one")}, "5-0"),
        ({"eu/c": REFUSING}, "5-0"),
        ({"eu/c": REFUSING, "eu/d": REFUSING}, "4-0"),
        ({"eu/c": replace(REFUSING, undone=True)}, "4-0"),
        ({"eu/c": replace(OLD, undone=True)}, "5-0"),
    ],
)
def test_no_rollback_returns_to_a_bundle_that_was_undone_or_that_half_of_a_role_refused(
    states, version
):
    nodes = dict.fromkeys(("edge-1", "eu/a", "eu/b"), NEW) | states
    assert replaced_version([replace(overview("edge-1", nodes), newest=BUNDLE)]) == version
