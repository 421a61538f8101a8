"""Shares a queue among clients, so that one with many requests delays mainly itself.

`FairLine` decides which request is served next, and `Occupancy` which one leaves a full queue.

Clients take turns (round robin). If A has queued a1, a2 and a3 before B queues b1, the order is a1,
b1, a2, a3. A client that is alone gets every turn, and clients with one request each are served in
order of arrival.

While the newest request goes first (queue_order.py), a client that sends all the time would always
have the newest. So a request jumps the line only if its client hasn't just been served. If there is
no such request, clients take turns as usual, but each with its newest one.
"""

import heapq
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable
from typing import NamedTuple, Protocol

JUST_SERVED_US = 1_000_000

# The ranks of requests that are served newest first lie around this number, which exceeds twice any
# time. So they follow all others.
_LIFO_RANK = 1 << 52


class LineEntry(Protocol):
    """A queued request. It may stop waiting at any time, without notice."""

    client: bytes
    queued_us: int  # in monotonic microseconds

    @property
    def is_waiting(self) -> bool: ...
    @property
    def request(self) -> object: ...


class NextEntry[E: LineEntry](NamedTuple):
    """The next request of a line. Among several lines or workers, the lowest rank goes first."""

    rank: int
    entry: E


class FairLine[E: LineEntry]:
    """Orders the requests that wait for the same thing.

    Args:
        on_removed: Is called with each entry that is found to have stopped waiting.
    """

    def __init__(self, on_removed: Callable[[E], None]) -> None:
        self._on_removed = on_removed
        self._by_client: dict[bytes, deque[E]] = {}  # oldest first
        # A heap of these clients, by the time since which they wait for their turn. That time only
        # increases, so it is enough to correct the one at the top.
        self._turns: list[tuple[int, bytes]] = []
        self._served_us: dict[bytes, int] = {}
        self._may_jump: OrderedDict[bytes, E] = OrderedDict()  # one for each client; oldest first

    def __len__(self) -> int:
        return sum(map(len, self._by_client.values()))

    def add(self, entry: E) -> None:
        client = entry.client
        if client not in self._by_client:
            self._by_client[client] = deque()
            heapq.heappush(self._turns, (entry.queued_us, client))
        self._by_client[client].append(entry)
        if not self._was_just_served(client, entry.queued_us):
            self._may_jump[client] = entry
            self._may_jump.move_to_end(client)

    def served(self, client: bytes, now_us: int) -> None:
        """Send a client to the end of the line, because it has had its turn."""
        self._served_us[client] = now_us
        self._may_jump.pop(client, None)

    def next(self, now_us: int, lifo_age_us: int) -> NextEntry[E] | None:
        """Return the request to serve, if any. See `QueueOrder.lifo_age_s`."""
        self._correct_first_turn()
        if not self._turns:
            return None
        since_us, client = self._turns[0]
        entries = self._by_client[client]
        if now_us - since_us >= lifo_age_us:
            return NextEntry(since_us, entries[0])
        if (newest := self._newest()) is not None:
            return NextEntry(_LIFO_RANK - newest.queued_us, newest)
        is_patient = now_us - entries[0].queued_us >= lifo_age_us
        return NextEntry(_LIFO_RANK + since_us, entries[0 if is_patient else -1])

    def remove_cancelled(self, now_us: int) -> None:
        """Remove all entries that have stopped waiting, and forget clients that have none left."""
        for client, entries in tuple(self._by_client.items()):
            for _ in range(len(entries)):
                if entries[0].is_waiting:
                    entries.rotate(-1)
                else:
                    self._on_removed(entries.popleft())
            if not entries:
                self._remove_client(client)
        self._turns = sorted(turn for turn in self._turns if turn[1] in self._by_client)
        self._served_us = {
            client: served_us
            for client, served_us in self._served_us.items()
            if client in self._by_client or self._was_just_served(client, now_us)
        }

    def _was_just_served(self, client: bytes, now_us: int) -> bool:
        return client in self._served_us and now_us - self._served_us[client] < JUST_SERVED_US

    def _correct_first_turn(self) -> None:
        """Bring the next client to the top. Its oldest and its newest entry are then waiting."""
        while self._turns:
            known_us, client = self._turns[0]
            entries = self._by_client[client]
            while entries and not entries[0].is_waiting:
                self._on_removed(entries.popleft())
            while entries and not entries[-1].is_waiting:
                self._on_removed(entries.pop())
            if not entries:
                heapq.heappop(self._turns)
                self._remove_client(client)
                continue
            since_us = max(entries[0].queued_us, self._served_us.get(client, 0))
            if since_us == known_us:
                return
            heapq.heapreplace(self._turns, (since_us, client))

    def _remove_client(self, client: bytes) -> None:
        del self._by_client[client]
        self._may_jump.pop(client, None)

    def _newest(self) -> E | None:
        while self._may_jump:
            entry = next(reversed(self._may_jump.values()))
            if entry.is_waiting:
                return entry
            self._may_jump.popitem()
        return None


class Occupancy[E: LineEntry]:
    """Counts the entries of each client. All methods take constant time.

    Attributes:
        total: The number of entries.
        most: That of the client that has the most.
    """

    def __init__(self) -> None:
        self.total = 0
        self.most = 0
        self._by_client = defaultdict[bytes, OrderedDict[object, E]](OrderedDict)  # by request
        # For each number, the clients that have at least so many entries.
        self._with_at_least = defaultdict[int, OrderedDict[bytes, None]](OrderedDict)

    def of(self, client: bytes) -> int:
        return len(self._by_client.get(client, ()))

    def add(self, entry: E) -> None:
        entries = self._by_client[entry.client]
        entries[entry.request] = entry
        self._with_at_least[len(entries)][entry.client] = None
        self.total += 1
        self.most = len(self._with_at_least)

    def discard(self, entry: E) -> None:
        entries = self._by_client.get(entry.client)
        if entries is None or entries.get(entry.request) is not entry:
            return
        clients = self._with_at_least[len(entries)]
        del clients[entry.client]
        if not clients:
            del self._with_at_least[len(entries)]
        del entries[entry.request]
        if not entries:
            del self._by_client[entry.client]
        self.total -= 1
        self.most = len(self._with_at_least)

    def discard_earlier(self, entry: E) -> None:
        """Remove the entry of the same request's previous wait. Call this before `add`."""
        entries = self._by_client.get(entry.client)
        if entries is not None and entry.request in entries:
            self.discard(entries[entry.request])

    def pop_from_largest(self) -> E:
        """Remove and return the newest entry of the client that has the most."""
        client = next(reversed(self._with_at_least[self.most]))
        entry = next(reversed(self._by_client[client].values()))
        self.discard(entry)
        return entry
