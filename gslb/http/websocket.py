"""Finds the boundaries of WebSocket frames (RFC 6455 §5.2)."""

import re

SERVICE_RESTART = 1012  # the status of a close frame: reconnect after a short, random time
CLOSE = b"\x88\x02" + SERVICE_RESTART.to_bytes(2)  # a close frame from a server
HEADER_BYTES_MAX = 10  # the longest header of a server's frame, which has no mask

_SHORT = b"|".join(re.escape(bytes([size])) + b".{%d}" % size for size in range(126))
# Matches whole frames with a short payload. A server can send 500,000 of them in one MiB, and
# `frame_end` takes 2 µs for each.
_SHORT_FRAMES = re.compile(b"(?:.(?:" + _SHORT + b")){1,2000}", re.DOTALL).match


def frames_end(data: bytes, offset: int) -> int:
    """Like `frame_end`, but may skip several frames at once if they are short."""
    short = _SHORT_FRAMES(data, offset)
    return short.end() if short is not None else frame_end(data, offset)


def frame_end(data: bytes, offset: int) -> int:
    """Return where the frame at `offset` ends, or 0 if its header is incomplete.

    The end may lie beyond `data`.
    """
    available = len(data) - offset
    if available < 2:
        return 0
    length = data[offset + 1]
    # The second byte is the length, or announces one of 16 bits (126) or of 64 bits (127).
    if length < 126:
        return offset + 2 + length
    if length == 126:
        return offset + 4 + (data[offset + 2] << 8 | data[offset + 3]) if available >= 4 else 0
    return (
        offset + 10 + int.from_bytes(data[offset + 2 : offset + 10])
        if available >= HEADER_BYTES_MAX
        else 0
    )
