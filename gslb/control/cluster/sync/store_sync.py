"""Publishes this node's report to the shared store, and reads those of the other nodes.

Nodes never contact each other to share their state. Each one writes a report to the store, and
polls the store for the reports of the others. A node whose report has changed also sends a "hint",
a notification that makes the others poll at once.

The store may have several endpoints, and any one of them is enough. Each endpoint has its own loop,
so a frozen endpoint doesn't delay the others. The same report can therefore arrive several times.
It is delivered only once, and never after a newer report of the same node. If signatures are
required, a report is delivered only if it is provably not a replay (store/replay.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import math
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from gslb.common.events import emit
from gslb.common.json_documents import json_fields
from gslb.common.tasks import keep_running
from gslb.control.cluster.sync.models import StoreEndpointStatus
from gslb.errors import StateError, StoreUnavailable
from gslb.store.memory import MemoryStore
from gslb.store.replay import FRESHNESS, ReplayGuard
from gslb.store.signatures import Signer
from gslb.store.store import KINDS, NUMBER_MAX, WATCHER, Order, Report, Store
from gslb.store.unreachable_nodes import UnreachableNodes

# The default time between two rounds. In a round, a node publishes its report and reads all others.
INTERVAL_S = 0.5
# The store deletes a report that hasn't been renewed for this time.
REPORT_TTL_S = 15.0
# This long after its start, the control process has received the reports of the other nodes.
PEER_DISCOVERY_S = 5.0
# The time that a round may spend on reading the reports of one kind.
READ_MAX_S = 0.4
# The longest delay between two attempts to reach an endpoint that is down.
BACKOFF_MAX_S = 1.0
# The minimum time between two rounds, however many hints arrive.
ROUND_GAP_MIN_S = 0.05
# The delay before subscribing to hints again after the subscription has ended.
RESUBSCRIBE_DELAY_S = 1.0
# The timeout for publishing the last report of a node that stops. It may have to connect again.
FAREWELL_MAX_S = 4.0
# The TTL of a stopping node's last report: long enough for all nodes to read it, and short enough
# that none considers the node unreachable (see UnreachableNodes).
FAREWELL_TTL_S = 3.0
ENDPOINTS_MAX = 64
# The number of senders whose last report is remembered.
SENDERS_MAX = 4096
# For this share of an interval, all endpoints get the same report, so that other nodes verify its
# signature only once.
REPORT_REUSE_RATIO = 0.9
# A store that had no room for a report is shown as full for this time.
STORE_FULL_S = 60.0
# A node whose report had no valid signature is listed in the status for this time.
UNSIGNED_S = 60.0
# The length, in characters, to which the text of an unexpected error is cut.
REASON_MAX = 200
# If the store has a newer report of this node twice within this time, another node uses its name.
DUPLICATE_S = 60.0

log = logging.getLogger("gslb.state")


def open_store(urls: Sequence[str], signer: Signer) -> tuple[Store, ...]:
    """Return one Store for each URL, or a MemoryStore if there is no URL.

    Raises:
        StateError: A URL is invalid, or there are too many.
    """
    if len(urls) > ENDPOINTS_MAX:
        raise StateError(f"{len(urls)} store URLs are more than the limit of {ENDPOINTS_MAX}")
    if not urls:
        return (MemoryStore(time.monotonic),)
    from gslb.store.redis import RedisStore  # noqa: PLC0415 - 0.15 s, not always needed

    return tuple(RedisStore(url, signer) for url in dict.fromkeys(urls))


@dataclass(slots=True)
class StoreEndpoint:
    """One endpoint of the shared store, and its health.

    Attributes:
        store: The client for this endpoint.
        up: Whether the last round has succeeded; None before the first round.
        reason: Why the endpoint is down; "" if it is up.
        responded_at: When the last successful round ended, on the monotonic clock.
        round_trip_s: The duration of that round.
        failures: The total number of rounds that have failed.
        wakeup: Set to start the next round early.
        published_fingerprint: Identifies the content of the report that was last published here.
        nodes_read: By kind, the nodes that an unfinished read has found so far.
        nodes: By kind, the nodes that the last complete read has found; empty while it is down.
    """

    store: Store
    up: bool | None = None
    reason: str = "not connected yet"
    responded_at: float | None = None
    round_trip_s: float = 0.0
    failures: int = 0
    wakeup: asyncio.Event = field(default_factory=asyncio.Event)
    published_fingerprint: str = ""
    nodes_read: dict[str, set[str]] = field(default_factory=dict)
    nodes: dict[str, set[str]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalNode:
    """Describes the local node to StoreSync: its identity, and the callbacks for its reports.

    Attributes:
        name: The name under which the node's report is published.
        report_kind: "view" for an edge, "region" for a region node, or WATCHER.
        incarnation: The number with which the reports start. It increases with every restart, so
            that the reports of a new process rank above those of the previous one.
        build_payload: Returns the content of the node's next report.
        on_reports: Called with a kind of report, a batch of new reports of this kind, and the time.
        raise_incarnation: Saves and returns an incarnation that is greater than its argument. It
            is called if the store has a newer report of this node than this process has made,
            which happens if the state directory was lost.
        now_ms: Returns the time, in milliseconds, on the clock that the node's reports refer to.
    """

    name: str
    report_kind: str
    incarnation: int
    build_payload: Callable[[], Mapping[str, object]]
    on_reports: Callable[[str, tuple[Report, ...], float], None]
    raise_incarnation: Callable[[int], int] = lambda incarnation: incarnation + 1
    now_ms: Callable[[], int] = lambda: int(time.time() * 1000)


class StoreSync:
    """Keeps a node in sync with the rest of the cluster through the shared store.

    Start `run` as a task. It publishes the node's report at regular intervals, and passes new
    reports to the node's `on_reports` callback. Call `hurry` when the others should learn of a
    change at once. To shut down, cancel the task and then call `close`.

    A failure of the store is never raised to the caller. It is logged, retried, and shown in the
    result of `endpoints`.

    Args:
        stores: A client for each endpoint of the store. See `open_store`.
        signer: Holds the keys that decide whose reports are accepted.
        node: The node on whose behalf reports are exchanged.
        clock: Returns the time in seconds on a monotonic clock.
        interval_s: The time between two rounds, unless a hint arrives earlier.

    Attributes:
        incarnation: The incarnation in this node's current reports.
        wall_clock: Returns the Unix time that the other nodes compare with their clocks.
        replays: Tells new reports from replayed ones.
        lost: Tracks the nodes that have stopped reporting.
        duplicate_at: When another node was last found to use this node's name.
    """

    def __init__(
        self,
        stores: Sequence[Store],
        signer: Signer,
        node: LocalNode,
        *,
        clock: Callable[[], float],
        interval_s: float = INTERVAL_S,
    ) -> None:
        self._endpoints = tuple(StoreEndpoint(store) for store in stores)
        self._signer = signer
        self._node = node
        self._clock = clock
        self._interval_s = interval_s

        self.incarnation = node.incarnation
        self.wall_clock = time.time
        self.replays = ReplayGuard(lambda: secrets.token_hex(6))
        self.lost = UnreachableNodes(REPORT_TTL_S)

        # This node's last report, the fingerprint of its content, and the time when it was made.
        self._report: Report | None = None
        self._report_fingerprint = ""
        self._reported_at = 0.0
        self._sequence = itertools.count(1)
        # When the store was last found to have a newer report under this node's name.
        self._incarnation_raised_at = -math.inf
        self.duplicate_at = -math.inf

        # Maps (kind, node, signed) to the (incarnation, sequence number) of the last report that
        # was delivered. The sender that has been silent for the longest time comes first.
        self._last_orders: dict[tuple[str, str, bool], Order] = {}

    async def run(self) -> None:
        """Exchange reports with all endpoints until this coroutine is cancelled.

        It keeps running while the store is unreachable.
        """
        loops = {"reports to": self._poll}
        if self._node.report_kind != WATCHER:  # nothing that a watcher reads is urgent
            loops["hints from"] = self._listen_for_hints
        tasks = [
            keep_running(f"{name} {endpoint.store.endpoint}", partial(work, endpoint))
            for endpoint in self._endpoints
            for name, work in loops.items()
        ]
        try:
            await asyncio.wait(tasks)
        finally:
            for task in tasks:
                task.cancel()

    async def _poll(self, endpoint: StoreEndpoint) -> None:
        """Exchange reports with one endpoint, backing off up to BACKOFF_MAX_S while it is down."""
        pause_s = self._interval_s
        while True:
            started = self._clock()
            try:
                await self._exchange(endpoint)
            except StateError as error:
                self._record_failure(endpoint, str(error))
            except Exception as error:
                log.debug("an exchange with %s failed", endpoint.store.endpoint, exc_info=error)
                self._record_failure(endpoint, f"a report can't be used: {error!r}"[:REASON_MAX])
            else:
                self._record_success(endpoint, started)
            pause_s = self._interval_s if endpoint.up else min(pause_s * 2, BACKOFF_MAX_S)
            await asyncio.sleep(min(pause_s, ROUND_GAP_MIN_S))
            remaining_s = pause_s - (self._clock() - started)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, remaining_s)):
                    await endpoint.wakeup.wait()
            endpoint.wakeup.clear()

    def hurry(self) -> None:
        """Start the next round early, so that a changed report is published at once.

        It is safe to call this often, because rounds always stay ROUND_GAP_MIN_S apart.
        """
        for endpoint in self._endpoints:
            if endpoint.up:
                endpoint.wakeup.set()

    async def _listen_for_hints(self, endpoint: StoreEndpoint) -> None:
        """Start a round whenever another node announces that its report has changed.

        A lost hint does no harm: the next regular round reads the report anyway.
        """
        while True:
            with contextlib.suppress(StateError):
                async for _ in endpoint.store.hints():
                    endpoint.wakeup.set()
            await asyncio.sleep(RESUBSCRIBE_DELAY_S)

    async def _exchange(self, endpoint: StoreEndpoint) -> None:
        """Run one round with an endpoint: publish this node's report, and read all reports.

        If the content of the report has changed, the other nodes also get a hint.
        """
        store = endpoint.store
        report, fingerprint = self._make_report()
        kinds = (*KINDS, WATCHER) if self._signer.senders.watched else KINDS
        has_changed = fingerprint != endpoint.published_fingerprint
        stored_order = await store.publish(report, REPORT_TTL_S, hint=has_changed, prefetch=kinds)
        endpoint.published_fingerprint = fingerprint
        stored_incarnation, _ = stored_order
        if stored_order > report.order and stored_incarnation >= self.incarnation:
            await self._supersede_stored_report(store, stored_incarnation)
        for kind in kinds:
            await self._read_reports(endpoint, kind)
        if self.replays.hurry:
            endpoint.wakeup.set()

    def _make_report(self) -> tuple[Report, str]:
        """Build this node's report, or reuse the last one if it is recent and unchanged.

        Returns:
            The report, and a fingerprint of its content. The fingerprint changes whenever the other
            nodes should read the report again.
        """
        now = self._clock()
        payload = self._node.build_payload()
        freshness = self.replays.freshness(now, self.wall_clock(), self._node.now_ms())
        fingerprint = repr((self.incarnation, payload, freshness.challenge, freshness.answers))
        is_old = now - self._reported_at >= REPORT_REUSE_RATIO * self._interval_s
        if self._report is None or fingerprint != self._report_fingerprint or is_old:
            self._report_fingerprint = fingerprint
            self._reported_at = now
            payload = {**payload, FRESHNESS.name: json_fields(freshness)}
            self._report = Report(
                self._node.report_kind,
                self._node.name,
                self.incarnation,
                next(self._sequence),
                payload,
            )
        return self._report, fingerprint

    async def _read_reports(self, endpoint: StoreEndpoint, kind: str) -> None:
        """Read the reports of one kind, and pass the new ones to the node's callback.

        Reading stops after READ_MAX_S. The next round then reads the remaining reports.
        """
        began = self._clock()
        store = endpoint.store
        reporting_nodes = endpoint.nodes_read.setdefault(kind, set())
        async with contextlib.aclosing(store.read(kind)) as batches:
            async for reports in batches:
                batch_began = self._clock()
                if len(reporting_nodes) < SENDERS_MAX:
                    reporting_nodes.update(report.node for report in reports)
                self._node.on_reports(kind, self._accept_reports(reports, store), batch_began)
                if self._clock() - began > READ_MAX_S:
                    return
                # Pause for as long as the batch took, so that many large reports can't use more
                # than half of the control process's time.
                await asyncio.sleep(self._clock() - batch_began)
        endpoint.nodes[kind] = endpoint.nodes_read.pop(kind)

        # A Redis that has just restarted lacks the nodes that need longer to reconnect.
        present = {node for other in self._endpoints for node in other.nodes.get(kind, ())}
        self.lost.compare(kind, present, self._clock())

    def _accept_reports(self, reports: Sequence[Report], store: Store) -> tuple[Report, ...]:
        """Return the reports that should be delivered to the node.

        Duplicates, outdated reports and replays are dropped. From the remaining reports, the fields
        that their sender isn't authorized to send are removed.
        """
        now = self._clock()
        senders = self._signer.senders
        accepted = []
        for report in reports:
            is_own = (report.kind, report.node) == (self._node.report_kind, self._node.name)
            is_new = is_own or self.replays.accept(report, now)
            if is_new and not is_own and report.kind != WATCHER:
                self.lost.record(report.kind, report.node, now)
            if is_new is False and self._signer.required:
                store.ignored["unproven"] += 1
            elif self._record_if_newest(report):
                payload = senders.authorized(report.kind, report.node, report.payload)
                accepted.append(replace(report, payload=payload))
        return tuple(accepted)

    def _record_if_newest(self, report: Report) -> bool:
        """Record a report if it is the newest one of its sender, and return whether it is.

        Reports are ordered by incarnation first, so a node that has restarted can count its
        sequence numbers from 1 again.
        """
        # `signed` is part of the key, so that forged reports can't keep out signed ones.
        key = report.kind, report.node, report.signed
        last_order = self._last_orders.get(key)
        if last_order is not None and report.order <= last_order:
            return False
        self._last_orders.pop(key, None)  # keeps the nodes in the order of their last reports
        if len(self._last_orders) >= SENDERS_MAX:
            del self._last_orders[next(iter(self._last_orders))]
        self._last_orders[key] = report.order
        return True

    async def _supersede_stored_report(self, store: Store, incarnation: int) -> None:
        """Recover after finding a report in the store that is newer than this node's own.

        The store doesn't accept older reports, so the node continues with an incarnation above
        `incarnation`, which is that of the stored report. If this happens twice within DUPLICATE_S,
        another running node has the same name.
        """
        if incarnation >= NUMBER_MAX:  # there is no greater number, and real nodes never reach it
            await store.remove(self._node.report_kind, self._node.name)
            return
        self.incarnation = self._node.raise_incarnation(incarnation)
        now = self._clock()
        if now - self._incarnation_raised_at < DUPLICATE_S:
            self.duplicate_at = now
        self._incarnation_raised_at = now
        if self.duplicate_at == now:
            return  # the duplicate name is reported as a problem instead
        log.warning(
            "%s had a newer report of %s than this process; the incarnation is raised to %d",
            store.endpoint,
            self._node.name,
            self.incarnation,
            extra={"reason": "the state directory was lost, or two nodes have this name"},
        )

    def _record_failure(self, endpoint: StoreEndpoint, reason: str) -> None:
        """Mark an endpoint as down, and log an event unless it was down already."""
        if endpoint.up is not False:
            text = (
                f"the shared store {endpoint.store.endpoint} can't be used; continuing without it"
            )
            emit(log, "store", endpoint.store.endpoint, "down", text, reason=reason)
        endpoint.up = False
        endpoint.reason = reason
        endpoint.failures += 1
        endpoint.nodes.clear()

    def _record_success(self, endpoint: StoreEndpoint, started: float) -> None:
        """Mark an endpoint as up after a round that began at the time `started`."""
        if endpoint.up is False:
            text = f"the shared store {endpoint.store.endpoint} is available again"
            emit(log, "store", endpoint.store.endpoint, "up", text)
        endpoint.up = True
        endpoint.reason = ""
        endpoint.responded_at = self._clock()
        endpoint.round_trip_s = endpoint.responded_at - started

    @property
    def is_shared(self) -> bool:
        """Whether a shared store is up. If not, this node receives nothing from the others."""
        return any(endpoint.up and endpoint.store.kind != "memory" for endpoint in self._endpoints)

    @property
    def last_payload(self) -> Mapping[str, object]:
        """The payload of this node's last report, even if no store has accepted it."""
        return {} if self._report is None else self._report.payload

    def rejected_nodes(self, now: float) -> set[str]:
        """Return the nodes whose current reports are ignored because of their signatures."""
        if not self._signer.required:
            return set()
        unsigned = {
            node
            for endpoint in self._endpoints
            for node, read_at in endpoint.store.unsigned.items()
            if now - read_at < REPORT_TTL_S
        }
        # A forgery in one Redis says nothing about a node whose reports arrive through another.
        return unsigned - self.replays.recent_senders(now)

    def endpoints(self) -> list[StoreEndpointStatus]:
        """Return the health of each endpoint, for `/status` and the metrics."""
        now = self._clock()
        return [_endpoint_status(endpoint, now) for endpoint in self._endpoints]

    async def close(self, *, farewell: bool = True) -> None:
        """Close all connections within a limited time, after `run` was cancelled.

        Args:
            farewell: Whether to publish a last report first. It announces that this node is
                stopping, and expires after FAREWELL_TTL_S.
        """

        async def close_endpoint(endpoint: StoreEndpoint) -> None:
            with contextlib.suppress(StoreUnavailable, TimeoutError):
                async with asyncio.timeout(FAREWELL_MAX_S):
                    if endpoint.up and farewell:
                        report, _ = self._make_report()
                        await endpoint.store.publish(report, FAREWELL_TTL_S, hint=True)
            await endpoint.store.close()

        await asyncio.gather(*(close_endpoint(endpoint) for endpoint in self._endpoints))


def _endpoint_status(endpoint: StoreEndpoint, now: float) -> StoreEndpointStatus:
    store = endpoint.store
    age_s = None if endpoint.responded_at is None else round(now - endpoint.responded_at, 3)
    unsigned_nodes = [
        node for node, received_at in store.unsigned.items() if now - received_at < UNSIGNED_S
    ]
    return StoreEndpointStatus(
        endpoint=store.endpoint,
        kind=store.kind,
        up=bool(endpoint.up),
        reason=endpoint.reason,
        age_s=age_s,
        round_trip_s=round(endpoint.round_trip_s, 6),
        failures=endpoint.failures,
        full=now - store.full_at < STORE_FULL_S,
        ignored=dict(store.ignored),
        unsigned=sorted(unsigned_nodes),
    )
