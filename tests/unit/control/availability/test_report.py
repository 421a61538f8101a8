"""From the workers' samples, through the database, to the figures of a report."""

from dataclasses import replace

import pytest

from gslb.control.availability import database as database_module
from gslb.control.availability.counter import HourCounter
from gslb.control.availability.database import AvailabilityDatabase
from gslb.control.availability.incidents import find_incidents, with_costs
from gslb.control.availability.models import ReportQuery
from gslb.control.availability.report import ServiceTerms, build_report, confirmed
from gslb.control.availability.sums import (
    DAY_S,
    DAYS_MAX,
    HOUR_S,
    Estimate,
    HourSums,
    NodeSums,
    PageRequest,
)
from gslb.control.status.history.models import EventResponse, Incident, PastOverride
from gslb.control.status.history.summary import past_problems
from gslb.errors import GslbError
from gslb.health.passive.samples import RequestCounts, RequestGroup, RequestSample, Served, Vote
from tests.unit.control.status.history.spillover_events import problem

WWW = "www.example.com"
JANUARY_S = 1_798_761_600
NO_MINUTES = (0,) * 60


@pytest.fixture
def database(tmp_path):
    database = AvailabilityDatabase(tmp_path / "availability.db")
    yield database
    database.close()


def record(node, from_s, to_s, *counts):
    services = {WWW: counts} if counts else {}
    return NodeSums(
        node, HourSums(JANUARY_S + from_s, JANUARY_S + to_s, services, *[NO_MINUTES] * 2)
    )


def report_of(database, from_s=0, to_s=HOUR_S, objective=None):
    period = JANUARY_S + from_s, JANUARY_S + to_s
    services = {WWW: ServiceTerms(["a"], objective, 0.0)}
    return build_report(database.read(*period), period, services, None, "edge-1")


def sample(served, requests, failed=0, waited_s=0.02, **fields):
    vote = Vote(1, requests, failed, 0, failed, good_path=b"/", waited_s=waited_s)
    counts = RequestCounts(requests, failed=failed)
    return RequestSample(RequestGroup(WWW, "web", served), counts, 0, (vote,), **fields)


def test_a_node_counts_the_requests_of_its_own_clients_once(database):
    counter = HourCounter(JANUARY_S)
    counter.add(WWW, sample(Served.HERE, 80, failed=2))
    counter.add(WWW, sample(Served.MOVED, 10, waited_s=0.3))
    for served in (Served.AS_GUEST, Served.RETRIED, Served.BY_SERVER, Served.NOT_YET):
        counter.add(WWW, sample(served, 1000))
    counter.add(WWW, sample(Served.BY_NODE, 1090, own=RequestCounts(10, failed=1)))
    counter.add_maintenance(WWW, 500)
    counter.advance(JANUARY_S + 10)
    database.add([NodeSums("a/1", counter.current)], [], {})

    row = report_of(database, objective=0.94).services[0]
    assert (row.requests, row.failed, row.maintenance, row.availability) == (100, 3, 500, 0.97)
    assert row.budget_left == 0.5
    assert 0.01 < row.median_s <= 0.025
    assert 0.25 < row.p95_s <= 0.5


def test_a_record_ends_with_its_hour_and_with_a_jump_of_the_clock():
    counter = HourCounter(JANUARY_S - 20)
    for at_s in (-10, 0, 10, 1000, 1010):
        counter.advance(JANUARY_S + at_s)
    periods = [(one.since_s, one.until_s) for one in (*counter.earlier, counter.current)]
    assert periods == [(JANUARY_S + a, JANUARY_S + b) for a, b in ((-20, 0), (0, 10), (1000, 1010))]


def test_a_node_with_many_services_shares_their_latencies_only_every_ten_minutes():
    def sums(until_s, requests):
        services = {f"s{n}.example.com": (requests, 0, 0, 0, 0, requests) for n in range(21)}
        return replace(record("a/1", 0, until_s).sums, services=services)

    assert sums(600, 5).as_shared() == sums(600, 5)
    brief = sums(610, 7).as_shared()
    assert set(brief.services.values()) == {(7, 0, 0, 0, 0)}
    assert set(brief.with_times_of(sums(600, 5)).services.values()) == {(7, 0, 0, 0, 0, 5)}


def gaps_of(report):
    return [(gap.from_unix_s - JANUARY_S, gap.to_unix_s - JANUARY_S) for gap in report.gaps]


@pytest.mark.parametrize(("until_s", "gaps"), [(600, [(600, 620)]), (604.2, [])])
def test_the_crash_of_one_of_two_nodes_is_without_data_unlike_its_stop(database, until_s, gaps):
    records = [record(node, 0, HOUR_S, 1) for node in ("a/1", "edge-1")]
    database.add([*records, record("a/2", 0, until_s, 1)], [], {})
    assert gaps_of(report_of(database)) == gaps


def test_a_restarted_edge_keeps_its_estimate_and_gets_the_rest_from_another(database):
    def add(from_s, to_s, missing, *, is_complete=True, is_copy=False):
        one = Estimate("a", JANUARY_S + from_s, JANUARY_S + to_s, {WWW: missing}, 0, is_complete)
        database.add([], [one], {}, is_copy=is_copy)
        report = report_of(database)
        return report.total.estimated_missing, gaps_of(report)

    database.add([record(node, 0, HOUR_S) for node in ("a/1", "edge-1")], [], {})
    assert add(0, 30, 300) == (300, [])
    assert add(35, 60, 0, is_complete=False) == (300, [(0, 60)])
    assert add(0, 60, 600, is_copy=True) == (600, [])


def test_a_record_counts_once_in_whatever_order_its_versions_arrive(database):
    for until_s, requests in ((10, 5), (30, 9), (20, 7), (30, 9)):
        database.add([record("a/1", 0, until_s, requests)], [], {})
    database.add([record("a/1", 40, 50, 1), record("a/2", 0, 30, 100)], [], {})
    assert report_of(database).total.requests == 110


def test_whole_days_and_single_hours_add_up_also_after_a_late_record(database):
    hours = range(0, 4 * DAY_S, HOUR_S)
    database.add([record("a/1", at_s, at_s + HOUR_S, 1) for at_s in hours], [], {"a": ["idle"]})
    database.add([record("a/2", DAY_S, DAY_S + 10, 1000)], [], {})
    assert report_of(database, 5 * HOUR_S, 3 * DAY_S + 2 * HOUR_S).total.requests == 1069


def test_the_oldest_day_is_deleted_after_13_months_or_at_the_size_limit(database, monkeypatch):
    days = range(0, (DAYS_MAX + 1) * DAY_S, DAY_S)
    database.add([record("a/1", at_s, at_s + 10, 1) for at_s in days], [], {})
    assert report_of(database, 0, days.stop).total.requests == DAYS_MAX
    monkeypatch.setattr(database_module, "SIZE_MAX_BYTES", 0)
    database.add([], [], {})
    assert report_of(database, 0, 2 * DAY_S).total.requests == 0


def test_pages_carry_all_records_to_another_edge(database, tmp_path, monkeypatch):
    monkeypatch.setattr(database_module, "PAGE_SERVICES_MAX", 2)
    estimates = [Estimate("a", JANUARY_S + at, JANUARY_S + at + 9, {WWW: 2}, 0) for at in (60, 120)]
    database.add([record(f"a/{node}", 0, 10, 5, 1) for node in range(3)], estimates, {})
    other = AvailabilityDatabase(tmp_path / "other.db")
    request = PageRequest("edge-1", JANUARY_S, JANUARY_S + DAY_S)
    while (page := database.page(request)).sums or page.estimates:
        other.add(page.sums, page.estimates, {}, is_copy=True)
        request = replace(request, skip=request.skip + len(page.sums) + len(page.estimates))
    assert report_of(other) == report_of(database)
    assert other.inventory(0, request.to_s) == {JANUARY_S: 34}
    other.close()


def test_time_without_sums_estimates_or_edges_is_reported_as_without_data(database):
    records = [record("a/1", 0, 600, 90), record("a/1", 1200, HOUR_S), record("edge-1", 0, 3000)]
    database.add(records, [Estimate("a", JANUARY_S + 600, JANUARY_S + 660, {WWW: 10}, 0)], {})
    report = report_of(database, objective=0.95)
    gaps = [(g.from_unix_s - JANUARY_S, g.to_unix_s - JANUARY_S, g.regions) for g in report.gaps]
    assert gaps == [(660, 1200, ["a"]), (3000, HOUR_S, [])]
    row = report.services[0]
    assert (row.availability, row.estimated_availability, row.no_data_s) == (1, 0.9, 1140)
    assert row.budget_left == -1
    assert report_of(database, HOUR_S, 2 * HOUR_S).total.estimated_availability is None


@pytest.mark.parametrize(("counted", "kept"), [(1150, 0), (0, 1)])
def test_an_estimate_is_dropped_only_if_the_region_had_its_clients_after_all(
    database, counted, kept
):
    estimate = Estimate("a", JANUARY_S, JANUARY_S + 60, {WWW: 1200}, assumed=0)
    sums = replace(record("a/1", 0, 600).sums, requests=(counted, *NO_MINUTES[1:]))
    database.add([NodeSums("a/1", sums)], [estimate], {})
    stored = confirmed(database.read(JANUARY_S, JANUARY_S + HOUR_S), database.minutes([JANUARY_S]))
    assert len(stored.estimates) == kept


def test_a_minute_of_two_incidents_costs_only_the_more_serious_one():
    page = Incident(text="page", level="page", from_unix_s=150, to_unix_s=170)
    ticket = Incident(text="ticket", level="ticket", from_unix_s=160, to_unix_s=None)
    minutes = {(at_s, "a"): (100, 1 + at_s) for at_s in (0, 120, 180)}
    costs = with_costs([page, ticket], minutes, [Estimate("a", 125, 170, {WWW: 7}, 0)], (0, 3600))
    assert [(one.failed, one.estimated_missing) for one in costs] == [(121, 7), (181, 0)]


def test_the_failures_of_a_region_are_the_cost_of_its_own_incident():
    errors = Incident(text="errors", level="page", region="a", from_unix_s=130, to_unix_s=150)
    loss = Incident(text="loss", level="page", region="b", from_unix_s=170, to_unix_s=175)
    estimates = [Estimate("b", 170, 175, {WWW: 7}, 0)]
    costs = with_costs([errors, loss], {(120, "a"): (100, 32)}, estimates, (0, 3600))
    assert [(one.failed, one.estimated_missing) for one in costs] == [(32, 0), (0, 7)]


def test_an_incident_of_several_days_is_listed_once():
    def event(at_s, state):
        details = {"rule": "region_down", "alert_level": "page", "problem_region": "a"}
        names = {"node": "edge-1", "kind": "problem", "subject": "a", "author": ""}
        return EventResponse(at=at_s, state=state, text="a is down", details=details, **names)

    events = [event(JANUARY_S - 9, "began"), event(JANUARY_S + 4 * DAY_S + 9, "ended")]
    events += [event(JANUARY_S + 6 * DAY_S - 9, "began"), event(JANUARY_S + 9 * DAY_S, "ended")]
    end_s = JANUARY_S + 31 * DAY_S
    found = find_incidents(past_problems(events, 0, end_s, []), [], JANUARY_S, end_s, end_s)
    assert [at for one in found for at in (one.from_unix_s, one.to_unix_s)] == [
        e.at for e in events
    ]


@pytest.mark.parametrize("undrain_s", [200, 5 * DAY_S])
def test_a_drain_does_not_split_an_incident_of_the_report(undrain_s):
    errors = [
        problem("error_rate", "page", from_s, to_s)
        for from_s, to_s in ((100, 131), (undrain_s + 8, undrain_s + 40), (9 * DAY_S, 10 * DAY_S))
    ]
    drain = PastOverride(
        target="eu", action="drain", author="", reason="", from_unix_s=120, to_unix_s=undrain_s
    )
    found = find_incidents(errors, [drain], 0, 31 * DAY_S, 31 * DAY_S)
    assert [one.to_unix_s for one in found] == [undrain_s + 40, 10 * DAY_S]


@pytest.mark.parametrize(
    ("query", "days"),
    [
        ({}, (31, 40)),
        ({"month": "2027-01"}, (0, 31)),
        ({"month": "2026-12"}, (-31, 0)),
        ({"from": "2027-01-04", "to": "2027-01-11"}, (3, 10)),
        ({"from": "7d"}, (33, 40)),
    ],
)
def test_the_period_of_a_report_is_in_utc(query, days):
    found = ReportQuery.model_validate(query).period(JANUARY_S + 40 * DAY_S)
    assert found == tuple(JANUARY_S + day * DAY_S for day in days)


@pytest.mark.parametrize(
    "query", [{"month": "2027-1"}, {"month": "2027-03"}, {"month": "2027-01", "from": "1d"}]
)
def test_a_malformed_future_or_ambiguous_period_is_refused(query):
    with pytest.raises(GslbError):
        ReportQuery.model_validate(query).period(JANUARY_S + 40 * DAY_S)
