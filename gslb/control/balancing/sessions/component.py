"""Passes new sticky sessions from one worker to the others, and records them in Redis.

A worker reports a session after it has served the request, and a new worker gets the existing
sessions. For an unknown key, a worker queries control. Control looks in its own table and in Redis,
which has the sessions of other nodes and regions; the entry that was renewed last wins. When
control exits, it saves the sessions for its successor, so they survive a restart.
"""

import asyncio
import contextlib
import logging
import math
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from gslb.balancer.sessions.stickiness import WAIT_MAX_S, StickTable
from gslb.common.json_documents import JsonObject, from_json, json_fields
from gslb.common.tasks import run_once
from gslb.control.plans.component import Plans
from gslb.errors import StoreUnavailable
from gslb.model import Plan
from gslb.model.problems import Problem, Subject
from gslb.runtime.component import Component, NodeSnapshot
from gslb.runtime.context import NodeContext
from gslb.runtime.messages import FoundSessions, Sessions, WantSessions
from gslb.runtime.publisher import Publisher
from gslb.store.signatures import Signer
lazy from gslb.control.balancing.sessions.records import (
    OWN_MAX,
    SHARED_MAX,
    RedisSessions,
    SessionRecord,
)
lazy from gslb.control.balancing.sessions.store import SessionStore

# The sessions of all pools that a new worker or the next control process gets. A worker loads them
# in 0.1 s.
HANDOVER_SESSIONS_MAX = 50_000
# After a longer restart, sessions may have moved to other regions, so only the records count.
RESTART_MAX_S = 60
# At most this many keys wait for Redis. Further lookups get no answer.
LOOKUPS_MAX = 10_000
# The number of keys that are read from Redis at once.
LOOKUP_BATCH_MAX = 200

log = logging.getLogger("gslb.control")


@dataclass(frozen=True, slots=True)
class SavedSessions:
    """The state file with the sessions for the next control process.

    Attributes:
        at: When it was saved, as Unix time.
        pools: The sessions of each pool, oldest first: the key in hexadecimal, and the server.
        renewed: The Unix time at which each of these sessions was last renewed.
    """

    at: int
    pools: Mapping[str, Sequence[tuple[str, str]]]
    renewed: Mapping[str, Sequence[int]]


class SessionSync(Component):
    """Shares the sticky sessions of a region node among its workers, and with other nodes.

    It keeps a table of sessions for each sticky pool. The workers send it new sessions and lookups
    as messages, so no other component needs to call it.
    """

    def __init__(self, context: NodeContext, plans: Plans, publisher: Publisher) -> None:
        self._context = context
        self._plans = plans
        self._publisher = publisher
        self._directory = context.directory
        self._unix_s = context.unix_s

        # The sessions of all workers, by pool. They are restored before the first worker connects.
        self._tables: dict[str, StickTable] = {}
        self._update_tables(plans.plan)
        self._directory.restore("sessions", self._restore)

        publisher.on(Sessions, self._receive_sessions)
        publisher.on(WantSessions, self._queue_lookup)
        publisher.greet_with(self._initial_sessions)

        self._store: SessionStore | None = None
        # The settings with which the store was opened. It is reopened when they change.
        self._store_settings: tuple[object, ...] = ()
        # The lookups that wait for an answer, as (slot of the worker, pool, session key).
        self._lookups: deque[tuple[int, str, bytes]] = deque()
        self._lookup_task: asyncio.Task[None] | None = None

    def configure(self, plan: Plan) -> None:
        """Update the tables for a new Plan, and reopen the store if its settings have changed."""
        config = self._plans.config
        dedicated_url = config.state.sessions_redis
        self._update_tables(plan)

        urls = (dedicated_url,) if dedicated_url else tuple(dict.fromkeys(config.state.redis))
        settings = (
            plan.cluster,
            config.secrets.cluster,
            config.state.require_signatures,
            bool(dedicated_url),
            *urls,
        )
        # Without sticky tables or without Redis, no store is needed.
        if not self._tables or not urls:
            settings = ()
        if settings == self._store_settings:
            return

        self._store_settings = settings
        old = self._store
        self._store = None
        if old is not None:
            run_once("closing Redis", old.close())

        if settings:
            self._store = self._open_store(urls, plan)

    def _open_store(self, urls: Sequence[str], plan: Plan) -> SessionStore:
        config = self._plans.config
        signer = Signer(
            plan.cluster, config.secrets.cluster, required=config.state.require_signatures
        )
        records_max = OWN_MAX if config.state.sessions_redis else SHARED_MAX
        endpoints = [
            RedisSessions(url, signer, records_max=records_max, own_host=plan.own_host)
            for url in urls
        ]
        return SessionStore(endpoints, self._all_records)

    def _update_tables(self, plan: Plan) -> None:
        """Make a table for each sticky pool of a Plan.

        As in the workers, a pool keeps its sessions unless its `sticky` settings have changed.
        """
        old_tables = self._tables
        self._tables = {}
        if plan.balancer is None:
            return

        for name, pool in plan.balancer.pools.items():
            # A cookie names its server, so it needs no table.
            if pool.sticky is None or pool.sticky.by == "cookie":
                continue

            table = old_tables.get(name)
            if table is None or table.sticky != pool.sticky:
                table = StickTable(pool.sticky)
            self._tables[name] = table

    # New workers

    def _initial_sessions(self) -> list[Sessions]:
        """Return the most recently renewed sessions, for a new worker."""
        newest = self._newest_sessions().items()
        return [
            Sessions(name, tuple((key, server) for key, server, _ in sessions[::-1]))
            for name, sessions in newest
        ]

    def _newest_sessions(self) -> dict[str, list[tuple[bytes, str, int]]]:
        """Return the most recently renewed sessions of each pool that has any.

        A session is a key, a server, and the Unix time of its renewal. The newest comes first.
        """
        now = int(self._unix_s())
        pool_max = HANDOVER_SESSIONS_MAX // max(1, len(self._tables))
        newest = {}
        for name, table in self._tables.items():
            if sessions := table.newest(now, pool_max):
                newest[name] = sessions
        return newest

    def _save(self) -> None:
        """Save the sessions for the next control process."""
        if newest := self._newest_sessions():
            pools = {
                name: [(key.hex(), server) for key, server, _ in sessions[::-1]]
                for name, sessions in newest.items()
            }
            renewed = {name: [at for *_, at in sessions[::-1]] for name, sessions in newest.items()}
            saved = SavedSessions(int(self._unix_s()), pools, renewed)
            self._directory.save("sessions", json_fields(saved))

    def _restore(self, document: JsonObject) -> None:
        """Restore the sessions that the previous control process has saved.

        The saved copy is then cleared, because it soon becomes outdated.
        """
        if not document:
            return

        saved = from_json(SavedSessions, document)
        age_s = self._unix_s() - saved.at
        age_max_s = RESTART_MAX_S if self._plans.plan.session_records else math.inf

        for name, entries in saved.pools.items():
            table = self._tables.get(name)
            if table is not None and age_s <= min(table.sticky.ttl_s, age_max_s):
                for (key, server), at in zip(entries, saved.renewed[name], strict=True):
                    table.remember(bytes.fromhex(key), server, at)

        self._directory.save("sessions", {})

    # New sessions

    def _receive_sessions(self, slot: int, message: Sessions) -> None:
        """Store the new sessions of one worker, and pass them to the other workers and to Redis."""
        table = self._tables.get(message.pool)
        if table is None:
            return

        now = int(self._unix_s())
        moved = []
        for key, server in message.entries:
            if table.server_of(key, now) not in (None, server):
                moved.append((key, server))
            table.remember(key, server, now)

        # If two workers choose different servers at the same time, each gets the other's choice.
        # So the sender, too, must hear which one was the last.
        if moved:
            self._publisher.send_to(slot, Sessions(message.pool, tuple(moved)))
        for other in self._publisher.slots:
            if other != slot:
                self._publisher.send_to(other, message)

        if self._store is not None:
            sessions = ((key, server, now) for key, server in message.entries)
            self._store.write(self._make_records(message.pool, sessions))

    def _make_records(
        self, pool: str, sessions: Iterable[tuple[bytes, str, int]]
    ) -> list[SessionRecord]:
        """Return the Redis records for sessions, which are as in `_newest_sessions`."""
        region = self._context.region
        kept_s = self._tables[pool].sticky.kept_s
        return [
            SessionRecord(pool, key.hex(), region, server, at, at + kept_s)
            for key, server, at in sessions
        ]

    def _all_records(self) -> list[SessionRecord]:
        """Return the records of this node's sessions, for a Redis that has lost them."""
        newest = self._newest_sessions().items()
        return [
            record for name, sessions in newest for record in self._make_records(name, sessions)
        ]

    # Lookups

    def _queue_lookup(self, slot: int, message: WantSessions) -> None:
        """Queue a worker's lookup. Keys that arrive during a query go into the next batch."""
        if len(self._lookups) + len(message.keys) <= LOOKUPS_MAX:
            self._lookups.extend((slot, message.pool, key) for key in message.keys)
            if self._lookup_task is None:
                self._lookup_task = run_once("the session lookup", self._answer_lookups())

    async def _answer_lookups(self) -> None:
        """Answer the queued lookups, one batch of keys at a time."""
        try:
            while self._lookups:
                batch = [
                    self._lookups.popleft()
                    for _ in range(min(len(self._lookups), LOOKUP_BATCH_MAX))
                ]
                records = await self._read_records([(pool, key.hex()) for _, pool, key in batch])

                # Group the results, so that each worker gets one message for each pool.
                now = int(self._unix_s())
                answers: dict[tuple[int, str], list[tuple[bytes, str, str]]] = {}
                for (slot, pool, key), record in zip(batch, records, strict=True):
                    answers.setdefault((slot, pool), []).append(
                        (key, *self._locate(pool, key, record, now))
                    )

                for (slot, pool), entries in answers.items():
                    self._publisher.send_to(slot, FoundSessions(pool, tuple(entries)))
        finally:
            self._lookup_task = None

    async def _read_records(
        self, names: Sequence[tuple[str, str]]
    ) -> Sequence[SessionRecord | None]:
        """Return the record for each pool and key; all are None if Redis is unavailable."""
        if self._store is not None:
            with contextlib.suppress(StoreUnavailable):
                return await self._store.read(names, int(self._unix_s()))
        return [None] * len(names)

    def _locate(
        self, pool: str, key: bytes, record: SessionRecord | None, now: int
    ) -> tuple[str, str]:
        """Find a session in this node's table or in its record, whichever is newer.

        Returns:
            `(region, "")` if it is in another region, `("", server)` if it is in this region, and
                `("", "")` if it is unknown.
        """
        # The local entry counts only if it was renewed after the record.
        table = self._tables.get(pool)
        since = 0 if record is None else record.at + 1
        server = table.server_of(key, now, since) if table is not None else None
        if server is not None or record is None:
            return "", server or ""

        if record.region == self._context.region:
            return "", record.server
        return record.region, ""

    def find_problems(self, snapshot: NodeSnapshot) -> Iterator[Problem]:
        if self._store is None:
            return
        round_trip = self._store.nearest.round_trip
        if round_trip.exceeds(WAIT_MAX_S):
            region = self._context.region
            headline = f"Sessions by key are lost when they move to {region} or between its nodes"
            evidence = (
                f"the nearest Redis is {round_trip} away, "
                f"and a lookup waits {WAIT_MAX_S * 1000:.0f} ms"
            )
            remedy = "put a Redis in this region into `state.redis`"
            if self._plans.config.state.sessions_redis:
                remedy += ", and remove `state.sessions_redis`"
            subject = Subject(region=region, aspect="sessions")
            yield Problem("store_distant", subject, headline, (evidence, remedy))

    async def stop(self) -> None:
        self._save()
        if self._lookup_task is not None:
            self._lookup_task.cancel()
        if self._store is not None:
            await self._store.close()
