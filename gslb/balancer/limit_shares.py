"""Divides each server's `max_connections` among the nodes of a region.

Each node reports how much of the limits it has been using. It may use all that the others leave, and
an equal share even if they leave less (max-min fairness). They then see that, and give way. So a burst
at an idle node never waits for a report, and the limit is exceeded only until the reports have arrived.

| the other node uses | this node may use | and if it does, the other may use |
| --- | --- | --- |
| 0 % | 100 % | 50 % |
| 20 % | 80 % | 50 % |
| 100 % | 50 % | 50 % |

TCP connections and streams can't give way, because they may stay for hours. Their slots are *pinned*:
they belong to the node that has them, and only the rest is divided.

All figures are percentages of a server's limit. A pool has one for its typical server, and others for
the few that differ, such as a slow one. So neither reports nor workers' updates grow with the pool.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median
from typing import Annotated, NamedTuple

from annotated_types import Le

from gslb.common.report_fields import Count, Entries, Name
from gslb.model import LimitShare

STEP_PERCENT = 5  # smaller changes aren't worth a report
UNUSUAL_PERCENT = 10  # a server that differs this much from the typical one is listed
LISTED_MAX = 32  # servers of a pool; those that differ most

Percent = Annotated[Count, Le(100)]


@dataclass(frozen=True, slots=True)
class SlotUsage:
    """How much of a pool's limits one node has been using.

    Attributes:
        typical: For the servers that aren't in `by_server`.
        streams: The number of its streams that hold a slot.
    """

    typical: Percent = 0
    by_server: Annotated[Mapping[Name, Percent], Entries(LISTED_MAX)] = field(default_factory=dict)
    streams: Count = 0

    def scaled(self, factor: float) -> SlotUsage:
        by_server = {name: round(factor * percent) for name, percent in self.by_server.items()}
        return SlotUsage(round(factor * self.typical), by_server, round(factor * self.streams))


class _Slots(NamedTuple):
    """What one node has of one server."""

    pinned: int
    for_requests: int


def summarize(used: Mapping[str, float], in_use: Iterable[str], streams: int) -> SlotUsage:
    """Return a node's usage of a pool.

    Args:
        used: The percentage of each server.
        in_use: The servers that get new requests. The others don't count towards the typical one.
        streams: The number of streams that hold a slot.
    """
    typical = _in_steps(median([used[name] for name in in_use] or [0]))
    differences = {name: abs(_in_steps(percent) - typical) for name, percent in used.items()}
    unusual = [name for name, difference in differences.items() if difference >= UNUSUAL_PERCENT]
    unusual.sort(key=lambda name: -differences[name])
    by_server = {name: _in_steps(used[name]) for name in unusual[:LISTED_MAX]}
    return SlotUsage(typical, by_server, streams)


def _in_steps(percent: float) -> int:
    return min(100, STEP_PERCENT * round(percent / STEP_PERCENT))


def divide(own: SlotUsage, others: Sequence[SlotUsage], slots: int, *, is_tcp: bool) -> LimitShare:
    """Return this node's share of a pool whose servers have this many slots in all."""

    def slots_of(usage: SlotUsage, server: str) -> _Slots:
        used = usage.by_server.get(server, usage.typical)
        pinned = used if is_tcp else min(used, 100 * usage.streams // max(1, slots))
        return _Slots(pinned, used - pinned)

    def share_of(server: str) -> int:
        return _share(slots_of(own, server), [slots_of(usage, server) for usage in others])

    typical = share_of("")  # no server has this id
    listed = {name: share_of(name) for usage in (own, *others) for name in usage.by_server}
    by_server = {name: percent for name, percent in listed.items() if percent != typical}
    return LimitShare(typical, by_server, sum(usage.streams for usage in others))


def _share(own: _Slots, others: Sequence[_Slots]) -> int:
    pinned = own.pinned + sum(other.pinned for other in others)
    if pinned > 100:
        # If each took only what the others leave, all would stop at once, and then all start again.
        return 100 * own.pinned // pinned

    # The nodes that need less than an equal share keep what they have. The others split the rest.
    free = 100 - pinned
    nodes = 1 + len(others)
    for needed in sorted(other.for_requests for other in others):
        if needed < free // nodes:
            free -= needed
            nodes -= 1
    return own.pinned + free // nodes


def stale_usage_factor(arrivals_before: int, arrivals: int) -> float:
    """Return the factor for the last known usage of the other nodes, while none can be heard.

    More requests at this node may be those of a node that has failed. At twice as many, it takes all.
    """
    if arrivals <= arrivals_before:
        return 1.0
    return max(0.0, 2.0 - arrivals / arrivals_before) if arrivals_before else 0.0
