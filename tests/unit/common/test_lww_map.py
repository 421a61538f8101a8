"""The last-writer-wins map.

All nodes converge on the newest entries, in whatever order and however often they exchange them.
"""

from dataclasses import asdict, dataclass

from hypothesis import given
from hypothesis import strategies as st

from gslb.common.lww_map import AHEAD_MAX_MS, TOMBSTONES_PER_ENTRY, LwwMap, Stamp
from gslb.common.report_fields import EntryStamp, ReportField

NOW = 1_800_000_000_000
STAMP = ReportField("stamp", EntryStamp, default=None)


@dataclass(frozen=True)
class Entry:
    key: str
    what: str
    stamp: Stamp

    def is_active(self, now_ms):
        return self.what != "gone"


def read(row):
    stamp = STAMP.read(row)
    return None if stamp is None else Entry(row["key"], row["what"], stamp)


def table(node="a", capacity=8):
    return LwwMap(node, capacity, read)


def say(lww_map, key, value, now=NOW):
    lww_map.entries[key] = Entry(key, value, lww_map.tick(now))
    return [asdict(lww_map.entries[key])]


def test_an_entry_written_after_another_was_received_is_newer_though_its_clock_is_behind():
    ahead = table("a")
    behind = table("b")
    behind.merge(say(ahead, "x", "first", NOW + 1000), NOW)
    ahead.merge(say(behind, "x", "second", NOW), NOW)
    assert ahead.entries["x"].what == behind.entries["x"].what == "second"


@given(
    st.lists(
        st.tuples(st.sampled_from("abc"), st.sampled_from("xy"), st.integers(0, 5)), max_size=12
    ),
    st.randoms(),
)
def test_replicas_converge_in_any_merge_order(writes, random):
    nodes = {name: table(name) for name in "abc"}
    rows = [
        row
        for name, key, later in writes
        for row in say(nodes[name], key, f"{name}{later}", NOW + later)
    ]
    for lww_map in nodes.values():
        mixed = [*rows, *rows]
        random.shuffle(mixed)
        for row in mixed:
            lww_map.merge([row], NOW)
    entries = [lww_map.entries for lww_map in nodes.values()]
    assert entries[0] == entries[1] == entries[2]
    assert entries[0].keys() == {row["key"] for row in rows}


def test_merging_known_rows_reports_no_change():
    lww_map = table()
    rows = say(table("b"), "x", "there")
    assert (lww_map.merge(rows, NOW), lww_map.merge(rows, NOW)) == (True, False)


def test_invalid_entries_are_refused_and_counted():
    lww_map = table()
    assert not lww_map.merge(
        ["x", None, {}, {"key": "x", "what": "y", "stamp": [1, True, "b"]}], NOW
    )
    assert lww_map.refused == 4


def test_an_entry_from_a_clock_that_is_years_ahead_counts_and_the_next_one_replaces_it():
    lww_map = table()
    fast = table("b")
    assert lww_map.merge(say(fast, "x", "early", NOW + 10**12), NOW)
    assert fast.merge(say(lww_map, "x", "late", NOW), NOW + 10**12)
    assert lww_map.rows() == fast.rows()


def test_nobody_can_write_an_entry_that_stays_the_newest_for_ever():
    """One from a host that somebody took over, with the greatest stamps there are."""
    lww_map = table()
    far = NOW + AHEAD_MAX_MS
    for stamp in ((2**53 - 1, 0, "z"), (far + 1, 0, "z"), (far, 2**53, "z")):
        assert not lww_map.merge([{"key": "x", "what": "evil", "stamp": stamp}], NOW)
    assert lww_map.merge([{"key": "x", "what": "evil", "stamp": (far, 2**53 - 1, "z")}], NOW)
    other = table("b")
    assert other.merge(lww_map.rows(), NOW)
    assert other.merge(say(lww_map, "x", "good", NOW), NOW + 1)
    assert other.entries["x"].what == "good"


def test_the_newest_entries_are_kept_the_same_ones_on_every_node():
    other = table("b", capacity=5)
    third = table("c", capacity=9)
    for number, key in enumerate("xyz"):
        say(other, key, "there", NOW + number)
    rows = [*other.rows(), *say(third, "old", "x", NOW - 1), *say(third, "new", "x", NOW + 9)]
    for order in (rows, rows[::-1]):
        lww_map = table(capacity=2)
        for row in order:
            lww_map.merge([row], NOW)
        assert lww_map.entries.keys() == {"z", "new"}
        assert not lww_map.merge(rows, NOW), "what was dropped is no news the next time"
        assert not lww_map.put(Entry("x", "there", (NOW, 9, "a")), NOW)
        assert lww_map.put(Entry("z", "there", (NOW, 9, "a")), NOW)


def test_tombstones_take_no_room_and_are_bounded_too():
    lww_map = table(capacity=2)
    for number in range(50):
        lww_map.merge(say(table("b"), f"k{number}", "gone", NOW + number), NOW)
    assert lww_map.entries.keys() == {
        f"k{number}" for number in range(50 - 2 * TOMBSTONES_PER_ENTRY, 50)
    }
    assert lww_map.put(Entry("x", "there", (NOW, 9, "a")), NOW)
