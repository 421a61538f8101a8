"""The events on disk: once each, by their dates, within bounds. Real SQLite."""

import pytest

from gslb.control.history.entries import Entry
from gslb.control.history.event_table import FILE, KEEP_S, EventTable
from gslb.errors import DatabaseUnavailable

NOW_MS = 1_766_570_712_000


@pytest.fixture
def table(tmp_path):
    made = EventTable(tmp_path / FILE)
    made.open()
    yield made
    made.close()


def entry(number, node="edge-1", subject="eu-west", text="", ago_ms=0):
    return Entry(
        node,
        7,
        number,
        NOW_MS - ago_ms,
        number,
        "region",
        subject,
        "down",
        text,
        "ada",
        {"reason": "disks"},
    )


def everything(table, name="", limit=10_000):
    return table.read(0, NOW_MS + 1, name, limit)[0]


def test_an_event_is_kept_once_whatever_the_order(table):
    table.add([entry(2, ago_ms=5), entry(3)], NOW_MS)
    table.add([entry(1, "edge-2", ago_ms=3), entry(2)], NOW_MS, ("redis", 5))
    assert everything(table) == [entry(3), entry(1, "edge-2", ago_ms=3), entry(2, ago_ms=5)]
    table.close()
    assert table.open() == {"redis": 5}
    assert table.read(0, NOW_MS, "eu-west", 2) == ([entry(3), entry(1, "edge-2", ago_ms=3)], True)
    assert everything(table, "us-east") == []


def test_the_next_events_of_a_node(table):
    assert (table.newest_key("edge-1"), table.after("edge-1", "")) == ("", [])
    table.add([entry(1), entry(5, "edge-2"), entry(2)], NOW_MS)
    assert table.newest_key("edge-1") == entry(2).key
    assert table.after("edge-1", entry(1).key) == [entry(2)]
    assert table.after("edge-1", entry(2).key) == []
    assert table.after("edge-1", "") == [entry(1), entry(2)]
    assert table.after("edge-1", "what is this") is None
    assert table.nodes(1) == ["edge-1"]


def test_the_oldest_go_first(table, monkeypatch):
    table.add([entry(1, ago_ms=KEEP_S * 1000 + 1), entry(2)], NOW_MS)
    assert everything(table) == [entry(2)]
    monkeypatch.setattr(table, "rows_max", 10)
    table.add([entry(number, ago_ms=number) for number in range(3, 50)], NOW_MS)
    assert [one.tick_us for one in everything(table)] == [2, *range(3, 12)]


def test_the_file_stays_within_its_bytes(table, monkeypatch):
    monkeypatch.setattr(table, "bytes_max", 1 << 20)
    for start in range(0, 10_000, 100):
        table.add(
            [
                entry(number, text="x" * 1000, ago_ms=-number)
                for number in range(start, start + 100)
            ],
            NOW_MS,
        )
    found = table.read(0, NOW_MS * 2, "", 10_000)[0]
    assert 500 < len(found) < 1000
    assert found[0].tick_us == 9999
    table.close()
    assert table.path.stat().st_size < 2 << 20


def test_a_damaged_file_is_replaced(table):
    table.add([entry(1)], NOW_MS)
    table.close()
    table.path.write_bytes(b"not a database" * 900)
    with pytest.raises(DatabaseUnavailable) as refused:
        table.open()
    assert refused.value.corrupt
    table.delete()
    assert table.open() == {}
    table.add([entry(1)], NOW_MS)
    assert everything(table) == [entry(1)]


def test_a_file_of_the_first_schema_is_upgraded(table):
    table.add([entry(1)], NOW_MS)
    with table._changing() as connection:
        connection.execute('ALTER TABLE events RENAME COLUMN author TO "by"')
        connection.execute("PRAGMA user_version = 1")
    table.open()
    assert everything(table) == [entry(1)]


def test_a_damaged_text_is_a_damaged_file(table):
    table.add([entry(1)], NOW_MS)
    with table._changing() as connection:
        connection.execute("UPDATE events SET text = CAST(x'ff' AS TEXT)")
    with pytest.raises(DatabaseUnavailable) as refused:
        everything(table)
    assert refused.value.corrupt


def test_a_clock_that_is_ahead_deletes_nothing(table):
    table.add([entry(1)], NOW_MS)
    table.add([entry(2)], NOW_MS + 2 * KEEP_S * 1000)
    assert len(everything(table)) == 2


def test_one_region_cannot_crowd_out_the_events_of_others(table, monkeypatch):
    monkeypatch.setattr(table, "rows_max", 100)
    table.add([entry(1, ago_ms=5000), entry(1, "eu-west/a", ago_ms=5000)], NOW_MS)
    for number in range(20):
        table.add([entry(one, f"us-east/{number}") for one in range(10)], NOW_MS)
    assert {"edge-1", "eu-west/a"} < {one.node for one in everything(table)}


def test_a_full_disk_can_still_be_read_after_a_restart(table, monkeypatch):
    table.add([entry(1)], NOW_MS)
    monkeypatch.setattr(table, "spare_bytes", 1 << 60)
    table.close()
    table.open()
    assert everything(table) == [entry(1)]
    with pytest.raises(DatabaseUnavailable, match="are free"):
        table.add([entry(2)], NOW_MS)
