"""Exchanges sticky sessions between a worker and the control process.

SessionSender shares new sessions, and UsedSessionSender reports those that are used during a drain.

SessionLookups lets a request with an unknown key wait until control has found its session. No other
request waits for another process. Without this, a user who is logged in on one server could be sent
to another one after a restart, or by a second node.

If several answers in a row are late, control or Redis is slow or down. Then no request waits until
a test lookup is answered in time.
"""

import asyncio
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.sessions.stickiness import WAIT_MAX_S, StickTable
from gslb.common.telemetry import Cells, Counters

# The last part of WAIT_MAX_S lets a busy worker read an answer that has already arrived.
READ_S = 0.002

# After this many late answers in a row, requests stop waiting. Fewer may be due to chance.
LATE_MAX = 3
TEST_INTERVAL_S = 0.25

# The limits for the keys that are looked up, and for the requests that wait, at the same time.
# Beyond them, a request doesn't wait, and the pool's algorithm picks its server.
KEYS_MAX = 1000
WAITERS_MAX = 2000

# New sessions are collected for this long, and then sent together.
GATHER_S = 0.01
# If control was unreachable, they are sent again after this time.
RESEND_S = 0.25

# A session in use is reported once in REPORT_S, and at most SESSIONS_MAX are reported in that time.
REPORT_S = 30.0
SESSIONS_MAX = 20_000

Entries = tuple[tuple[bytes, str], ...]


class _Waiter(NamedTuple):
    """A request that waits for a lookup."""

    is_waiting: Callable[[], bool]
    resume: Callable[[], None]


class Lookup:
    """One key that is looked up, and the requests that wait for its session."""

    __slots__ = ("key", "pool", "waiting")

    def __init__(self, pool: str, key: bytes) -> None:
        self.pool = pool
        self.key = key
        self.waiting: list[_Waiter] = []


class SessionLookups:
    """Asks the control process for the sessions that this worker doesn't know.

    For a request with an unknown key, call `look_up`, and then `wait` with its result. The lookups
    of one iteration of the event loop are sent together. Their answers arrive at `take`, which
    resumes the requests.

    Args:
        runtime: The shared state of the worker's proxy.
        tables: Returns the stick tables, by the name of their pool.
        send: Sends the keys of one pool to control. It returns False if control is unreachable.
    """

    def __init__(
        self,
        runtime: Runtime,
        tables: Callable[[], Mapping[str, StickTable]],
        send: Callable[[str, tuple[bytes, ...]], bool],
    ) -> None:
        self.send = send
        self._runtime = runtime
        self._tables = tables

        self._lookups: dict[tuple[str, bytes], Lookup] = {}
        self._unsent: list[Lookup] = []
        self._waiting = 0
        # This counts the late answers in a row. Those that were requested together count once.
        self._late = 0
        self._test_count = 0
        self._testing = False

        # The metrics are looked up by `configure`.
        self._cells: Cells
        self._result_cells: dict[str, int] = {}

    def configure(self, counters: Counters) -> None:
        self._cells = counters.cells
        self._result_cells = {
            result: counters.index("gslb_session_lookups_total", result=result)
            for result in ("found", "unknown", "late", "skipped")
        }

    def look_up(self, pool: str, key: bytes) -> Lookup | None:
        """Start to look a session up by the hash of its key.

        Returns:
            What the request can `wait` for, or None if it should not wait.
        """
        # Don't wait while control is slow or too many requests are waiting. Requests with the same
        # key share one lookup.
        lookup = None
        if self._late < LATE_MAX and self._waiting < WAITERS_MAX:
            lookup = self._lookups.get((pool, key))
            if lookup is None and len(self._lookups) < KEYS_MAX:
                lookup = self._start_lookup(pool, key)

        if lookup is None:
            self._count("skipped")
        return lookup

    def _start_lookup(self, pool: str, key: bytes) -> Lookup:
        lookup = Lookup(pool, key)
        self._lookups[pool, key] = lookup

        # The first lookup in this turn schedules the message for all of them.
        if not self._unsent:
            self._runtime.loop.call_soon(self._send)
        self._unsent.append(lookup)
        return lookup

    def wait(
        self, lookup: Lookup, is_waiting: Callable[[], bool], resume: Callable[[], None]
    ) -> None:
        """Call `resume` after the answer or after WAIT_MAX_S, unless the request has ended."""
        self._waiting += 1
        lookup.waiting.append(_Waiter(is_waiting, resume))

    def _send(self) -> None:
        """Send the new lookups, in one message for each pool, and start their timeout."""
        by_pool: dict[str, list[Lookup]] = {}
        for lookup in self._unsent:
            by_pool.setdefault(lookup.pool, []).append(lookup)
        self._unsent = []

        for pool, lookups in by_pool.items():
            if self.send(pool, tuple(lookup.key for lookup in lookups)):
                self._runtime.loop.call_later(WAIT_MAX_S - READ_S, self._expire_soon, lookups)
            else:
                # There is no link to control yet. That doesn't mean it is slow, so it isn't late.
                self._give_up(lookups, "skipped")

    def _expire_soon(self, lookups: Sequence[Lookup]) -> None:
        """Expire lookups after READ_S, so that a busy worker can first read a waiting answer."""
        if any(map(self._is_pending, lookups)):
            self._runtime.loop.call_later(READ_S, self._expire, lookups)

    def _is_pending(self, lookup: Lookup) -> bool:
        return self._lookups.get((lookup.pool, lookup.key)) is lookup

    def _expire(self, lookups: Sequence[Lookup]) -> None:
        """Let the algorithm decide for the lookups that got no answer in time."""
        if self._give_up(lookups, "late"):
            self._late += 1
            if self._late >= LATE_MAX and not self._testing:
                self._test()

    def _test(self) -> None:
        """Test control with lookups of made-up keys, until one is answered in time."""
        pool = next(iter(self._tables()), None)
        self._testing = pool is not None and self._late >= LATE_MAX

        # Without a stick table, there is nothing to test with, so start afresh.
        if pool is None:
            self._late = 0
        elif self._testing:
            self._runtime.loop.call_later(TEST_INTERVAL_S, self._test)
            self._test_count += 1
            self._start_lookup(pool, b"%d" % self._test_count)

    def _give_up(self, lookups: Sequence[Lookup], result: str) -> bool:
        """Resume the requests of unanswered lookups, and return whether there were any."""
        unanswered = list(filter(self._is_pending, lookups))
        for lookup in unanswered:
            del self._lookups[lookup.pool, lookup.key]
            self._resume(lookup, result)
        return bool(unanswered)

    def take(self, pool: str, entries: Sequence[tuple[bytes, str, str]]) -> None:
        """Store control's answer to a lookup, and resume the requests that wait for it.

        Args:
            pool: The name of the pool.
            entries: The key, the region and the server id of each session.
        """
        now_s = int(self._runtime.wall_clock())
        table = self._tables().get(pool)
        for key, region, server_id in entries:
            if table is not None:
                table.take_answer(key, region, server_id, now_s)

            # The lookup is still pending only if the answer is in time.
            lookup = self._lookups.pop((pool, key), None)
            if lookup is not None:
                self._late = 0
                self._resume(lookup, "found" if region or server_id else "unknown")

    def _resume(self, lookup: Lookup, result: str) -> None:
        waiting = lookup.waiting
        lookup.waiting = []
        self._waiting -= len(waiting)

        # Skip the requests that have ended or moved on in the meantime.
        for is_waiting, resume in waiting:
            if is_waiting():
                self._count(result)
                resume()

    def _count(self, result: str) -> None:
        self._cells[self._result_cells[result]] += 1


class SessionSender:
    """Shares new and changed sessions with the other workers, through control.

    Args:
        loop: The worker's event loop.
        tables: Returns the stick tables, by the name of their pool.
        wall_clock: Returns the current Unix time.
        send: Sends the entries of one pool to control. It returns False if control is unreachable;
            the entries are then sent again later.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        tables: Callable[[], Mapping[str, StickTable]],
        wall_clock: Callable[[], float],
        send: Callable[[str, Entries], bool],
    ) -> None:
        self.send = send
        self._loop = loop
        self._tables = tables
        self._wall_clock = wall_clock
        self._is_send_scheduled = False

    def send_soon(self) -> None:
        """Send the new and changed sessions after GATHER_S, in one batch."""
        self._send_in(GATHER_S)

    def _send_in(self, seconds: float) -> None:
        if not self._is_send_scheduled:
            self._is_send_scheduled = True
            self._loop.call_later(seconds, self._send)

    def _send(self) -> None:
        self._is_send_scheduled = False
        for pool, table in self._tables().items():
            entries = table.take_unsent()
            if entries and not self.send(pool, entries):
                table.put_back(entries)
                self._send_in(RESEND_S)

    def take(self, pool: str, entries: Sequence[tuple[bytes, str]]) -> None:
        """Store the sessions of another worker, given as pairs of a key and a server id."""
        table = self._tables().get(pool)
        if table is not None:
            now_s = int(self._wall_clock())
            for key, server_id in entries:
                table.remember(key, server_id, now_s)

    def store_initial(self, pool: str, entries: Sequence[tuple[bytes, str]]) -> None:
        """Store the sessions that control knew when this worker started.

        They are marked as stale, because some of them may have moved since.
        """
        self.take(pool, entries)
        if (table := self._tables().get(pool)) is not None:
            table.mark_stale(int(self._wall_clock()))


class UsedSessionSender:
    """Reports the sessions that are used while their region drains. Control counts them."""

    def __init__(self, send: Callable[[frozenset[bytes]], bool]) -> None:
        self.send = send
        self._unreported: set[bytes] = set()
        self._reported: set[bytes] = set()
        self._cleared_at = 0.0  # when `_reported` was last cleared

    def add(self, session: bytes) -> None:
        """Note that a request of the session with this id is served."""
        if (
            session not in self._reported
            and len(self._reported) + len(self._unreported) < SESSIONS_MAX
        ):
            self._unreported.add(session)

    def sweep(self, now: float) -> None:
        """Report the new sessions. `now` is in monotonic seconds."""
        if now - self._cleared_at > REPORT_S:
            self._reported.clear()
            self._cleared_at = now

        if self._unreported and self.send(frozenset(self._unreported)):
            self._reported |= self._unreported
            self._unreported.clear()
