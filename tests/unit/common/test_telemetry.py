"""Metrics: names by Prometheus's rules, stable slots, sums over workers, read back by Prometheus's parser."""

import asyncio
import pickle
import re
import subprocess
from array import array
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from prometheus_client.parser import text_string_to_metric_families

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.common import telemetry
from gslb.common.exposition import Scrape
from gslb.common.metrics import METRICS, SECONDS
from gslb.common.telemetry import MAX_SERIES, SERVER_CELLS, Counters, Gauges, SeriesTable
from gslb.model import Balancer, Location, Plan, Pool, Region, Service
from tests.support.measuring.counters import local_counters

ROOT = Path(__file__).resolve().parents[3]


def region(name):
    return Region(name, Location(0, 0), ("192.0.2.1",), (), f"http://{name}.example")


def edge_plan(services):
    service_plans = {
        name: Service(name, tuple(map(region, regions)), ()) for name, regions in services.items()
    }
    return Plan("test", 1, {}, service_plans, {})


def region_plan(*pools):
    return Plan(
        "test",
        1,
        {},
        {},
        {},
        balancer=Balancer("here", (), {name: Pool(name, (), RoundRobin()) for name in pools}),
    )


def cells():
    return array("q", bytes(8 * MAX_SERIES))


def rendered(rows, series, gauges):
    return asyncio.run(Scrape(rows, series, gauges.values).render()).decode()


def scraped(*rows, series, gauges=None):
    text = rendered(rows or [cells()], series, gauges or Gauges())
    return {
        (sample.name, tuple(sorted(sample.labels.items()))): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


# Names


@pytest.mark.parametrize("metric", METRICS.values(), ids=METRICS)
def test_names_follow_the_rules_of_prometheus(metric):
    assert re.fullmatch(r"gslb_[a-z][a-z0-9]*(_[a-z0-9]+)*", metric.name)
    assert metric.name.endswith("_total") == (metric.kind == "counter")
    assert not re.search(
        r"_(ms|milliseconds|minutes|kib|kilobytes|percent|count|sum|bucket)(_|$)", metric.name
    )
    assert (metric.kind == "histogram") == bool(metric.bounds)
    assert metric.help.endswith(".")
    assert "|" not in metric.help
    for label in metric.labels:
        assert re.fullmatch(r"[a-z][a-z0-9_]*", label)
        assert label not in {"le", "quantile", "instance", "job"}
    assert not metric.values or metric.labels


@pytest.mark.needs("promtool")
def test_promtool_accepts_all_metrics_of_edges_and_regions():
    series = SeriesTable()
    gauges = Gauges()
    for metric in METRICS.values():
        labels = dict.fromkeys(metric.labels, "a")
        if metric.by == "control":
            gauges.set(metric.name, 1, **labels)
        else:
            series.slots["\t".join((metric.name, *labels.values()))] = 0
    text = rendered([cells()], series, gauges)
    assert text.count("# TYPE") == sum(metric.exported for metric in METRICS.values())
    subprocess.run(["promtool", "check", "metrics"], input=text, text=True, check=True)


def test_the_microseconds_of_workers_are_exported_as_seconds():
    series = SeriesTable()
    counters = Counters(cells(), series.assign(region_plan("web")))
    counters.add(counters.index("gslb_http_loop_lag_seconds"), 1500)
    assert scraped(counters.cells, series=series)["gslb_http_loop_lag_seconds", ()] == 0.0015


def test_the_reference_is_what_the_definitions_say():
    assert (ROOT / "docs/reference/metrics.md").read_text() == telemetry.reference()


def test_histograms_fit_the_scratch_cells():
    assert all(metric.width <= telemetry.SCRATCH_CELLS for metric in METRICS.values())
    assert all(metric.bounds in {(), SECONDS} for metric in METRICS.values())


# Slots


def used(slots):
    used_slots = []
    for key, slot in slots.items():
        used_slots += range(slot, slot + METRICS[key.split("\t")[0]].width)
    return used_slots


names = st.lists(st.text('abc.-\t"', min_size=1, max_size=4), max_size=6, unique=True)


@given(
    st.lists(
        st.one_of(
            names.map(lambda n: region_plan(*n)),
            names.map(lambda n: edge_plan({name: ["r1", "r2"] for name in n})),
        ),
        max_size=6,
    ),
    st.integers(0, 5),
)
def test_slots_never_move_nor_overlap_even_after_a_restart(plans, restart_at):
    table = SeriesTable()
    slots_by_key = {}
    for number, plan in enumerate(plans):
        if number == restart_at:
            table = pickle.loads(pickle.dumps(table))
        slots = table.assign(plan)
        assert all(slots_by_key.get(key, slot) == slot for key, slot in slots.items())
        used_slots = used(slots)
        assert len(used_slots) == len(set(used_slots))
        assert min(used_slots) >= telemetry.SCRATCH_CELLS
        assert slots == table.assign(plan)
        slots_by_key |= slots


def test_slots_are_the_same_for_the_same_plans():
    first = SeriesTable()
    second = SeriesTable()
    for plan in region_plan("b", "a"), region_plan("c"):
        assert first.assign(plan) == second.assign(plan)


def test_a_full_table_counts_as_other(monkeypatch):
    monkeypatch.setattr(telemetry, "MAX_SERIES", 20_000)
    table = SeriesTable()
    slots = table.assign(region_plan(*(f"pool-{number}" for number in range(200))))
    assert max(used(slots)) < 20_000
    counters = Counters(cells(), slots)
    kept = counters.index("gslb_http_retries_total", pool="pool-0")
    over = counters.index("gslb_http_connections_total")
    last = counters.index("gslb_http_request_seconds", pool="pool-199")
    other = counters.index("gslb_http_request_seconds", pool="nobody")
    assert last == other
    assert len({kept, over, other, 0}) == 4
    counters.observe(last, 0.1)
    assert (
        scraped(counters.cells, series=table)[
            "gslb_http_request_seconds_count", (("pool", "other"),)
        ]
        == 1
    )


def test_a_full_table_leaves_out_pools_and_servers_but_no_metric_of_the_node(monkeypatch):
    monkeypatch.setattr(telemetry, "MAX_SERIES", 3000)
    table = SeriesTable()
    plan = region_plan(*(f"pool-{number}" for number in range(200)))
    slots = table.assign(plan, (f"pool-0/{number}" for number in range(200)))
    assert SeriesTable().assign(region_plan()).keys() <= slots.keys()
    assert table.without_cells > 200


def assign_servers(table, servers, generation, oldest):
    """Return the first cells of the servers that have got those of another one."""
    row = [1] * 5000
    table.assign(replace(region_plan(), generation=generation), servers, [row], oldest)
    return [first for first in table.servers.values() if not any(row[first:][:SERVER_CELLS])]


def test_servers_keep_their_cells_until_others_need_them(monkeypatch):
    monkeypatch.setattr(telemetry, "LEFT_MAX", 2)
    table = SeriesTable()
    assert assign_servers(table, "abc", 1, 0) == []
    first = dict(table.servers)
    assign_servers(table, "", 2, 1)
    assert table.servers == {}
    assign_servers(table, "b", 3, 1)
    assert table.servers["b"] == first["b"]  # it is back, and its totals continue
    assign_servers(table, "", 4, 1)
    # a worker has a Plan with `a`, so this gets cells of its own
    assert assign_servers(table, "d", 5, 1) == []
    assert table.servers["d"] not in first.values()
    # `a` came back, so two have left: all keep their cells
    assert assign_servers(table, "dea", 6, 2) == []
    assert assign_servers(table, "de", 7, 6) == []
    # the one that left first
    assert assign_servers(table, "def", 8, 7) == [first["c"]] == [table.servers["f"]]
    assert len({*table.servers.values()}) == 3


def test_a_full_table_has_no_cells_for_more_servers_until_some_leave(monkeypatch):
    first_server = max(used(SeriesTable().assign(region_plan()))) + 1
    monkeypatch.setattr(telemetry, "MAX_SERIES", first_server + 2 * SERVER_CELLS)
    table = SeriesTable()
    assign_servers(table, "abc", 1, 0)
    assert (list(table.servers), table.without_cells) == (["a", "b"], 1)
    assert assign_servers(table, "bc", 2, 1) == []
    assert assign_servers(table, "bc", 3, 2) == [table.servers["c"]]


def test_pools_can_come_and_go_for_ever(monkeypatch):
    monkeypatch.setattr(telemetry, "LEFT_MAX", 2)
    name = "gslb_http_retries_total"
    table = SeriesTable()
    row = cells()
    ends = []
    for number in range(1, 30):
        plan = replace(region_plan(f"pool-{number}"), generation=number)
        counters = Counters(row, table.assign(plan, (), [row], number - 1))
        counters.add(counters.index(name, pool=f"pool-{number}"))
        counters.observe(counters.index("gslb_http_request_seconds", pool=f"pool-{number}"), 1)
        ends.append(max(used(table.slots)))
        assert table.total([row], name) == number
    assert max(ends) == max(ends[:10])
    samples = scraped(row, series=table)
    assert {dict(labels).get("pool") for _, labels in samples} == {None, "pool-29"}
    assert samples[name, (("pool", "pool-29"),)] == 1
    assert samples["gslb_http_request_seconds_count", (("pool", "pool-29"),)] == 1


# Counting


def test_an_unknown_metric_or_label_is_a_key_error():
    counters = local_counters(region_plan("web"))
    for name, labels in [
        ("gslb_nothing_total", {}),
        ("gslb_http_retries_total", {}),
        ("gslb_http_retries_total", {"pool": "web", "code": "2xx"}),
        ("gslb_region_up", {"region": "eu"}),
    ]:
        with pytest.raises(KeyError):
            counters.index(name, **labels)
    for name, labels in [("gslb_region_up", {}), ("gslb_http_retries_total", {"pool": "web"})]:
        with pytest.raises(KeyError):
            Gauges().set(name, 1, **labels)


def test_a_label_value_that_nobody_planned_counts_as_other():
    plan = edge_plan({"www.example.com": ["eu"]})
    table = SeriesTable()
    counters = Counters(cells(), table.assign(plan))
    counters.add(counters.index("gslb_frontdoor_requests_total", code=302))
    counters.add(counters.index("gslb_frontdoor_requests_total", code=418), 2)
    samples = scraped(counters.cells, series=table)
    assert samples["gslb_frontdoor_requests_total", (("code", "302"),)] == 1
    assert samples["gslb_frontdoor_requests_total", (("code", "other"),)] == 2
    assert ("gslb_dns_answers_total", (("rcode", "other"),)) not in samples


def test_without_a_plan_everything_lands_in_the_scratch_cells():
    counters = Counters(array("q", bytes(8 * telemetry.SCRATCH_CELLS)), {})
    counters.cells[counters.index("gslb_dns_slow_path_total")] += 1
    counters.observe(counters.index("gslb_http_request_seconds", pool="web"), 99.0)
    assert sum(counters.cells) > 0


def test_a_scrape_sums_the_workers_and_adds_what_control_knows():
    table = SeriesTable()
    slots = table.assign(edge_plan({"www.example.com": ["eu", "us"]}))
    workers = [Counters(memoryview(bytearray(8 * MAX_SERIES)).cast("q"), slots) for _ in range(3)]
    for number, worker in enumerate(workers):
        worker.cells[worker.index("gslb_dns_queries_total", transport="udp")] += number + 1
        worker.cells[
            worker.index("gslb_dns_answers_by_region_total", service="www.example.com", region="us")
        ] += 5
    gauges = Gauges()
    gauges.set("gslb_region_up", 1, region="eu")
    gauges.set("gslb_config_reloads_total", 4, result="ok")
    samples = scraped(*(worker.cells for worker in workers), series=table, gauges=gauges)
    assert samples["gslb_dns_queries_total", (("transport", "udp"),)] == 6
    assert samples["gslb_dns_queries_total", (("transport", "tcp"),)] == 0
    key = ("region", "us"), ("service", "www.example.com")
    assert samples["gslb_dns_answers_by_region_total", key] == 15
    assert samples["gslb_region_up", (("region", "eu"),)] == 1
    assert samples["gslb_config_reloads_total", (("result", "ok"),)] == 4
    assert not any(name.startswith("gslb_http_") for name, _ in samples)
    gauges.clear()
    assert ("gslb_region_up", (("region", "eu"),)) not in scraped(series=table, gauges=gauges)


@given(st.lists(st.floats(0, 100), max_size=40))
def test_a_histogram_is_what_prometheus_expects(observed):
    table = SeriesTable()
    counters = Counters(cells(), table.assign(region_plan("web")))
    index = counters.index("gslb_http_request_seconds", pool="web")
    for seconds in observed:
        counters.observe(index, seconds)
    samples = scraped(counters.cells, series=table)
    for upper_bound in SECONDS:
        le = ("le", str(upper_bound)), ("pool", "web")
        assert samples["gslb_http_request_seconds_bucket", le] == sum(
            seconds <= upper_bound for seconds in observed
        )
    assert samples["gslb_http_request_seconds_bucket", (("le", "+Inf"), ("pool", "web"))] == len(
        observed
    )
    assert samples["gslb_http_request_seconds_count", (("pool", "web"),)] == len(observed)
    assert samples["gslb_http_request_seconds_sum", (("pool", "web"),)] == pytest.approx(
        sum(observed), abs=1e-4
    )


def test_a_label_with_a_quote_or_a_tab_can_be_scraped():
    table = SeriesTable()
    counters = Counters(cells(), table.assign(region_plan('a"b\tc\nd')))
    counters.add(counters.index("gslb_http_retries_total", pool='a"b\tc\nd'))
    assert (
        scraped(counters.cells, series=table)["gslb_http_retries_total", (("pool", 'a"b c\nd'),)]
        == 1
    )


def test_totals_of_control_continue_after_its_death():
    def scrape(gauges, checks, requests):
        gauges.clear()
        gauges.set("gslb_health_checks_total", checks, target="web/a", result="ok")
        # from shared memory
        gauges.set("gslb_server_requests_total", requests, pool="web", server="a")
        gauges.set("gslb_region_up", 1, region="eu")
        return list(gauges.values.values())

    first = Gauges()
    assert scrape(first, 5, 100) == [5, 100, 1]
    second = Gauges(first.totals())
    assert scrape(second, 2, 101) == [7, 101, 1]
    second.clear()  # a series that is missing now may come back
    third = Gauges(second.totals())
    assert scrape(third, 1, 102) == [6, 102, 1]


def test_totals_without_a_series_are_limited(monkeypatch):
    monkeypatch.setattr(telemetry, "ABSENT_TOTALS_MAX", 3)
    gauges = Gauges({("gslb_breaker_opened_total", (f"pool-{n}", "a")): 1 for n in range(9)})
    gauges.set("gslb_breaker_opened_total", 1, pool="pool-8", server="a")
    assert list(gauges.totals().values()) == [2, 1, 1, 1]


def test_many_servers_hide_no_other_metric():
    gauges = Gauges()
    for number in range(70_000):
        gauges.set("gslb_server_up", 1, pool="web", server=number)
    gauges.set("gslb_store_up", 1, endpoint="redis")
    assert len(gauges.values) == 70_001


def test_own_finds_only_series_with_a_cell():
    counters = local_counters(edge_plan({"www.example.com": ["eu"]}))
    name = "gslb_dns_queries_total"
    assert counters.own(name, transport="udp") == counters.index(name, transport="udp")
    assert counters.own(name, transport="pigeon") is None


def test_the_series_of_a_metric_follow_a_new_plan():
    def answered():
        return {labels for labels, _ in series.series("gslb_dns_answers_by_region_total")}

    series = SeriesTable()
    series.assign(edge_plan({"www": ["a"]}))
    assert ("www", "b") not in answered()
    series.assign(edge_plan({"www": ["b"]}))
    assert {("www", "a"), ("www", "b")} <= answered()
