"""The clock of a NodeContext, for tests that have only a part of one."""

from typing import Any

from gslb.runtime.clock import NodeClock


def clock_fields() -> dict[str, Any]:
    """What NodeContext has for times; this host's clock is right."""
    clock = NodeClock()
    return {
        "clock": clock,
        "now_ms": clock.now_ms,
        "unix_s": lambda at_ms=None: (at_ms or clock.now_ms()) / 1000,
    }
