"""The traffic of all nodes, through a real Redis that loses its data; and a region that finds what is unusual in it."""

import asyncio
import contextlib
import time
from types import SimpleNamespace

import pytest

from gslb.control.history import shared_history
from gslb.control.history.component import History
from gslb.control.history.sum_history import HourSums, MinuteSums
from gslb.control.history.sums import COUNTED, HOUR_S, MINUTE_S, Labels, Sums, encode
from gslb.control.history.traffic_history import DAY_S, TrafficHistory
from gslb.model import State, Status
from tests.support.redis_server import SIGNER, RedisServer
from tests.support.sandbox import patience
from tests.support.snapshots import snapshot

LABELS = Labels(("www.example.com",), COUNTED)
NOW_S = int(time.time()) // HOUR_S * HOUR_S


@pytest.fixture(autouse=True)
def fast(monkeypatch):
    monkeypatch.setattr(shared_history, "POLL_S", 0.01)
    monkeypatch.setattr(shared_history, "TICK_S", 0.02)
    monkeypatch.setattr(shared_history, "PEER_DISCOVERY_S", 0.0)


def context(folder, node):
    folder.mkdir(exist_ok=True)
    region = node.partition("/")[0] if "/" in node else ""
    return SimpleNamespace(
        node=node, region=region, directory=SimpleNamespace(path=folder), unix_s=time.time
    )


@contextlib.asynccontextmanager
async def minutes_of(folder, node, *urls):
    sums = MinuteSums(context(folder, node), SIGNER, urls)
    task = asyncio.create_task(sums.run())
    try:
        yield sums
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task
        await sums.stop()


def minute(node, number, requests=600, failed=0):
    return Sums(node, NOW_S - MINUTE_S * number, LABELS, [[requests], [failed], [50_000]])


async def shows(sums, *numbers):
    """Waits until it has exactly these minutes, the newest first."""
    found = None
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(20 * patience()):
            while found != list(numbers):
                await asyncio.sleep(0.02)
                kept = await sums.read(sums.table.read, 0, NOW_S + 60, 99, default=[])
                found = [(NOW_S - one.at_s) // MINUTE_S for one in kept]
    assert found == list(numbers)


@pytest.mark.needs("redis-server")
async def test_every_node_has_the_minutes_of_all_also_after_redis_has_lost_them(tmp_path):
    with RedisServer() as server:
        async with minutes_of(tmp_path / "a", "eu-west/a", server.url) as first:
            for number in (3, 2):
                await first.add(minute("eu-west/a", number))
            async with minutes_of(tmp_path / "b", "edge-1", server.url) as second:
                await shows(second, 2, 3)
            server.stop()
            await first.add(minute("eu-west/a", 1))
            server.start()  # empty
            async with minutes_of(tmp_path / "b", "edge-1", server.url) as second:
                await shows(second, 1, 2, 3)
            async with minutes_of(tmp_path / "c", "edge-2", server.url) as third:
                await shows(third, 1, 2, 3)


async def test_a_region_finds_that_more_requests_fail_than_an_hour_and_a_week_ago(tmp_path):
    node = context(tmp_path, "eu-west/a")
    minutes, hours = MinuteSums(node, SIGNER, ()), HourSums(node, SIGNER, ())
    plans = SimpleNamespace(
        plan=SimpleNamespace(services={LABELS.services[0]: SimpleNamespace(regions=())})
    )
    publisher = SimpleNamespace(status=Status(regions={"us-east": SimpleNamespace(state=State.UP)}))
    part = TrafficHistory(node, plans, publisher, None, minutes, hours)
    for sums in (minutes, hours):
        await sums.in_thread(sums.table.open)
    both = "eu-west/a", "eu-west/b"
    rows = [
        minute(name, number, failed=60 * (number < 20)) for number in range(90) for name in both
    ]
    week = [
        minute("eu-west/a", (7 * DAY_S + one * HOUR_S) // MINUTE_S, 36_000) for one in (-1, 0, 1)
    ]
    for sums, some in ((minutes, rows), (hours, week)):
        encoded = [encode(sums.kind, one, SIGNER, labelled=True) for one in some]
        await sums.in_thread(sums.table.add, encoded, NOW_S * 1000)
    (found,) = part._unusual = await part._find_unusual(NOW_S)
    assert found == ("www.example.com", "failed_share", 0.1, 0.0, 0.0)
    assert part.report() == {"unusual": [["www.example.com", "failed_share", 0.1, 0.0, 0.0]]}
    (problem,) = part.find_problems(snapshot())
    assert (
        problem.text
        == "10% of the requests to www.example.com in eu-west fail, an hour ago 0.0%, a week ago 0.0%"
    )
    for sums in (minutes, hours):
        await sums.stop()


async def test_a_whole_day_has_the_failures_of_the_last_minutes_too(tmp_path):
    plans = SimpleNamespace(config=SimpleNamespace(state=SimpleNamespace(redis=())))
    node = context(tmp_path, "edge-1")
    node.scoreboard = None
    history = History(node, plans, None, SIGNER, None, None, list, dict)
    now_s = NOW_S + 30 * MINUTE_S
    minutes, hours = history._minutes, history._hours
    bad = [minute("eu-west/a", -number, failed=60 * (number >= 20)) for number in range(29)]
    for sums, some in ((minutes, bad), (hours, [minute("eu-west/a", 60, 36_000)])):
        await sums.in_thread(sums.table.open)
        encoded = [encode(sums.kind, one, SIGNER, labelled=True) for one in some]
        await sums.in_thread(sums.table.add, encoded, now_s * 1000)
    found = await history._summarize_traffic(now_s - DAY_S, now_s, "", now_s)
    assert [(one.failed, one.from_unix_s) for one in found.failures] == [(540, NOW_S)]
    assert sum(one.requests for one in found.totals) == 36_000 + 29 * 600
    assert (found.counted_from_unix_s, found.counted_to_unix_s) == (
        NOW_S - HOUR_S,
        NOW_S + 29 * MINUTE_S,
    )
    for sums in (minutes, hours):
        await sums.stop()


async def test_the_hours_before_a_restart_are_added(tmp_path):
    node = context(tmp_path, "eu-west/a")
    minutes, hours = MinuteSums(node, SIGNER, ()), HourSums(node, SIGNER, ())
    part = TrafficHistory(node, None, None, None, minutes, hours)
    for sums in (minutes, hours):
        await sums.in_thread(sums.table.open)
    rows = [
        encode("minutes", minute("eu-west/a", number), SIGNER, labelled=True)
        for number in (-1, 5, 70, 75, 130)
    ]
    await minutes.in_thread(minutes.table.add, rows, NOW_S * 1000)
    await hours.add(minute("eu-west/a", 180))
    await hours._save()
    await part._add_hours(NOW_S)
    await part._add_hours(NOW_S)
    assert [(NOW_S - one.at_s) // HOUR_S for one in hours._pending] == [2, 1]
    for sums in (minutes, hours):
        await sums.stop()
