"""Merging the configured pools with the rows of the registry."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.common.json_documents import to_json
from gslb.control.balancing.servers.overlay import (
    CHANGEABLE,
    find_server,
    list_servers,
    preview_change,
)
from gslb.control.balancing.servers.responses import ServerPreview, SettingDifference
from gslb.control.plans.pools import merge
from gslb.health.checks.http import HttpCheck
from gslb.model import (
    ACTIVE,
    INACTIVE,
    MAINTENANCE,
    HealthCheck,
    Pool,
    Registration,
    Server,
    ServerKey,
)

HEALTH = HealthCheck(HttpCheck("/health", expect="200"), timeout_s=0.5)
A = Server("a", "10.0.0.1", 80, weight=2)
B = Server("b", "10.0.0.2", 80)
POOLS = {
    "web": Pool("web", (A, B), RoundRobin(), HEALTH),
    "api": Pool("api", (replace(A, id="x"),), RoundRobin()),
}

rows = st.builds(
    Registration,
    st.sampled_from(["web", "api", "gone"]),
    st.sampled_from("abcx"),
    host=st.none() | st.just("10.0.0.9"),
    port=st.just(8080),
    weight=st.none() | st.integers(0, 9),
    max_connections=st.none() | st.integers(0, 9),
    health_check_url=st.none() | st.sampled_from(["/up", "http://10.0.0.5:81/up"]),
    timeout_ms=st.none() | st.integers(10, 9999),
    protocol=st.none() | st.sampled_from(["http", "tcp"]),
    status=st.none() | st.sampled_from([ACTIVE, INACTIVE, MAINTENANCE]),
    created_at=st.floats(0, 9),
)


def merged(*rows: Registration) -> dict[str, tuple[Server, ...]]:
    return {name: pool.servers for name, pool in merge(POOLS, rows).items()}


def test_the_configured_address_takes_precedence():
    row = Registration("web", "a", "10.9.9.9", 99)
    assert merged(row)["web"] == (A, B)
    assert "10.9.9.9 port 99" in find_server(POOLS, {row.key: row}, row.key).note


def test_registered_servers_stand_behind_the_declared_ones_the_oldest_first():
    new = Registration("web", "z", "h", 1, created_at=1)
    newer = Registration("web", "c", "h", 2, created_at=2)
    assert [server.id for server in merged(newer, new)["web"]] == ["a", "b", "z", "c"]
    assert merged(new)["web"][2] == Server("z", "h", 1)


@pytest.mark.parametrize(
    ("row", "origin", "note"),
    [
        (Registration("gone", "a", "h", 1), "orphan", "no pool 'gone'"),
        (Registration("web", "gone", weight=3), "orphan", "no longer in the configuration"),
        (Registration("web", "c", "h", 1), "registered", ""),
        (Registration("web", "a", weight=3), "declared", ""),
    ],
)
def test_what_fits_nothing_is_kept_and_shown_as_an_orphan(row, origin, note):
    server = find_server(POOLS, {row.key: row}, row.key)
    assert server.origin == origin
    assert note in server.note
    assert ("c" in {s.id for s in merged(row)["web"]}) == (origin == "registered")
    assert server in list(list_servers(POOLS, {row.key: row}))


def test_server_shows_declared_and_effective_settings_and_their_differences():
    row = Registration("web", "a", weight=5, status=ACTIVE)
    server = find_server(POOLS, {row.key: row}, row.key)
    assert (server.declared.weight, server.effective.weight, server.differs) == (
        2,
        5,
        {"weight": SettingDifference(2, 5)},
    )
    assert server.effective.health_check_url == "/health"
    assert find_server(POOLS, {}, ServerKey("web", "a")).differs == {}
    assert find_server(POOLS, {}, ServerKey("web", "nobody")) is None


@given(st.lists(rows, unique_by=lambda row: row.key))
def test_the_list_and_the_pools_agree(rows):
    table = {row.key: row for row in rows}
    pools = merge(POOLS, rows)
    shown = list(list_servers(POOLS, table))
    assert len({(server.pool, server.server_id) for server in shown}) == len(shown)
    used = {
        (
            server.pool,
            server.server_id,
            server.effective.host,
            server.effective.weight,
            server.effective.max_connections,
            server.effective.status == MAINTENANCE,
        )
        for server in shown
        if server.origin != "orphan" and server.effective.status != INACTIVE
    }
    assert used == {
        (name, s.id, s.host, s.weight, s.max_connections, s.draining)
        for name, pool in pools.items()
        for s in pool.servers
    }
    assert set(table) | {(p.name, s.id) for p in POOLS.values() for s in p.servers} == {
        (server.pool, server.server_id) for server in shown
    }
    for server in shown:
        assert server == find_server(POOLS, table, ServerKey(server.pool, server.server_id))
        for column in CHANGEABLE:
            if server.row is not None and (value := getattr(server.row, column)) is not None:
                assert getattr(server.effective, column) == value


def test_a_preview_has_what_would_be_different():
    now = find_server(POOLS, {}, ServerKey("web", "a"))
    after = find_server(
        POOLS, {ServerKey("web", "a"): Registration("web", "a", weight=5)}, ServerKey("web", "a")
    )
    assert preview_change(now, after) == ServerPreview({"weight": 2}, {"weight": 5})
    assert preview_change(now, now) == ServerPreview({}, {})
    assert preview_change(None, now) == ServerPreview(None, to_json(now.effective))
    assert preview_change(now, None) == ServerPreview(to_json(now.effective), None)
