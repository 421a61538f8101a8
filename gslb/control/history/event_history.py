"""Stores the events of all nodes, and serves `GET /events`."""

from __future__ import annotations

import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from functools import partial
from hashlib import blake2b
from pathlib import Path

from gslb.admin.handlers import Operations
from gslb.common.events import Event
from gslb.control.history.entries import (
    AHEAD_MAX_MS,
    Entry,
    EventClock,
    concerns,
    decode,
    encode,
    first_batch,
    grouped,
    leave_room,
    may_send_for,
)
from gslb.control.history.event_table import FILE, EventTable
from gslb.control.history.models import (
    EventResponse,
    EventsQuery,
    EventsResponse,
)
from gslb.control.history.period import period
from gslb.control.history.shared_history import SharedHistory
from gslb.control.sync.store_sync import PEER_DISCOVERY_S
from gslb.model.identifiers import region_of_node
from gslb.runtime.clock import boot_id
from gslb.runtime.context import NodeContext
from gslb.store.signatures import Signer
from gslb.store.store import EVENTS


class EventHistory(SharedHistory[Entry]):
    """This node's copy of the events of all nodes.

    Args:
        events: The buffer with this node's newest events.
    """

    kind = EVENTS
    messages_max = 10_000  # about 10 MB in Redis, at most 80 MB
    title = "the history"

    def __init__(
        self,
        context: NodeContext,
        signer: Signer,
        urls: Sequence[str],
        events: deque[Event],
    ) -> None:
        self._events_table = EventTable(Path(context.directory.path) / FILE)
        super().__init__(context, signer, urls, self._events_table)
        self._events = events
        boot = int.from_bytes(blake2b(boot_id().encode(), digest_size=6).digest())
        self._clock = EventClock(context.node, boot)
        # Until then, this host's clock may be wrong.
        self._collect_from = time.monotonic() + (PEER_DISCOVERY_S if urls else 0.0)
        self._last: Event | None = None  # the last event that has a timestamp

    def _collect(self) -> None:
        """Assign timestamps to the events since the last call, and queue them."""
        if (
            not self._events
            or self._events[-1] is self._last
            or time.monotonic() < self._collect_from
        ):
            return
        events = list(self._events)
        last_index = next((index for index, event in enumerate(events) if event is self._last), -1)
        self._last = events[-1]
        now_s = self._context.unix_s()
        epoch_s = now_s - time.monotonic()
        for event in sorted(events[last_index + 1 :], key=lambda event: event.at_s):
            at_ms = int((epoch_s + event.at_s) * 1000)
            self._put(self._clock.entry(event, at_ms, int(now_s * 1000)))

    async def stop(self) -> None:
        """Save the remaining events, even if the node stops soon after its start."""
        self._collect_from = 0.0
        await super().stop()

    # Replication

    def _encode(self, rows: Sequence[Entry]) -> tuple[tuple[str, bytes], str]:
        batch = first_batch(rows)
        node = self._context.node
        return (node, encode(node, batch, self._signer)), batch[-1].key

    def _decode(self, sender: str, data: bytes) -> list[Entry]:
        return decode(data, sender, self._signer, int(self._context.unix_s() * 1000))

    def _may_send(self, node: str) -> bool:
        return may_send_for(self._context.node, node, self._signer.senders)

    def _received(self, rows: Sequence[Entry]) -> None:
        self._clock.receive(rows)

    # Metrics and queries

    def gauge(self, put: Callable[..., None]) -> None:
        put("gslb_events_dropped_total", self.dropped)

    def add_routes(self, api: Operations) -> None:
        api.get(
            "/events",
            "List the events of all nodes, newest first; by default of the last 30 days",
            self._get_events,
        )

    async def _get_events(self, query: EventsQuery) -> EventsResponse:
        from_s, to_s = period(query.begin or "30d", query.end, self._context.unix_s())
        return await self.find(from_s, to_s, query)

    async def find(self, from_s: float, to_s: float, query: EventsQuery) -> EventsResponse:
        """Return the response of `GET /events` for a time range."""
        entries, has_more = await self.select(from_s, to_s, query.subject, query.limit)
        events = [entry.to_response() for entry in entries]
        if query.grouped == "yes":
            events = grouped(events)[::-1]
        return EventsResponse(
            events=events,
            has_more=has_more,
            node=self._context.node,
            is_shared=bool(self._redis),
            storage_error=self.storage_error,
        )

    async def newest(self, limit: int) -> list[EventResponse]:
        """Return the newest events of all nodes, for the cluster status."""
        entries, _ = await self.select(0.0, self._context.unix_s() + AHEAD_MAX_MS / 1000, "", limit)
        return [entry.to_response() for entry in entries]

    async def select(
        self, from_s: float, to_s: float, subject: str, limit: int, kinds: Sequence[str] = ()
    ) -> tuple[list[Entry], bool]:
        """Query the events of a time range, including those that aren't on disk yet.

        Args:
            from_s: The start of the range, in Unix time.
            to_s: Its end, inclusive.
            subject: What the events must concern, or "" for all. See `concerns`.
            limit: The maximum number of events.
            kinds: The kinds of events, or () for all.

        Returns:
            The events, newest first, and whether there are more. See `leave_room`.
        """
        self._collect()
        unsaved = [
            entry
            for entry in self._pending
            if from_s <= entry.at_ms / 1000 <= to_s
            and (not subject or concerns(subject, entry))
            and (not kinds or entry.kind in kinds)
        ]
        query = partial(
            self._events_table.read, int(from_s * 1000), int(to_s * 1000), subject, limit, kinds
        )
        empty = (list[Entry](), False)
        stored, has_more = await self.read(query, default=empty)
        for region, count in Counter(region_of_node(entry.node) for entry in stored).items():
            if has_more and region and 2 * count > limit:
                of_others, _ = await self.read(query, region, default=empty)
                stored += of_others
        unique = {(entry.node, entry.key): entry for entry in (*stored, *unsaved)}.values()
        ordered = sorted(
            unique, key=lambda entry: (entry.at_ms, entry.count, entry.node), reverse=True
        )
        selected = leave_room(ordered, limit, lambda entry: region_of_node(entry.node))
        return selected, has_more or len(ordered) > limit
