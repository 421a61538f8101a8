"""The transitions between the revisions of a node."""

from dataclasses import replace

import pytest

from gslb.config.compile.plan import compile_plan
from gslb.config.files.revisions import NOTHING, Revisions, Rollback
from gslb.config.files.texts import Revision
from gslb.control.rollout import decisions
from gslb.control.rollout.decisions import ReloadRequest
from tests.support.config_files import CLUSTER, EAST, loaded

OLD = Revision("old")
NEW = Revision("new")
CHANGED = Revisions(NEW, OLD, "new")


def test_previous_is_the_last_other_revision_that_has_served():
    assert decisions.activated(Revisions(OLD), NEW) == CHANGED
    assert decisions.activated(CHANGED, NEW) == CHANGED
    assert decisions.activated(replace(CHANGED, phase="joining"), Revision("next")).previous == OLD
    assert decisions.activated(CHANGED, Revision("next"), skips_active=True).previous == OLD


def test_a_restart_forgets_the_previous_revision_only_if_it_was_rolled_back():
    assert decisions.restarted(CHANGED).previous == OLD
    assert decisions.restarted(replace(CHANGED, rollback=Rollback("old", 1))).previous == NOTHING


def test_no_series_of_rollbacks_goes_back_more_than_one_step():
    reverted = decisions.reverted(CHANGED)
    assert (reverted.active, reverted.latest) == (OLD, "new")
    assert decisions.can_roll_back(CHANGED, "new")
    assert decisions.can_roll_back(reverted, "new")
    assert not decisions.can_roll_back(reverted, "old")


def test_only_a_confirmation_lifts_a_rollback_or_a_failure():
    rolled_back = decisions.reverted(replace(CHANGED, rollback=Rollback("new", 5000, "bob")))
    failed = decisions.reverted(CHANGED, "no port")
    for revisions, reason in ((rolled_back, "bob has rolled back"), (failed, "no port")):
        assert reason in decisions.objection(decisions.offered(revisions, "new"), "new")
        assert not decisions.objection(decisions.offered(revisions, "next"), "next")
        assert decisions.confirmed(revisions, {"clients-move"}, 1000) == revisions
        assert not decisions.objection(decisions.confirmed(revisions, {"rolled-back"}, 1000), "new")
    lifted = decisions.confirmed(rolled_back, {"rolled-back"}, 1000)
    assert lifted.rollback == Rollback("", 5001)  # a slow clock


def test_a_node_objects_only_to_the_version_that_has_failed():
    assert not decisions.objection(decisions.reverted(CHANGED, "no port"), "next")
    assert not decisions.objection(decisions.reverted(CHANGED), "new")


def test_a_node_never_objects_to_the_version_that_it_uses():
    assert not decisions.objection(replace(CHANGED, rollback=Rollback("new", 1)), "new")


def test_a_failure_is_that_of_the_active_version_though_a_later_one_waits():
    waiting = decisions.offered(CHANGED, "next")
    assert decisions.reverted(waiting, "no port").latest == "new"
    assert decisions.reverted(waiting).latest == "next"


def test_a_node_that_its_peers_keep_from_joining_serves_once_an_operator_accepts_that():
    joining = replace(CHANGED, phase="joining")
    assert decisions.confirmed(joining, {"rolled-back"}, 0).phase == "joining"
    assert decisions.confirmed(joining, {"refused-by-peer"}, 0).phase == "serving"


@pytest.mark.parametrize(("newest", "winner"), [("", "b"), ("a", "a"), ("b", "b"), ("c", "b")])
def test_the_later_rollback_wins_unless_only_the_other_is_about_the_newest_version(newest, winner):
    first, second = Rollback("a", 1), Rollback("b", 2)
    assert decisions.supersedes(first, second, newest) is (winner == "a")
    assert decisions.supersedes(second, first, newest) is (winner == "b")


def test_lifting_a_rollback_does_not_undo_a_later_one():
    assert not decisions.supersedes(Rollback("", 1), Rollback("a", 2), "")


def test_a_shared_reload_names_who_has_confirmed_it():
    confirmation = ReloadRequest(accepted=frozenset({"clients-move"}), author="ada")
    assert decisions.merged([ReloadRequest(author="bob"), confirmation]) == confirmation


def test_one_request_is_enough_to_skip_the_canary_of_a_shared_reload():
    skip = ReloadRequest(skip_canary=True, author="ada", catches_up_with="new")
    assert decisions.merged([ReloadRequest(author="bob"), skip]) == skip


@pytest.mark.parametrize(
    ("canary", "role", "has_store", "is_needed"),
    [
        ("1m", "edge", False, True),
        ("1m", "region", True, True),
        ("1m", "region", False, False),
        ("0s", "edge", True, False),
    ],
)
def test_a_region_has_a_canary_only_with_the_store(tmp_path, canary, role, has_store, is_needed):
    config = loaded(tmp_path, {"gslb.yaml": f"{CLUSTER}reload: {{canary: {canary}}}\n"})
    assert decisions.needs_canary(config, role, has_shared_store=has_store) is is_needed


def test_the_canary_is_among_the_nodes_of_a_role_and_knows_which_regions_change(tmp_path):
    old = loaded(tmp_path)
    assert decisions.canary_order(old, "edge") == ("edge-1", "edge-2")
    assert sorted(decisions.canary_order(old, "region")) == ["east", "west"]
    new = loaded(tmp_path, {"east.yaml": EAST.replace("port: 80", "port: 81")})
    assert decisions.changed_regions(old, new) == {"east"}


def test_a_change_of_records_alone_cannot_make_clients_fare_worse(tmp_path):
    plan = compile_plan(loaded(tmp_path), generation=0, region=None, geo=None)
    assert not decisions.affects_clients(plan, replace(plan, zones={}))
    assert decisions.affects_clients(plan, replace(plan, services={}))
