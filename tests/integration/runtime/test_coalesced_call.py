"""With 500 regions, evaluating after each first probe result delayed a failover by 44 s."""

import asyncio
import time

from gslb.runtime.coalesced_call import CoalescedCall


class SlowFunction:
    def __init__(self):
        self.calls = 0
        self.called = asyncio.Event()

    def __call__(self):
        self.calls += 1
        self.called.set()
        ends_at = time.monotonic() + 0.01
        while time.monotonic() < ends_at:
            pass


async def test_a_single_event_is_handled_at_once():
    function = SlowFunction()
    CoalescedCall(function).request()
    assert function.calls == 1


async def test_a_burst_costs_few_calls_and_the_last_event_is_not_lost():
    function = SlowFunction()
    call = CoalescedCall(function)
    for _ in range(500):
        function.called.clear()
        call.request()
    await function.called.wait()
    assert 2 <= function.calls < 50  # more than two only if this process was descheduled
