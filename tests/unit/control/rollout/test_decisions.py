"""The transitions between the revisions of a node."""

from dataclasses import replace

from gslb.config.files.revisions import Revisions, Rollback
from gslb.config.files.texts import Revision
from gslb.control.rollout import decisions
from gslb.control.rollout.decisions import ReloadRequest

OLD = Revision("old")
NEW = Revision("new")
CHANGED = Revisions(NEW, OLD, "new")


def test_previous_is_the_last_other_revision_that_has_served():
    assert decisions.activated(Revisions(OLD), NEW) == CHANGED
    assert decisions.activated(CHANGED, NEW) == CHANGED
    assert decisions.activated(replace(CHANGED, phase="joining"), Revision("next")).previous == OLD


def test_no_series_of_rollbacks_goes_back_more_than_one_step():
    reverted = decisions.reverted(CHANGED)
    assert (reverted.active, reverted.latest) == (OLD, "new")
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


def test_a_shared_reload_names_who_has_confirmed_it():
    confirmation = ReloadRequest(accepted=frozenset({"clients-move"}), author="ada")
    assert decisions.merged([ReloadRequest(author="bob"), confirmation]) == confirmation
