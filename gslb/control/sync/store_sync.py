"""Publishes this node's report to the shared store, and reads those of the other nodes.

Each endpoint has its own loop, so a frozen endpoint doesn't delay the others, and any one of them
is enough. A report can arrive through several endpoints. The components get it once, and never an
older one after it. If signatures are required, only reports count that are provably new
(store/replay.py).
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
from typing import Any

from gslb.common.events import emit
from gslb.common.tasks import keep_running
from gslb.errors import StateError, StoreUnavailable
from gslb.store.memory import MemoryStore
from gslb.store.replay import FRESHNESS, ReplayGuard
from gslb.store.senders import name_of
from gslb.store.signatures import Signer
from gslb.store.store import KINDS, NUMBER_MAX, Order, Report, Store
from gslb.store.unreachable_nodes import UnreachableNodes

INTERVAL_S = 0.5
REPORT_TTL_S = 15.0
MEET_S = 5.0  # this long after its start, control has the reports of the other nodes
EXCHANGE_MAX_S = 2.0  # a whole round; the store's own timeouts are shorter
READ_MAX_S = 0.4  # the time for the reports of one kind in a round
BACKOFF_MAX_S = 1.0
HINTS_APART_S = 0.05  # the minimum time between two rounds, however many hints arrive
LISTEN_AGAIN_S = 1.0
FAREWELL_MAX_S = 0.5
# The TTL of a stopping node's last report: long enough for all nodes to read it, and short enough
# that none considers the node unreachable (see UnreachableNodes).
FAREWELL_TTL_S = 3.0
ENDPOINTS_MAX = 64
SENDERS_MAX = 4096  # senders whose last report is remembered
# For this share of an interval, all endpoints get the same report, so that other nodes verify its
# signature only once.
SAME_REPORT = 0.9
# Keeps a host with the key of one region from crowding out the nodes of other regions.
NODES_OF_REGION_MAX = 64
FULL_S = 60.0  # a store that had no room for a report counts as full for this time
UNSIGNED_S = 60.0  # a node whose report had no valid signature is listed for this time
REASON_MAX = 200
# If the store has a newer report of this node twice within this time, another node uses its name.
DOUBLED_S = 60.0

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
    """One endpoint of the shared store, and its health."""

    store: Store
    up: bool | None = None  # None: not tried yet
    reason: str = "not asked yet"
    answered_at: float | None = None
    round_trip_s: float = 0.0
    failures: int = 0
    hinted: asyncio.Event = field(default_factory=asyncio.Event)
    published: str = ""  # the payload that was published last


class StoreSync:
    """Exchanges reports with every endpoint, once in `interval_s`.

    Attributes:
        doubled_at: When another node was last found to use this node's name.
    """

    def __init__(  # noqa: PLR0913 - nearly all are keywords
        self,
        stores: Sequence[Store],
        signer: Signer,
        *,
        kind: str,
        node: str,
        incarnation: int,
        payload: Callable[[], Mapping[str, Any]],
        on_reports: Callable[[str, tuple[Report, ...], float], None],
        clock: Callable[[], float],
        interval_s: float = INTERVAL_S,
        raise_incarnation: Callable[[int], int] | None = None,
        now_ms: Callable[[], int] = lambda: int(time.time() * 1000),
    ) -> None:
        """Prepare the exchange; `run` starts it.

        Args:
            stores: The endpoints.
            signer: Decides whose reports count.
            kind: The kind of this node's report.
            node: The name of this node.
            incarnation: Its incarnation.
            payload: Returns what to publish.
            on_reports: Is called with a kind, a batch of new reports of this kind, and the time.
            clock: Returns monotonic seconds.
            interval_s: The time between two rounds without a hint.
            raise_incarnation: Saves and returns an incarnation greater than its argument. It is
                called if the store has a newer report of this node than this process has made,
                which happens if the state directory was lost.
            now_ms: The clock for the times in this node's reports.
        """
        self.incarnation = incarnation
        self._endpoints = tuple(StoreEndpoint(store) for store in stores)
        self._signer = signer
        self._kind = kind
        self._node = node
        self._payload = payload
        self._on_reports = on_reports
        self._clock = clock
        self._interval_s = interval_s
        self._raise_incarnation = raise_incarnation or (lambda at_least: at_least + 1)
        self.wall_clock = time.time
        self._now_ms = now_ms
        self.replays = ReplayGuard(lambda: secrets.token_hex(6))
        self.lost = UnreachableNodes(REPORT_TTL_S)

        # This node's last report, a text that changes with its content, and when it was made.
        self._report: Report | None = None
        self._content = ""
        self._reported_at = 0.0
        self._sequence = itertools.count(1)
        self._raised_at = -math.inf  # when the store last had a newer report of this node
        self.doubled_at = -math.inf

        # By region and node: when its last report arrived.
        self._nodes: dict[str, dict[str, float]] = {}
        # By kind, node and `signed`: the order of the last report.
        self._orders: dict[tuple[str, str, bool], Order] = {}

    async def run(self) -> None:
        """Run until cancelled, even if the store is unreachable."""
        tasks = [
            keep_running(f"{name} {endpoint.store.endpoint}", partial(work, endpoint))
            for endpoint in self._endpoints
            for name, work in (("reports to", self._poll), ("hints from", self._listen))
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
                async with asyncio.timeout(EXCHANGE_MAX_S):
                    await self._exchange(endpoint)
            except TimeoutError:
                self._failed(endpoint, f"no answer within {EXCHANGE_MAX_S:g} s")
            except StateError as error:
                self._failed(endpoint, str(error))
            except Exception as error:
                log.debug("an exchange with %s failed", endpoint.store.endpoint, exc_info=error)
                self._failed(endpoint, f"a report can't be used: {error!r}"[:REASON_MAX])
            else:
                self._answered(endpoint, started)
            pause_s = self._interval_s if endpoint.up else min(pause_s * 2, BACKOFF_MAX_S)
            await asyncio.sleep(min(pause_s, HINTS_APART_S))
            left_s = pause_s - (self._clock() - started)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, left_s)):
                    await endpoint.hinted.wait()
            endpoint.hinted.clear()

    def hurry(self) -> None:
        """Publish a changed payload at once. Rounds still stay HINTS_APART_S apart."""
        for endpoint in self._endpoints:
            if endpoint.up:
                endpoint.hinted.set()

    async def _listen(self, endpoint: StoreEndpoint) -> None:
        """Wake `_poll` when a node sends a hint. If one is lost, the next poll is soon enough."""
        while True:
            with contextlib.suppress(StateError):
                async for _ in endpoint.store.hints():
                    endpoint.hinted.set()
            await asyncio.sleep(LISTEN_AGAIN_S)

    async def _exchange(self, endpoint: StoreEndpoint) -> None:
        """Do one round: publish, send a hint if the payload has changed, and read all reports."""
        store = endpoint.store
        report, content = self._make_report()
        stored_order = await store.publish(report, REPORT_TTL_S)
        if content != endpoint.published:
            endpoint.published = content
            await store.hint()
        if stored_order > report.order and stored_order[0] >= self.incarnation:
            await self._become_newest(store, stored_order[0])
        for kind in KINDS:
            await self._read(store, kind)
        if self.replays.hurry:
            endpoint.hinted.set()

    def _make_report(self) -> tuple[Report, str]:
        """Return this node's report, and a text that changes whenever others should read it."""
        now = self._clock()
        payload = self._payload()
        freshness = self.replays.field(now, self.wall_clock()) | {"now_ms": self._now_ms()}
        content = repr((self.incarnation, payload, freshness["challenge"], freshness["answers"]))
        is_old = now - self._reported_at >= SAME_REPORT * self._interval_s
        if self._report is None or content != self._content or is_old:
            self._content = content
            self._reported_at = now
            payload = {**payload, FRESHNESS.name: freshness}
            self._report = Report(
                self._kind, self._node, self.incarnation, next(self._sequence), payload
            )
        return self._report, content

    async def _read(self, store: Store, kind: str) -> None:
        """Pass on the reports of a kind for up to READ_MAX_S. The next round reads the rest."""
        began = self._clock()
        present: set[str] = set()
        async with contextlib.aclosing(store.read(kind)) as batches:
            async for reports in batches:
                batch_began = self._clock()
                present.update(report.node for report in reports)
                self._on_reports(kind, self._new(reports, store), batch_began)
                if self._clock() - began > READ_MAX_S:
                    return
                # Many large reports may take at most half of control's time.
                await asyncio.sleep(self._clock() - batch_began)
        self.lost.compare(kind, present, self._clock())

    def _new(self, reports: Sequence[Report], store: Store) -> tuple[Report, ...]:
        """Return the reports that are new, with only what their senders are authorized to send."""
        now = self._clock()
        senders = self._signer.senders
        accepted = []
        for report in reports:
            if senders.keys and report.kind == "region" and not self._has_room(report.node, now):
                store.ignored["unlisted"] += 1
                continue
            is_new = report.node == self._node or self.replays.accept(report, now)
            if is_new and report.node != self._node:
                self.lost.hear(report.kind, report.node, now)
            if is_new is False and self._signer.required:
                store.ignored["unproven"] += 1
            elif self._is_newer(report):
                payload = senders.heard(report.kind, report.node, report.payload)
                accepted.append(replace(report, payload=payload))
        return tuple(accepted)

    def _is_newer(self, report: Report) -> bool:
        """Whether a report is its node's newest so far. A restart raises the incarnation."""
        # `signed` is part of the key, so that forged reports can't keep out signed ones.
        key = report.kind, report.node, report.signed
        last_order = self._orders.get(key)
        if last_order is not None and report.order <= last_order:
            return False
        self._orders.pop(key, None)  # keeps the nodes in the order of their last reports
        if len(self._orders) >= SENDERS_MAX:
            del self._orders[next(iter(self._orders))]
        self._orders[key] = report.order
        return True

    def _has_room(self, node: str, now: float) -> bool:
        """Whether a node is among the first NODES_OF_REGION_MAX live nodes of its region."""
        nodes = self._nodes.setdefault(name_of(node), {})
        if node not in nodes and len(nodes) >= NODES_OF_REGION_MAX:
            for other, received_at in list(nodes.items()):
                if now - received_at > REPORT_TTL_S:
                    del nodes[other]
            if len(nodes) >= NODES_OF_REGION_MAX:
                return False
        nodes[node] = now
        return True

    async def _become_newest(self, store: Store, incarnation: int) -> None:
        """Raise the incarnation above that of a newer report of this node in the store."""
        if incarnation >= NUMBER_MAX:  # there is no greater number, and real nodes never reach it
            await store.remove(self._kind, self._node)
            return
        self.incarnation = self._raise_incarnation(incarnation)
        now = self._clock()
        if now - self._raised_at < DOUBLED_S:
            self.doubled_at = now
        self._raised_at = now
        if self.doubled_at == now:
            return  # it is reported as a problem instead
        log.warning(
            "%s had a newer report of %s than this process; the incarnation is raised to %d",
            store.endpoint,
            self._node,
            self.incarnation,
            extra={"reason": "the state directory was lost, or two nodes have this name"},
        )

    def _failed(self, endpoint: StoreEndpoint, reason: str) -> None:
        if endpoint.up is not False:
            text = "the shared store can't be used; going on without it"
            emit(log, "store", endpoint.store.endpoint, "down", text, reason=reason)
        endpoint.up = False
        endpoint.reason = reason
        endpoint.failures += 1

    def _answered(self, endpoint: StoreEndpoint, started: float) -> None:
        if endpoint.up is False:
            text = f"the shared store {endpoint.store.endpoint} is back"
            emit(log, "store", endpoint.store.endpoint, "up", text)
        endpoint.up = True
        endpoint.reason = ""
        endpoint.answered_at = self._clock()
        endpoint.round_trip_s = endpoint.answered_at - started

    @property
    def is_shared(self) -> bool:
        """Whether a shared store is up. If not, this node receives nothing from the others."""
        return any(endpoint.up and endpoint.store.kind != "memory" for endpoint in self._endpoints)

    @property
    def last_payload(self) -> Mapping[str, Any]:
        """The payload of this node's last report, even if no store has accepted it."""
        return {} if self._report is None else self._report.payload

    def endpoints(self) -> list[dict[str, Any]]:
        """Return the health of each endpoint, for `/status` and the metrics."""
        now = self._clock()
        return [_describe(endpoint, now) for endpoint in self._endpoints]

    async def close(self, *, farewell: bool = True) -> None:
        """Close all connections within a limited time, after `run` was cancelled.

        Args:
            farewell: First publish a last report, which says that this node stops and expires soon.
        """

        async def leave(endpoint: StoreEndpoint) -> None:
            with contextlib.suppress(StoreUnavailable, TimeoutError):
                async with asyncio.timeout(FAREWELL_MAX_S):
                    if endpoint.up and farewell:
                        await endpoint.store.publish(self._make_report()[0], FAREWELL_TTL_S)
                        await endpoint.store.hint()
            await endpoint.store.close()

        await asyncio.gather(*(leave(endpoint) for endpoint in self._endpoints))


def _describe(endpoint: StoreEndpoint, now: float) -> dict[str, Any]:
    store = endpoint.store
    age_s = None if endpoint.answered_at is None else round(now - endpoint.answered_at, 3)
    return {
        "endpoint": store.endpoint,
        "kind": store.kind,
        "up": bool(endpoint.up),
        "reason": endpoint.reason,
        "age_s": age_s,
        "round_trip_s": round(endpoint.round_trip_s, 6),
        "failures": endpoint.failures,
        "full": now - store.full_at < FULL_S,
        "ignored": dict(store.ignored),
        "unsigned": sorted(node for node, at in store.unsigned.items() if now - at < UNSIGNED_S),
    }
