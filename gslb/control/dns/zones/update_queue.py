"""Limits dynamic updates to a share of control's time, so that they never delay failover.

Saving and publishing cost the same for one change as for many, so updates are applied in batches,
with a pause after each. Keys are served round-robin: one that sends too much only delays its own
updates. Merging the reports of other edges counts towards the same share.
"""

import asyncio
import contextlib
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from typing import NamedTuple

from gslb.common.tasks import Contained, run_once
from gslb.edge.dns.updates.records import DynamicRecord
from gslb.edge.dns.wire import SERVFAIL
from gslb.errors import WireError
from gslb.runtime.messages import DnsUpdate

# The share of the control process's time that updates may use.
SHARE = 1 / 3
# A batch takes no further update after this much CPU time. With wall clock time, a busy host would
# make smaller batches, and so spend even more time on saving and publishing.
TURN_S = 0.05
PAUSE_MAX_S = 1.0  # a host that has stalled once must not block the next updates
WAIT_MAX_S = 4.0  # an update that has not had its turn after this time gets SERVFAIL

# The records that an update has changed, or its error.
Outcome = list[DynamicRecord] | WireError


class _QueuedUpdate(NamedTuple):
    update: DnsUpdate
    queued_at: float
    outcome: asyncio.Future[Outcome]


class UpdateQueue:
    """Queues dynamic updates, and applies them in batches with pauses in between.

    Callers await `submit`. Other work on dynamic records goes through `merge_soon` or `counted`, so
    that its duration lengthens the next pause as well.

    Args:
        stage: Begins to save a batch, and returns the outcome of each update.
        commit: Serves that batch once it is saved, and returns whether it is. The next batch waits
            for this.
    """

    def __init__(
        self,
        stage: Callable[[Iterable[DnsUpdate]], Sequence[Outcome]],
        commit: Callable[[], Awaitable[bool]],
    ) -> None:
        self._stage = stage
        self._commit = commit
        self._is_in_batch = False
        # By zone and key, in round-robin order.
        self._queues: dict[tuple[str, str], deque[_QueuedUpdate]] = {}
        self._merge: Callable[[], None] | None = None  # waits for the next turn
        self._timer: asyncio.TimerHandle | None = None
        self._paused_until = 0.0

    async def submit(self, update: DnsUpdate) -> list[DynamicRecord]:
        """Queue an update, and wait until its batch is applied.

        Returns:
            The records that the update has changed.

        Raises:
            WireError: The update was refused, has failed, or has waited too long.
        """
        waiting = _QueuedUpdate(
            update, time.monotonic(), asyncio.get_running_loop().create_future()
        )
        self._queues.setdefault((update.zone, update.key), deque()).append(waiting)
        self._schedule()
        outcome = await asyncio.shield(waiting.outcome)
        if isinstance(outcome, WireError):
            raise outcome
        return outcome

    def merge_soon(self, merge: Callable[[], None]) -> None:
        """Call `merge` now, or after the current pause. Requests during a pause are coalesced."""
        self._merge = merge
        if self._timer is None and time.monotonic() >= self._paused_until:
            self._run_merge()
        else:
            self._schedule()

    @contextlib.contextmanager
    def counted(self) -> Iterator[None]:
        """Count the time of the enclosed work towards the share of updates."""
        began = time.monotonic()
        try:
            yield
        finally:
            now = time.monotonic()
            resume_at = max(self._paused_until, began) + (now - began) / SHARE
            self._paused_until = min(resume_at, now + PAUSE_MAX_S)

    def _schedule(self) -> None:
        """Start the timer for the end of the current pause, if there is work to do."""
        has_work = self._merge or (self._queues and not self._is_in_batch)
        if has_work and self._timer is None:
            pause_s = max(0.0, self._paused_until - time.monotonic())
            self._timer = asyncio.get_running_loop().call_later(pause_s, self._run_pending_work)

    def _run_pending_work(self) -> None:
        self._run_merge()
        if self._queues and not self._is_in_batch:
            self._is_in_batch = True
            run_once("a batch of dynamic updates", self._run_batch())
        self._timer = None
        self._schedule()

    def _run_merge(self) -> None:
        merge = self._merge
        self._merge = None
        if merge is not None:
            with Contained("the dynamic records of other edges"), self.counted():
                merge()

    async def _run_batch(self) -> None:
        """Apply one batch, and pass each outcome to the caller that waits for it."""
        batch: list[_QueuedUpdate] = []
        outcomes: Sequence[Outcome] = ()
        with Contained("a batch of dynamic updates"):
            with self.counted():
                staged = self._stage(self._dequeue_batch(batch))
            unsaved = [WireError("the change can't be saved", SERVFAIL) for _ in staged]
            outcomes = staged if await self._commit() else unsaved
        self._is_in_batch = False
        self._schedule()
        for index, waiting in enumerate(batch):
            if outcomes:
                waiting.outcome.set_result(outcomes[index])
            else:
                waiting.outcome.set_result(WireError("an internal error", SERVFAIL))

    def _dequeue_batch(self, batch: list[_QueuedUpdate]) -> Iterator[DnsUpdate]:
        """Yield the updates of one batch, and append them to `batch`.

        It yields at least one, and further ones until the caller has worked for TURN_S.
        """
        ends_at = time.thread_time() + TURN_S
        while self._queues and (not batch or time.thread_time() < ends_at):
            key = next(iter(self._queues))
            queue = self._queues.pop(key)
            waiting = queue.popleft()
            if queue:
                self._queues[key] = queue
            if time.monotonic() - waiting.queued_at > WAIT_MAX_S:
                reason = f"too many updates: it has waited for more than {WAIT_MAX_S:.0f} s"
                waiting.outcome.set_result(WireError(reason, SERVFAIL))
            else:
                batch.append(waiting)
                yield waiting.update
