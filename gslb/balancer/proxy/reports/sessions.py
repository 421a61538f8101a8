"""What a worker exchanges with control about sessions: new ones, unknown ones, those of a drain.

SessionLookups lets a request with an unknown key wait until control has found its session. No other
request waits for another process. Without this, a user who is logged in on one server could be sent
to another one after a restart, or by a second node.

If several answers in a row are late, control or Redis is slow or down. Then no request waits until
a test lookup is answered in time.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.sessions.stickiness import StickTable
from gslb.common.telemetry import Counters

WAIT_MAX_S = 0.02
# The last part of that time is for reading: if this worker was busy, the answer may be there.
READ_S = 0.002
LATE_MAX = 3  # after this many late answers in a row, no request waits; fewer may be chance
TEST_INTERVAL_S = 0.25
KEYS_MAX = 1000  # keys that are looked up at the same time
# Requests that wait. If there are more keys or requests, the algorithm decides at once.
WAITERS_MAX = 2000
GATHER_S = 0.01  # sessions are collected for this time, and sent together
RESEND_S = 0.25  # after this time they are sent again, if control was unreachable
REPORT_S = 30.0  # a session that is used is reported once in this time
SESSIONS_MAX = 20_000  # sessions that are reported in REPORT_S

Entries = tuple[tuple[bytes, str], ...]


class PausableRequest(Protocol):
    """What SessionLookups needs from a request. It stops waiting when its `attempt` changes."""

    attempt: int

    def pause(self, deadline: float) -> None: ...


class Lookup:
    """One key that is looked up, and the requests that wait for its session."""

    __slots__ = ("name", "waiting")

    def __init__(self, name: tuple[str, bytes]) -> None:
        self.name = name  # the pool and the key
        self.waiting: list[tuple[PausableRequest, int, Callable[[], None]]] = []


class SessionLookups:
    """The session lookups of one worker."""

    def __init__(
        self,
        runtime: Runtime,
        tables: Callable[[], Mapping[str, StickTable]],
        send: Callable[[str, tuple[bytes, ...]], bool],
    ) -> None:
        """`tables` returns the sessions by pool. `send` returns False if control is unreachable."""
        self.send = send
        self._runtime = runtime
        self._tables = tables
        self._lookups: dict[tuple[str, bytes], Lookup] = {}
        self._unsent: list[Lookup] = []
        self._waiting = 0
        self._late = 0  # late answers in a row; those that were requested together count once
        self._tests = 0
        self._testing = False

    def configure(self, counters: Counters) -> None:
        self._cells = counters.cells
        self._results = {
            result: counters.index("gslb_session_lookups_total", result=result)
            for result in ("found", "unknown", "late", "skipped")
        }

    def look_up(self, pool: str, key: bytes) -> Lookup | None:
        """Start to look a session up by the hash of its key.

        Returns:
            What the request can `wait` for, or None if it should not wait.
        """
        lookup = None
        if self._late < LATE_MAX and self._waiting < WAITERS_MAX:
            lookup = self._lookups.get((pool, key))
            if lookup is None and len(self._lookups) < KEYS_MAX:
                lookup = self._start_lookup(pool, key)
        if lookup is None:
            self._count("skipped")
        return lookup

    def _start_lookup(self, pool: str, key: bytes) -> Lookup:
        lookup = Lookup((pool, key))
        self._lookups[pool, key] = lookup
        if not self._unsent:
            self._runtime.loop.call_soon(self._send)
        self._unsent.append(lookup)
        return lookup

    def wait(self, lookup: Lookup, request: PausableRequest, resume: Callable[[], None]) -> None:
        """Call `resume` after the answer or after WAIT_MAX_S, unless the request has ended."""
        request.pause(math.inf)  # `_expire` ends it
        self._waiting += 1
        lookup.waiting.append((request, request.attempt, resume))

    def _send(self) -> None:
        by_pool: dict[str, list[Lookup]] = {}
        for lookup in self._unsent:
            by_pool.setdefault(lookup.name[0], []).append(lookup)
        self._unsent = []
        for pool, lookups in by_pool.items():
            if self.send(pool, tuple(lookup.name[1] for lookup in lookups)):
                self._runtime.loop.call_later(WAIT_MAX_S - READ_S, self._expire_soon, lookups)
            else:  # there is no link to control yet, which doesn't mean that it is slow
                self._end(lookups, "skipped")

    def _expire_soon(self, lookups: Sequence[Lookup]) -> None:
        self._runtime.loop.call_later(READ_S, self._expire, lookups)

    def _expire(self, lookups: Sequence[Lookup]) -> None:
        """Let the algorithm decide for the lookups that got no answer in time."""
        if self._end(lookups, "late"):
            self._late += 1
            if self._late >= LATE_MAX and not self._testing:
                self._test()

    def _test(self) -> None:
        """Look up keys that nobody has, until an answer is in time."""
        pool = next(iter(self._tables()), None)
        self._testing = pool is not None and self._late >= LATE_MAX
        if pool is None:
            self._late = 0
        elif self._testing:
            self._runtime.loop.call_later(TEST_INTERVAL_S, self._test)
            self._tests += 1
            self._start_lookup(pool, b"%d" % self._tests)

    def _end(self, lookups: Sequence[Lookup], result: str) -> bool:
        """Stop waiting for these answers. Return whether any was missing."""
        missing = [lookup for lookup in lookups if self._lookups.get(lookup.name) is lookup]
        for lookup in missing:
            del self._lookups[lookup.name]
            self._resume(lookup, result)
        return bool(missing)

    def take(self, pool: str, entries: Sequence[tuple[bytes, str, str]]) -> None:
        """Take control's answer: the key, the region and the server's id of each session."""
        now_s = int(self._runtime.wall_clock())
        table = self._tables().get(pool)
        for key, region, server_id in entries:
            if table is not None:
                table.take_answer(key, region, server_id, now_s)
            lookup = self._lookups.pop((pool, key), None)
            if lookup is not None:
                self._late = 0
                self._resume(lookup, "found" if region or server_id else "unknown")

    def _resume(self, lookup: Lookup, result: str) -> None:
        waiting = lookup.waiting
        lookup.waiting = []
        self._waiting -= len(waiting)
        for request, attempt, resume in waiting:
            if request.attempt == attempt:
                self._count(result)
                resume()

    def _count(self, result: str) -> None:
        self._cells[self._results[result]] += 1


class SessionSender:
    """Sends new and changed sessions by `send(pool, entries)`, and takes those of other workers."""

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        tables: Callable[[], Mapping[str, StickTable]],
        wall_clock: Callable[[], float],
        send: Callable[[str, Entries], bool],
    ) -> None:
        """`tables` returns the sessions by pool. `send` returns False if control is unreachable."""
        self.send = send
        self._loop = loop
        self._tables = tables
        self._wall_clock = wall_clock
        self._due = False

    def send_soon(self) -> None:
        """Send the new and changed sessions after GATHER_S, in one batch."""
        self._send_in(GATHER_S)

    def _send_in(self, seconds: float) -> None:
        if not self._due:
            self._due = True
            self._loop.call_later(seconds, self._send)

    def _send(self) -> None:
        self._due = False
        for pool, table in self._tables().items():
            entries = table.take_unsent()
            if entries and not self.send(pool, entries):
                table.put_back(entries)
                self._send_in(RESEND_S)

    def take(self, pool: str, entries: Sequence[tuple[bytes, str]]) -> None:
        """Take sessions of another worker."""
        table = self._tables().get(pool)
        if table is not None:
            now_s = int(self._wall_clock())
            for key, server_id in entries:
                table.remember(key, server_id, now_s)

    def take_first(self, pool: str, entries: Sequence[tuple[bytes, str]]) -> None:
        """Take what control knew when this worker started. Some sessions may have moved since."""
        self.take(pool, entries)
        if (table := self._tables().get(pool)) is not None:
            table.mark_stale(int(self._wall_clock()))


class UsedSessionSender:
    """Reports the sessions that are used while their region drains. Control counts them."""

    def __init__(self, send: Callable[[frozenset[bytes]], object]) -> None:
        self.send = send
        self._new: set[bytes] = set()
        self._sent: set[bytes] = set()
        self._since = 0.0  # when `_sent` was last cleared

    def add(self, session: bytes) -> None:
        """Note that a request of the session with this id is served."""
        if session not in self._sent and len(self._sent) + len(self._new) < SESSIONS_MAX:
            self._new.add(session)

    def sweep(self, now: float) -> None:
        """Report the new sessions. `now` is in monotonic seconds."""
        if now - self._since > REPORT_S:
            self._sent.clear()
            self._since = now
        if self._new:
            self.send(frozenset(self._new))
            self._sent |= self._new
            self._new.clear()
