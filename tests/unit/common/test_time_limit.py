"""A time limit doesn't count the delays of its own process, and yet always expires."""

import asyncio
from unittest.mock import Mock

import pytest

from gslb.common.time_limit import STEPS, TimeLimit


async def wait_for_timeout(monkeypatch, turn_s):
    """Return the time and the turns until a limit of 1 s expires, if each turn takes `turn_s`."""
    loop = asyncio.get_running_loop()
    turns = 0
    with monkeypatch.context() as patch:
        patch.setattr(loop, "time", lambda: turns * turn_s)
        with pytest.raises(TimeoutError):  # noqa: PT012 - the limit ends the loop
            async with TimeLimit(1.0):
                while True:
                    turns += 1
                    await asyncio.sleep(0)
    return turns * turn_s, turns


async def test_a_time_limit_expires_on_time_in_a_process_that_keeps_up(monkeypatch):
    took_s, _ = await wait_for_timeout(monkeypatch, 0.002)
    assert took_s == pytest.approx(1.0, abs=0.02)


@pytest.mark.parametrize("turn_s", [0.3, 60.0])
async def test_an_overloaded_process_gets_enough_turns_but_no_more(monkeypatch, turn_s):
    _, turns = await wait_for_timeout(monkeypatch, turn_s)
    assert 2 * STEPS <= turns <= 5 * STEPS


async def test_a_process_that_keeps_up_needs_few_timers(monkeypatch):
    loop = asyncio.get_running_loop()
    call_later = Mock(wraps=loop.call_later)
    monkeypatch.setattr(loop, "call_later", call_later)
    await wait_for_timeout(monkeypatch, 0.002)
    assert call_later.call_count == 2
