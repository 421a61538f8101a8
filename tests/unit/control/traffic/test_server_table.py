import json
from dataclasses import astuple, replace

import pytest

from gslb.control.status.models import SERVER_TABLE
from gslb.control.traffic.server_table import (
    NODE_STATES_MAX,
    ROWS_MAX,
    ServerRow,
    merge,
    pool_sizes,
    search,
    table_of,
)

ROW = ServerRow(
    "web", "web-1", "10.0.0.1:80", "up", "status 200", 0.5, 60.0, 1, 3, 10.0, 0.0, 0.0, 0.02, 0.05
)
CELLS = astuple(ROW)


def received(value):
    return SERVER_TABLE.parse(json.loads(json.dumps(value, default=astuple)))


def test_a_table_arrives_unchanged():
    table = table_of([ROW, replace(ROW, server="web-2", check_age_s=None)])
    assert received(table.to_payload()) == table


def test_of_many_servers_those_that_are_not_as_usual_are_sent():
    many = [
        replace(ROW, server=f"web-{number}", reason=f"{number * 7919:x}" * 20)
        for number in range(3000)
    ]
    bad = replace(ROW, server="bad", state="down")
    count, rows, _ = received(table_of([*many, bad]))
    assert (count, rows[0]) == (3001, bad)
    assert len(rows) == ROWS_MAX


@pytest.mark.parametrize("down", [3, ROWS_MAX + 1])
def test_the_sizes_of_pools_include_the_omitted_servers(down):
    rows = [
        replace(ROW, pool=f"p{number // 100}", state="down" if number < down else "up")
        for number in range(3000)
    ]
    table = received(table_of(reversed(rows)))
    assert table.pools == {f"p{number}": 100 for number in range(30)}


@pytest.mark.parametrize("said", [None, 7, "AAAA", [7], [7, 8, {}], ["x", [], {}], [7, [], []]])
def test_what_is_no_table_is_ignored(said):
    assert received(said) is None


@pytest.mark.parametrize(
    "row", [7, CELLS[:8], [*CELLS[:-1], "fast"], [*CELLS[:-1], -1], [*CELLS[:-1], True]]
)
def test_malformed_rows_are_dropped(row):
    assert received([2, [row, ROW], {"web": 2, "api": "x"}]) == (2, (ROW,), {"web": 2})


def test_text_of_others_has_no_control_characters():
    assert (
        "\x1b"
        not in received([1, [replace(ROW, reason="\x1b[31m" + "x" * 500)], {}]).rows[0].reason
    )


def test_nodes_share_the_requests_of_a_server_and_may_see_it_differently():
    half = replace(
        ROW, active_requests=1, requests_per_s=30.0, error_rate=0.1, state="down", reason="refused"
    )
    [one] = merge("eu", {"eu/a": table_of([ROW]), "eu/b": table_of([half])})
    assert (one.active_requests, one.requests_per_s, one.error_rate) == (
        4,
        40.0,
        pytest.approx(0.075),
    )
    assert (one.state, one.reason, one.node_states) == (
        "down",
        "refused",
        {"eu/a": "up", "eu/b": "down"},
    )
    [same] = merge("eu", {"eu/a": table_of([ROW]), "eu/b": table_of([ROW])})
    assert same.node_states == {}


def test_a_slow_server_is_not_averaged_away():
    slow = replace(ROW, requests_per_s=1.0, p95_s=5.0)
    [one] = merge("eu", {"eu/a": table_of([ROW]), "eu/b": table_of([slow])})
    assert one.p95_s == 5.0


def test_a_search_finds_names_addresses_and_states_and_puts_unhealthy_servers_first():
    servers = (
        ROW,
        replace(ROW, server="web-2", error_rate=0.5),
        replace(ROW, server="web-3", state="down"),
    )
    rows = merge("eu", {"eu/a": table_of(servers)})

    def found(text):
        return [row.server for row in search(rows, text)]

    assert found("") == found("10.0.0.1") == ["web-3", "web-2", "web-1"]
    assert (found("EU/web/web-1 "), found("down"), found(".*")) == (["web-1"], ["web-3"], [])


def test_many_tables_with_different_servers_make_no_larger_response_than_one():
    def table(node, state):
        names = (f"{node}-{number}" for number in range(ROWS_MAX))
        return table_of(replace(ROW, pool=name, state=state) for name in names)

    tables = {"eu/a": table("a", "up"), "eu/b": table("b", "down")}
    assert [server.state for server in merge("eu", tables)] == ["down"] * ROWS_MAX
    assert len(pool_sizes(tables.values())) == ROWS_MAX


def test_among_many_nodes_the_one_that_disagrees_is_listed():
    tables = {f"eu/{number}": table_of([ROW]) for number in range(63)}
    tables["eu/z"] = table_of([replace(ROW, state="down")])
    [server] = merge("eu", tables)
    assert len(server.node_states) == NODE_STATES_MAX
    assert server.node_states["eu/z"] == "down"
