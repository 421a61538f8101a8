"""Time limits for traffic between sites, from the measured round-trip time.

The defaults of gslb work up to a round trip of 400 ms, with 3 % of the packets lost in each
direction. A fixed limit for that case would make nearby sites slow to notice a failure.
"""

from collections import deque

# Limits grow up to this round trip, and assume it until one is measured.
ROUND_TRIP_MAX_S = 0.4
# TCP repeats a lost SYN after this time, at any distance (RFC 6298 §2.1).
SYN_RETRANSMISSION_S = 1.0
TIMER_SLACK_S = 0.1  # Linux rounds a timer of one second up by as much as 80 ms
# Two for a TLS handshake and a request, and three for each of two lost packets: that is the
# retransmission timeout of a new connection (RFC 6298 §2.2).
RESPONSE_ROUND_TRIPS = 8
SAMPLES = 8
# A connect tries the next of a server's addresses after this time (RFC 8305 §5).
NEXT_ADDRESS_S = 0.25


class RoundTrip:
    """Estimates the round-trip time to one peer as the minimum of the last samples, as BBR does.

    Lost packets and busy hosts only add time, so a mean would mistake them for distance.
    """

    __slots__ = ("_samples",)

    def __init__(self) -> None:
        self._samples: deque[float] = deque(maxlen=SAMPLES)

    def __str__(self) -> str:
        return "unknown" if self.seconds is None else f"{self.seconds * 1000:.0f} ms"

    def add(self, sample_s: float) -> None:
        self._samples.append(sample_s)

    def clear(self) -> None:
        self._samples.clear()

    @property
    def seconds(self) -> float | None:
        """The estimate; None without samples."""
        return min(self._samples, default=None)

    def exceeds(self, limit_s: float) -> bool:
        """Whether a full series of samples is above a limit. A few slow ones may be chance."""
        return len(self._samples) == SAMPLES and min(self._samples) > limit_s


def connect_timeout_s(round_trip_s: float | None) -> float:
    """Return the time for a TCP handshake that loses one packet, and has jitter: 1.1 to 1.9 s."""
    return SYN_RETRANSMISSION_S + TIMER_SLACK_S + 2 * _capped(round_trip_s)


def travel_allowance_s(round_trip_s: float | None) -> float:
    """Return how much longer than on a local network a response may take: up to 3.2 s."""
    return RESPONSE_ROUND_TRIPS * _capped(round_trip_s)


def describe_timeout(limit: str, timeout_s: float, round_trip_s: float | None) -> str:
    """Return the end of a message, such as `within 1.7 s (connect timeout; round trip 300 ms)`."""
    measured = "" if round_trip_s is None else f"; round trip {round_trip_s * 1000:.0f} ms"
    return f"within {timeout_s:.3g} s ({limit}{measured})"


def _capped(round_trip_s: float | None) -> float:
    if round_trip_s is None:
        return ROUND_TRIP_MAX_S
    return min(round_trip_s, ROUND_TRIP_MAX_S)
