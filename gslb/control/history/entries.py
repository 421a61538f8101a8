"""Stored events: their timestamps, their encoding in Redis, and the grouping of duplicates.

An event is identified by its node, the boot of its host (`boot`) and the time since then
(`tick_us`). It therefore counts once, however often and through however many Redis servers it
arrives.

Its timestamp comes from a hybrid logical clock, which follows the time that most nodes agree on.
A wrong host clock doesn't lead to wrong timestamps, and every event that a node has received is
older than the node's own next event.
"""

from __future__ import annotations

import json
import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from typing import Annotated, TypeVar

from gslb.common.events import TEXT_MAX_CHARACTERS, Event
from gslb.common.json_documents import json_fields
from gslb.common.lww_map import HybridClock
from gslb.common.report_fields import Count, Displayed, Entries, ReportType
from gslb.common.text import one_line, quoted
from gslb.control.history.models import EventResponse
from gslb.model.identifiers import NodeId, is_region_node, region_of_node
from gslb.store.senders import Senders
from gslb.store.signatures import Signer
from gslb.store.store import EVENTS, NODE_NAME

KEEP_S = 30 * 86_400
AHEAD_MAX_MS = 10_000  # a timestamp further in the future comes from a wrong clock
BATCH_BYTES = 8192  # of the events that are signed together; the last event may exceed it
BATCH_MAX_BYTES = 65_536  # longer batches are ignored
BATCH_EVENTS_MAX = 1_000  # further events are ignored; fewer than 100 fit into BATCH_BYTES
NAME_MAX = 255  # characters
DETAILS_MAX = 16  # details of one event
DETAIL_MAX = 300  # characters of one detail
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
        "target",
        "alert",
        "store",
        "clients",
    }
)

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class Entry:
    """A stored event. The fields from `kind` on are those of Event.

    Attributes:
        node: The node that emitted it.
        boot: Identifies the boot of the node's host.
        tick_us: The time of the event on that host's monotonic clock.
        at_ms: The physical part of its hybrid timestamp, in Unix time.
        count: The logical part of that timestamp.
    """

    node: str
    boot: Count
    tick_us: Count
    at_ms: Count
    count: Count
    kind: Annotated[str, Displayed(NAME_MAX)]
    subject: Annotated[str, Displayed(TEXT_MAX_CHARACTERS)]
    state: Annotated[str, Displayed(NAME_MAX)]
    text: Annotated[str, Displayed(TEXT_MAX_CHARACTERS)]
    author: Annotated[str, Displayed(NAME_MAX)]
    details: Annotated[
        Mapping[Annotated[str, Displayed(NAME_MAX)], Annotated[str, Displayed(DETAIL_MAX)]],
        Entries(DETAILS_MAX),
    ]

    @property
    def key(self) -> str:
        """The identifier of this event among the events of its node."""
        return f"{self.boot}-{self.tick_us}"

    def to_response(self) -> EventResponse:
        """Return this event as the admin API shows it."""
        return EventResponse(
            at=self.at_ms / 1000,
            node=self.node,
            kind=self.kind,
            subject=self.subject,
            state=self.state,
            text=self.text,
            author=self.author,
            details=self.details,
        )


_ENTRY = ReportType[Entry | None](Entry, default=None)
_SENT_FIELDS = tuple(field.name for field in fields(Entry) if field.name != "node")


class EventClock:
    """Assigns timestamps to the events of one node."""

    def __init__(self, node: str, boot: int) -> None:
        self._node = node
        self._boot = boot
        self._clock = HybridClock(node)

    def entry(self, event: Event, at_ms: int, now_ms: int) -> Entry:
        """Return the entry for an event of this node.

        Args:
            event: The event.
            at_ms: The Unix time at which it happened.
            now_ms: The current Unix time, by the clock of most nodes.
        """
        if self._clock.last[0] > now_ms + AHEAD_MAX_MS:  # this host's clock was wrong until now
            self._clock = HybridClock(self._node)
        at_ms, count, _ = self._clock.tick(at_ms)
        return Entry(
            node=self._node,
            boot=self._boot,
            tick_us=int(event.at_s * 1_000_000),
            at_ms=at_ms,
            count=count,
            kind=_clean(event.kind, NAME_MAX),
            subject=_clean(event.subject, TEXT_MAX_CHARACTERS),
            state=_clean(event.state, NAME_MAX),
            text=_clean(event.text, TEXT_MAX_CHARACTERS),
            author=_clean(event.author, NAME_MAX),
            details=_details(event.details),
        )

    def receive(self, entries: Iterable[Entry]) -> None:
        """Advance the clock past the events of other nodes."""
        for entry in entries:
            self._clock.receive(entry.at_ms, entry.count)


def _clean(text: str, limit: int) -> str:
    """Truncate a text, and make it valid in UTF-8 and safe for a terminal."""
    return one_line(text[:limit])


def _details(details: Mapping[str, str]) -> dict[str, str]:
    return {
        _clean(name, NAME_MAX): _clean(value, DETAIL_MAX)
        for name, value in list(details.items())[:DETAILS_MAX]
    }


# Encoding in Redis


def encode(node: str, entries: Sequence[Entry], signer: Signer) -> bytes:
    """Return a signed batch of events.

    Args:
        node: The sender.
        entries: Events of one node, which may differ from the sender. See `first_batch`.
        signer: Signs the batch.
    """
    rows = [{name: getattr(entry, name) for name in _SENT_FIELDS} for entry in entries]
    body: dict[str, object] = {"events": rows}
    if entries and entries[0].node != node:
        body["origin_node"] = entries[0].node
    return signer.sign(f"{EVENTS}:{node}", json.dumps(body, ensure_ascii=False).encode())


def first_batch(entries: Sequence[Entry]) -> Sequence[Entry]:
    """Return as many of the first events as fit into one batch."""
    size = 0
    for index, entry in enumerate(entries):
        size += len(json.dumps(json_fields(entry)))
        if size > BATCH_BYTES:
            return entries[: index + 1]
    return entries


def decode(data: bytes, node: str, signer: Signer, now_ms: int) -> list[Entry]:
    """Return the valid events in a batch from `node`, or none if that node hasn't signed it.

    A timestamp in the future is replaced with `now_ms`.
    """
    if len(data) > BATCH_MAX_BYTES or not is_authentic(EVENTS, node, data, signer):
        return []
    try:
        body = json.loads(data)
        rows = body["events"]
        origin = body.get("origin_node", node)
    except (ValueError, RecursionError, LookupError, TypeError):
        return []
    if (
        not isinstance(origin, str)
        or not NODE_NAME.fullmatch(origin)
        or not may_send_for(node, origin, signer.senders)
    ):
        return []
    if not isinstance(rows, list):
        return []
    entries = [_parse_entry(origin, row, now_ms) for row in rows[:BATCH_EVENTS_MAX]]
    return [entry for entry in entries if entry is not None]


def is_authentic(kind: str, node: str, data: bytes, signer: Signer) -> bool:
    """Return whether a node of this cluster has signed a message with events or traffic."""
    name = f"{kind}:{node}"
    role = "region" if is_region_node(node) else "view"
    if not NODE_NAME.fullmatch(node) or not signer.senders.lists(role, node):
        return False
    return not signer.required or (
        signer.is_signed(name, data) and signer.is_signed_by_sender(name, data)
    )


def may_send_for(node: str, origin: str, senders: Senders) -> bool:
    """Return whether `node` may resend the events of `origin`, which is unreachable.

    If the senders have their own keys, an edge may do so for any node, and a region node only
    for the nodes of its region.
    """
    if not senders.keys or not is_region_node(node):
        return True
    return NodeId.parse(node).name == NodeId.parse(origin).name


def _parse_entry(node: str, row: object, now_ms: int) -> Entry | None:
    if not isinstance(row, dict):
        return None
    entry = _ENTRY.parse(row | {"node": node})
    if entry is None:
        return None
    if entry.at_ms > now_ms + AHEAD_MAX_MS:
        entry = replace(entry, at_ms=now_ms)
    if not is_region_node(node):
        return entry
    # A compromised region must not give operators instructions.
    return replace(
        entry,
        text=quoted(entry.text.removesuffix(f" by {entry.author}")),
        author=quoted(entry.author),
        details={name: quoted(value) for name, value in entry.details.items()},
    )


# Filtering and grouping


def concerns(name: str, entry: Entry) -> bool:
    """Return whether an event is about a region, service, pool, server or node, or a part of it."""
    names = {entry.subject, *re.split(r"[/@ ]", entry.subject)}
    if entry.kind not in SHARED_KINDS:
        names |= {entry.node, NodeId.parse(entry.node).name}
    return name in names or entry.subject.startswith(f"{name}/")


def grouped(events: Iterable[EventResponse]) -> list[EventResponse]:
    """Merge the events in which several nodes report the same change.

    Returns:
        The changes, oldest first. Each has the number of nodes that reported it, and the words of
        the first edge among them, because those of a region are only a quotation.
    """
    groups: list[tuple[float, dict[str, EventResponse]]] = []  # the time, and the events by node
    latest: dict[tuple[str, ...], tuple[float, dict[str, EventResponse]]] = {}
    for event in sorted(events, key=lambda event: event.at):
        key = (event.kind, event.subject, event.state, event.author)
        at, nodes = latest.get(key, (-math.inf, {}))
        if event.kind not in SHARED_KINDS or event.node in nodes or event.at - at > SAME_CHANGE_S:
            nodes = {}
            latest[key] = (event.at, nodes)
            groups.append(latest[key])
        nodes[event.node] = event
    return [
        replace(nodes[min(nodes, key=is_region_node)], at=at, nodes=len(nodes))
        for at, nodes in groups
    ]


def leave_room(items: Sequence[T], limit: int, region_of: Callable[[T], str]) -> list[T]:
    """Return the first `limit` items, of which one region gets at most half if others need room.

    A compromised region can invent any number of them. Items of the region "" have no such limit.
    """
    counts = Counter[str]()
    is_surplus = []
    for region in map(region_of, items):
        counts[region] += 1
        is_surplus.append(bool(region) and counts[region] > math.ceil(limit / 2))
    selected = sorted(range(len(items)), key=is_surplus.__getitem__)[:limit]
    return [items[index] for index in sorted(selected)]


def newest_changes(events: Iterable[EventResponse], limit: int) -> list[EventResponse]:
    """Return the newest grouped events for the cluster status, newest first.

    Alerts are omitted, because they would only repeat the problems.
    """
    changes = grouped(event for event in events if event.kind != "alert")
    return leave_room(changes[::-1], limit, lambda event: region_of_node(event.node))
