"""The time limit of one probe. docs/reference/health.md#timeouts has the rule.

One fixed limit would be too long for a near target, or too short for a distant one. For example,
with a round trip of 10 ms, a probe has 1.12 s to connect, and then 0.88 s for the response. With
300 ms, it has 1.7 s and 3.2 s. The probes that decide on a failover have 7.2 s more for the response.
"""

import asyncio

from gslb.common.distance import (
    SYN_RETRANSMISSION_S,
    connect_timeout_s,
    describe_timeout,
    travel_allowance_s,
)
from gslb.common.time_limit import TimeLimit
from gslb.health.probing.probes import ProbeTarget
from gslb.health.regions.probe_options import ACCEPTED_TIMEOUT_S, RESPONSE_TIMEOUT_S

# No probe without a configured timeout takes longer, unless it `tolerates_slowness`.
DEFAULT_MAX_S = connect_timeout_s(None) + RESPONSE_TIMEOUT_S + travel_allowance_s(None)
# A round trip of this share of a configured timeout may be why it has expired.
NOTABLE_SHARE = 0.05


class ProbeTimeout:
    """Times the TCP handshake of a probe, and derives its limits from that.

    Without a configured timeout, connecting and responding have separate limits. So a dead host is
    noticed soon, and one that has accepted the connection has time to repeat lost packets. The
    target's kernel answers the handshake, so a slow application can't raise its own limit.

    Args:
        target: The probe.
        uses_tcp: Whether `on_connect` will be called.

    Attributes:
        sample_s: See `ProbeResult.round_trip_s`.
        is_connecting: Whether the target has yet to accept the connection.
    """

    def __init__(self, target: ProbeTarget, *, uses_tcp: bool) -> None:
        self._is_configured = target.timeout_s is not None
        self.is_connecting = uses_tcp
        self._response_s = ACCEPTED_TIMEOUT_S if target.tolerates_slowness else RESPONSE_TIMEOUT_S
        self._usual_round_trip_s = target.round_trip_s
        self._round_trip_s = target.round_trip_s
        self._clock = asyncio.get_running_loop().time
        self._started_at = 0.0
        self.sample_s: float | None = None
        self._limit = TimeLimit(target.timeout_s or self._default_s())

    def start(self) -> TimeLimit:
        """Return the limit inside which the probe is sent."""
        self._started_at = self._clock()
        return self._limit

    def on_connect(self) -> None:
        self.is_connecting = False
        took_s = self._clock() - self._started_at

        # A repeated SYN shows loss or a full backlog, not distance (Karn's algorithm).
        if took_s < SYN_RETRANSMISSION_S:
            self.sample_s = took_s
            self._round_trip_s = took_s  # at once, so that a longer route fails no probe
        if not self._is_configured:
            self._limit.restart(self._default_s())

    def _default_s(self) -> float:
        if self.is_connecting:
            return connect_timeout_s(self._round_trip_s)
        return self._response_s + travel_allowance_s(self._round_trip_s)

    def reason(self) -> str:
        """Describe the limit that has expired."""
        if self._is_configured:
            # The servers of a pool are nearby, and are listed together if their reasons are equal.
            if (self._usual_round_trip_s or 0.0) < NOTABLE_SHARE * self._limit.seconds:
                return f"no answer within {self._limit.seconds:g} s"
            name = "`timeout`"
        elif self.is_connecting:
            name = "connect timeout"
        else:
            name = "response timeout"
        return f"no answer {describe_timeout(name, self._limit.seconds, self._round_trip_s)}"
