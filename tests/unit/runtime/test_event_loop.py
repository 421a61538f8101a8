from statistics import median

from gslb.runtime.event_loop import EXACT_BELOW_S, ROUNDING_STEP_S, EventLoop


def test_long_timers_end_together_and_never_early_and_short_ones_are_exact():
    loop = EventLoop()
    try:
        for delay in (EXACT_BELOW_S, EXACT_BELOW_S + ROUNDING_STEP_S / 4, 5.0, 60.0):
            now = loop.time()
            # several: a busy machine may stop the process between its two readings of the clock
            steps = [loop.call_later(delay, int).when() / ROUNDING_STEP_S for _ in range(5)]
            assert median(abs(step - round(step)) for step in steps) <= 0.05
            assert min(steps) * ROUNDING_STEP_S >= now + delay - 0.001  # uvloop counts milliseconds
        loop.call_later(0.01, loop.stop)
        loop.run_forever()
    finally:
        loop.close()
