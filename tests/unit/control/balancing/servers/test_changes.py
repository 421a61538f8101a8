"""What a change makes of a row, and what is refused."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.control.balancing.servers import changes as registry_changes
from gslb.control.balancing.servers.changes import change_server, register_server, remove_server
from gslb.control.balancing.servers.overlay import CHANGEABLE
from gslb.errors import ChangeRefused
from gslb.model import MAINTENANCE, Pool, Registration, Server, ServerKey

POOLS = {"web": Pool("web", (Server("a", "h", 80),), RoundRobin())}
NEW = ServerKey("web", "n")


def put(rows, key, row):
    return {k: v for k, v in rows.items() if k != key} | ({key: row} if row is not None else {})


def test_registering_is_idempotent_and_keeps_other_settings():
    row = register_server(POOLS, {}, NEW, "h", 81, {"weight": 3}, 1.0)
    assert row == Registration("web", "n", "h", 81, weight=3, created_at=1.0, updated_at=1.0)
    rows = {NEW: row}
    assert register_server(POOLS, rows, NEW, "h", 81, {"weight": 3}, 2.0) is row
    drained = change_server(POOLS, rows, NEW, {"status": MAINTENANCE}, 3.0)
    again = register_server(POOLS, {NEW: drained}, NEW, "h", 82, {}, 4.0)
    assert (again.port, again.status, again.weight) == (82, MAINTENANCE, 3)
    assert (again.created_at, again.updated_at) == (1.0, 4.0)


def test_a_declared_server_may_register_at_its_own_address_only():
    assert register_server(POOLS, {}, ServerKey("web", "a"), "h", 80, {}, 1.0) is None
    assert (
        register_server(POOLS, {}, ServerKey("web", "a"), "h", 80, {"weight": 2}, 1.0).host is None
    )
    with pytest.raises(ChangeRefused) as refused:
        register_server(POOLS, {}, ServerKey("web", "a"), "h", 81, {}, 1.0)
    assert (refused.value.status, refused.value.field) == (409, "host")


def test_a_row_without_changes_of_a_declared_server_is_deleted():
    row = change_server(POOLS, {}, ServerKey("web", "a"), {"weight": 9}, 1.0)
    rows = {row.key: row}
    assert change_server(POOLS, rows, row.key, {"weight": None}, 2.0) is None
    assert change_server(POOLS, rows, row.key, {"weight": 9}, 2.0) is row


@pytest.mark.parametrize(
    ("call", "status", "field"),
    [
        (lambda: register_server(POOLS, {}, ServerKey("no", "n"), "h", 1, {}, 0.0), 400, "pool"),
        (lambda: change_server(POOLS, {}, NEW, {"weight": 1}, 0.0), 404, ""),
        (lambda: remove_server(POOLS, {}, NEW), 404, ""),
        (lambda: remove_server(POOLS, {}, ServerKey("web", "a")), 409, ""),
        (
            lambda: remove_server(
                POOLS,
                {ServerKey("web", "a"): Registration("web", "a", weight=1)},
                ServerKey("web", "a"),
            ),
            409,
            "",
        ),
    ],
)
def test_what_is_refused(call, status, field):
    with pytest.raises(ChangeRefused) as refused:
        call()
    assert (refused.value.status, refused.value.field) == (status, field)


def test_the_registry_has_a_limit(monkeypatch):
    monkeypatch.setattr(registry_changes, "ROWS_MAX", 1)
    row = register_server(POOLS, {}, NEW, "h", 81, {}, 1.0)
    rows = {NEW: row}
    assert register_server(POOLS, rows, NEW, "h", 82, {}, 1.0).port == 82
    for call in (
        lambda: register_server(POOLS, rows, ServerKey("web", "m"), "h", 83, {}, 1.0),
        lambda: change_server(POOLS, rows, ServerKey("web", "a"), {"weight": 1}, 1.0),
    ):
        with pytest.raises(ChangeRefused, match="full") as refused:
            call()
        assert refused.value.status == 409
    assert remove_server(POOLS, rows, NEW) is row


columns = st.dictionaries(st.sampled_from(CHANGEABLE), st.none() | st.integers(1, 9))


@given(st.lists(st.tuples(st.sampled_from(["a", "n"]), columns)), st.floats(1, 9))
def test_after_any_changes_a_row_has_the_last_settings(steps, now):
    rows = {NEW: register_server(POOLS, {}, NEW, "h", 81, {}, 0.0)}
    last_changes = {"a": {}, "n": {}}
    for server_id, new in steps:
        key = ServerKey("web", server_id)
        last_changes[server_id] |= new
        rows = put(rows, key, change_server(POOLS, rows, key, new, now))
    for server_id, last in last_changes.items():
        row = rows.get(ServerKey("web", server_id))
        left = {column: value for column, value in last.items() if value is not None}
        assert (row is None) == (server_id == "a" and not left)
        assert {
            w: getattr(row, w) for w in CHANGEABLE if row and getattr(row, w) is not None
        } == left
