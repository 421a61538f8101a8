"""The DNS queries a second in the report of an edge."""

import asyncio
from types import SimpleNamespace

import pytest

from gslb.common.telemetry import SeriesTable
from gslb.control.status import query_rate
from gslb.control.status.query_rate import QueryRate


async def test_the_rate_is_that_of_all_workers_and_series_in_the_last_interval(monkeypatch):
    workers = [[1000, 0, 0], [0, 0, 0]]  # the last cell is another metric
    series = SeriesTable()
    series.slots = {"gslb_dns_queries_total\tudp": 0, "gslb_dns_queries_total\ttcp": 1, "other": 2}
    context = SimpleNamespace(role="edge", scoreboard=SimpleNamespace(counters=workers))
    rate = QueryRate(context, SimpleNamespace(series=series))
    intervals = [
        (10.0, [[1100, 20, 999], [30, 0, 999]]),
        (20.0, [[1200, 20, 999], [30, 0, 999]]),
        (10.0, [[0, 0, 0]]),
    ]
    clock, reports = SimpleNamespace(now=0.0), []

    async def sleep(_seconds):
        reports.append(rate.report())
        if not intervals:
            raise asyncio.CancelledError
        took_s, workers[:] = intervals.pop(0)
        clock.now += took_s

    monkeypatch.setattr(query_rate, "asyncio", SimpleNamespace(sleep=sleep))
    monkeypatch.setattr(query_rate, "time", SimpleNamespace(monotonic=lambda: clock.now))
    with pytest.raises(asyncio.CancelledError):
        await rate.run()
    assert reports == [{}, {"queries_per_s": 15.0}, {"queries_per_s": 5.0}, {"queries_per_s": 0.0}]


async def test_a_region_node_reports_none():
    rate = QueryRate(SimpleNamespace(role="region"), None)
    await rate.run()
    assert rate.report() == {}
