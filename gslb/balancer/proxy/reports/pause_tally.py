"""Counts what a pause means for the requests of one worker, for the output of `gslb pause`."""

from dataclasses import dataclass


@dataclass(slots=True, eq=False)
class PauseTally:
    """The running totals of one pause. See `PauseCounts`."""

    service: str
    id: str
    waited: int = 0
    failed: int = 0
    longest_wait_s: float = 0.0

    def add_wait(self, seconds: float) -> None:
        self.longest_wait_s = max(self.longest_wait_s, seconds)
