"""What an old worker learns after a restart in place. tests/e2e/test_restart.py has real nodes."""

import os
from dataclasses import replace

import pytest

from gslb.model import Leadership, RegionStatus, Server, ServerFlags, State, Status
from gslb.model.pauses import Pause, PauseCounts
from gslb.node.worker.status_follower import STATUS_STALE_S, StatusFollower
from gslb.runtime.messages import PauseProgress
from gslb.runtime.old_worker_channel import OldWorkerReport, report_mailbox, status_mailbox
from gslb.runtime.old_worker_table import OldWorkerTable
from tests.support.proxy.proxy_harness import pool_of

PID = 7
HANDOVER_AT = 100.0
STALE_AT = HANDOVER_AT + STATUS_STALE_S
B_DOWN = {"db/b": State.DOWN}
BOTH_DOWN = {"db/a": State.DOWN, "db/b": State.DOWN}
# Workers of earlier versions read this, so its fields must stay.
MESSAGE = {
    "addresses": {"db/a": ["10.0.0.1", 5432], "db/b": ["10.0.0.2", 5432]},
    "servers": {"db/b": "down"},
    "fail_open": {},
    "keep_open": {},
    "leaders": {"www": {"region": "east", "checks": {"east": {"state": "up"}}}},
    "paused": {"www": {"id": "1", "expires_at": 130.0}},
}


@pytest.fixture
def table():
    table = OldWorkerTable()
    table.add(PID, ends_at=3600)
    yield table
    os.close(table.descriptor)


@pytest.fixture
def follower(table):
    servers = Server("a", "10.0.0.1", 5432), Server("b", "10.0.0.2", 5432)
    web = replace(pool_of([]), servers=servers)
    pools = web, replace(web, name="db", close_on_down=True)
    return StatusFollower(table, PID, pools, Status(servers=B_DOWN), HANDOVER_AT)


def test_an_old_worker_follows_servers_leaders_and_pauses_for_as_long_as_control_writes(
    table, follower
):
    control = status_mailbox(table)
    control.write(MESSAGE | {"of_a_later_version": 1}, 101)
    status = follower.poll(101)
    assert status.leaders["www"].is_settled
    assert status.paused == {"www": Pause("1", 130.0)}

    leaders = {"www": Leadership("west", checks={"west": RegionStatus(State.UP)})}
    switched = MESSAGE | {"servers": {"db/a": "down"}, "leaders": leaders, "paused": {}}
    control.write(switched, 102)
    assert follower.poll(102) == Status(servers={"db/a": State.DOWN}, leaders=leaders)

    control.write(switched, 3000)
    assert follower.poll(3000) is None
    assert follower.poll(3000 + STATUS_STALE_S).servers == BOTH_DOWN


@pytest.mark.parametrize(
    ("message", "written_at"),
    [
        pytest.param(None, None, id="none"),
        pytest.param(MESSAGE | {"servers": []}, 150, id="incompatible"),
        pytest.param(MESSAGE, 99, id="from an earlier restart"),
    ],
)
def test_without_a_status_only_pools_with_close_on_down_go_down(
    table, follower, message, written_at, caplog
):
    if message is not None:
        status_mailbox(table).write(message, written_at)
    assert follower.poll(STALE_AT - 1) is None
    assert follower.poll(STALE_AT).servers == BOTH_DOWN
    assert "no state of db/a" in caplog.text
    assert report_mailbox(table, 0).read() is None


@pytest.mark.parametrize("addresses", [{}, {"db/a": ["10.9.9.1", 1], "db/b": ["10.9.9.2", 1]}])
def test_servers_that_were_removed_or_moved_do_not_count_as_up(table, follower, addresses):
    status_mailbox(table).write(MESSAGE | {"addresses": addresses, "servers": {}}, 150)
    assert follower.poll(150).servers == B_DOWN
    assert follower.poll(STALE_AT).servers == BOTH_DOWN


def test_a_half_written_status_is_ignored(table, follower):
    status_mailbox(table).write(MESSAGE, 101)
    os.pwrite(table.descriptor, b"9.0}}}", os.fstat(table.descriptor).st_size - 6)
    assert follower.poll(101) is None


def test_an_old_worker_reports_its_part_in_a_pause(table, follower):
    status_mailbox(table).write(MESSAGE, 101)
    counts = PauseCounts(in_flight=2)
    follower.record(PauseProgress("www", "1", counts))
    follower.poll(101)
    assert report_mailbox(table, 0).read() == OldWorkerReport(PID, {"1": counts})


def test_an_old_worker_learns_that_clients_must_leave_its_region(table, follower):
    drain = {"regions": {"west": "up"}, "draining": True, "session_share": 0}
    status_mailbox(table).write(MESSAGE | drain | {"held": {"www": ["east"]}}, 101)
    status = follower.poll(101)
    assert (status.draining, status.session_share, status.held) == (True, 0, {"www": ("east",)})
    assert status.regions["west"].state is State.UP


def test_an_old_worker_follows_which_servers_fail_open_and_keep_their_connections(table, follower):
    control = status_mailbox(table)
    control.write(MESSAGE | {"fail_open": {"db/a": True}, "keep_open": {"db/b": True}}, 101)
    assert follower.poll(101).server_flags == {
        "db/a": ServerFlags(may_fail_open=True),
        "db/b": ServerFlags(is_kept_open=True),
    }

    control.write(MESSAGE | {"keep_open": {"db/b": True}}, 102)
    assert follower.poll(102).server_flags == {"db/b": ServerFlags(is_kept_open=True)}
    assert not follower.poll(102 + STATUS_STALE_S).server_flags["db/b"].is_kept_open
