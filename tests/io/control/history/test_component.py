"""The summary of the stored traffic: for long ranges, in large clusters, and with forged rows."""

import json
import zlib
from dataclasses import replace
from types import SimpleNamespace

import pytest

from gslb.control.history.component import History
from gslb.control.history.sums import COUNTED, HOUR_S, MINUTE_S, decode
from gslb.store.signatures import Signer

SIGNER = Signer("test")
DAY_S = 86_400
HOUR_START_S = 1_766_570_400
NOW_S = HOUR_START_S + 30 * MINUTE_S


def row(node, at_s, requests=600, failed=0, services=("www",)):
    """Return a row as it is received, or None if it is refused."""
    counts = [[number] * len(services) for number in (requests, failed, 50_000)]
    body = {"at": at_s, "labels": [services, COUNTED], "counts": counts}
    data = zlib.compress(SIGNER.sign(f"minutes:{node}", json.dumps(body).encode()))
    return decode("minutes", data, node, SIGNER, 1000 * NOW_S)


@pytest.fixture
async def summarize(tmp_path):
    context = SimpleNamespace(node="edge-1", directory=SimpleNamespace(path=tmp_path))
    plans = SimpleNamespace(config=SimpleNamespace(state=SimpleNamespace(redis=())))
    history = History(context, plans, None, SIGNER, None, None, list, dict)

    async def summary_of(range_s, minutes=(), hours=()):
        for sums, rows in ((history._minutes, minutes), (history._hours, hours)):
            await sums.in_thread(sums.table.open)
            await sums.in_thread(sums.table.add, rows, 1000 * NOW_S)
        return await history._summarize_traffic(NOW_S - range_s, NOW_S, "", NOW_S)

    yield summary_of
    await history._minutes.stop()
    await history._hours.stop()


async def test_a_whole_day_has_the_failures_of_the_last_minutes_and_ends_with_them(summarize):
    minutes = [
        row("eu-west/a", HOUR_START_S + MINUTE_S * number, failed=60 * (number >= 20))
        for number in range(29)
    ]
    traffic = await summarize(DAY_S, minutes, [row("eu-west/a", HOUR_START_S - HOUR_S, 36_000)])
    end_s = HOUR_START_S + 29 * MINUTE_S
    [failure] = traffic.failures
    start_s = HOUR_START_S + 20 * MINUTE_S
    assert (failure.failed, failure.from_unix_s, failure.to_unix_s) == (540, start_s, end_s)
    assert sum(total.requests for total in traffic.totals) == 36_000 + 29 * 600
    assert traffic.counted_from_unix_s == HOUR_START_S - HOUR_S
    assert traffic.counted_to_unix_s == end_s


async def test_a_region_cannot_dilute_the_failures_of_another(summarize):
    at_s = NOW_S - MINUTE_S
    minutes = [row("eu-west/a", at_s, failed=300), row("us-east/x", at_s, 10**12)]
    [failure] = (await summarize(HOUR_S, minutes)).failures
    assert (failure.region, failure.failed, failure.requests) == ("eu-west", 300, 600)


async def test_a_month_of_twenty_nodes_is_complete(summarize):
    sample = replace(row("eu-west/a", 0), services=None)
    hours = [
        replace(sample, node=f"region-{number % 4}/{number}", at_s=HOUR_START_S - HOUR_S * age)
        for number in range(20)
        for age in range(1, 720)
    ]
    hours[0] = row("region-0/0", HOUR_START_S - HOUR_S)
    traffic = await summarize(30 * DAY_S, hours=hours)
    assert sum(total.requests for total in traffic.totals) == 20 * 719 * 600
    assert traffic.truncated_regions == []


async def test_invented_services_are_read_only_in_part_and_the_response_says_so(summarize):
    forged = [
        row(f"us-east/x{node}", NOW_S - MINUTE_S, services=[f"{node}-{n}" for n in range(1000)])
        for node in range(20)
    ]
    traffic = await summarize(DAY_S, [*forged, row("eu-west/a", NOW_S - 2 * MINUTE_S)])
    assert len(traffic.totals) < 5000
    assert traffic.totals[0].region == "eu-west"
    assert traffic.truncated_regions == ["us-east"]


def test_a_row_has_no_more_services_than_a_region_has_pools():
    names = [f"service-{number}.with-a-long-name.eu.example.com" for number in range(1001)]
    assert row("eu-west/a", NOW_S, services=names[:1000]) is not None
    assert row("eu-west/a", NOW_S, services=names) is None


def test_a_small_row_does_not_unpack_to_a_large_text():
    assert row("eu-west/a", NOW_S, services=["a" * 400_000]) is None
