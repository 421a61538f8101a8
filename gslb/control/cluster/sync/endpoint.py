"""The loops that exchange heartbeats and values with one Redis.

Rounds carry the heartbeats and the small values. Notifications and large values have their own
connections, so that no vote waits behind them.
"""

import asyncio
import contextlib
import logging
import math
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Iterable
from functools import partial
from typing import Any, Protocol

from gslb.common.events import emit
from gslb.common.logs import is_repeat
from gslb.control.cluster.sync.inbox import Inbox
from gslb.control.cluster.sync.left_values import LeftValues
from gslb.control.cluster.sync.models import StoreEndpointStatus
from gslb.control.cluster.sync.outbox import PRIORITIES, Outbox, is_urgent, priority
from gslb.errors import StoreUnavailable
from gslb.model.regions import OwnHost
from gslb.store.encoding import CURSOR, NODES_MAX, Rejected, ValueKey
from gslb.store.redis import NO_ROOM, ROUND_VALUES_BYTES, TOO_LARGE, RedisStore, Round, RoundReply

ROUND_GAP_MIN_S = 0.05  # however many notifications arrive
PAUSE_MAX_S = 1.0  # after heartbeats; they seem to take hours if the machine is paused meanwhile
LATE_S = 0.25  # a round is late if it takes this much longer than a round trip
RETRY_S = 1.0  # after a failure
RENEW_S = 5.0  # how often a node renews its values, and notices those that the server has lost
OUTAGE_S = 6.0  # without a reply for this time, as after a pause, a node may have missed anything
FAREWELL_MAX_S = 4.0  # for the last heartbeat of a node that stops; it may have to connect again
SHOWN_S = 60.0  # how long the status shows that a server was full, or a node didn't sign

log = logging.getLogger("gslb.state")


class Coordinator(Protocol):
    """What the endpoints of a node have in common. See StoreSync."""

    inbox: Inbox
    left_values: LeftValues
    outbox: Outbox
    now_ms: Callable[[], int]
    bulk_uploads: asyncio.Semaphore
    own_host: OwnHost

    def nearest(self) -> StoreEndpoint | None: ...
    def after_exchange(self) -> None: ...
    def check_own_heartbeat(self, data: bytes) -> None: ...
    def forget_unsigned(self, node: str) -> None: ...


class StoreEndpoint:
    """One Redis. Its failures are logged and retried, and never raised.

    Attributes:
        up_since: Since when it has been working without losing data; None while it is down.
        trusted_until: When that ends unless it replies again.
        unsigned: The nodes whose last heartbeat had no valid signature, and when it was read.
        wakeup: Set it to start a round.
    """

    def __init__(self, number: int, url: str, cluster: str, sync: Coordinator) -> None:
        self.up_since: float | None = None
        self.trusted_until = -math.inf
        self.unsigned: dict[str, float] = {}
        self.wakeup = asyncio.Event()
        self._number = number
        self._sync = sync
        self._inbox = sync.inbox
        self._outbox = sync.outbox
        self._store = RedisStore(url, cluster, own_host=sync.own_host)
        # In a common pool, a transfer would take the open connection from the rounds.
        self._side_store = RedisStore(url, cluster, own_host=sync.own_host)

        self._reason = "not connected yet"
        self._failures = 0
        self._ignored = Counter[str]()
        self._round_began_at = math.inf  # of the round in progress
        self._responded_at: float | None = None
        self._round_s = 0.0

        # The cursors of what the server has of this node, and the heartbeat's sequence number.
        self._stored_values: dict[str, bytes] = {}
        self._stored_heartbeat = b""
        self._stored_sequence = 0
        self._renew_at = 0.0
        self._invalid: list[ValueKey] = []  # to delete, so that their nodes write them again
        self._large: list[ValueKey] = []  # to download
        self._left_reads: dict[ValueKey, int] = {}  # for the second round
        self._transfer_wakeups = [asyncio.Event() for _ in PRIORITIES]

    def loops(self) -> dict[str, Callable[[], Coroutine[Any, Any, None]]]:
        """Return what must keep running, by name."""
        name = f"Redis {self._number + 1}"
        return {
            f"the rounds with {name}": self._poll,
            f"the notifications of {name}": self._listen,
            **{
                f"transfers {lane} with {name}": partial(self._transfer, lane)
                for lane in PRIORITIES
            },
        }

    def distance(self, now: float) -> tuple[bool, float]:
        """Return a sort key: whether its round is late, and its round-trip time."""
        round_trip_s = self._store.round_trip.seconds or 0.0
        return now - self._round_began_at > round_trip_s + LATE_S, round_trip_s

    # Rounds

    async def _poll(self) -> None:
        while True:
            await self.wakeup.wait()
            self.wakeup.clear()
            began_at = time.monotonic()
            try:
                await self._run_round()
            except StoreUnavailable as error:
                self._record_failure(str(error))
            gap_s = RETRY_S if self.up_since is None else ROUND_GAP_MIN_S
            await asyncio.sleep(began_at + gap_s - time.monotonic())

    async def _run_round(self) -> None:
        self._round_began_at = time.monotonic()
        sequence = self._outbox.sequence
        request = self._next_round(self._round_began_at)
        reply = await self._store.exchange(request)

        now = time.monotonic()
        self._sync.left_values.receive(self._left_reads, reply)
        self._left_reads = self._sync.left_values.reads(reply) if self._responded_at is None else {}
        self._record_success(now, was_emptied=not reply.previous)
        self._stored_sequence = sequence
        self._record_stored(request, reply, now)
        for key, data in reply.values.items():
            if data != NO_ROOM:
                self._inbox.record_request(key, self._number, now)
            if isinstance(data, bytes):
                self._receive_value(key, data)
        self._large = [key for key, data in reply.values.items() if data == TOO_LARGE]
        for name in (*self._unstored(), *(key.name for key in self._large)):
            self._transfer_wakeups[priority(name)].set()
        await self._receive_heartbeats(reply.heartbeats, self._number)
        if self._left_reads or (NO_ROOM in reply.values.values() and self._sync.nearest() is self):
            self.wakeup.set()

    def _next_round(self, now: float) -> Round:
        outbox = self._outbox
        removed = [outbox.key(name) for name in self._stored_values if name not in outbox.values]
        writes = dict.fromkeys(removed + self._invalid, b"")
        self._invalid = []
        room_bytes = ROUND_VALUES_BYTES
        for name, data in sorted(self._unstored().items(), key=lambda item: priority(item[0])):
            if len(data) <= room_bytes:
                writes[outbox.key(name)] = data
                room_bytes -= len(data)

        is_nearest = self._sync.nearest() is self
        return Round(
            outbox.node,
            heartbeat=outbox.heartbeat if outbox.sequence > self._stored_sequence else b"",
            notify=outbox.urgent_sequence > self._stored_sequence,
            expected=self._stored_heartbeat,
            cursors=self._inbox.cursors(self._number, now, is_nearest=is_nearest),
            renewals=list(self._stored_values) if now >= self._renew_at else [],
            writes=writes,
            reads=self._left_reads | self._inbox.reads(self._number, now, is_nearest=is_nearest),
        )

    def _unstored(self) -> dict[str, bytes]:
        return {
            name: value.data
            for name, value in self._outbox.values.items()
            if self._stored_values.get(name) != value.data[: CURSOR.size]
        }

    def _record_stored(self, request: Round, reply: RoundReply, now: float) -> None:
        stored = self._stored_values | dict(reply.renewed)
        stored |= {
            key.name: data for key, data in request.writes.items() if key.node == request.node
        }
        self._stored_values = {name: data[: CURSOR.size] for name, data in stored.items() if data}
        self._stored_heartbeat = (request.heartbeat or reply.previous)[: CURSOR.size]
        if request.renewals:
            self._renew_at = now + RENEW_S
        # It was emptied, a replica has taken over, or somebody else writes under this name.
        if reply.previous != request.expected:
            self._renew_at = now
            self._sync.check_own_heartbeat(reply.previous)

    async def _receive_heartbeats(
        self, heartbeats: Iterable[tuple[str, bytes]], server: int | None
    ) -> None:
        now = time.monotonic()
        now_ms = self._sync.now_ms()
        has_news = False
        for node, data in heartbeats:
            try:
                if heartbeat := self._inbox.receive_heartbeat(node, data, server, now, now_ms):
                    has_news = True
                    if heartbeat.is_signed:
                        self._sync.forget_unsigned(node)
                    else:
                        self._track_unsigned(node)
            except Rejected as reason:
                self._ignored[str(reason)] += 1
                if str(reason) == "signature":
                    self._track_unsigned(node)
        if (has_news or self._sync.nearest() is self) and self._inbox.should_hurry(self._number):
            self.wakeup.set()
        self._sync.after_exchange()
        # A server that floods this node gets at most half of control's time.
        await asyncio.sleep(min(time.monotonic() - now, PAUSE_MAX_S))

    def _receive_value(self, key: ValueKey, data: bytes) -> None:
        try:
            if data:
                self._inbox.receive_value(key, data, time.monotonic())
        except Rejected as reason:
            self._ignored[str(reason)] += 1
            self._invalid.append(key)

    # The other connections

    async def _listen(self) -> None:
        while True:
            failures = self._failures
            with contextlib.suppress(StoreUnavailable):
                async with contextlib.aclosing(self._side_store.notifications()) as notifications:
                    async for heartbeats in notifications:
                        await self._receive_heartbeats(heartbeats, None)
                        if self._failures > failures:
                            break  # the subscription may be with a former master
            await asyncio.sleep(RETRY_S)

    async def _transfer(self, lane: int) -> None:
        """Move the values of one priority for which the last round had no room."""
        wakeup = self._transfer_wakeups[lane]
        while True:
            await wakeup.wait()
            wakeup.clear()
            try:
                for name in self._unstored():
                    if priority(name) == lane:
                        await self._upload(name)
                for key in self._large:
                    if priority(key.name) == lane:
                        await self._download(key)
            except StoreUnavailable as error:
                if self.up_since is not None and not is_repeat("transfer", self._number):
                    log.warning("can't transfer a large value", extra={"reason": str(error)})
                await asyncio.sleep(RETRY_S)

    async def _upload(self, name: str) -> None:
        async with contextlib.nullcontext() if is_urgent(name) else self._sync.bulk_uploads:
            if data := self._unstored().get(name):
                await self._side_store.upload(self._outbox.key(name), data)
                self._stored_values[name] = data[: CURSOR.size]

    async def _download(self, key: ValueKey) -> None:
        if self._inbox.start_download(key, self._number, time.monotonic()):
            try:
                self._receive_value(key, await self._side_store.download(key))
            finally:
                self._inbox.end_download(key)

    async def close(self, *, farewell: bool) -> None:
        """Close the connections. With `farewell`, first write the latest heartbeat."""
        if farewell and self.up_since is not None:
            with contextlib.suppress(StoreUnavailable, TimeoutError):
                async with asyncio.timeout(FAREWELL_MAX_S):
                    await self._store.exchange(self._next_round(time.monotonic()))
        await asyncio.gather(self._store.close(), self._side_store.close())

    # Health

    def _record_failure(self, reason: str) -> None:
        name = self._store.endpoint
        if self.up_since is not None or not self._failures:
            text = f"the shared store {name} can't be used; continuing without it"
            emit(log, "store", name, "down", text, reason=reason)
        self.up_since = None
        self._reason = reason
        self._failures += 1
        self._side_store.reconnect()
        self._sync.after_exchange()

    def _record_success(self, now: float, *, was_emptied: bool) -> None:
        name = self._store.endpoint
        if self.up_since is None and self._failures:
            emit(log, "store", name, "up", f"the shared store {name} is available again")
        if self.up_since is None or was_emptied or now > self.trusted_until:
            self.up_since = now
        self.trusted_until = now + OUTAGE_S
        self._reason = ""
        self._responded_at = now
        self._round_s = now - self._round_began_at
        self._round_began_at = math.inf

    def _track_unsigned(self, node: str) -> None:
        self.unsigned.pop(node, None)
        self.unsigned[node] = time.monotonic()
        if len(self.unsigned) > NODES_MAX:
            del self.unsigned[next(iter(self.unsigned))]

    def status(self, now: float) -> StoreEndpointStatus:
        return StoreEndpointStatus(
            endpoint=self._store.endpoint,
            kind=self._store.kind,
            up=self.up_since is not None,
            reason=self._reason,
            age_s=None if self._responded_at is None else round(now - self._responded_at, 3),
            round_trip_s=round(self._round_s, 6),
            failures=self._failures,
            full=now - self._store.full_at < SHOWN_S,
            ignored=dict(self._ignored),
            unsigned=sorted(node for node, at in self.unsigned.items() if now - at < SHOWN_S),
        )
