"""The event loop of control and of the prober: uvloop with coalesced timers.

A wake-up costs 0.1 ms of CPU time, however little the process then does, and an idle node has
dozens of timers. Workers use plain uvloop, because a subclass would cost a few percent of each
request.
"""

from collections.abc import Callable
from contextvars import Context
from typing import Any

import uvloop

# Timers shorter than EXACT_BELOW_S are exact. Longer ones expire at the next multiple of
# ROUNDING_STEP_S.
EXACT_BELOW_S = 0.2
ROUNDING_STEP_S = 0.05


class EventLoop(uvloop.Loop):
    """An event loop that rounds long timers up, so that they expire together."""

    def call_later(  # type: ignore[override]  # typeshed wants a TypeVarTuple here
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Any:
        if delay >= EXACT_BELOW_S:
            delay += -(self.time() + delay) % ROUNDING_STEP_S
        return super().call_later(delay, callback, *args, context=context)
