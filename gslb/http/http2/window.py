"""Flow control: how much a peer may send that we have not passed on yet.

Only the window of each stream limits this. The window of the connection is larger than all of them
together, so a paused stream never holds what the others need (as in nginx).

A stream's window grows while it limits the speed, like the receive buffer of TCP: a peer can send
only one window in each round trip.
"""

STREAM_WINDOW_BYTES = 262_144  # the initial size
STREAM_WINDOW_BYTES_MAX = 8 * 2**20  # Linux gives a TCP connection up to 6 MiB
GROWTH_FACTOR = 4
GROWTH_BYTES_MAX = 128 * 2**20  # of all streams of a connection together
NEAR_S = 0.002  # with a shorter round trip, the first window is enough for 500 Mbit/s
# The largest that HTTP/2 allows. nghttp2 opens a window when half of it is read, so streams must
# never hold the other half.
CONNECTION_WINDOW_BYTES = 2**31 - 1


class StreamWindow:
    """The receive window of one stream."""

    __slots__ = ("delivered_bytes", "since", "size_bytes")

    def __init__(self, now: float) -> None:
        self.size_bytes = STREAM_WINDOW_BYTES
        self.since = now  # when its size was last decided
        self.delivered_bytes = 0  # since then


class Windows:
    """Decides the sizes of the receive windows of one connection's streams."""

    __slots__ = ("_growth_bytes", "round_trip_s")

    def __init__(self) -> None:
        self.round_trip_s = 0.0  # until it is measured
        self._growth_bytes = 0

    def delivered(self, window: StreamWindow, size_bytes: int, now: float) -> bool:
        """Note that a stream's consumer has taken data. Return whether its window has grown.

        It grows if half of it was taken within two round trips. A slow peer or consumer needs
        longer.
        """
        window.delivered_bytes += size_bytes
        if window.delivered_bytes < window.size_bytes // 2:
            return False
        took_s = now - window.since
        window.delivered_bytes = 0
        window.since = now
        if self.round_trip_s < NEAR_S or took_s > 2 * self.round_trip_s:
            return False
        wanted_bytes = min(window.size_bytes * GROWTH_FACTOR, STREAM_WINDOW_BYTES_MAX)
        growth_bytes = min(wanted_bytes - window.size_bytes, GROWTH_BYTES_MAX - self._growth_bytes)
        window.size_bytes += growth_bytes
        self._growth_bytes += growth_bytes
        return growth_bytes > 0

    def release(self, window: StreamWindow) -> None:
        """Return the growth of a stream that receives nothing more, so that others may grow."""
        self._growth_bytes -= window.size_bytes - STREAM_WINDOW_BYTES
