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


def listed(machines, *servers, pool=(), now=100.0):
    return machines.record_list(
        servers, {server.server_id: server for server in pool}, free, began=now, now=now
    )


def offered_server(number, request=""):
    return OfferedServer(f"m{number}", "10.0.0.1", number, request)


def with_leaving_machine():
    """A journal with one request, and its machine, which leaves."""
    machines = journal()
    request = machines.add_request(1, UNIX, 0.0)
    machines.begin(request, 0.0)
    machines.record_response(request, [offered_server(1)], {}, free)
    machine = machines.machines["m1"]
    machines.mark_terminating(machine, 0.0)
    return machines, request, machine


def test_servers_of_a_late_call_are_found_by_its_id_also_after_a_restart():
    machines = journal()
    request = machines.add_request(2, UNIX, 0.0)
    machines.begin(request, 0.0)
    again = journal()
    again.restore(from_json(SavedJournal, to_json(machines.dump(5.0))), 1000.0)
    assert again.total(["web-1"]) == 3
    recorded = listed(
        again,
        offered_server(1, request.id),
        offered_server(2, request.id),
        offered_server(3, request.id),
        offered_server(4),
        now=1100.0,
    )
    assert [machine.server_id for machine in recorded] == ["m1", "m2"]
    assert again.unknown == ()  # a request of another node may become known yet
    assert again.expects_changes
    listed(
        again,
        offered_server(1, request.id),
        offered_server(2, request.id),
        offered_server(3, request.id),
        offered_server(4),
        now=1110.0,
    )
    assert [machine.server_id for machine in again.unknown] == ["m4"]
    assert again.machines["m3"].terminating  # more than were asked for
    assert again.open_request() is None


def test_an_empty_list_shows_nothing():
    machines, _, machine = with_leaving_machine()
    machines.record_termination(machine, "no permission", 10.0)
    listed(machines, offered_server(9))
    assert machine.terminated  # it is gone without our call
    machine.terminated = False
    machine.tries = 1
    listed(machines)
    assert not machine.terminated


def test_a_machine_that_still_runs_after_its_termination_is_terminated_again():
    machines, request, machine = with_leaving_machine()
    machines.record_termination(machine, "", 10.0)
    listed(machines, offered_server(1, request.id), now=20.0)
    assert machine.terminated  # a cloud may list it for a while
    assert machines.unknown == ()
    listed(machines, offered_server(1, request.id), now=10.0 + TERMINATED_S)
    assert not machine.terminated
    machines.record_termination(machine, "", 400.0)
    machines.expire(400.0 + FORGET_S)
    assert machines.machines == {}


def test_servers_of_the_pool_are_not_unknown():
    machines = journal()
    pool = PoolServer("web-1", "10.0.0.1", 1), PoolServer("web-2", "10.0.0.1", 2)
    for _ in range(2):
        listed(
            machines,
            offered_server(1),
            OfferedServer("web-2", "10.0.0.7", 1),
            offered_server(3),
            pool=pool,
        )
    assert [machine.server_id for machine in machines.unknown] == ["m3"]


def test_start_requests_are_limited_and_a_dead_server_stays_replaced():
    machines = journal()
    machines.add_request(1, UNIX, 0.0).replaces.append("web-2")
    for number in range(2 * REQUESTS_MAX):
        for request in machines.start_requests.values():
            request.is_open = False
        machines.add_request(1, UNIX + number, 0.0)
    assert len(machines.start_requests) == REQUESTS_MAX
    assert machines.replaced() == {"web-2"}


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
    machines = journal()
    machines.add_request(2, UNIX, 0.0)
    saved = to_json(machines.dump(0.0))
    saved["start_requests"][0]["count"] = "two"
    with pytest.raises(ValidationError, match="count"):
        from_json(SavedJournal, saved)


def test_another_node_finds_the_servers_of_a_request_and_can_terminate_them():
    first = journal()
    second = journal()
    request = first.add_request(3, UNIX, 0.0)
    first.begin(request, 0.0)
    first.record_response(request, [offered_server(1), offered_server(2)], {}, free)
    second.learn(first.shared_requests(), 0.0)
    second.learn(first.shared_requests(), 5.0)
    assert [
        machine.server_id
        for machine in listed(second, offered_server(1, request.id), offered_server(2, request.id))
    ] == ["m1", "m2"]
    assert second.missing() == 0
    first.mark_terminating(first.machines["m1"], 0.0)
    assert first.terminating() == [("m1", request.id)]
    second.mark_terminating(second.machines["m1"], 0.0)
    second.record_list(
        [offered_server(2, request.id)], {}, free, began=200.0, now=200.0, is_follower=True
    )
    assert second.machines["m1"].terminated


def test_a_machine_that_is_listed_under_another_name_and_address_is_not_terminated():
    machines = journal()
    request = machines.add_request(1, UNIX, 0.0)
    machines.begin(request, 0.0)
    machines.record_response(request, [offered_server(1)], {}, free)
    for _ in range(2):
        assert listed(machines, OfferedServer("i-0a1b", "192.0.2.7", 80, request.id)) == []
    assert [machine.server_id for machine in machines.unknown] == ["i-0a1b"]
    assert machines.machines.keys() == {"m1"}
