"""Records in the reports of edges: small changes, and never anything invalid."""

import pytest

from gslb.control.dns.zones.models import UPDATES
from gslb.edge.dns.updates.records import Change, DynamicRecords
from gslb.edge.dns.updates.reports import CHANGES_MAX, SharedRecords, confirms
from gslb.edge.dns.updates.tsig import FUDGE_MAX_S
from gslb.edge.dns.wire import encode_name

OWNER = encode_name("_acme-challenge.example.com.")


def add(records, data):
    changes = [Change(OWNER, 16, data, 60)]
    return records.change("example.com", changes, lifetime_ms=3_600_000, signed_s=1, now_ms=1000)


def received(rows):
    """The records that another edge reads from these rows."""
    return DynamicRecords("edge-1").well_formed(UPDATES.parse(rows).values())


def test_an_edge_whose_clock_is_late_takes_the_records_of_others_and_still_refuses_replays():
    now_ms = 1_800_000_000_000
    late_s = 1_800_000_000 - 3600
    records = DynamicRecords("edge-2")
    change = [Change(OWNER, 16, b"\1x", 60)]
    records.change(
        "example.com", change, lifetime_ms=3_600_000, signed_s=1_800_000_000, now_ms=now_ms
    )
    rows = received(records.rows())
    local = DynamicRecords("edge-1")
    assert local.merge_entries(rows, late_s * 1000, now_ms)
    assert local.zones(late_s * 1000 + 3_599_000)[0]["example.com"].names
    assert not local.zones(late_s * 1000 + 3_600_000)[0]["example.com"].names
    # as late as a signature may be there
    assert local.is_replay("example.com", change, late_s + FUDGE_MAX_S)


def with_snapshot():
    records = DynamicRecords("edge-1")
    for number in range(CHANGES_MAX + 1):
        add(records, b"\3%03d" % number)
    shared = SharedRecords()
    assert shared.update(dict(records.entries), 1000)
    return records, shared


def test_one_change_leaves_the_snapshot_alone_which_does_not_confirm_it():
    records, shared = with_snapshot()
    snapshot = shared.snapshot
    deletion = [Change(OWNER, 16, b"\x03007", None)]
    [record] = records.change("example.com", deletion, lifetime_ms=1, signed_s=2, now_ms=1000)
    assert not shared.update(dict(records.entries), 1000)
    assert shared.snapshot is snapshot and shared.changes == [record.row]
    assert not confirms(record, UPDATES.parse(snapshot))
    assert confirms(record, UPDATES.parse(snapshot), UPDATES.parse(shared.changes))


def test_a_record_whose_tombstone_was_dropped_leaves_the_snapshot():
    records, shared = with_snapshot()
    _, record = records.entries.popitem()
    shared.update(dict(records.entries), 1000)
    assert record.row not in shared.snapshot


def is_accepted(kind, rdata, **changed_fields):
    """Whether an edge takes this record from another edge."""
    [record] = DynamicRecords("edge-2").change(
        "example.com", [Change(OWNER, kind, rdata, 60)], lifetime_ms=1000, signed_s=1, now_ms=1000
    )
    records = received([{**record.row, **changed_fields}])
    return bool(records)


@pytest.mark.parametrize(
    ("kind", "valid", "malformed"),
    [
        (1, bytes(4), bytes(5)),
        (15, b"\0\1\4mail\0", b"\0\1\xc0\0"),
        (16, b"\1x", b"\x09x"),
        (16, b"\0", b""),
        (65, b"\0\1\0", b"\0\1\5"),
        (257, b"\0\5issue;", b"\0"),
    ],
)
def test_another_edge_sets_no_malformed_data(kind, valid, malformed):
    assert is_accepted(kind, valid)
    assert not is_accepted(kind, malformed)


@pytest.mark.parametrize(
    "fields",
    [
        {"owner": "UPPER.example.com."},
        {"owner": "\\097.example.com."},
        {"owner": "a.example.com"},
        {"owner": "outside\\007example.com."},
        {"data": "AXh="},
    ],
)
def test_another_edge_sets_no_record_that_an_update_could_not_delete(fields):
    assert is_accepted(16, b"\1x", owner="a\\046b.example.com.", data="AXg=")
    assert not is_accepted(16, b"\1x", **fields)
