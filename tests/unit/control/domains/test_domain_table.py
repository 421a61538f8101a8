"""Which change of a domain wins, and what the logs of changes tell their readers."""

import random

import pytest

from gslb.common.lww_map import AHEAD_MAX_MS
from gslb.control.certificates.acme.models import CertificateChain, HeldCertificate
from gslb.control.domains.progress import DomainProgress
from gslb.control.domains.store import table as table_module
from gslb.control.domains.store.change_log import ChangeLog
from gslb.control.domains.store.reports import DOMAIN_ROWS, DomainEntry, LogPosition
from gslb.control.domains.store.table import DomainTable
from gslb.control.domains.store.turns import TURN_S, Turns
from gslb.errors import ChangeRefused
from gslb.http.tls.material import CertificateInfo

SHOP = "shop.example"


def entry(service="app", at_ms=1, name=SHOP, **fields):
    return DomainEntry(name, service, (at_ms, 0, "edge-9"), **fields)


def certificate(version=1):
    info = CertificateInfo((SHOP,), 0.0, 100.0)
    return HeldCertificate(CertificateChain(SHOP, version, "", "PEM"), "KEY", info)


def table_of(*entries):
    table = DomainTable("edge-1")
    for one in entries:
        table.merge(one, 0)
    return table


def owners(table):
    return {name: domain.service for name, domain in table.domains.items()}


@pytest.mark.parametrize(
    ("entries", "owner"),
    [
        ([entry(), entry(at_ms=2, is_removed=True)], None),
        ([entry(at_ms=3), entry(at_ms=2, is_removed=True)], "app"),
        ([entry("app", 2), entry("other", 1)], "other"),
        ([entry("app", 2), entry("other", 1, is_recovered=True)], "app"),
        ([entry("app", 2), entry("other", 1, is_recovered=True), entry("other", 1)], "other"),
        ([entry("app", 1), entry("other", 2, is_removed=True)], "app"),
        ([entry("app", 1), entry("other", 2), entry("app", 3, is_removed=True)], "other"),
        ([entry(at_ms=10**15)], None),
    ],
)
def test_the_owner_of_a_domain_doesnt_depend_on_the_order_of_arrival(entries, owner):
    for order in (entries, entries[::-1]):
        assert owners(table_of(*order)).get(SHOP) == owner


def test_tables_with_the_same_changes_have_the_same_domains_and_digest(monkeypatch):
    monkeypatch.setattr(table_module, "TOMBSTONES_MAX", 100)
    chance = random.Random(1)
    changes = [
        entry(chance.choice("ab"), at_ms, f"{chance.randrange(20)}.example", **fields)
        for at_ms in range(200)
        for fields in [chance.choice([{"is_removed": True}, {"version": at_ms}])]
    ]
    first = table_of(*changes)
    chance.shuffle(changes)
    second = table_of(*changes)
    assert first.domains == second.domains
    assert first.entries.digest == second.entries.digest != table_of(entry()).entries.digest


def test_a_removal_beats_an_addition_from_a_clock_that_is_ahead():
    table = table_of(entry(at_ms=10**9))
    assert table.remove(SHOP, "app", now_ms=5)
    table.merge(entry(at_ms=10**9), 5)
    assert not table.domains


def test_a_region_cant_take_a_domain_with_an_earlier_stamp():
    table = DomainTable("edge-1")
    table.recover(entry("app", 5), 0)
    table.recover(entry("other", 1), 0)
    assert owners(table) == {SHOP: "app"}
    assert table.active((SHOP, "other")) is None


def test_a_region_cant_push_the_clock_of_an_edge_to_its_limit():
    table = DomainTable("edge-1")
    table.recover(entry(at_ms=AHEAD_MAX_MS), 0)
    table.add("b.example", "other", 5, 0)
    assert table.active(("b.example", "other")).stamp == (5, 0, "edge-1")


def test_domains_beyond_the_limit_are_refused_until_one_is_removed(monkeypatch):
    monkeypatch.setattr(table_module, "DOMAINS_MAX", 2)
    table = table_of(entry(), entry(name="b.example"))
    table.add(SHOP, "app", 5, 0)
    with pytest.raises(ChangeRefused, match="at most 2 domains"):
        table.add("c.example", "app", 5, 0)
    table.recover(entry(name="d.example"), 0)
    table.remove(SHOP, "app", 5)
    table.add("c.example", "app", 5, 0)
    assert sorted(table.domains) == ["b.example", "c.example"]


def test_the_removals_of_a_busy_service_displace_only_its_own(monkeypatch):
    monkeypatch.setattr(table_module, "TOMBSTONES_MAX", 3)
    busy = [entry("busy", at_ms, f"{at_ms}.example", is_removed=True) for at_ms in range(2, 9)]
    table = table_of(entry(is_removed=True), *busy)
    assert sorted(name for name, _ in table.entries.rows) == ["7.example", "8.example", SHOP]

    head = table.entries.head
    table.merge(busy[0], 0)
    assert table.entries.head == head


def test_a_domain_that_is_added_again_has_neither_key_nor_progress():
    table = table_of(entry())
    table.hold("app", certificate())
    table.set_progress(SHOP, DomainProgress("no CNAME"), 5)
    old_progress = table.progress.get((SHOP, "app"))

    table.merge(entry(at_ms=9), 0)  # the removal in between may never arrive
    table.merge(entry(version=7), 0)
    table.merge_progress(old_progress, 0)
    assert table.domains[SHOP].certificate is None
    assert table.unsaved_certificates == {(SHOP, "app"): None}
    assert not table.progress.rows
    assert not table.is_outdated((SHOP, "app"))


def test_progress_may_arrive_before_its_domain():
    writer, reader = table_of(entry()), table_of()
    writer.set_progress(SHOP, DomainProgress("no CNAME"), 5)
    reader.merge_progress(writer.progress.get((SHOP, "app")), 0)
    reader.merge(entry(), 0)
    assert reader.progress_of(SHOP) == DomainProgress("no CNAME")


def test_a_new_certificate_outranks_one_that_was_announced_and_lost():
    table = table_of(entry(version=9))
    assert table.outdated == {"app": {SHOP}}
    table.hold("app", certificate(table.next_version((SHOP, "app"), 4)))
    assert table.entries.get((SHOP, "app")).version == 10
    assert table.outdated == {"app": set()}


@pytest.mark.parametrize("name", ["*.example.com", "Shop.example", "shop", "a b.example", "a.b\n"])
def test_an_entry_whose_name_is_no_domain_is_dropped(name):
    rows = [[name, "app", [1, 0, "edge-1"]], [SHOP, "app", [1, 0, "edge-1"]]]
    page = DOMAIN_ROWS.parse({"after": 0, "until": ["run", 2], "rows": rows})
    assert [row.name for row in page.rows] == [SHOP]


def test_the_pages_of_a_log_have_the_last_change_of_each_domain_once():
    log = ChangeLog()
    for at_ms, name in enumerate("abcabdaaaaaae"):
        log.put(entry(at_ms=at_ms, name=name))
    first = log.page(0, 3)
    second = log.page(first.until.serial, 3)
    assert [[row.name for row in page.rows] for page in (first, second)] == [[*"cbd"], [*"ae"]]
    assert second.until == log.head


def test_the_reader_of_a_restored_log_goes_back_to_the_backup():
    log = ChangeLog()
    log.put(entry(name="a"))
    backup = log.saved(), list(log.rows.values())
    log.put(entry(name="b"))

    restored = ChangeLog()
    restored.restore(*backup)
    restored.put(entry(name="c"))
    assert [row.name for row in restored.page(restored.serial_of(log.head), 9).rows] == ["c"]
    assert restored.serial_of(LogPosition("another run", 2)) == 0


def test_a_node_that_never_fetches_its_page_delays_the_others_for_one_turn():
    turns = Turns()
    assert turns.due(["stuck"], 0) == ["stuck"]
    turns.record_reply(["stuck"], 0)
    assert turns.due(["stuck"], 99) is None
    assert turns.due(["stuck", "next"], TURN_S - 1) is None
    assert turns.due(["stuck", "next"], TURN_S) == ["next", "stuck"]
    turns.record_reply(["next"], TURN_S)
    assert turns.due(["stuck", "next again"], TURN_S + 1) == ["stuck", "next again"]
