"""Stores the rows of all nodes on this node's disk, and shares its own rows through Redis.

The database has its own thread and each Redis its own task, so nothing else waits for them. A row
that can't be written is queued in memory. If the queue is full, the oldest rows are dropped and
counted.

Each node sends its own rows. If a Redis has lost the rows of unreachable nodes, the other nodes
take turns to resend them: one begins, and no other node repeats what it has sent.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import time
from abc import abstractmethod
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, Generic, TypeVar

from gslb.common.tasks import SerialExecutor, keep_running
from gslb.control.history.row_table import R, RowTable
from gslb.control.sync.store_sync import PEER_DISCOVERY_S
from gslb.errors import DatabaseUnavailable, StateError, StoreUnavailable
from gslb.runtime.component import Component
from gslb.runtime.context import NodeContext
from gslb.store.signatures import Signer
from gslb.store.store import NODES_MAX, Report

if TYPE_CHECKING:
    from gslb.control.history.redis_messages import Page, RedisMessages

PENDING_MAX = 1000  # rows that are queued for the disk
TICK_S = 0.5  # the interval at which rows are written
POLL_S = 1.0  # the interval at which a Redis is polled for new rows
BUSY_POLL_S = 0.05  # the same, while there are more rows
RETRY_S = 10.0  # between two attempts to use a database that has failed
REWIND_MS = 60_000  # a Redis may lose its last messages in an outage, so this much is read again
CLOSE_S = 1.0
UNREACHABLE_S = 5.0  # a node without a report for this time is unreachable
RESEND_STAGGER_S = 2.0  # the delay between the nodes that resend the rows of unreachable nodes
RESEND_NODES_MAX = 50  # the rows of at least this many unreachable nodes are resent

T = TypeVar("T")
log = logging.getLogger("gslb.history")


class SharedHistory(Component, Generic[R]):
    """Stores and replicates one kind of rows. A subclass creates, encodes and decodes them.

    Args:
        context: The node.
        signer: Signs and verifies messages with the same keys as reports.
        urls: The Redis servers.
        table: The table on this node's disk.

    Attributes:
        storage_error: Why the database can't be used, or None.
        dropped: The number of this node's rows that were dropped.
    """

    kind: ClassVar[str]  # the key in Redis
    messages_max: ClassVar[int]  # in Redis
    title: ClassVar[str]  # in log messages
    polls: ClassVar[int] = 1  # the polling interval, as a multiple of POLL_S

    def __init__(
        self, context: NodeContext, signer: Signer, urls: Sequence[str], table: RowTable[R]
    ) -> None:
        self._context = context
        self._signer = signer
        self._urls = tuple(dict.fromkeys(urls))
        self._table = table
        self._pending = deque[R]()
        self._thread = SerialExecutor(self.kind)
        self._redis: list[RedisMessages] = []
        self._cursors: dict[str, int] = {}  # by Redis, the score of the last message that was read
        self._last_saved_key = ""  # the key of this node's last row in the database
        self.storage_error: str | None = None
        self._retry_at = 0.0
        self.dropped = 0
        self._reported_at: dict[str, float] = {}  # by node, the time of its last report
        # By Redis: when to resend the rows of unreachable nodes, and these nodes once known.
        self._resends: dict[str, tuple[float, list[str] | None]] = {}
        # By Redis: the time by which the other nodes' reports show whether this clock is wrong.
        self._clock_trusted_at: dict[str, float] = {}

    @abstractmethod
    def _collect(self) -> None:
        """Call `_put` for the new rows of this node."""

    @abstractmethod
    def _encode(self, rows: Sequence[R]) -> tuple[tuple[str, bytes], str]:
        """Encode as many of the first rows of one node as fit into a message.

        Returns:
            The message for `RedisMessages.add`, and the key of its last row.
        """

    @abstractmethod
    def _decode(self, sender: str, data: bytes) -> list[R]:
        """Return the valid rows of a message."""

    def _may_send(self, node: str) -> bool:
        """Return whether other nodes accept the rows of an unreachable node from this one."""
        return True

    def _received(self, rows: Sequence[R]) -> None:
        """Handle rows that were read from Redis."""

    # Lifecycle

    async def run(self) -> None:
        """Write new rows and exchange them with each Redis, until cancelled."""
        self._redis = self._redis or self._open_redis()
        tasks = [
            keep_running(f"{self.kind} in {redis.endpoint}", partial(self._share, redis))
            for redis in self._redis
        ]
        try:
            while True:
                self._collect()
                if self._pending or not self._table.is_open:
                    await self._save()
                await asyncio.sleep(TICK_S)
        finally:
            for task in tasks:
                task.cancel()

    def _open_redis(self) -> list[RedisMessages]:
        if not self._urls:
            return []
        from gslb.control.history.redis_messages import RedisMessages  # noqa: PLC0415 - 0.15 s, not always needed

        try:
            return [
                RedisMessages(url, self._signer.cluster, self.kind, self.messages_max)
                for url in self._urls
            ]
        except StateError as error:  # ReportSync has refused it already, unless a reload brought it
            log.error("%s is not shared: %s", self.title, error)
            return []

    async def stop(self) -> None:
        """Save and send the last rows, within CLOSE_S."""
        self._collect()
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                if self._pending:
                    await self._save()
                await asyncio.gather(*(self._disconnect(redis) for redis in self._redis))
                await self.in_thread(self._table.close)
        self._thread.shutdown(wait=False)

    async def _disconnect(self, redis: RedisMessages) -> None:
        with contextlib.suppress(StoreUnavailable, DatabaseUnavailable):
            await self._exchange(redis)
        await redis.close()

    async def in_thread(self, work: Callable[..., T], *args: Any) -> T:
        """Call a function in the database's thread."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, work, *args)

    async def read(self, query: Callable[..., T], *args: Any, default: T) -> T:
        """Run a query. If the database can't be used, return `default`. See `storage_error`."""
        try:
            return await self.in_thread(query, *args) if self._table.is_open else default
        except DatabaseUnavailable as error:
            await self._handle_failure(error)
            return default

    # Storage

    def _put(self, row: R) -> None:
        """Queue a row of this node for the disk."""
        self._pending.append(row)
        while len(self._pending) > PENDING_MAX:
            self._pending.popleft()
            self.dropped += 1

    async def _save(self) -> None:
        """Write the queued rows, opening the database if necessary."""
        rows = list(self._pending)
        if await self._add(rows):
            for row in rows:
                if self._pending and self._pending[0] is row:  # it may have been dropped
                    self._pending.popleft()

    async def _add(self, rows: Sequence[R], cursor: tuple[str, int] | None = None) -> bool:
        """Add rows to the database. Return False if that isn't possible now."""
        if time.monotonic() < self._retry_at:
            return False
        try:
            self._last_saved_key = await self.in_thread(self._write, rows, cursor)
        except DatabaseUnavailable as error:
            await self._handle_failure(error)
            return False
        if self.storage_error:
            log.info("%s can be written again: %s", self.title, self._table.path)
            self.storage_error = None
        return True

    def _write(self, rows: Sequence[R], cursor: tuple[str, int] | None) -> str:
        """Add rows, and return the key of this node's last row. This runs in the thread."""
        if not self._table.is_open:
            self._cursors = dict(self._table.open())
        if rows or cursor:
            self._table.add(rows, int(self._context.unix_s() * 1000), cursor)
        return self._table.newest_key(self._context.node)

    async def _handle_failure(self, error: DatabaseUnavailable) -> None:
        """Log the failure once. Delete a damaged file; the new one is filled from Redis."""
        if not self.storage_error:
            log.error(
                "%s can't be written; the node continues without it",
                self.title,
                extra={"reason": str(error)},
            )
        self.storage_error = str(error)
        self._retry_at = time.monotonic() + RETRY_S
        if error.corrupt:
            with contextlib.suppress(DatabaseUnavailable):
                await self.in_thread(self._table.delete)

    # Replication

    async def _share(self, redis: RedisMessages) -> None:
        """Exchange rows with one Redis, until cancelled."""
        is_up = True
        self._schedule_resend(redis)
        while True:
            pause_s = POLL_S * self.polls
            try:
                if await self._exchange(redis):
                    pause_s = BUSY_POLL_S
                is_up = True
            except StoreUnavailable:  # ReportSync reports the outage
                if is_up:
                    cursor = self._cursors.get(redis.endpoint, 0)
                    self._cursors[redis.endpoint] = max(0, cursor - REWIND_MS)
                is_up = False
                self._schedule_resend(redis)
            await asyncio.sleep(pause_s)

    async def _exchange(self, redis: RedisMessages) -> bool:
        """Read the next messages and send the next rows. Return whether there may be more."""
        node = self._context.node
        now = time.monotonic()
        can_store = self._table.is_open and now >= max(
            self._retry_at, self._clock_trusted_at.get(redis.endpoint, math.inf)
        )
        page = await redis.read(node, self._cursors.get(redis.endpoint, 0) if can_store else None)
        self._clock_trusted_at.setdefault(redis.endpoint, now + PEER_DISCOVERY_S)
        await self._store_page(redis, page)
        unsent = await self._unsent_rows(page.position)
        if page.is_lost or (unsent and not page.position):
            self._schedule_resend(redis)
        if unsent:
            await self._send(redis, node, unsent, page.position)
        return page.is_lost or bool(page.messages or unsent) or await self._resend(redis)

    async def _store_page(self, redis: RedisMessages, page: Page) -> None:
        if page.is_lost:
            self._cursors[redis.endpoint] = 0
        rows: list[R] = []
        for _, sender, data in page.messages:
            started = time.monotonic()
            rows += self._decode(sender, data)
            # Pause for as long as decoding took, so that it uses at most half of control's time.
            await asyncio.sleep(time.monotonic() - started)
        self._collect()  # what happened here before these rows arrived
        self._received(rows)
        if page.messages and await self._add(rows, (redis.endpoint, page.messages[-1][0])):
            self._cursors[redis.endpoint] = page.messages[-1][0]

    async def _send(self, redis: RedisMessages, node: str, rows: Sequence[R], before: str) -> None:
        message, position = self._encode(rows)
        await redis.add(node, message, position, before)

    async def _unsent_rows(self, position: str) -> Sequence[R]:
        """Return this node's next rows after the one with this key, even if the disk is full."""
        pending = list(self._pending)
        if position == (pending[-1].key if pending else self._last_saved_key):
            return []
        keys = [row.key for row in pending]
        if position in keys:
            return pending[keys.index(position) + 1 :]
        with contextlib.suppress(DatabaseUnavailable):
            stored = await self.in_thread(self._table.after, self._context.node, position)
            if stored is None:  # this node has lost its own rows, or they are too old
                stored = await self.in_thread(self._table.after, self._context.node, "")
            if stored:
                return stored
        return pending

    # Unreachable nodes

    def receive(self, kind: str, reports: Sequence[Report], now: float) -> None:
        self._reported_at.update({report.node: now for report in reports})
        if len(self._reported_at) > NODES_MAX:
            self._live_nodes()

    def _live_nodes(self) -> set[str]:
        """Forget the nodes that have stopped reporting, and return the others except this one."""
        now = time.monotonic()
        self._reported_at = {
            node: reported_at
            for node, reported_at in self._reported_at.items()
            if now - reported_at < UNREACHABLE_S
        }
        return self._reported_at.keys() - {self._context.node}

    def _schedule_resend(self, redis: RedisMessages) -> None:
        """Check this Redis for lost rows of unreachable nodes, once these nodes are known."""
        self._resends[redis.endpoint] = (time.monotonic() + UNREACHABLE_S, None)

    async def _resend(self, redis: RedisMessages) -> bool:
        """Send an unreachable node's next rows if Redis lacks them. Return whether to continue."""
        due_at, nodes = self._resends.get(redis.endpoint, (math.inf, None))
        if time.monotonic() < due_at:
            return False
        if nodes is None:
            live = self._live_nodes()
            turn = sum(node < self._context.node for node in live)
            if time.monotonic() < due_at + RESEND_STAGGER_S * turn:
                return False
            stored_nodes = await self.read(
                self._table.nodes, RESEND_NODES_MAX + len(live) + 1, default=list[str]()
            )
            nodes = [
                node
                for node in stored_nodes
                if node not in live and node != self._context.node and self._may_send(node)
            ]
            self._resends[redis.endpoint] = (due_at, nodes)
        if not nodes:
            del self._resends[redis.endpoint]
            return False
        position = (await redis.read(nodes[0], None)).position
        rows = await self.read(self._table.after, nodes[0], position, default=None)
        if rows:
            await self._send(redis, nodes[0], rows, position)
        else:
            del nodes[0]  # all of its rows are there, or another node sends them
        return True
