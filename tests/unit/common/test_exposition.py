"""The text of a scrape: the same as prometheus_client writes, and of one moment."""

import asyncio
from array import array

from hypothesis import given
from hypothesis import strategies as st
from prometheus_client import CollectorRegistry, core, generate_latest

from gslb.balancer.algorithms.round_robin import RoundRobin
from gslb.common import exposition, telemetry
from gslb.common.exposition import Scrape
from gslb.common.metrics import METRICS, SECONDS
from gslb.common.telemetry import MAX_SERIES, Counters, Gauges, SeriesTable
from gslb.model import Balancer, Plan, Pool


def plan_with(*names):
    pools = {name: Pool(name, (), RoundRobin()) for name in names}
    return Plan("test", 1, {}, {}, {}, balancer=Balancer("here", (), pools))


def new_row():
    return array("q", bytes(8 * MAX_SERIES))


def by_library(*families):
    class Families:
        def collect(self):
            return families

    registry = CollectorRegistry()
    registry.register(Families())
    return generate_latest(registry)


@given(st.text('a{}0"\\\n\té ,='), st.floats() | st.integers(0, 2**63))
def test_every_metric_of_control_is_written_as_by_the_library(text, value):
    gauges = Gauges()
    families = []
    for metric in (one for one in METRICS.values() if one.by == "control"):
        labels = {label: label + text for label in metric.labels}
        gauges.set(metric.name, value, **labels)
        kind = core.CounterMetricFamily if metric.kind == "counter" else core.GaugeMetricFamily
        families.append(kind(metric.name, metric.help, labels=metric.labels))
        families[-1].add_metric(list(labels.values()), value + 0.0)
    assert asyncio.run(Scrape([], SeriesTable(), gauges.values).render()) == by_library(*families)


async def test_a_histogram_of_several_workers_is_written_as_by_the_library():
    metric = METRICS["gslb_http_request_seconds"]
    series = SeriesTable()
    slots = series.assign(plan_with("web"))
    times = (0.0005, 0.25, 0.5, 7200.0)
    rows = [new_row(), new_row()]
    for number, seconds in enumerate(times):
        counters = Counters(rows[number % 2], slots)
        counters.observe(counters.index(metric.name, pool="web"), seconds)

    family = core.HistogramMetricFamily(metric.name, metric.help, labels=metric.labels)
    buckets = [(str(bound), sum(one <= bound for one in times)) for bound in SECONDS]
    family.add_metric(["web"], [*buckets, ("+Inf", len(times))], 7200.7505)
    assert by_library(family) in await Scrape(rows, series, {}).render()


async def test_what_happens_between_the_steps_of_a_scrape_is_not_in_it(monkeypatch):
    monkeypatch.setattr(exposition, "SAMPLES_PER_STEP", 10)
    monkeypatch.setattr(telemetry, "LEFT_MAX", 0)  # so that each new pool gets used cells
    series, gauges, row = SeriesTable(), Gauges(), new_row()

    def change_to(pool):
        counters = Counters(row, series.assign(plan_with(pool), rows=[row], oldest=1))
        counters.add(counters.index("gslb_http_retries_total", pool=pool), 7)
        gauges.clear()
        gauges.set("gslb_server_up", 1, pool=pool, server="a")

    change_to("first")
    undisturbed = await Scrape([row], series, gauges.values).render()
    rendering = asyncio.create_task(Scrape([row], series, gauges.values).render())
    steps = 0
    while not rendering.done():
        steps += 1
        change_to(f"pool-{steps}")
        await asyncio.sleep(0)

    assert b'gslb_http_retries_total{pool="first"} 7.0\n' in undisturbed
    assert rendering.result() == undisturbed
    assert steps > 10
