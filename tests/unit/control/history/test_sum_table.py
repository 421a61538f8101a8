"""The sums on disk: once each, with the labels that came with another row, within bounds. Real SQLite."""

from collections import Counter
from dataclasses import replace

import pytest

from gslb.control.history.sum_table import QUERY_COST_MAX, SumTable
from gslb.control.history.sums import COUNTED, Sums, encode
from gslb.errors import DatabaseUnavailable
from gslb.store.signatures import Signer

AT_S = 1_766_570_700
NOW_MS = AT_S * 1000
LABELS = ("www",)


@pytest.fixture
def table(tmp_path):
    made = SumTable(tmp_path / "traffic.db", 86_400, 1 << 20)
    made.open()
    yield made
    made.close()


def row(minute=0, node="eu-west/a", labelled=False, labels=LABELS):
    sums = Sums(node, AT_S + 60 * minute, labels, [[minute + 1000]] * len(COUNTED))
    return encode("minutes", sums, Signer("test"), labelled=labelled)


def test_rows_have_the_labels_that_came_with_another_one(table):
    table.add([row(0), row(1)], NOW_MS)
    assert table.read(AT_S, AT_S + 600).rows == []
    table.add([row(1), row(2, labelled=True)], NOW_MS)
    assert [one.at_s - AT_S for one in table.read(AT_S, AT_S + 120).rows] == [60, 0]
    assert table.read(AT_S, AT_S + 60).rows == [Sums("eu-west/a", AT_S, LABELS, [[1000]] * 3)]


def test_the_rows_of_one_node_and_none_of_an_edge(table):
    table.add([row(labelled=True), row(0, "eu-west/b"), row(0, "edge-1")], NOW_MS)
    assert {one.node for one in table.read(AT_S, AT_S + 60).rows} == {"eu-west/a", "eu-west/b"}
    assert [one.node for one in table.read(AT_S, AT_S + 60, "eu-west/b").rows] == ["eu-west/b"]


def test_a_redis_without_data_gets_the_last_rows_again_one_by_one(table):
    assert (table.newest_key("eu-west/a"), table.after("eu-west/a", "")) == ("", [])
    table.add([row(number) for number in range(SumTable.resend_rows + 5)], NOW_MS)
    assert table.newest_key("eu-west/a") == row(SumTable.resend_rows + 4).key
    assert [one.at_s for one in table.after("eu-west/a", "")] == [AT_S + 5 * 60]
    assert table.after("eu-west/a", row(5).key) == [row(6)]
    assert table.after("eu-west/a", row(SumTable.resend_rows + 4).key) == []
    assert table.after("eu-west/a", "5") is None


def test_the_oldest_go_first(table):
    table.add([row(0), row(1441)], NOW_MS + 86_460_000)
    assert table.newest_key("eu-west/a") == row(1441).key
    assert table.after("eu-west/a", "") == [row(1441)]
    many = tuple(f"s{number * 7919}" for number in range(900))
    for number in range(300):
        table.add([row(number, "us-east/a", labelled=True, labels=many)], NOW_MS)
    assert 2000 < int(table.after("us-east/a", "")[0].at_s) - AT_S < 300 * 60
    table.close()
    assert table.path.stat().st_size < 2 << 20


def test_an_old_row_that_comes_again_takes_no_labels_away(table):
    table.add([row(0, labelled=True), row(1)], NOW_MS)
    table.add([row(-4000, labelled=True)], NOW_MS)  # from a Redis with older data
    table.close()
    table.open()
    assert len(table.read(AT_S, AT_S + 600).rows) == 2


def test_labels_have_a_bound(table):
    for number in range(150):
        many = tuple(f"{number}-{one}" for one in range(2000))
        table.add([row(number, labelled=True, labels=many)], NOW_MS)
    table.close()
    assert table.path.stat().st_size < 2 << 20


def test_a_damaged_row_is_a_damaged_file(table):
    table.add([row(0, labelled=True)], NOW_MS)
    with table._changing() as connection:
        connection.execute("UPDATE sums SET data = ?", (b"x",))
    with pytest.raises(DatabaseUnavailable) as refused:
        table.read(AT_S, AT_S + 600)
    assert refused.value.corrupt


def test_a_clock_that_was_wrong_keeps_no_later_row_back(table):
    table.add([row(0), row(10_000)], NOW_MS)  # until now, this host's clock was a week ahead
    assert table.after("eu-west/a", row(0).key) == [row(10_000)]
    table.add([row(1)], NOW_MS)
    assert table.newest_key("eu-west/a") == row(1).key
    assert table.after("eu-west/a", row(10_000).key) == [row(1)]


def rows_of(nodes, services, minutes):
    labels = tuple(services)
    counts = [[1] * len(services)] * len(COUNTED)
    first = encode("minutes", Sums("", AT_S, labels, counts), Signer("test"), labelled=True)
    return [
        replace(first, node=node, at_s=AT_S + 60 * minute) for node in nodes for minute in minutes
    ]


def test_rows_that_unpack_to_megabytes_are_read_only_in_part(table):
    forged = rows_of([f"eu-west/{number}" for number in range(1000)], [""] * 1000, [1])
    assert len(forged[0].data) < 500
    table.add([*forged, row(0, "us-east/a", labelled=True)], NOW_MS)
    rows = table.read(AT_S, AT_S + 600).rows
    assert sum(len(one.services) for one in rows) < 300_000
    assert rows[-1].node == "us-east/a"


def test_a_month_of_a_large_region_is_read_completely(tmp_path):
    table = SumTable(tmp_path / "traffic.db", 86_400, 1 << 30)
    table.open()
    table.service_count = 300
    table.region_count = 6
    services = [f"service-{number}" for number in range(300)]
    rows = rows_of(["eu-west/a", "eu-west/b", "eu-west/c"], services, range(720))
    table.add([rows[0], *(replace(one, services=None) for one in rows[1:])], NOW_MS)
    assert len(table.read(AT_S, AT_S + 86_400).rows) == 3 * 720
    table.close()


def test_the_rows_of_one_region_do_not_displace_those_of_others(table):
    table.region_count = QUERY_COST_MAX // 300  # each may spend 300
    forged = rows_of([f"eu-west/{number}" for number in range(50)], ["www"], [9])
    table.add([*forged, *rows_of(["us-east/a"], ["www"], range(5))], NOW_MS)
    rows, truncated_regions = table.read(AT_S, AT_S + 600)
    regions = Counter(one.node.partition("/")[0] for one in rows)
    assert 10 < regions["eu-west"] < 20
    assert (regions["us-east"], truncated_regions) == (5, {"eu-west"})


def test_labels_that_unpack_to_megabytes_do_not_displace_the_rows_of_others(table):
    table.add(rows_of(["us-east/a"], ["www"], range(50)), NOW_MS)
    for number in range(100):
        services = [str(number), *["a" * 255] * 80]
        table.add(rows_of([f"eu-west/{number}"], services, [0]), NOW_MS)
    assert len(table.read(AT_S, AT_S + 3600, "us-east/a").rows) == 50
