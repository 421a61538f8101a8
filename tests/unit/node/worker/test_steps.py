"""Long work leaves the event loop to clients between its steps, and still ends on a busy worker."""

import asyncio

import pytest

from gslb.node.worker import steps
from gslb.node.worker.steps import in_steps


@pytest.mark.parametrize(("turn_ms", "step_ms"), [(0, 2), (20, 20), (500, 50)])
async def test_a_step_is_as_long_as_the_other_work_within_limits(monkeypatch, turn_ms, step_ms):
    class Clock:
        now_ms = 0

        def monotonic(self):
            return self.now_ms / 1000

    clock = Clock()
    monkeypatch.setattr(steps, "time", clock)

    def work():
        for _ in range(300):
            clock.now_ms += 1
            yield
        return "done"

    task = asyncio.create_task(in_steps(work()))
    lengths = []
    while not task.done():
        clock.now_ms += turn_ms
        began = clock.now_ms
        await asyncio.sleep(0)
        lengths.append(clock.now_ms - began)
    assert task.result() == "done"
    assert max(lengths) in {step_ms, step_ms + 1}
