"""The state of autoscaling on disk."""

from gslb.common.json_documents import from_json, to_json
from gslb.control.balancing.autoscaling.models import SavedPool, SavedScaling


def test_the_saved_state_is_read_again():
    state = SavedScaling({"web": SavedPool(frozenset("ab"), frozenset("b"))}, ("eu/b",))
    assert from_json(SavedScaling, to_json(state)) == state


def test_a_missing_file_is_an_empty_state():
    assert from_json(SavedScaling, {}) == SavedScaling()
