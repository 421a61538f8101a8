"""Sends a text that is too long for one report in several consecutive reports.

Each report has the digests of all parts of the text, and one of these parts. New parts are sent
first, then all parts in turn, so a receiver that misses one gets it in the next round. A receiver
uses a text only when it has all parts, so it never mixes two versions.
"""

from __future__ import annotations

import zlib
from collections import deque
from dataclasses import dataclass
from typing import Annotated

from annotated_types import MaxLen
from pydantic import Strict

from gslb.common.report_fields import Count

# An edge's report has 6 kB for a part and the digests; other fields may need the rest of it.
PART_BYTES = 5_700
PARTS_MAX = 16
PART_S = 1.0  # how long a part stays in the report; nodes write and read twice a second


@dataclass(frozen=True, slots=True)
class TextPart:
    """One part of a text, with the digests of all its parts in their order."""

    digests: Annotated[tuple[Count, ...], MaxLen(PARTS_MAX)]
    part: Annotated[str, Strict(), MaxLen(PART_BYTES)]


def _digest(part: str) -> int:
    return zlib.crc32(part.encode(errors="replace"))


class PartSender:
    """Splits a text into parts, and chooses the part for each of this node's reports.

    Call `set_text` when the text changes, and `report` for each report. The other nodes pass what
    they receive to a `PartReceiver`. `now` is on the monotonic clock.
    """

    def __init__(self) -> None:
        self._parts = [""]
        self._queue = deque(self._parts)  # the first one is being sent
        self._sent_since: float | None = None

    def set_text(self, text: str) -> None:
        """Replace the text: ASCII, not empty, and at most PARTS_MAX * PART_BYTES long."""
        self._parts = [
            text[start : start + PART_BYTES] for start in range(0, len(text), PART_BYTES)
        ]
        new = [part for part in self._parts if part not in self._queue]
        unchanged = [part for part in self._queue if part in self._parts]
        self._queue = deque(new + unchanged)
        if new:
            self._sent_since = None

    def report(self, now: float) -> TextPart:
        """Return the part for the next report."""
        if self._sent_since is None:
            self._sent_since = now
        elif now - self._sent_since >= PART_S:
            self._queue.rotate(-1)
            self._sent_since = now
        return TextPart(tuple(map(_digest, self._parts)), self._queue[0])


class PartReceiver:
    """Reassembles the text of one `PartSender` from the parts in its reports."""

    def __init__(self) -> None:
        self._parts: dict[int, str] = {}  # by digest; only those of the newest text

    def receive(self, received: TextPart) -> str | None:
        """Add a part. Return the text, or None while parts are missing."""
        digests = received.digests
        parts = self._parts | {_digest(received.part): received.part}
        self._parts = {digest: parts[digest] for digest in digests if digest in parts}
        if not self._parts.keys() >= set(digests):
            return None
        return "".join(self._parts[digest] for digest in digests)
