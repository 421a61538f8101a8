"""The journal of machines: what a driver lists is found again or reported; old and broken files."""

import pytest
from pydantic import ValidationError

from gslb.common.json_documents import from_json, to_json
from gslb.control.autoscaling.machine_journal import (
    FORGET_S,
    REQUESTS_MAX,
    TERMINATED_S,
    MachineJournal,
)
from gslb.control.autoscaling.models import OfferedServer, PoolServer, SavedJournal

UNIX = 1_700_000_000.0


def free(_address):
    return ""


def journal(lists=True):
    return MachineJournal("node/web", lists=lists)


def listed(made, *servers, pool=(), now=100.0):
    return made.record_list(servers, {one.server_id: one for one in pool}, free, began=now, now=now)


def one(number, request=""):
    return OfferedServer(f"m{number}", "10.0.0.1", number, request)


def with_leaving_machine():
    """A journal with one request, and its machine, which leaves."""
    made = journal()
    request = made.add_request(1, UNIX, 0.0)
    made.begin(request, 0.0)
    made.record_response(request, [one(1)], {}, free)
    machine = made.machines["m1"]
    made.mark_terminating(machine, 0.0)
    return made, request, machine


def test_servers_of_a_late_call_are_found_by_its_id_also_after_a_restart():
    made = journal()
    request = made.add_request(2, UNIX, 0.0)
    made.begin(request, 0.0)
    again = journal()
    again.restore(from_json(SavedJournal, to_json(made.dump(5.0))), 1000.0)
    assert again.total(["web-1"]) == 3
    found = listed(
        again, one(1, request.id), one(2, request.id), one(3, request.id), one(4), now=1100.0
    )
    assert [machine.server_id for machine in found] == ["m1", "m2"]
    assert again.unknown == ()  # a request of another node may become known yet
    assert again.expects_changes
    listed(again, one(1, request.id), one(2, request.id), one(3, request.id), one(4), now=1110.0)
    assert [known.server_id for known in again.unknown] == ["m4"]
    assert again.machines["m3"].terminating  # more than were asked for
    assert again.open_request() is None


def test_an_empty_list_shows_nothing():
    made, _, machine = with_leaving_machine()
    made.record_termination(machine, "no permission", 10.0)
    listed(made, one(9))
    assert machine.terminated  # it is gone without our call
    machine.terminated, machine.tries = False, 1
    listed(made)
    assert not machine.terminated


def test_a_machine_that_still_runs_after_its_termination_is_terminated_again():
    made, request, machine = with_leaving_machine()
    made.record_termination(machine, "", 10.0)
    listed(made, one(1, request.id), now=20.0)
    assert machine.terminated  # a cloud may list it for a while
    assert made.unknown == ()
    listed(made, one(1, request.id), now=10.0 + TERMINATED_S)
    assert not machine.terminated
    made.record_termination(machine, "", 400.0)
    made.expire(400.0 + FORGET_S)
    assert made.machines == {}


def test_servers_of_the_pool_are_not_unknown():
    made = journal()
    pool = PoolServer("web-1", "10.0.0.1", 1), PoolServer("web-2", "10.0.0.1", 2)
    for _ in range(2):
        listed(made, one(1), OfferedServer("web-2", "10.0.0.7", 1), one(3), pool=pool)
    assert [known.server_id for known in made.unknown] == ["m3"]


def test_start_requests_are_limited_and_a_dead_server_stays_replaced():
    made = journal()
    made.add_request(1, UNIX, 0.0).replaces.append("web-2")
    for number in range(2 * REQUESTS_MAX):
        for request in made.start_requests.values():
            request.is_open = False
        made.add_request(1, UNIX + number, 0.0)
    assert len(made.start_requests) == REQUESTS_MAX
    assert made.replaced() == {"web-2"}


@pytest.mark.parametrize(
    "broken",
    [
        {},
        {"start_requests": [], "machines": [{}]},
        {"start_requests": [7], "machines": []},
        {"start_requests": 1, "machines": []},
    ],
)
def test_a_journal_of_another_form_is_refused(broken):
    with pytest.raises(ValidationError):
        from_json(SavedJournal, broken)


def test_a_value_of_another_type_is_refused():
    made = journal()
    made.add_request(2, UNIX, 0.0)
    kept = to_json(made.dump(0.0))
    kept["start_requests"][0]["count"] = "two"
    with pytest.raises(ValidationError, match="count"):
        from_json(SavedJournal, kept)


def test_another_node_finds_the_servers_of_a_request_and_can_terminate_them():
    first, second = journal(), journal()
    request = first.add_request(3, UNIX, 0.0)
    first.begin(request, 0.0)
    first.record_response(request, [one(1), one(2)], {}, free)
    second.learn(first.shared_requests(), 0.0)
    second.learn(first.shared_requests(), 5.0)
    assert [
        machine.server_id for machine in listed(second, one(1, request.id), one(2, request.id))
    ] == ["m1", "m2"]
    assert second.missing() == 0
    first.mark_terminating(first.machines["m1"], 0.0)
    assert first.terminating() == [("m1", request.id)]
    second.mark_terminating(second.machines["m1"], 0.0)
    second.record_list([one(2, request.id)], {}, free, began=200.0, now=200.0, is_follower=True)
    assert second.machines["m1"].terminated


def test_a_machine_that_is_listed_under_another_name_and_address_is_not_terminated():
    made = journal()
    request = made.add_request(1, UNIX, 0.0)
    made.begin(request, 0.0)
    made.record_response(request, [one(1)], {}, free)
    for _ in range(2):
        assert listed(made, OfferedServer("i-0a1b", "192.0.2.7", 80, request.id)) == []
    assert [known.server_id for known in made.unknown] == ["i-0a1b"]
    assert made.machines.keys() == {"m1"}
