"""A worker takes a failing server out at once, but only until control has had the time to decide."""

import asyncio
from dataclasses import replace

import pytest

from gslb.model import BreakerPhase, BreakerRule, BreakerState, Status, World
from tests.support.clocks.async_wait import until
from tests.support.clocks.steady_loop import now_s
from tests.support.proxy.proxy_harness import answer_ok, parsed, plan_of, pool_of, talk

pytestmark = pytest.mark.quick_clock

GET = b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n"


class Control:
    """Keeps the reports that it gets, and opens no breaker, as at the limit of `max_open`."""

    def __init__(self, is_reachable):
        self.is_reachable = is_reachable
        self.outcomes = []

    def report(self, outcomes):
        self.outcomes += outcomes
        return self.is_reachable


@pytest.fixture
async def tripped(start, backend):
    """Starts a proxy that has taken the server web-1 out. That server has recovered since."""

    async def close(_server, reader, _writer):
        await reader.read(1)

    async def run(control):
        failing = await backend(close)
        pool = replace(pool_of([failing, await backend()]), breaker=BreakerRule(failures=1))
        running = await start(plan_of(pool))
        running.proxy.reporter.report = control.report
        await talk(running.port, GET)
        await until(lambda: any(outcome.tripped for outcome in control.outcomes))
        failing.handler = answer_ok
        assert not is_used(running)
        return running

    return run


def is_used(running):
    return not running.proxy.pools["web"].state.spills("web-1")


async def test_a_server_returns_soon_if_control_does_not_open_its_breaker(tripped):
    running = await tripped(Control(is_reachable=True))
    began = now_s()
    await until(lambda: is_used(running))
    assert now_s() - began < 3


async def test_a_server_stays_out_if_control_opens_its_breaker(tripped):
    running = await tripped(Control(is_reachable=True))
    breakers = {"web/web-1": BreakerState(BreakerPhase.OPEN, 1)}
    running.proxy.swap(World(running.plan, Status(breakers=breakers)))
    await asyncio.sleep(3)
    assert not is_used(running)


async def test_a_server_stays_out_while_control_is_unreachable_and_no_longer(tripped):
    control = Control(is_reachable=False)
    running = await tripped(control)
    await asyncio.sleep(3)
    assert not is_used(running)

    control.is_reachable = True
    began = now_s()
    assert parsed(await talk(running.port, GET)).status == 200
    await until(lambda: is_used(running))
    assert now_s() - began < 4
