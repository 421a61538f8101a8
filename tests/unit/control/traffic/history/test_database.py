"""The table `server_metrics`: its queries and its limits."""

import contextlib
from dataclasses import replace

import pytest

from gslb.control.traffic.history import database
from gslb.control.traffic.history.models import SERVERS_MAX, STEPS_MAX, HistoryRequest, ServerSample
from gslb.model import ServerKey

KEY = ServerKey("web", "web-1")
USUAL = ServerSample(0, "up", 10, 0, 10, 0.01)


@pytest.fixture
def table(tmp_path):
    with contextlib.closing(database.MetricsDatabase(tmp_path / database.FILE)) as table:
        yield table


def fill(table, minutes, keys=(KEY,)):
    for at_s in range(0, 60 * minutes, 60):
        table.add(dict.fromkeys(keys, replace(USUAL, at_unix_s=at_s)), at_s)


def stored_minutes(table):
    [series] = table.read(HistoryRequest(0, 3600, server=KEY.server)).servers
    return [sample.at_unix_s // 60 for sample in series.samples]


def test_a_long_range_has_longer_steps(table):
    fill(table, 130)
    table.add({KEY: ServerSample(60, "down", 40, 10, 30, 0.05, 7, 0.5, 0.25, 1.0)}, 60)
    [series] = table.read(HistoryRequest(30, 7230)).servers
    assert len(series.samples) == STEPS_MAX + 1
    assert series.samples[0] == ServerSample(0, "down", 50, 10, 40, 0.04, 7, 0.5, 0.25, 1.0)


def test_of_many_servers_the_slow_and_failing_ones_of_each_pool_are_listed(table):
    fill(table, 2, [ServerKey("web", f"web-{number}") for number in range(3000)])
    notable = {
        ServerKey("web", "web-997"): replace(USUAL, average_s=2.0),
        ServerKey("web", "web-998"): replace(USUAL, average_s=0.001, failed_requests=5),
        ServerKey("web", "web-999"): ServerSample(0, "down"),
        ServerKey("cache", "cache-1"): replace(USUAL, average_s=0.001),
    }
    table.add(notable, 0)
    reply = table.read(HistoryRequest(0, 120))
    assert notable.keys() <= {(series.pool, series.server) for series in reply.servers}
    assert reply.omitted == 3001 - SERVERS_MAX
    assert len(table.read(HistoryRequest(0, 120, pool="cache")).servers) == 1


def test_old_samples_expire_also_at_an_idle_node(table):
    fill(table, 4)
    table.add({}, database.AGE_MAX_S + 90)
    assert stored_minutes(table) == [2, 3]


def test_a_clock_that_jumps_ahead_does_not_erase_the_history(table):
    fill(table, 60)
    table.add({}, 100 * database.AGE_MAX_S)
    assert len(stored_minutes(table)) == 60 - database.DELETIONS_MAX


def test_the_oldest_samples_make_room_for_new_ones(table, monkeypatch):
    monkeypatch.setattr(database, "SIZE_MAX_BYTES", 100_000)
    fill(table, 60, [ServerKey("web", f"web-{number}") for number in range(200)])
    assert stored_minutes(table)[-5:] == [55, 56, 57, 58, 59]
    table.close()
    assert table.path.stat().st_size < 120_000
