"""What reloads and rollbacks do with the versions of the configuration."""

import pytest

from gslb.config.files.accepted import Accepted, Rollback
from gslb.config.files.texts import PackedTexts
from gslb.control.rollout.decisions import (
    after_reload,
    is_rolled_back,
    must_roll_back,
    requested_rollback,
)

OLD = PackedTexts("old")
NEW = PackedTexts("new")
EARLIER = Rollback("new", 5000, "bob")


@pytest.mark.parametrize(
    ("accepted", "pending", "rollback"),
    [
        (Accepted(OLD), "", None),
        (Accepted(OLD), "new", Rollback("new", 1000, "ada")),
        (Accepted(NEW, OLD), "", Rollback("new", 1000, "ada")),
        (Accepted(OLD, OLD, auto_rolled_back="new"), "", Rollback("new", 1000, "ada")),
        (Accepted(OLD, OLD, rollback=EARLIER), "", EARLIER),  # a second rollback
        (Accepted(NEW, OLD, rollback=EARLIER), "", Rollback("new", 5001, "ada")),  # a slow clock
    ],
)
def test_which_version_is_rolled_back(accepted, pending, rollback):
    assert requested_rollback(accepted, pending, "ada", now_ms=1000) == rollback


def test_a_node_follows_only_rollbacks_of_its_active_or_pending_version():
    assert must_roll_back(Accepted(NEW, OLD), "", EARLIER)
    assert must_roll_back(Accepted(OLD), "new", EARLIER)
    assert not must_roll_back(Accepted(NEW), "", EARLIER), "it has nothing to go back to"
    assert not must_roll_back(Accepted(OLD, NEW), "", EARLIER)
    assert not must_roll_back(Accepted(NEW, OLD), "", Rollback("", 6000))


def test_only_a_confirmation_lifts_a_rollback():
    accepted = Accepted(OLD, OLD, rollback=EARLIER, auto_rolled_back="new")
    assert is_rolled_back(accepted, "new")
    assert after_reload(accepted, NEW, 6000, confirmed=False).rollback == EARLIER
    confirmed = after_reload(accepted, NEW, 6000, confirmed=True)
    assert confirmed == Accepted(NEW, OLD, rollback=Rollback("", 6000))
