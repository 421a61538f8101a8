"""Finds the boundaries of WebSocket frames (RFC 6455 §5.2)."""

from __future__ import annotations

import re

SERVICE_RESTART = 1012  # the status of a close frame: reconnect after a short, random time
CLOSE = b"\x88\x02" + SERVICE_RESTART.to_bytes(2)  # a close frame from a server
HEADER_BYTES_MAX = 10  # the longest header of a server's frame, which has no mask

_SHORT = b"|".join(re.escape(bytes([size])) + b".{%d}" % size for size in range(126))
# Matches whole frames with a short payload. A server can send 500,000 of them in one MiB, and
# `frame_end` takes 2 µs for each.
_SHORT_FRAMES = re.compile(b"(?:.(?:" + _SHORT + b")){1,2000}", re.DOTALL).match


def frames_end(data: bytes, at: int) -> int:
    """Like `frame_end`, but may skip several frames at once if they are short."""
    short = _SHORT_FRAMES(data, at)
    return short.end() if short is not None else frame_end(data, at)


def frame_end(data: bytes, at: int) -> int:
    """Return the end of the frame at `at`, even beyond `data`; 0 if its header is incomplete."""
    left = len(data) - at
    if left < 2:
        return 0
    length = data[at + 1]
    if length < 126:
        return at + 2 + length
    if length == 126:
        return at + 4 + (data[at + 2] << 8 | data[at + 3]) if left >= 4 else 0
    return at + 10 + int.from_bytes(data[at + 2 : at + 10]) if left >= HEADER_BYTES_MAX else 0
