"""Dynamic records across nodes: expiry, merging, limits, and protection against replays."""

from hypothesis import given
from hypothesis import strategies as st

from gslb.edge.dns.updates.records import (
    RDATA_MAX,
    RECORDS_MAX,
    TOMBSTONES_MAX,
    Change,
    DynamicRecords,
)
from gslb.edge.dns.wire import encode_name

ZONE = "example.com"
OWNER = encode_name("_acme-challenge.example.com.")
HOUR_MS = 3_600_000


def add(records, data=b"\3one", now_ms=1000, signed_s=1, ttl_s=60):
    changes = [Change(OWNER, 16, data, ttl_s)]
    return records.change(ZONE, changes, lifetime_ms=HOUR_MS, signed_s=signed_s, now_ms=now_ms)


def challenges(count, ttl_s=60):
    """Changes as an ACME client makes them, each for another name."""
    return [
        Change(encode_name(f"_acme-challenge.www{number}.{ZONE}."), 16, b"+%043d" % number, ttl_s)
        for number in range(count)
    ]


def served(records, now_ms):
    zone_updates = records.zones(now_ms)[0].get(ZONE)
    return (
        []
        if zone_updates is None
        else [rdata for sets in zone_updates.names.values() for rdata in sets[16][1]]
    )


def test_a_record_expires_and_the_revision_never_falls():
    records = DynamicRecords("a")
    add(records)
    add(records, b"\3two", now_ms=2000)
    zones, expires_ms = records.zones(3000)
    assert (zones[ZONE].revision, expires_ms) == (2, 1000 + HOUR_MS)
    assert served(records, HOUR_MS + 1500) == [b"\3two"]
    late = 2 * HOUR_MS
    records.purge(late)
    assert (served(records, late), records.zones(late)[0][ZONE].revision) == ([], 2)


def test_a_deleted_record_does_not_return_with_an_edge_whose_clock_stood_still():
    records = DynamicRecords("a")
    add(records)
    snapshot = records.rows()
    add(records, ttl_s=None, signed_s=2)
    later_ms = 1000 * HOUR_MS
    add(records, b"\3two", now_ms=later_ms, signed_s=3)
    records.purge(later_ms)
    assert not records.merge(snapshot, later_ms, then_ms=1000)


def test_two_nodes_that_add_at_the_same_time_keep_both():
    first = DynamicRecords("a")
    second = DynamicRecords("b")
    add(first)
    add(second, b"\3two")
    first.merge(second.rows(), 1000)
    second.merge(first.rows(), 1000)
    assert sorted(served(first, 1000)) == sorted(served(second, 1000)) == [b"\3one", b"\3two"]
    add(first, ttl_s=None)
    second.merge(first.rows(), 1000)
    assert served(second, 1000) == [b"\3two"]


def test_a_replay_is_known_on_every_node():
    first = DynamicRecords("a")
    second = DynamicRecords("b")
    add(first, signed_s=5)
    add(first, signed_s=7, ttl_s=None)
    second.merge(first.rows(), 1000)
    assert second.is_replay(ZONE, [Change(OWNER, 16, b"\3one", 60)], 5)
    assert not second.is_replay(ZONE, [Change(OWNER, 16, b"\3one", 60)], 8)


def test_an_update_past_the_limit_of_records_changes_nothing():
    records = DynamicRecords("a")
    for change in challenges(RECORDS_MAX - 1):
        assert records.change(ZONE, [change], lifetime_ms=HOUR_MS, signed_s=1, now_ms=1000)
    two_changes = [Change(OWNER, 16, b"x", 60), Change(OWNER, 16, b"y", 60)]
    assert not records.change(ZONE, two_changes, lifetime_ms=HOUR_MS, signed_s=1, now_ms=1000)
    assert len(served(records, 1000)) == RECORDS_MAX - 1 > 2000, "two for 1,000 certificates"
    assert add(records, b"the last one")
    assert not add(records, b"one too many")
    assert add(records, b"after the others have expired", now_ms=1000 + HOUR_MS)


def test_tombstones_are_limited():
    records = DynamicRecords("a")
    deletions = challenges(TOMBSTONES_MAX + 10, ttl_s=None)
    deleted = records.change(ZONE, deletions, lifetime_ms=HOUR_MS, signed_s=1, now_ms=1000)
    records.purge(1000)
    assert list(records.entries.values()) == deleted[10:]


def test_the_limit_on_data_also_applies_to_the_records_of_other_edges():
    local = DynamicRecords("a")
    for node in range(3):
        remote = DynamicRecords(f"edge-{node}")
        for number in range(40):
            assert add(remote, large(100 * node + number), now_ms=1000 + node)
        local.merge(remote.rows(), 2000)
    assert len(served(local, 2000)) == 48, "47 fit, and the zone's last change is always kept"
    assert large(0) in served(local, 2000)


@given(
    st.lists(
        st.tuples(
            st.sampled_from(["change", "merge", "purge"]),
            st.sampled_from(["a.example.com.", "b.example.com."]),
            st.sampled_from([b"\1x", b"\1y"]),
            st.sampled_from([None, 30, 60]),
            st.sampled_from([0, 400, 1000]),
        )
    )
)
def test_the_index_equals_one_that_is_built_from_scratch(steps):
    local = DynamicRecords("a")
    remote = DynamicRecords("b")
    now_ms = 1000
    for signed_s, (action, owner, data, ttl_s, elapsed_ms) in enumerate(steps):
        now_ms += elapsed_ms
        published = local.zones(now_ms)[0]
        snapshot = repr(published)
        writer = remote if action == "merge" else local
        change = Change(encode_name(owner), 16, data, ttl_s)
        writer.change(ZONE, [change], lifetime_ms=1000, signed_s=signed_s, now_ms=now_ms)
        if action == "merge":
            local.merge(remote.rows(), now_ms)
        elif action == "purge":
            local.purge(now_ms)
        rebuilt = DynamicRecords("c")
        rebuilt.merge(local.rows(), now_ms)
        assert local.zones(now_ms)[0][ZONE].names == rebuilt.zones(now_ms)[0][ZONE].names
        assert local._index(now_ms).count == len(served(rebuilt, now_ms))
        assert local._index(now_ms).characters == rebuilt._index(now_ms).characters
        assert repr(published) == snapshot, "what was published doesn't change"


def test_invalid_rows_are_refused():
    good = DynamicRecords("a")
    add(good)
    [row] = good.rows()
    for change in (
        {"owner": "x.example.org."},
        {"data": "%"},
        {"type": -1},
        {"deleted": 1},
        {"stamp": 1},
        {"type": 1 << 16},
        {"ttl_s": 1 << 31},
        {"revision": 2**53},
        {"zone": "a\ud800"},
        {"data": "a\ud800"},
        {"owner": "a..example.com."},
        {"data": "A" * 2 * RDATA_MAX},
    ):
        records = DynamicRecords("b")
        assert not records.merge([{**row, **change}], 1000)
        assert (records.refused, records.entries) == (1, {})


def test_unknown_keys_of_a_row_are_ignored():
    local = DynamicRecords("a")
    remote = DynamicRecords("b")
    add(remote)
    assert local.merge([{**row, "added_later": 1} for row in remote.rows()], 1000)
    assert local.entries == remote.entries


def test_a_name_that_consists_of_escapes_is_accepted():
    local = DynamicRecords("a")
    remote = DynamicRecords("b")
    owner = (b"\x3c" + b"\xff" * 60) * 3 + b"\x3a" + b"\xff" * 58 + encode_name(f"{ZONE}.")
    assert len(owner) == 255
    remote.change(
        ZONE, [Change(owner, 16, b"\1x", 60)], lifetime_ms=HOUR_MS, signed_s=1, now_ms=1000
    )
    assert local.merge(remote.rows(), 1000)


def large(number):
    return (b"\xff%d " % number).ljust(256) * (RDATA_MAX // 256)


def test_the_data_of_all_records_has_a_limit():
    records = DynamicRecords("a")
    accepted = [bool(add(records, large(number))) for number in range(50)]
    assert accepted == [True] * 47 + [False] * 3
    assert add(records, large(0), ttl_s=None)
    assert add(records, large(49))


def test_deleted_data_has_a_limit_and_refuses_nothing():
    records = DynamicRecords("a")
    for number in range(100):
        assert add(records, large(number))
        [deleted] = add(records, large(number), ttl_s=None)
        records.purge(1000)
    assert len(records.entries) == 47
    assert deleted.key in records.entries


def test_one_update_replaces_all_records():
    records = DynamicRecords("a")
    old, new = (
        [Change(OWNER, 16, b"%s%d" % (age, number), 60) for number in range(RECORDS_MAX)]
        for age in (b"o", b"n")
    )
    for changes in (old, new + [change._replace(ttl_s=None) for change in old]):
        assert records.change(ZONE, changes, lifetime_ms=HOUR_MS, signed_s=1, now_ms=1000)
    assert served(records, 1000) == [change.rdata for change in new]


def test_updates_at_two_edges_at_once_do_not_evict_an_earlier_record():
    first = DynamicRecords("a")
    second = DynamicRecords("b")
    add(first, b"\7earlier")
    second.merge(first.rows(), 1000)
    changes = challenges(RECORDS_MAX + 10)
    assert first.change(ZONE, changes[::2], lifetime_ms=HOUR_MS, signed_s=2, now_ms=2000)
    assert second.change(ZONE, changes[1::2], lifetime_ms=HOUR_MS, signed_s=2, now_ms=2000)
    first.merge_entries([*second.entries.values()], 2000)
    second.merge_entries([*first.entries.values()], 2000)
    assert first.entries == second.entries
    assert len(first.entries) == RECORDS_MAX
    assert b"\7earlier" in served(first, 2000)
