"""Records in the reports of edges: as many as fit, never anything invalid; and who is waited for."""

import base64
import hashlib
import secrets
import zlib

import pytest

from gslb.control.dns.zones.models import UPDATE_RECEIPTS, UPDATES
from gslb.edge.dns.updates.records import RDATA_MAX, RECORDS_MAX, Change, DynamicRecords
from gslb.edge.dns.updates.reports import (
    FRESH_S,
    REPORT_BYTES_MAX,
    ROWS_MAX,
    EdgeReports,
    PackedRecords,
    pack,
    unpack,
    unpack_records,
)
from gslb.edge.dns.updates.tsig import FUDGE_MAX_S
from gslb.edge.dns.wire import encode_name

OWNER = encode_name("_acme-challenge.example.com.")


def add(records, data):
    changes = [Change(OWNER, 16, data, 60)]
    return records.change("example.com", changes, lifetime_ms=3_600_000, signed_s=1, now_ms=1000)


def received(rows):
    """The records that another edge reads from these rows."""
    return unpack_records(pack(rows))


def test_the_newest_records_fit():
    records = DynamicRecords("edge-1")
    for _ in range(ROWS_MAX):
        add(records, b"\x2b" + secrets.token_urlsafe(32).encode())
    text = pack(records.rows())
    rows = unpack(text)
    assert len(text) <= REPORT_BYTES_MAX
    assert 50 < len(rows) < ROWS_MAX
    other = DynamicRecords("edge-2")
    assert other.merge(rows, 1000)
    assert next(iter(other.entries.values())) == list(records.entries.values())[-1]


def test_malformed_or_oversized_report_unpacks_to_no_rows():
    bomb = base64.b64encode(zlib.compress(b"[" + b"0," * 9_000_000 + b"0]")).decode()
    for text in (
        None,
        7,
        "",
        "%",
        "eJw=",
        pack([])[:-4],
        bomb,
        base64.b64encode(zlib.compress(b"{}")).decode(),
    ):
        assert unpack(UPDATES.parse(text)) == []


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


def test_a_change_waits_for_each_edge_that_is_alive():
    local = DynamicRecords("edge-1")
    remote = DynamicRecords("edge-2")
    edges = EdgeReports()
    assert edges.receive("edge-2", PackedRecords(""), 10.0)
    changed = add(local, b"\3one")
    assert edges.behind(changed, 10.0) == ["edge-2"]
    assert edges.behind(changed, 10.1 + FRESH_S) == []  # it is dead
    remote.merge(local.rows(), 1000)
    assert edges.receive("edge-2", PackedRecords(pack(remote.rows())), 20.0)
    edges.serves("edge-2", remote.entries.values())
    assert edges.behind(changed, 20.0) == []
    assert not edges.receive("edge-2", PackedRecords(pack(remote.rows())), 21.0)
    assert edges.behind(add(local, b"\3two"), 21.0) == ["edge-2"]


@pytest.mark.parametrize(("count", "strings"), [(250, 1), (7, RDATA_MAX // 256)])
def test_an_update_of_64_kib_travels_in_several_reports(count, strings):
    def random_txt():
        return b"".join(b"\xff" + secrets.token_bytes(255) for _ in range(strings))

    records = {node: DynamicRecords(node) for node in ("edge-1", "edge-2")}
    edges = {node: EdgeReports() for node in records}
    changes = [Change(OWNER, 16, random_txt(), 60) for _ in range(count)]
    changed = records["edge-1"].change(
        "example.com", changes, lifetime_ms=60_000, signed_s=1, now_ms=1000
    )
    behind = []
    for _ in range(10):
        for sender, receiver in (("edge-1", "edge-2"), ("edge-2", "edge-1")):
            report = edges[sender].report(records[sender].entries.values(), 1000, 1.0)
            assert sum(map(len, report)) < 16_000
            rows = unpack_records(report.rows)
            edges[receiver].receive(sender, report, 1.0)
            edges[receiver].serves(sender, rows, report.receipts)
            records[receiver].merge_entries(rows, 1000)
        behind.append(bool(edges["edge-1"].behind(changed, 1.0)))
        assert behind[-1] == (records["edge-2"].entries != records["edge-1"].entries)
    assert behind[0] and not behind[-1]


class TwoEdges:
    """Two edges that exchange reports."""

    def __init__(self):
        self.records = {node: DynamicRecords(node) for node in ("edge-1", "edge-2")}
        self.reports = {node: EdgeReports() for node in self.records}
        self.largest_bytes = 0

    def change(self, numbers, ttl_s):
        """Adds or deletes ACME records at edge-1."""
        changes = []
        for number in numbers:
            token = base64.urlsafe_b64encode(hashlib.sha256(b"%d" % number).digest())[:43]
            owner = encode_name(f"_acme-challenge.c{number}.example.com.")
            changes.append(Change(owner, 16, b"+" + token, ttl_s))
        changed = self.records["edge-1"].change(
            "example.com", changes, lifetime_ms=60_000, signed_s=1, now_ms=1000
        )
        assert changed
        return changed

    def exchange(self):
        for sender, receiver in (("edge-1", "edge-2"), ("edge-2", "edge-1")):
            report = self.reports[sender].report(self.records[sender].entries.values(), 1000, 1.0)
            self.largest_bytes = max(self.largest_bytes, sum(map(len, report)))
            rows = unpack_records(report.rows)
            self.reports[receiver].receive(sender, report, 1.0)
            self.reports[receiver].serves(sender, rows, report.receipts)
            self.records[receiver].merge_entries(rows, 1000)

    def converge(self):
        """Exchanges reports until both edges serve the same records."""
        for _ in range(50):
            self.exchange()
            first, second = (records.zones(1000)[0] for records in self.records.values())
            if first == second:
                return
        pytest.fail("the edges still serve different records")


def test_all_records_and_their_deletion_reach_another_edge_in_reports_of_limited_size():
    edges = TwoEdges()
    for ttl_s in (60, None):
        changed = edges.change(range(RECORDS_MAX), ttl_s)
        edges.converge()
        assert edges.reports["edge-1"].behind(changed, 1.0) == []
    assert edges.largest_bytes <= 28_000


def test_an_edge_that_was_away_learns_of_deletions_that_are_too_old_for_a_receipt(monkeypatch):
    monkeypatch.setattr("gslb.edge.dns.updates.reports.RECEIPTS_MAX", 10)
    edges = TwoEdges()
    edges.change(range(5), 60)
    edges.converge()
    edges.change(range(5), None)
    edges.change(range(5, 15), 60)
    edges.converge()


@pytest.mark.parametrize("receipts", [None, 7, "%", "é", "AAAA"])
def test_invalid_receipts_confirm_nothing(receipts):
    edges = EdgeReports()
    edges.receive("edge-2", PackedRecords(""), 1.0)
    edges.serves("edge-2", [], UPDATE_RECEIPTS.parse(receipts))
    assert edges.behind(add(DynamicRecords("edge-1"), b"\3one"), 1.0) == ["edge-2"]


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


def test_no_more_rows_are_read_than_an_edge_sends():
    """Thousands of rows compress to a few kilobytes, and validating them would delay failover."""
    [record] = add(DynamicRecords("edge-2"), b"\1x")
    assert len(received([record.row] * 5000)) == ROWS_MAX


def test_rows_that_are_slow_to_parse_are_refused_and_the_largest_real_ones_are_not():
    assert unpack(pack([[[]] * 600_000], 12_000)) == []
    rows = [["alias", "cdn.example.net", ["192.0.2.1"], ["2001:db8::1"], 60]] * 5000
    assert unpack(pack(rows, 12_000)) == rows
