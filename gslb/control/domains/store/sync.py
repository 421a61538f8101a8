"""Runs the exchange of domains and certificates with other nodes, and knows how far it has come."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from typing import Any

from gslb.control.cluster.members import DISCOVERY_S, Member, Members
from gslb.control.domains.store.key_transfer import (
    KeyFetcher,
    KeySupplier,
    ServiceRegions,
    may_hold,
)
from gslb.control.domains.store.replication import LogReplication
from gslb.control.domains.store.reports import (
    DOMAIN_ROWS,
    DOMAINS,
    KEY_PAGE,
    KEY_REQUEST,
    KEYS,
    PROGRESS,
    PROGRESS_PAGE,
    DomainEntry,
    DomainKey,
    ProgressEntry,
)
from gslb.control.domains.store.storage import DomainStorage
from gslb.runtime.context import NodeContext

TICK_S = 1.0
GAP_S = 0.05  # between two rounds of a loop, so that each takes many changes at once
# A node that has started waits this long at most for what the others have, and so does an edge
# for the regions. That is enough for 10,000 certificates from a Redis that is 400 ms away.
CATCH_UP_MAX_S = 180.0

log = logging.getLogger("gslb.domains")


class DomainSync:
    """Connects a loaded table to the other nodes. `now` is monotonic.

    Args:
        announce: Called when the table may have changed.
        waits: Whether the node has just started.

    Attributes:
        is_starting: Whether it still waits to hear and to fetch what the others have.
        starts_incomplete: Whether it does, has started without any domain, and knows that it lacks
            some. One that has kept its domains serves, since a drain affects all services.
    """

    def __init__(
        self,
        context: NodeContext,
        members: Members,
        storage: DomainStorage,
        announce: Callable[[], None],
        *,
        waits: bool,
    ) -> None:
        self.is_starting = waits
        self.starts_incomplete = False
        self._was_empty = not storage.table.domains
        self._context = context
        self._members = members
        self._table = table = storage.table
        self._announce = announce
        self._regions: ServiceRegions = {}
        self._started_at = time.monotonic()
        self._awaited: list[DomainKey] | None = None  # the certificates that the start waits for
        self._has_read_all = False  # since it last heard nobody
        self._alone_at = self._started_at
        self._wakeups: list[asyncio.Event] = []

        offers = self._offers if context.region else None
        self._entries = LogReplication(
            table.entries, members, (DOMAINS, DOMAIN_ROWS), self._merge, offers
        )
        self._progress = LogReplication(
            table.progress, members, (PROGRESS, PROGRESS_PAGE), self._merge_progress
        )
        self._fetcher = KeyFetcher(context, members, storage)
        self._suppliers = [
            KeySupplier(members, storage, self._fetcher.exchange, field)
            for field in (KEYS, KEY_PAGE)
        ]
        fields = DOMAINS, DOMAIN_ROWS, PROGRESS, PROGRESS_PAGE, KEY_REQUEST, KEYS, KEY_PAGE
        members.watch(lambda _: self.wake(), *fields)

    def configure(self, all_regions: Iterable[str], regions: ServiceRegions) -> None:
        senders = [""] if self._context.region else ["", *all_regions]
        self._members.want(DOMAINS, senders)
        self._members.want(KEY_REQUEST, senders)
        if regions is not self._regions:
            self._regions = regions
            self._entries.read_regions_again()
            self._fetcher.configure(regions)
        self._update_logs(time.monotonic())
        self.wake()

    def report(self) -> Mapping[str, object]:
        values = {**self._entries.values, **self._progress.values, **self._fetcher.values}
        for supplier in self._suppliers:
            values |= supplier.values
        return values

    # The loops

    def wake(self) -> None:
        for wakeup in self._wakeups:
            wakeup.set()

    def loops(self) -> list[Coroutine[Any, Any, None]]:
        """Return what must keep running. They are separate, so that none waits for a large page."""
        small, large = self._suppliers
        steps: list[Callable[[float], Awaitable[None]]] = [
            self._follow_logs,
            self._fetcher.update,
            lambda now: small.update(self._regions, now),
            lambda now: large.update(self._regions, now),
        ]
        self._wakeups = [asyncio.Event() for _ in steps]
        return list(map(self._repeat, steps, self._wakeups, strict=True))

    async def _repeat(
        self, step: Callable[[float], Awaitable[None]], wakeup: asyncio.Event
    ) -> None:
        while True:
            wakeup.clear()
            before = self.report()
            await step(time.monotonic())
            self._announce()
            after = self.report()
            if before.keys() != after.keys() or any(before[one] is not after[one] for one in after):
                self._members.own_changed.send()
                self.wake()
            await asyncio.sleep(GAP_S)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(wakeup.wait(), TICK_S)

    async def _follow_logs(self, now: float) -> None:
        self._update_logs(now)
        if self.is_starting:
            self._update_start(now)

    def _update_logs(self, now: float) -> None:
        self._entries.update(now)
        if not self._context.region:
            self._progress.update(now)

        if not self._members.is_connected or not self._entries.peers():
            self._has_read_all, self._alone_at = False, now
        elif self._members.knows_enough(now) and not self._has_read_all:
            is_read = not self._entries.unread() and not self._is_announced(now)
            self._has_read_all = is_read or now - self._alone_at > CATCH_UP_MAX_S

    def _offers(self, entry: DomainEntry) -> bool:
        return may_hold(self._regions, entry.service, self._context.region)

    def _merge(self, entry: DomainEntry, sender: Member) -> None:
        if not sender.region:
            self._table.merge(entry, self._context.now_ms())
        elif may_hold(self._regions, entry.service, sender.region):
            self._table.recover(entry, self._context.now_ms())

    def _merge_progress(self, row: ProgressEntry, sender: Member) -> None:
        if not sender.region:
            self._table.merge_progress(row, self._context.now_ms())

    # How far it has come

    def _is_announced(self, now: float) -> bool:
        """Return whether a node has announced a log whose state hasn't arrived yet."""
        read = {member.node for member in self._entries.peers()}
        members = self._members.alive(now)
        return any(DOMAINS.name in one.missing_since and one.node not in read for one in members)

    def _update_start(self, now: float) -> None:
        waited_s = now - self._started_at
        is_heard = bool(self._entries.peers()) and not self._is_announced(now)
        if self._awaited is None and is_heard and not self._entries.unread():
            # Certificates that are issued from now on don't prolong the wait, and nor do renewals.
            self._awaited = [key for key in self._fetcher.lacking() if key not in self._table.held]
        while self._awaited and not self._fetcher.expects(self._awaited[-1], now):
            self._awaited.pop()

        is_lacking = bool(self._entries.unread() if self._awaited is None else self._awaited)
        limit_s = CATCH_UP_MAX_S if is_lacking or self._is_announced(now) else DISCOVERY_S
        self.is_starting = self._awaited != [] and waited_s < limit_s
        self.starts_incomplete = self.is_starting and is_lacking and self._was_empty
        if is_lacking and not self.is_starting:
            log.warning("not all domains have arrived within %g s: serving the others", limit_s)

    def why_stale(self, now: float) -> str | None:
        """Return why this node may lack changes that others have accepted; None if it doesn't."""
        if not self._members.knows_enough(now):
            return "it has just started, or doesn't reach Redis"
        is_unread = self._entries.peers() and not self._has_read_all
        if is_unread or any(not member.region for member in self._entries.unread()):
            return "it is fetching the changes of other nodes"
        return None

    @property
    def is_fetching(self) -> bool:
        """Whether it is fetching pages of certificates, or of the progress."""
        return self._fetcher.is_catching_up or bool(self._progress.unread())

    def expects(self, key: DomainKey, now: float) -> bool:
        """Return whether a newer certificate may still arrive."""
        return self._fetcher.expects(key, now)

    def has_holder(self, service: str, serial: int) -> bool:
        """Return whether a node that could return a service's domains has read up to a serial."""
        return any(
            self._entries.has_confirmed(member, serial)
            for member in self._entries.peers()
            if may_hold(self._regions, service, member.region)
        )

    def edges_have(self, serial: int) -> bool:
        """Return whether all live edges have read up to a serial."""
        edges = (member for member in self._entries.peers() if not member.region)
        return all(self._entries.has_confirmed(member, serial) for member in edges)
