"""Sweeps advance in small steps, and reach every item."""

import asyncio
import math
import weakref

from gslb.common.tasks import FailureLog
from gslb.http.sweeper import ITEMS_PER_S, REST_MAX_S, STEP_ITEMS, Sweeper, SweepSchedule, surviving
from tests.support.clocks.async_wait import until
from tests.support.clocks.manual_clock import ManualClock


def visit(items, visited):
    for item in surviving(items):
        visited.append(item)
        yield


async def test_a_turn_has_one_step_which_is_larger_after_a_long_turn():
    clock = ManualClock()
    visited = []
    Sweeper(clock.monotonic).start(visit, range(ITEMS_PER_S), visited)
    assert len(visited) == STEP_ITEMS
    await asyncio.sleep(0)
    assert len(visited) == 2 * STEP_ITEMS

    clock.now += 0.25
    await asyncio.sleep(0)
    assert len(visited) == 2 * STEP_ITEMS + ITEMS_PER_S / 4


async def test_a_sweep_that_is_started_again_continues_and_skips_removed_items():
    sweeper = Sweeper(ManualClock().monotonic)
    items = set(range(3 * STEP_ITEMS))
    visited = []
    sweeper.start(visit, items, visited)
    items.remove(min(items.difference(visited)))
    for _ in range(2):
        sweeper.start(visit, items, visited)
        await asyncio.sleep(0)
    assert sorted(visited) == sorted(items)


async def test_an_exception_stops_neither_other_sweeps_nor_the_next_one(monkeypatch):
    def broken():
        yield from visit(range(STEP_ITEMS), [])
        raise RuntimeError

    errors = []
    monkeypatch.setattr(FailureLog, "add", lambda _log, _task, error: errors.append(error))
    sweeper = Sweeper(ManualClock().monotonic)
    visited = []
    sweeper.start(broken)
    sweeper.start(visit, range(1000), visited)
    await until(lambda: len(visited) == 1000)
    sweeper.start(broken)
    await until(lambda: len(errors) == 2)


def test_a_connection_that_nobody_wakes_is_visited_all_the_same():
    schedule = SweepSchedule()
    schedule.add("forgotten")
    schedule.rest("forgotten", "idle", until=math.inf, now=0.0)
    list(schedule.wake_due(REST_MAX_S - 1))
    assert (schedule.awake, schedule.count_resting()) == (set(), {"idle": 1})

    list(schedule.wake_due(REST_MAX_S))
    assert (schedule.awake, schedule.count_resting()) == ({"forgotten"}, {})


def test_a_schedule_keeps_nothing_of_a_removed_connection():
    class Owner:
        pass

    schedule = SweepSchedule()
    connection, pool = Owner(), Owner()
    references = weakref.ref(connection), weakref.ref(pool)
    schedule.add(connection)
    schedule.rest(connection, pool, until=10.0, now=0.0)
    schedule.remove(connection)
    schedule.wake(connection)  # a late event
    schedule.rest(connection, pool, until=10.0, now=0.0)

    del connection, pool
    assert [reference() for reference in references] == [None, None]
