"""When a domain is checked and ordered, and what its customer is told."""

from collections import Counter
from dataclasses import replace

import dns.rdata
import pytest

from gslb.common.json_documents import dumps, to_json
from gslb.common.report_fields import ReportType
from gslb.control.certificates.acme import schedule
from gslb.control.certificates.acme.models import OrderAttempt, OrderError
from gslb.control.domains.issuing import allowance, caa
from gslb.control.domains.issuing.agenda import (
    CheckAgenda,
    CheckLane,
    check_interval_s,
    first_check_s,
)
from gslb.control.domains.issuing.allowance import RECENT_MAX, OrderLedger, OrderRank
from gslb.control.domains.issuing.census import DomainCensus
from gslb.control.domains.issuing.destination import (
    address_obstacle,
    answered_addresses,
    service_reached,
)
from gslb.control.domains.issuing.edges import acting_edge
from gslb.control.domains.issuing.lookups import may_be_asked
from gslb.control.domains.models import CertificateSummary, Domain
from gslb.control.domains.progress import OTHER, QUEUED, UNAVAILABLE, DomainProgress, state_of
from gslb.model import Location, Plan, Region, RegionAddresses, Service, Status

HOUR_S = 3600
DAY_S = 24 * HOUR_S
NOW = 1_800_000_000  # 2027-01-15 08:00
APP = "app.example.com"
SHOP = "shop.customer.example"
LIMIT = 300


def domain(days_left=None, name=SHOP):
    if days_left is None:
        return Domain(name, APP, NOW)
    expires = NOW + days_left * DAY_S
    return Domain(name, APP, NOW, CertificateSummary(1, "", expires - 90 * DAY_S, expires))


# Where a name leads


@pytest.mark.parametrize(
    ("aliases", "service"),
    [
        ([], ""),
        ([APP], APP),
        (["cdn.example", APP, "lb.cloud.example"], APP),
        (["www.example.org"], APP),
        (["a.b.apps.example.com"], "*.apps.example.com"),
        (["apps.example.com"], ""),
        (["customers.apps.example.com", APP], APP),
        ([f"{APP}.customer.example"], ""),
    ],
)
def test_the_last_name_of_ours_in_a_cname_chain_decides(aliases, service):
    services = {name: Service(name, (), ()) for name in (APP, "*.apps.example.com")}
    public = {"www.example.org": APP, "*.apps.example.com": "*.apps.example.com"}
    assert service_reached(aliases, Plan("", 0, {}, services, {}, public)) == service


@pytest.mark.parametrize(
    ("aliases", "addresses", "obstacle"),
    [
        ([], ["192.0.2.1"], ""),
        (["customer.example"], ["192.0.2.1", "2001:db8::1"], ""),
        ([], [], f"add a CNAME to {APP}"),
        ([], ["192.0.2.1", "2001:db8::9"], "its AAAA record 2001:db8::9 doesn't lead"),
        ([], ["192.0.2.1", "192.0.2.9"], "its A record 192.0.2.9 doesn't lead"),
        ([], ["192.0.2.9"], "it points to 192.0.2.9: replace"),
        (["old.example"], ["192.0.2.9"], f"its CNAME points to old.example: change it to {APP}"),
        (['<b>"x.example'], [], 'its CNAME points to "<b>\'x.example": change'),
        (["a.example", "b.example"] * 4, [], "its CNAME records form a loop"),
    ],
)
def test_all_addresses_of_a_name_without_our_cname_must_be_ours(aliases, addresses, obstacle):
    found = address_obstacle(aliases, addresses, {"192.0.2.1", "2001:db8::1"}, APP)
    assert found.startswith(obstacle)
    assert bool(found) == bool(obstacle)


def test_the_addresses_of_a_service_include_resolved_ones_but_no_suppressed_family():
    here = Location(0, 0)
    regions = (
        Region("a", here, ("192.0.2.1",), ("2001:db8::1",), ""),
        Region("b", here, (), (), "", names=("lb.cloud.example",)),
    )
    service = Service(APP, regions, ())
    status = Status(addresses={"b": RegionAddresses(("192.0.2.2",))})
    assert answered_addresses(service, status) == {"192.0.2.1", "192.0.2.2", "2001:db8::1"}
    assert "2001:db8::1" not in answered_addresses(replace(service, ipv4_only=("b",)), status)


@pytest.mark.parametrize(
    "address",
    [
        "127.0.0.1",
        "0.0.0.0",
        "10.0.0.2",
        "100.64.0.1",
        "169.254.0.1",
        "224.0.0.1",
        "255.255.255.255",
    ],
)
def test_a_customers_name_server_is_not_asked_at_an_internal_address(address):
    assert not may_be_asked(address)


@pytest.mark.parametrize(
    ("records", "is_allowed"),
    [
        ([], True),
        (['0 issue "ca.test"'], True),
        (['0 ISSUE " CA.test ; account=1"'], True),
        (['0 issue "other.test"', '0 issue "ca.test"'], True),
        (['0 issuewild "other.test"', '128 iodef "mailto:a@b.example"', '0 future "x"'], True),
        (['0 issue "other.test"', '0 issuewild "ca.test"'], False),
        (['0 issue ";"'], False),
        (['0 issue "ca.test.other.test"'], False),
        (['0 issue "ca.test"', '128 future "x"'], False),
    ],
)
def test_caa_records_are_judged_as_in_rfc_8659(records, is_allowed):
    data = [dns.rdata.from_text("IN", "CAA", record).to_wire() for record in records]
    assert caa.allows(data, ["ca.test"]) is is_allowed


def test_malformed_caa_records_are_left_to_the_ca():
    assert caa.allows([b"", b"\0", b"\0\xffx"], ["ca.test"])


# Checks


@pytest.mark.parametrize(
    ("age_s", "interval_s"), [(-5, 10), (60, 10), (HOUR_S, 30), (DAY_S, 720), (99 * DAY_S, 900)]
)
def test_checks_of_a_waiting_domain_become_rarer(age_s, interval_s):
    assert check_interval_s(age_s) == pytest.approx(interval_s)


def test_an_import_does_not_delay_the_first_check_of_a_later_domain():
    agenda = CheckAgenda()
    for now, name in enumerate(("imported-1", "imported-2", "later"), 1):
        agenda.put_new(name, now)
    assert next(agenda.take(CheckLane.NEW, 3)) == "later"


def test_after_a_handover_10000_waiting_domains_are_checked_evenly():
    minutes = Counter(first_check_s(f"www.{n}.example", 9 * DAY_S) // 60 for n in range(10_000))
    assert max(minutes.values()) < 60 * CheckLane.DUE.per_second * 2 / 3


def test_the_agenda_yields_each_name_once_from_its_last_lane():
    agenda = CheckAgenda()
    for at in range(100):
        agenda.put("often", CheckLane.DUE, 100 - at)
    for name, at in {"later": 9, "early": 0, "moved": 2, "dropped": 3}.items():
        agenda.put(name, CheckLane.DUE, at)
    agenda.put("moved", CheckLane.REPEATED, 4)
    agenda.drop("dropped")
    assert list(agenda.take(CheckLane.DUE, 5)) == ["early", "often"]
    assert list(agenda.take(CheckLane.REPEATED, 5)) == ["moved"]
    assert list(agenda.take(CheckLane.DUE, 1000)) == ["later"]


@pytest.mark.parametrize(
    ("stuck", "acting"), [("", "edge-1"), ("1", "edge-2"), ("12", "edge-3"), ("123", "edge-1")]
)
def test_the_first_edge_that_is_not_stuck_acts_for_domains(stuck, acting):
    assert acting_edge({f"edge-{number}": number in stuck for number in "321"}) == acting


# Limits


def use_up(ledger, rank, now):
    """Return the ledger after as many orders as it allows at once, and their number."""
    count = 0
    while ledger.has_room(rank, 0, LIMIT, now):
        ledger = ledger.charged(LIMIT, now)
        count += 1
    return ledger, count


def test_new_domains_never_take_the_last_third_of_the_accounts_orders():
    ledger, at_ca = OrderLedger(), LIMIT
    for now in range(NOW, NOW + DAY_S, 36):  # Let's Encrypt adds one order in this time
        ledger, count = use_up(ledger, OrderRank.FIRST, now)
        at_ca = min(at_ca + 1, LIMIT) - count
        assert at_ca >= LIMIT / 3
        assert ledger.has_room(OrderRank.RENEWAL, 0, LIMIT, now)


def test_repeated_orders_leave_half_of_the_allowance_to_first_ones():
    ledger, repeated = use_up(OrderLedger(), OrderRank.SPARE, NOW)
    assert not ledger.has_room(OrderRank.FIRST, 100, LIMIT, NOW)
    assert (repeated, use_up(ledger, OrderRank.FIRST, NOW)[1]) == (100, 100)


def test_after_a_limit_on_the_account_new_domains_come_last():
    ledger = OrderLedger().limited(NOW + 36)
    assert [use_up(ledger, OrderRank.FIRST, NOW + 36 + s)[1] for s in (0, 53, 54)] == [0, 0, 1]


def test_a_name_that_always_fails_never_has_the_account_paused():
    attempt, now, times = OrderAttempt(), NOW, []
    while now < NOW + 30 * DAY_S:
        times.append(now)
        attempt = allowance.started(attempt, 0, now)
        now += attempt.wait_s
    assert times[4] - times[0] > HOUR_S
    assert times[-1] - times[-2] == DAY_S


def test_edges_adopt_the_stricter_ledger_unless_it_is_foreign_or_from_the_future():
    first, second = OrderAttempt(0, 1, NOW - 99, 60), OrderAttempt(0, 2, NOW, 240)
    own = OrderLedger("a").charged(LIMIT, NOW).with_order(SHOP, second, NOW)
    other = OrderLedger("a").limited(NOW + 60).with_order(SHOP, first, NOW)
    merged = own.merged(other, NOW)
    assert merged == other.merged(own, NOW)
    assert (merged.last_order(SHOP), merged.limited_until_s) == (second, NOW + 60)
    assert own.merged(replace(other, settings="b"), NOW) == own
    assert own.merged(other.limited(NOW + DAY_S), NOW) == own


def test_a_full_ledger_is_small_and_keeps_the_newest_orders():
    ledger = OrderLedger("abcdefgh")
    for number in range(RECENT_MAX + 1):
        ledger = ledger.with_order(f"{number}.example", OrderAttempt(0, 1, NOW + number, 60), NOW)
    assert [ledger.last_order(f"{number}.example").failures for number in (0, 1)] == [0, 1]
    assert len(dumps(ledger)) < 20_000
    assert ReportType(OrderLedger, default=None).parse(to_json(ledger)) == ledger


@pytest.mark.parametrize(
    ("detail", "retry_after_s", "pause_s"),
    [
        ("too many new orders (300) from this account in the last 3h0m0s", 36, 36),
        ("too many new orders recently", 0, 60),
        ("too many new orders recently", DAY_S, 3 * HOUR_S),
        ("quota exceeded", DAY_S, 0),
        ("too many certificates (50) already issued for 'customer.example'", DAY_S, 0),
        ("too many certificates (5) already issued for this exact set of identifiers", 9, 0),
        (f"Your account is temporarily prevented from requesting certificates for {SHOP}", 0, 0),
        (f"too many failed authorizations (5) for '{SHOP}'", 720, 0),
    ],
)
def test_only_the_limit_on_new_orders_pauses_all_domains(detail, retry_after_s, pause_s):
    error = OrderError(f"ca.test refuses: {detail}", retry_after_s, kind="rateLimited")
    assert schedule.account_limit_s(error) == pause_s


# States and alerts

DUE = DomainProgress(is_due=True)
LEFT = DomainProgress("add a CNAME")
PAUSED = replace(DUE, delay="connection", attempt=OrderAttempt(0, 1, NOW, HOUR_S))


@pytest.mark.parametrize(
    ("days_left", "progress", "state", "ending"),
    [
        (None, DomainProgress(), "waiting", f"add a CNAME to {APP}"),
        (None, DUE, "ordering", "is being ordered"),
        (None, replace(DUE, delay=QUEUED), "ordering", "limits orders"),
        (None, replace(DUE, delay="caa"), "waiting", "don't allow the certificate authority"),
        (None, replace(DUE, delay="ofALaterVersion"), "failed", "hasn't issued its certificate"),
        (None, PAUSED, "failed", "the next attempt is at 2027-01-15 09:00 UTC"),
        (None, replace(PAUSED, obstacle="add a CNAME"), "waiting", "add a CNAME"),
        (20, DUE, "active", ""),
        (60, LEFT, "active", "can't be renewed now: add a CNAME"),
        (20, PAUSED, "active", "09:00 UTC"),
        (-1, LEFT, "waiting", "add a CNAME"),
        (-1, DomainProgress(), "ordering", "is being ordered"),
    ],
)
def test_a_domain_has_a_state_and_a_reason(days_left, progress, state, ending):
    found, reason = state_of(domain(days_left), progress, NOW)
    assert (found, reason.endswith(ending), bool(reason)) == (state, True, bool(ending))


@pytest.mark.parametrize(
    ("days_left", "progress", "levels"),
    [
        (20, replace(DUE, delay=UNAVAILABLE), []),
        (17, replace(DUE, delay=UNAVAILABLE), [None]),
        (6, PAUSED, []),
        (-9, replace(PAUSED, delay="rejectedIdentifier"), []),
        (6, replace(PAUSED, delay=OTHER), ["page"]),
        (-1, DomainProgress(), ["page"]),
        (1, LEFT, []),
        (1, replace(DUE, delay="dns"), []),
        (6, replace(DUE, delay=QUEUED), ["page"]),
        (-9, replace(DUE, delay=QUEUED), []),
        (None, PAUSED, []),
    ],
)
def test_certificates_that_run_out_are_one_problem_unless_customers_cause_it(
    days_left, progress, levels
):
    census = DomainCensus()
    for number in range(3):
        census.add(domain(days_left, f"{number}.example"), progress, NOW)
    assert [problem.level for problem in census.problems()] == levels
