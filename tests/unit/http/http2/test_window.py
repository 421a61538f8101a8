"""Receive windows grow for streams that they slow down, and only for these."""

import pytest

from gslb.http.http2.codec import CLIENT_STREAMS_MAX, SERVER_STREAMS_MAX
from gslb.http.http2.window import (
    CONNECTION_WINDOW_BYTES,
    GROWTH_BYTES_MAX,
    STREAM_WINDOW_BYTES,
    STREAM_WINDOW_BYTES_MAX,
    StreamWindow,
    Windows,
)

FRAME_BYTES = 16_384


def windows_at(round_trip_s: float) -> Windows:
    windows = Windows()
    windows.round_trip_s = round_trip_s
    return windows


def transfer(windows: Windows, size_bytes: int, bytes_per_s: float) -> tuple[StreamWindow, int]:
    """In each round trip comes a window, or what the slowest part allows. Returns the number of round trips, too."""
    window = StreamWindow(0.0)
    trips = 0
    while size_bytes > 0:
        frames = int(min(window.size_bytes, bytes_per_s * windows.round_trip_s)) // FRAME_BYTES
        for number in range(frames):
            windows.delivered(
                window,
                FRAME_BYTES,
                trips * windows.round_trip_s + number * FRAME_BYTES / bytes_per_s,
            )
        size_bytes = size_bytes - frames * FRAME_BYTES
        trips = trips + 1
    return window, trips


def test_a_fast_transfer_of_10_mb_needs_four_round_trips():
    assert transfer(windows_at(0.15), 10_000_000, 1e9)[1] <= 4


@pytest.mark.parametrize(
    ("round_trip_s", "bytes_per_s"), [(0.15, 250_000), (0.001, 1e9)], ids=["slow", "near"]
)
def test_a_window_that_limits_nothing_stays_small(round_trip_s, bytes_per_s):
    assert (
        transfer(windows_at(round_trip_s), 10_000_000, bytes_per_s)[0].size_bytes
        == STREAM_WINDOW_BYTES
    )


def test_the_windows_of_a_connection_are_limited_together_until_their_streams_end():
    windows = windows_at(0.15)
    grown = [transfer(windows, 10_000_000, 1e9)[0] for _ in range(30)]
    assert max(window.size_bytes for window in grown) == STREAM_WINDOW_BYTES_MAX
    assert sum(window.size_bytes - STREAM_WINDOW_BYTES for window in grown) == GROWTH_BYTES_MAX
    windows.release(grown[0])
    assert transfer(windows, 10_000_000, 1e9)[0].size_bytes == STREAM_WINDOW_BYTES_MAX


def test_paused_streams_can_never_hold_the_window_of_their_connection():
    held_bytes = (
        max(CLIENT_STREAMS_MAX, SERVER_STREAMS_MAX) * STREAM_WINDOW_BYTES + GROWTH_BYTES_MAX
    )
    assert held_bytes < CONNECTION_WINDOW_BYTES // 4
