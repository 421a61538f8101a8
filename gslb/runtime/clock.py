"""The clock for the expiry of overrides, silences, dynamic DNS records and canaries.

It shows Unix time when the node starts, and then follows the monotonic clock, so setting the host's
clock ends nothing early. The clocks of two nodes may differ. Therefore heartbeats
and files with times also contain the time of the writer's clock: the reader computes how much time
is left, and counts that on its own clock.
"""

import math
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from gslb.common.json_documents import JsonObject, from_json, json_fields

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


@dataclass(frozen=True, slots=True)
class ClockMark:
    """The clocks at the moment when a file was saved.

    Attributes:
        now_ms: The NodeClock.
        unix_s: The host's time of day.
        monotonic_s: The host's monotonic clock.
        boot: The result of `boot_id`.
    """

    now_ms: int
    unix_s: float
    monotonic_s: float
    boot: str


class NodeClock:
    """A clock that starts at Unix time, but never jumps. All processes of a node inherit it.

    To keep times across a restart, save the result of `mark` with them, and pass the saved file to
    `resume`.
    """

    def __init__(self) -> None:
        self._epoch_s = time.time() - time.monotonic()

    def now_ms(self) -> int:
        return int((time.monotonic() + self._epoch_s) * 1000)

    # Over a restart

    def mark(self) -> JsonObject:
        """Return a field with the current clocks, to be saved in a file that contains times."""
        mark = ClockMark(self.now_ms(), time.time(), time.monotonic(), boot_id())
        return {"clock": json_fields(mark)}

    def resume(self, saved: Mapping[str, object]) -> tuple[int, int]:
        """Return the time of this clock, and the time that a file's writer would show now.

        The result depends on the host's time of day only if the host has rebooted since.

        Raises:
            ValueError, ArithmeticError: The mark in the file is invalid.
        """
        if not saved:  # there is no file yet
            return self.now_ms(), self.now_ms()
        mark = from_json(ClockMark, saved.get("clock"))
        if boot_id() == mark.boot:
            elapsed_s = time.monotonic() - mark.monotonic_s
        else:
            elapsed_s = time.time() - mark.unix_s
        return self.now_ms(), int(mark.now_ms + max(0.0, elapsed_s) * 1000)


def has_rebooted(saved: Mapping[str, object]) -> bool:
    """Return whether a file with a `mark` is from an earlier boot of the host."""
    return from_json(ClockMark, saved.get("clock")).boot != boot_id()


def age_s(saved: Mapping[str, object]) -> float:
    """Return the age of a file with a `mark`; infinite after a reboot, which no clock is sure to span."""
    mark = from_json(ClockMark, saved.get("clock"))
    return time.monotonic() - mark.monotonic_s if mark.boot == boot_id() else math.inf


def boot_id() -> str:
    """Return the id of the host's current boot, at which its monotonic clock began."""
    try:
        return BOOT_ID.read_text().strip()
    except OSError:
        return f"unknown, {time.monotonic()}"  # equal to no other id
