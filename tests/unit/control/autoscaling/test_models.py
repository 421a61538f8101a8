"""Start requests and machines in the state directory."""

from dataclasses import replace

from gslb.common.json_documents import from_json, to_json
from gslb.control.autoscaling.models import (
    Machine,
    OfferedServer,
    SavedJournal,
    SavedScaling,
    StartRequest,
)

REQUEST = StartRequest("node/web/1", 2, 1.5, 3.0, ["web-2"], found=1, missing=1, tries=3)
SETTINGS = {"weight": 2, "zone": "7", "status": None}
MACHINE = Machine("web-7", "10.0.0.7", 80, "node/web/1", SETTINGS, terminating=True, until=7.0)


def test_the_saved_state_is_read_again():
    state = SavedScaling({"web": SavedJournal((REQUEST,), (MACHINE,))}, ("eu/b",))
    document = to_json(state)
    assert from_json(SavedScaling, document) == state
    document["pools"]["web"]["machines"][0]["of a later version"] = 1
    assert from_json(SavedScaling, document) == state


def test_a_missing_file_is_an_empty_state():
    assert from_json(SavedScaling, {}) == SavedScaling({}, ())


def test_a_call_in_progress_is_not_saved():
    request = replace(REQUEST, retry_at=9.0, listed=True, calling=True)
    assert request.shifted(-1.0) == replace(REQUEST, at=2.0)
    machine = replace(MACHINE, retry_at=9.0, settled_at=5.0, calling=True, reason="no quota")
    assert machine.shifted(-1.0) == replace(MACHINE, until=6.0)


def test_a_server_is_named_with_its_address():
    assert str(OfferedServer("web-7", "10.0.0.7", 80)) == "web-7 at 10.0.0.7 port 80"
