"""Lets an edge copy from the others what it has missed, while it was off or before it existed.

Once an hour, each edge shares a SumsInventory with a number for each day. An edge whose own number is
lower asks for that day, page by page. It then has all that either had, so the other one copies the day
back if it, too, has a gap. Edges that have heard the same nodes copy nothing.
"""

import asyncio
import contextlib
import time
from collections.abc import Mapping
from dataclasses import replace

from gslb.common.json_documents import to_json
from gslb.control.availability.archive import AvailabilityArchive
from gslb.control.availability.sums import (
    DAY_S,
    DAYS_MAX,
    HOUR_S,
    INVENTORY,
    MINUTE_S,
    PAGE,
    PAGE_REQUEST,
    Page,
    PageRequest,
    SumsInventory,
    start_of,
)
from gslb.control.cluster.members import Members
from gslb.errors import DatabaseUnavailable
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext

SETTLED_S = 5 * MINUTE_S  # after an hour has ended, its records and estimates are final and stored
CHECK_S = 10.0
POLL_S = 0.5
PAGE_TIMEOUT_S = 60.0  # the other edge may be serving a third one


class PageServer(Component):
    """Answers the requests of other edges, one at a time."""

    def __init__(
        self, context: NodeContext, members: Members, archive: AvailabilityArchive
    ) -> None:
        self._context = context
        self._members = members
        self._archive = archive
        self._values: dict[str, object] = {}
        self._served: PageRequest | None = None
        self._requests_changed = asyncio.Event()
        members.watch(lambda _: self._requests_changed.set(), PAGE_REQUEST)

    def report(self) -> Mapping[str, object]:
        return self._values

    async def run(self) -> None:
        while True:
            await self._requests_changed.wait()
            self._requests_changed.clear()
            requests = self._members.values(PAGE_REQUEST, time.monotonic()).values()
            own = [one for one in requests if one and one.edge == self._context.node]
            if self._served in own:
                continue
            self._served = None
            self._values.pop(PAGE.name, None)
            if own:
                with contextlib.suppress(DatabaseUnavailable):
                    page = await self._archive.thread.call(self._archive.database.page, own[0])
                    self._values[PAGE.name] = await asyncio.to_thread(to_json, page)
                    self._served = own[0]


class SumsReplication(Component):
    """Shares this edge's inventory, and copies the days of which another edge has more."""

    def __init__(
        self, context: NodeContext, members: Members, archive: AvailabilityArchive
    ) -> None:
        self._context = context
        self._members = members
        self._archive = archive
        self._values: dict[str, object] = {}
        self._offered_until_s = 0
        self._compared: dict[str, set[tuple[int, int]]] = {}  # the days of each edge's inventory

    def report(self) -> Mapping[str, object]:
        return self._values

    async def run(self) -> None:
        while self._members.has_store:
            await asyncio.sleep(CHECK_S)
            with contextlib.suppress(DatabaseUnavailable):
                await self._offer()
                await self._compare()

    async def _offer(self) -> None:
        until_s = start_of(self._context.unix_s() - SETTLED_S, HOUR_S)
        if until_s != self._offered_until_s:
            if self._offered_until_s:
                self._compared.clear()  # a damaged file may have been replaced in the last hour
            await self._archive.save()
            days = await self._archive.thread.call(self._archive.database.inventory, 0, until_s)
            inventory = SumsInventory(until_s, tuple(sorted(days.items(), reverse=True)))
            self._values[INVENTORY.name] = to_json(inventory)
            self._offered_until_s = until_s

    async def _compare(self) -> None:
        inventories = self._members.values(INVENTORY, time.monotonic())
        self._compared = {edge: self._compared.get(edge, set()) for edge in inventories}
        oldest_s = self._context.unix_s() - (DAYS_MAX - 1) * DAY_S
        for edge, inventory in inventories.items():
            if inventory is None:
                continue
            self._compared[edge].intersection_update(inventory.days)
            with contextlib.suppress(TimeoutError):  # the next check continues with that day
                for day_s, size in inventory.days:
                    if (day_s, size) in self._compared[edge] or day_s < oldest_s:
                        continue
                    to_s = min(day_s + DAY_S, inventory.until_s)
                    read = self._archive.database.inventory
                    if (await self._archive.thread.call(read, day_s, to_s)).get(day_s, 0) < size:
                        await self._copy(PageRequest(edge, day_s, to_s))
                        self._offered_until_s = 0
                    self._compared[edge].add((day_s, size))

    async def _copy(self, request: PageRequest) -> None:
        self._members.want(PAGE, [request.edge])
        try:
            while True:
                self._values[PAGE_REQUEST.name] = to_json(request)
                page = await self._page_of(request)
                if not (count := len(page.sums) + len(page.estimates)):
                    return
                await self._archive.add_copies(page)
                request = replace(request, skip=request.skip + count)
        finally:
            self._members.want(PAGE, [])
            self._values.pop(PAGE_REQUEST.name, None)

    async def _page_of(self, request: PageRequest) -> Page:
        async with asyncio.timeout(PAGE_TIMEOUT_S):
            while True:
                await asyncio.sleep(POLL_S)
                page = self._members.values(PAGE, time.monotonic()).get(request.edge)
                if page is not None and page.request == request:
                    return page
