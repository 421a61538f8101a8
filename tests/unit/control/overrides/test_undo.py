"""What an undo restores."""

import pytest

from gslb.control.overrides.requests import apply_request
from gslb.control.overrides.undo import UndoLog
from gslb.errors import ChangeRefused
from gslb.health.overrides.override_map import OVERRIDES_MAX, Overrides
from tests.support.control.overrides import override_request, set_override


def after_undo(overrides, replaced):
    """Force eu up at 2 s, undo that at 9 s, and return the active overrides."""
    log = UndoLog()
    change_id = log.add(set_override(overrides, "eu", "up", now_ms=2000), replaced)
    apply_request(overrides, override_request("eu", "auto", undo=change_id), 9000, undo_log=log)
    return overrides.active(9000)


@pytest.mark.parametrize("fields", [{"expires_ms": 5000}, {"lease_id": 16 * "a"}])
def test_a_lease_or_an_override_that_has_expired_is_not_restored(fields):
    overrides = Overrides("edge-1")
    assert after_undo(overrides, set_override(overrides, "eu", "drain", **fields)) == []


def test_the_hold_of_one_edge_is_restored_for_all_nodes():
    overrides = Overrides("edge-1")
    [hold] = after_undo(overrides, set_override(overrides, "eu", "hold", is_confirmed=False))
    assert (hold.kind, hold.is_confirmed) == ("hold", True)


def test_a_restored_hold_does_not_seem_to_have_newer_data_than_a_later_one():
    overrides = Overrides("edge-1")
    first = set_override(overrides, "eu", "hold")
    second = set_override(overrides, "us", "hold", now_ms=1000)
    _, restored = after_undo(overrides, first)
    assert restored.hold_stamp == first.stamp < second.stamp


def test_only_the_latest_changes_are_remembered():
    overrides, log = Overrides("edge-1"), UndoLog()
    change_id = log.add(set_override(overrides, "eu", "drain"), None)
    for _ in range(OVERRIDES_MAX):
        log.add(set_override(overrides, "us", "drain"), None)
    with pytest.raises(ChangeRefused, match="doesn't remember"):
        log.reversal(override_request("eu", "auto", undo=change_id), overrides, 1)
