"""Decides when each domain is checked next. Times are on the monotonic clock."""

import heapq
import zlib
from collections.abc import Iterator
from enum import Enum, auto

CHECK_MIN_S = 10.0
CHECK_MAX_S = 900.0  # so 10,000 waiting domains take 11 checks a second
_AGE_SHARE = 1 / 120  # 30 s after an hour, and 12 minutes after a day
LANE_CHECKS_MAX = 64  # at the same time


class CheckLane(Enum):
    """Each kind of check has its own queue and limits, so that no kind delays another."""

    NEW = auto()
    REPEATED = auto()  # it was added again, which an application may do with all its domains
    DUE = auto()  # it waits for its records, or for its next order
    SLOW = auto()  # its name servers have failed last time
    ACTIVE = auto()  # its certificate isn't due

    @property
    def per_second(self) -> int:
        """How many checks may begin. Those of active domains also ask the CA when to renew."""
        return 2 if self is CheckLane.ACTIVE else 20


def check_interval_s(age_s: float) -> float:
    """Return the pause between the checks of a domain that was added so long ago, and waits."""
    return min(max(age_s * _AGE_SHARE, CHECK_MIN_S), CHECK_MAX_S)


def first_check_s(name: str, age_s: float) -> float:
    """Return when an edge that takes over checks a waiting domain, so that not all are due at once."""
    return check_interval_s(age_s) * zlib.crc32(name.encode()) / 2**32


class CheckAgenda:
    """The next check of each domain. Each operation takes logarithmic time on average."""

    def __init__(self) -> None:
        self._next: dict[str, tuple[float, CheckLane]] = {}
        self._heaps: dict[CheckLane, list[tuple[float, str]]] = {lane: [] for lane in CheckLane}

    def __contains__(self, name: str) -> bool:
        return name in self._next

    def put(self, name: str, lane: CheckLane, at: float) -> None:
        """Plan a check. It replaces an earlier plan, also one that is stuck in a busy lane."""
        self._next[name] = at, lane
        heap = self._heaps[lane]
        heapq.heappush(heap, (at, name))
        if len(heap) > 2 * len(self._next):  # mostly plans that were replaced
            heap[:] = sorted({entry for entry in heap if self._is_planned(lane, *entry)})

    def put_new(self, name: str, now: float) -> None:
        """Plan the first check of a domain. The newest comes first, or an import would delay it."""
        self.put(name, CheckLane.NEW, -now)

    def drop(self, name: str) -> None:
        self._next.pop(name, None)

    def take(self, lane: CheckLane, now: float) -> Iterator[str]:
        """Remove and yield the names whose time has come, the most overdue first."""
        heap = self._heaps[lane]
        while heap and heap[0][0] <= now:
            at, name = heapq.heappop(heap)
            if self._is_planned(lane, at, name):
                del self._next[name]
                yield name

    def _is_planned(self, lane: CheckLane, at: float, name: str) -> bool:
        return self._next.get(name) == (at, lane)
