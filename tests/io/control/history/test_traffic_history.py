"""The traffic of all nodes, through a real Redis that loses its data."""

import asyncio
import contextlib
import time
from types import SimpleNamespace

import pytest

from gslb.control.history import shared_history
from gslb.control.history.sum_history import HourSums, MinuteSums
from gslb.control.history.sums import HOUR_S, MINUTE_S, Sums, encode
from gslb.control.history.traffic_history import TrafficHistory
from tests.support.redis_server import SIGNER, RedisServer
from tests.support.sandbox import patience

SERVICES = ("www.example.com",)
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
    return Sums(node, NOW_S - MINUTE_S * number, SERVICES, [[requests], [failed], [50_000]])


async def shows(sums, *numbers):
    """Waits until it has exactly these minutes, the newest first."""
    found = None
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(20 * patience()):
            while found != list(numbers):
                await asyncio.sleep(0.02)
                kept, _ = await sums.between(0, NOW_S + 60)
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


async def test_the_hours_before_a_restart_are_added(tmp_path):
    node = context(tmp_path, "eu-west/a")
    minutes, hours = MinuteSums(node, SIGNER, ()), HourSums(node, SIGNER, ())
    part = TrafficHistory(node, None, None, minutes, hours)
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
