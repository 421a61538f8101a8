"""The picker of `least_connections`, which works like `least_conn` in nginx.

It picks the server with the fewest active requests per unit of weight.

Servers of equal load take turns by weight: among idle servers, one of weight 3 is picked three
times as often as one of weight 1. So light servers get their share even while there are fewer
requests than servers. With (active + 1) / weight, they would get none.

The order among equals is earliest deadline first: a request moves the deadline of its server by 1 /
weight. A deadline that has passed counts as now, so a server that was busy for long doesn't get
several requests in a row.

All servers are in one heap, by load and deadline. A pick first adds a new entry for each server
whose requests have changed, so requests with a sticky session never touch the heap. The old entry
is dropped when it reaches the top, so no operation looks at all servers.
The loads are correctly rounded quotients, so equal fractions are equal floats.

The requests of other workers are read from shared memory before each pick: for REFRESH_MAX servers
in turn, and for the one that would be picked. So in a larger pool, it takes a few picks to notice
that a server has become less busy.
"""

import heapq
from collections.abc import Container, Iterator
from itertools import count, cycle, islice

from gslb.balancer.selection.algorithm import PICK_TRIES_MAX, SharingPicker
from gslb.balancer.selection.inflight import ALONE, InflightCounters
from gslb.model import Server

# Outdated entries are dropped when they come to the top of the heap, or all at once if there are
# more than this.
OUTDATED_MAX = 1024
REFRESH_MAX = 16

# A server's load, its deadline, a unique number for ties, and the server. Each pick creates
# some, so this is a plain tuple.
_Entry = tuple[float, float, int, Server]


class LeastLoadedPicker(SharingPicker):
    """Picks the server with the fewest active requests per unit of weight."""

    __slots__ = (
        "_active",
        "_changed",
        "_deadlines",
        "_entries",
        "_heap",
        "_inflight",
        "_now",
        "_others",
        "_positions",
        "_refresh_order",
    )

    def __init__(self, servers: tuple[Server, ...]) -> None:
        self._active: dict[str, int] = {}  # running requests of all servers, usable or not
        self._entries: dict[str, _Entry] = {}  # the valid entries, of the usable servers
        self._deadlines: dict[str, float] = {}  # of the usable servers
        self._changed: set[str] = set()  # the usable servers that need a new entry
        self._heap: list[_Entry] = []
        self._now = 0.0  # the latest deadline that was met
        self._inflight = ALONE
        self._others: dict[str, int] = {}  # the requests of other workers, as in the entries
        self._positions = count()
        self._refresh_order: Iterator[str] = iter(())
        self.update(servers)

    def pick(self, key: bytes | int | None, now: float, skip: Container[str]) -> Server | None:
        while self._changed:
            self._update_load(self._changed.pop())
        if not self._inflight.has_others:
            return self._least_loaded(skip)

        for server_id in islice(self._refresh_order, min(len(self._entries), REFRESH_MAX)):
            self._refresh(server_id)
        for _ in range(PICK_TRIES_MAX):
            server = self._least_loaded(skip)
            if server is None or not self._refresh(server.id):
                break
        return server

    def _refresh(self, server_id: str) -> bool:
        """Read the other workers' requests on a usable server. Return whether they have changed."""
        others = self._inflight.others(server_id)
        if others == self._others[server_id]:
            return False
        self._others[server_id] = others
        self._update_load(server_id)
        return True

    def _least_loaded(self, skip: Container[str]) -> Server | None:
        heap = self._heap
        entries = self._entries
        while heap:
            entry = heap[0]
            server = entry[3]
            if entries.get(server.id) is not entry:
                heapq.heappop(heap)
            elif server.id in skip:
                return self._pick_skipping(skip)
            else:
                return server
        return None

    def _pick_skipping(self, skip: Container[str]) -> Server | None:
        """Return the least loaded server that is not in `skip`, when the top one is."""
        popped: list[_Entry] = []
        best = None
        while self._heap and best is None and len(popped) < PICK_TRIES_MAX:
            entry = heapq.heappop(self._heap)
            server = entry[3]
            if self._entries.get(server.id) is entry:
                popped.append(entry)
                if server.id not in skip:
                    best = server
        for entry in popped:
            heapq.heappush(self._heap, entry)
        return best

    def share_inflight(self, counters: InflightCounters) -> None:
        """See SharingPicker."""
        self._inflight = counters

    def started(self, server: Server) -> None:
        server_id = server.id
        self._active[server_id] = self._active.get(server_id, 0) + 1
        deadline = self._deadlines.get(server_id)
        if deadline is None:
            return
        if deadline > self._now:  # noqa: PLR1730 - max() would cost more than the rest
            self._now = deadline
        self._deadlines[server_id] = self._now + 1 / self._entries[server_id][3].weight
        self._changed.add(server_id)

    def ended(self, server: Server) -> None:
        server_id = server.id
        active = self._active.get(server_id, 0) - 1
        if active > 0:
            self._active[server_id] = active
        elif active == 0:
            del self._active[server_id]
        else:
            return  # a surplus call
        if server_id in self._entries:
            self._changed.add(server_id)

    def _update_load(self, server_id: str) -> None:
        _, _, position, server = self._entries[server_id]
        load = (self._active.get(server_id, 0) + self._others[server_id]) / server.weight
        entry = (load, self._deadlines[server_id], position, server)
        self._entries[server_id] = entry
        heapq.heappush(self._heap, entry)
        if len(self._heap) > 2 * len(self._entries) + OUTDATED_MAX:
            self._drop_outdated()

    def _drop_outdated(self) -> None:
        """Rebuild the heap. This is O(n), but happens at most once in n requests."""
        self._heap = list(self._entries.values())
        heapq.heapify(self._heap)

    def update(self, servers: tuple[Server, ...]) -> None:
        """See Picker. Servers keep their relative deadlines; those of new ones are spread out."""
        entries = self._entries
        gone = entries.copy()
        for index, server in enumerate(servers):
            old = gone.pop(server.id, None)
            if old is None:
                self._add(server, (index + 0.5) / len(servers))
            elif old[3] is not server:
                wait = max(0.0, self._deadlines[server.id] - self._now) * old[3].weight
                self._add(server, wait)

        for server_id in gone:
            del entries[server_id], self._deadlines[server_id], self._others[server_id]
            self._changed.discard(server_id)
        self._refresh_order = cycle(self._others)
        self._drop_outdated()

    def _add(self, server: Server, wait: float) -> None:
        """Add or replace a server. Its deadline is after the fraction `wait` of its period."""
        self._others[server.id] = self._inflight.others(server.id)
        self._deadlines[server.id] = self._now + wait / server.weight
        self._entries[server.id] = 0.0, 0.0, next(self._positions), server
        self._update_load(server.id)
