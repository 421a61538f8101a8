"""Stores what this node has seen: its own events, those in other nodes' reports, and the traffic.

Each node has a history of the whole cluster, so any survivor can say what has happened. When eu/a
finds a server down, it stores the event and shares it (entries.py). edge-1 stores it a few seconds
later, and still has it after the host of eu/a is lost.

The database has its own thread, so nothing else waits for the disk.
"""

import asyncio
import contextlib
import logging
import time
from collections import deque
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from itertools import takewhile
from pathlib import Path

from gslb.common.database_thread import DatabaseThread
from gslb.common.events import Event
from gslb.common.logs import is_repeat
from gslb.common.report_fields import ReportField
from gslb.control.cluster.members import DISCOVERY_S, Member, Members
from gslb.control.status.history.database import FILE, HistoryDatabase
from gslb.control.status.history.entries import (
    EARLIER_EVENTS,
    EVENTS,
    Entry,
    EventFilter,
    EventKey,
    RecentEvents,
    entry_of,
)
from gslb.control.status.history.models import EventResponse
from gslb.control.status.history.timeline import POINTS_MAX, Moment
from gslb.errors import DatabaseUnavailable
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

UNSAVED_MAX = 20_000  # events that wait for the disk: 200 from each of 100 nodes
SAVE_INTERVAL_S = 1.0
RETRY_S = 10.0  # the same, after the database has failed
# A transaction writes at least 8 KiB, so uneventful traffic is saved a minute at a time. A crash
# loses these samples, but other nodes have them, too.
MOMENTS_PER_SAVE = 12
CLOSE_TIMEOUT_S = 1.0

log = logging.getLogger("gslb.history")


class History(Component):
    """The events and the traffic of the cluster, as far as this node has seen them.

    Attributes:
        is_shared: Whether the nodes have a Redis.
    """

    def __init__(self, context: NodeContext, members: Members) -> None:
        self._context = context
        self._members = members
        self.is_shared = members.has_store
        self._database = HistoryDatabase(Path(context.directory.path) / FILE)
        self._thread = DatabaseThread(
            "history",
            self._database.delete,
            on_failure="the history can't be written; the node continues without it",
            on_recovery=f"the history can be written again: {self._database.path}",
        )
        self._recent = RecentEvents()
        self._unsaved_events: dict[EventKey, EventResponse] = {}
        self._unsaved_moments = deque[Moment](maxlen=POINTS_MAX)
        # Only the reports of other nodes show whether this host's clock is wrong.
        self._collect_from = time.monotonic() + (DISCOVERY_S if self.is_shared else 0.0)
        self._last_collected: Event | None = None
        for key in (EVENTS, EARLIER_EVENTS):
            members.watch(partial(self._add_events_of, key), key)

    @property
    def storage_error(self) -> str | None:
        """Why the database can't be used, or None."""
        return self._thread.error

    async def run(self) -> None:
        while True:
            await self._save(moments_min=MOMENTS_PER_SAVE)
            await asyncio.sleep(RETRY_S if self.storage_error else SAVE_INTERVAL_S)

    async def stop(self) -> None:
        """Save the remaining events, even if the node stops soon after its start."""
        self._collect_from = 0.0
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._save()
                await self._thread.call(self._database.close)
        self._thread.shutdown()

    # Input

    def report(self) -> Mapping[str, object]:
        self._collect()
        now = time.monotonic()
        return self._recent.report(now, self._members.connected_s(now))

    def _add_events_of(self, key: ReportField[tuple[Entry, ...]], member: Member) -> None:
        for entry in member.get(key):
            # Queries end at the current time, and the sender's clock may be ahead.
            at = min(entry.at, self._context.unix_s())
            self._add_event(member.node, replace(entry, at=at))

    def add_moment(self, moment: Moment) -> None:
        self._unsaved_moments.append(moment)

    def _collect(self) -> None:
        """Take the events that this node has emitted since the last call."""
        if time.monotonic() < self._collect_from:
            return
        newest_first = reversed(list(self._context.events))
        events = list(takewhile(lambda event: event is not self._last_collected, newest_first))
        epoch_s = self._context.unix_s() - time.monotonic()
        for event in reversed(events):
            self._last_collected = event
            entry = entry_of(event, epoch_s)
            self._add_event(self._context.node, entry)
            if not self.is_shared:
                continue
            if self._recent.is_full and not is_repeat("too many events"):
                log.warning("too many recent events: other nodes may miss the oldest")
            self._recent.add(entry)

    def _add_event(self, node: str, entry: Entry) -> None:
        self._unsaved_events.setdefault((node, entry.tick_us), entry.to_response(node))
        if len(self._unsaved_events) > UNSAVED_MAX:
            del self._unsaved_events[next(iter(self._unsaved_events))]

    # Queries. They include the unsaved rows, so that they also work while the disk is full.

    async def events(self, wanted: EventFilter, limit: int) -> list[EventResponse]:
        """Return the newest events that match a filter, newest first."""
        self._collect()
        found = {key: event for key, event in self._unsaved_events.items() if wanted.matches(event)}
        with contextlib.suppress(DatabaseUnavailable):
            found |= await self._thread.call(self._database.events, wanted, limit)
        newest_first = sorted(found, key=lambda key: (found[key].at, key), reverse=True)
        return [found[key] for key in newest_first[:limit]]

    async def moments(self, from_s: float, to_s: float, step_s: float) -> list[Moment]:
        """Return the traffic of a time range at a resolution of `step_s`, oldest first."""
        found = [moment for moment in self._unsaved_moments if from_s <= moment.at_s <= to_s]
        with contextlib.suppress(DatabaseUnavailable):
            found += await self._thread.call(self._database.moments, from_s, to_s, step_s)
        # Keep the worst moment of each step, as the database does.
        found.sort(key=lambda moment: moment.error_rate or 0.0)
        worst = {moment.at_s // step_s: moment for moment in found}
        return [worst[step] for step in sorted(worst)]

    # The database

    async def _save(self, moments_min: int = 1) -> None:
        """Write all unsaved rows if there are events, failed requests, or enough moments."""
        self._collect()
        events = dict(self._unsaved_events)
        moments = list(self._unsaved_moments)
        is_due = events or len(moments) >= moments_min or any(each.failures for each in moments)
        if self._database.is_open and not is_due:
            return
        try:
            await self._thread.write(self._database.add, events, moments)
        except DatabaseUnavailable:
            return

        # More rows may have arrived in the meantime.
        for key in events:
            self._unsaved_events.pop(key, None)
        while self._unsaved_moments and self._unsaved_moments[0] in moments:
            self._unsaved_moments.popleft()
