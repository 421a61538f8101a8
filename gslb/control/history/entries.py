"""Stored events: their timestamps, their encoding in Redis, and the grouping of duplicates. Core.

An event is identified by its node, the boot of its host (`boot`) and the time since then
(`tick_us`). It therefore counts once, however often and through however many Redis servers it
arrives.

Its timestamp comes from a hybrid logical clock, which follows the time that most nodes agree on.
A wrong host clock doesn't lead to wrong timestamps, and every event that a node has received is
older than the node's own next event.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, fields
from typing import Any

from gslb.common.events import TEXT_MAX_CHARACTERS, Event
from gslb.common.lww_map import HybridClock
from gslb.common.text import one_line
from gslb.store.senders import Senders, name_of
from gslb.store.signatures import Signer
from gslb.store.store import EVENTS, NODE_NAME, NUMBER_MAX

KEEP_S = 30 * 86_400
AHEAD_MAX_MS = 10_000  # a timestamp further in the future comes from a wrong clock
BATCH_BYTES = 8192  # of the events that are signed together; the last event may exceed it
BATCH_MAX_BYTES = 65_536  # longer batches are ignored
NAME_MAX = 255  # characters
DETAILS_MAX = 16  # details of one event
DETAIL_MAX = 300  # characters of one detail
READ_MAX = 5_000  # events in one response of the admin API
SAME_CHANGE_S = 30.0  # all nodes see the same change within this time
# Many nodes report the same change of these kinds. Servers, processes and files are per node.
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
    boot: int
    tick_us: int
    at_ms: int
    count: int
    kind: str
    subject: str
    state: str
    text: str
    by: str
    details: Mapping[str, str]

    @property
    def key(self) -> str:
        """The identifier of this event among the events of its node."""
        return f"{self.boot}-{self.tick_us}"

    def shown(self) -> dict[str, Any]:
        """Return this event as a row of the admin API."""
        return {"at": self.at_ms / 1000, **{name: getattr(self, name) for name in _API_FIELDS}}


_NUMBER_FIELDS = ("boot", "tick_us", "at_ms", "count")
_TEXT_LIMITS = {
    "kind": NAME_MAX,
    "subject": TEXT_MAX_CHARACTERS,
    "state": NAME_MAX,
    "text": TEXT_MAX_CHARACTERS,
    "by": NAME_MAX,
}
_API_FIELDS = ("node", *_TEXT_LIMITS, "details")
_SENT_FIELDS = tuple(field.name for field in fields(Entry) if field.name != "node")


class Dates:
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
        texts: dict[str, Any] = {
            name: _clean(getattr(event, name), limit) for name, limit in _TEXT_LIMITS.items()
        }
        tick_us = int(event.at_s * 1_000_000)
        return Entry(
            self._node, self._boot, tick_us, at_ms, count, details=_details(event.details), **texts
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


# ---------------------------------------------------------------- encoding in Redis
def encode(node: str, entries: Sequence[Entry], signer: Signer) -> bytes:
    """Return a signed batch of events.

    Args:
        node: The sender.
        entries: Events of one node, which may differ from the sender. See `fitting`.
        signer: Signs the batch.
    """
    rows = [{name: getattr(entry, name) for name in _SENT_FIELDS} for entry in entries]
    body: dict[str, Any] = {"events": rows}
    if entries and entries[0].node != node:
        body["of"] = entries[0].node
    return signer.sign(f"{EVENTS}:{node}", json.dumps(body, ensure_ascii=False).encode())


def fitting(entries: Sequence[Entry]) -> Sequence[Entry]:
    """Return as many of the first events as fit into one batch."""
    size = 0
    for index, entry in enumerate(entries):
        size += len(json.dumps(asdict(entry)))
        if size > BATCH_BYTES:
            return entries[: index + 1]
    return entries


def decode(data: bytes, node: str, signer: Signer, now_ms: int) -> list[Entry]:
    """Return the valid events in a batch from `node`, or none if that node hasn't signed it.

    A timestamp in the future is replaced with `now_ms`.
    """
    name = f"{EVENTS}:{node}"
    if len(data) > BATCH_MAX_BYTES or not NODE_NAME.fullmatch(node):
        return []
    if not signer.senders.lists("region" if "/" in node else "view", node):
        return []
    if signer.required and not (
        signer.is_signed(name, data) and signer.is_signed_by_sender(name, data)
    ):
        return []
    try:
        body = json.loads(data)
        rows = body["events"]
        origin = body.get("of", node)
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
    entries = [_parse_entry(origin, row, now_ms) for row in rows]
    return [entry for entry in entries if entry is not None]


def may_send_for(node: str, origin: str, senders: Senders) -> bool:
    """Return whether `node` may resend the events of `origin`, which is unreachable.

    If the senders have their own keys, an edge may do so for any node, and a region node only
    for the nodes of its region.
    """
    return not senders.keys or "/" not in node or name_of(node) == name_of(origin)


def _parse_entry(node: str, row: Any, now_ms: int) -> Entry | None:
    if not isinstance(row, dict):
        return None
    numbers: dict[str, Any] = {name: row.get(name) for name in _NUMBER_FIELDS}
    texts: dict[str, Any] = {name: row.get(name) for name in _TEXT_LIMITS}
    details = row.get("details")
    if not all(type(number) is int and 0 <= number <= NUMBER_MAX for number in numbers.values()):
        return None
    if not all(isinstance(text, str) for text in texts.values()) or not isinstance(details, dict):
        return None
    if not all(isinstance(value, str) for value in details.values()):
        return None
    if numbers["at_ms"] > now_ms + AHEAD_MAX_MS:
        numbers["at_ms"] = now_ms
    cleaned: dict[str, Any] = {
        name: _clean(text, _TEXT_LIMITS[name]) for name, text in texts.items()
    }
    return Entry(node=node, details=_details(details), **numbers, **cleaned)


# ---------------------------------------------------------------- filtering and grouping
def concerns(name: str, entry: Entry) -> bool:
    """Return whether an event is about a region, service, pool, server or node, or a part of it."""
    names = {entry.subject, *re.split(r"[/@ ]", entry.subject)}
    if entry.kind not in SHARED_KINDS:
        names |= {entry.node, entry.node.partition("/")[0]}
    return name in names or entry.subject.startswith(f"{name}/")


def grouped(rows: Iterable[Mapping[str, Any]]) -> list[tuple[Mapping[str, Any], int]]:
    """Merge the events in which several nodes report the same change.

    Args:
        rows: Events as `Entry.shown` returns them.

    Returns:
        The first row of each change and the number of nodes that reported it, oldest first.
    """
    groups: list[tuple[Mapping[str, Any], set[str]]] = []
    latest: dict[tuple[str, ...], tuple[Mapping[str, Any], set[str]]] = {}
    for row in sorted(rows, key=lambda row: float(row["at"])):
        key = tuple(str(row[name]) for name in ("kind", "subject", "state", "by"))
        first, nodes = latest.get(key, (row, set[str]()))
        if (
            first is row
            or row["kind"] not in SHARED_KINDS
            or row["node"] in nodes
            or row["at"] - first["at"] > SAME_CHANGE_S
        ):
            nodes = set()
            latest[key] = (row, nodes)
            groups.append(latest[key])
        nodes.add(row["node"])
    return [(row, len(nodes)) for row, nodes in groups]
