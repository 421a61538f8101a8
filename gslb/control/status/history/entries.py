"""How events travel between nodes, and how a query selects and groups them.

When edge-1 sees eu-west go down, it puts an `Entry` into its report for 30 s, and every node that
reads the report stores it. Two other edges do the same, so each history has three events for one
change. `grouped` turns them into one line, with the time of the first.
"""

import math
from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Annotated

from gslb.common.events import EVENTS_MAX, TEXT_MAX_CHARACTERS, Event
from gslb.common.json_documents import JsonObject, json_fields
from gslb.common.report_fields import (
    NAME_MAX,
    Count,
    Displayed,
    Entries,
    ReportField,
    UnixSeconds,
    declare_field,
)
from gslb.control.status.history.models import EventResponse
from gslb.model.identifiers import NodeId, OverrideTarget

NEWEST_MAX = 20  # events that are sent again with each new one
SHARED_S = 30.0  # all nodes fetch an event within this time
DETAILS_MAX = 16  # details of one event
DETAIL_MAX = 300  # characters of one detail
RELATED_MAX = 16  # names in one event
SAME_CHANGE_S = 30.0  # all nodes see the same change within this time
# Many nodes report the same change of these kinds. The others are specific to one node.
SHARED_KINDS = frozenset(
    {
        "region",
        "service",
        "services",
        "override",
        "silence",
        "failback",
        "traffic",
        "spillover",
        "target",
        "alert",
        "problem",
        "store",
        "clients",
    }
)

# The node and `Entry.tick_us`. An event counts once, however many reports contain it.
EventKey = tuple[str, int]


@dataclass(frozen=True, slots=True)
class Entry:
    """An event in a report. The fields from `kind` on are those of Event.

    Attributes:
        tick_us: Its time on the monotonic clock of its host.
        at: Its Unix time, by the clock of most nodes.
    """

    tick_us: Count
    at: UnixSeconds
    kind: Annotated[str, Displayed(NAME_MAX)]
    subject: Annotated[str, Displayed(TEXT_MAX_CHARACTERS)]
    state: Annotated[str, Displayed(NAME_MAX)]
    text: Annotated[str, Displayed(TEXT_MAX_CHARACTERS)]
    author: Annotated[str, Displayed(NAME_MAX)]
    details: Annotated[
        Mapping[Annotated[str, Displayed(NAME_MAX)], Annotated[str, Displayed(DETAIL_MAX)]],
        Entries(DETAILS_MAX),
    ]
    related: Annotated[tuple[Annotated[str, Displayed(NAME_MAX)], ...], Entries(RELATED_MAX)] = ()

    def to_response(self, node: str) -> EventResponse:
        """Return this event as the admin API shows it."""
        return EventResponse(
            at=self.at,
            node=node,
            kind=self.kind,
            subject=self.subject,
            state=self.state,
            text=self.text,
            author=self.author,
            details=self.details,
            related=self.related,
        )


_Entries = Annotated[tuple[Entry, ...], Entries(EVENTS_MAX)]
EVENTS: ReportField[tuple[Entry, ...]] = declare_field(
    "events", _Entries, default=(), from_any_region=True, is_urgent=False
)
EARLIER_EVENTS: ReportField[tuple[Entry, ...]] = declare_field(
    "earlier_events", _Entries, default=(), from_any_region=True, is_urgent=False
)


def entry_of(event: Event, epoch_s: float) -> Entry:
    """Return an event as other nodes get it. `epoch_s` is when the monotonic clock was 0."""
    times = {"tick_us": int(event.at_s * 1_000_000), "at": epoch_s + event.at_s}
    (entry,) = EVENTS.parse([json_fields(event) | times])
    return entry


class RecentEvents:
    """The events that a node shares. They are two values, so a new one resends no long list."""

    def __init__(self) -> None:
        self._newest: list[JsonObject] = []
        self._earlier: list[JsonObject] = []
        self._expired_us = -1.0

    @property
    def is_full(self) -> bool:
        return len(self._earlier) == EVENTS_MAX and self._is_recent(self._earlier[0])

    def add(self, entry: Entry) -> None:
        self._newest = [*filter(self._is_recent, self._newest), json_fields(entry)]
        if len(self._newest) > NEWEST_MAX:
            self._earlier = [*filter(self._is_recent, self._earlier), *self._newest][-EVENTS_MAX:]
            self._newest = []

    def report(self, now: float, connected_s: float) -> dict[str, list[JsonObject]]:
        """Return the values that have a recent event. None expires during an outage of Redis."""
        if connected_s >= SHARED_S:
            self._expired_us = (now - SHARED_S) * 1_000_000
        values = {EVENTS.name: self._newest, EARLIER_EVENTS.name: self._earlier}
        return {name: rows for name, rows in values.items() if rows and self._is_recent(rows[-1])}

    def _is_recent(self, row: JsonObject) -> bool:
        return bool(row["tick_us"] > self._expired_us)


@dataclass(frozen=True, slots=True)
class EventFilter:
    """Selects events by their Unix time, by what they concern, and by kind. None matches all."""

    from_s: float = 0.0
    to_s: float = math.inf
    subject: str | None = None
    kind: str | None = None

    def matches(self, event: EventResponse) -> bool:
        return (
            self.from_s <= event.at <= self.to_s
            and self.kind in {None, event.kind}
            and (not self.subject or concerns(self.subject, event))
        )


def concerns(name: str, event: EventResponse) -> bool:
    """Return whether an event is about a region, service, pool, server or node, or a part of it."""
    names = {event.subject, *event.related, *OverrideTarget.parse(event.subject).names}
    if event.kind not in SHARED_KINDS:
        names |= {event.node, NodeId.parse(event.node).name}
    return name in names


def grouped(events: Iterable[EventResponse]) -> list[EventResponse]:
    """Merge the events in which several nodes report the same change. The oldest comes first."""
    groups: list[tuple[EventResponse, set[str]]] = []  # the first event, and all nodes
    latest: dict[Hashable, tuple[EventResponse, set[str]]] = {}
    for event in sorted(events, key=lambda event: event.at):
        problem = event.details.get("rule"), event.details.get("alert_level")
        key = (event.kind, event.subject, event.state, event.author, problem)
        first, nodes = latest.get(key, (None, set()))
        is_recent = first is not None and event.at - first.at <= SAME_CHANGE_S
        if is_recent and event.kind in SHARED_KINDS and event.node not in nodes:
            nodes.add(event.node)
        else:
            latest[key] = (event, {event.node})
            groups.append(latest[key])
    return [replace(first, nodes=len(nodes)) for first, nodes in groups]
