"""A set of TCP connections that selects the one to evict in constant time.

The rule is that of `fair_share.eviction_order`. DNS connections report each change of their state,
so they need no ranking.
"""

from collections import OrderedDict, defaultdict
from collections.abc import Iterator
from typing import Protocol


class HasClient(Protocol):
    """A connection. Its `client` is an IPv4 address or an IPv6 /64."""

    client: bytes


class ConnectionSet[C: HasClient]:
    """A set of connections that is ordered by last use, and grouped by client.

    `TcpConnections` calls `add` whenever a connection makes progress, and `next_to_close` when it
    needs room for another one. Both take constant time.
    """

    def __init__(self) -> None:
        self._added_at: OrderedDict[C, float] = OrderedDict()
        self._by_client: defaultdict[bytes, OrderedDict[C, None]] = defaultdict(OrderedDict)
        # Groups the clients by their number of connections, to find the one that has the most.
        self._clients_by_count: defaultdict[int, OrderedDict[bytes, None]] = defaultdict(
            OrderedDict
        )
        self._largest_count = 0

    def __len__(self) -> int:
        return len(self._added_at)

    def __iter__(self) -> Iterator[C]:
        return iter(self._added_at)

    def add(self, connection: C, now: float) -> None:
        """Add a connection, or make it the newest one."""
        connections = self._by_client[connection.client]
        if connection in connections:
            connections.move_to_end(connection)
            self._added_at.move_to_end(connection)
        else:
            connections[connection] = None
            self._update_count(connection.client, len(connections) - 1, len(connections))
        self._added_at[connection] = now

    def discard(self, connection: C) -> None:
        if self._added_at.pop(connection, None) is None:
            return
        connections = self._by_client[connection.client]
        del connections[connection]
        self._update_count(connection.client, len(connections) + 1, len(connections))
        if not connections:
            del self._by_client[connection.client]

    def added_before(self, time: float) -> Iterator[tuple[C, float]]:
        """Yield the connections that were last added before `time`, each with its own time.

        The set may change meanwhile. The caller must discard each connection, or add it again.
        """
        while self._added_at:
            connection, added_at = next(iter(self._added_at.items()))
            if added_at >= time:
                return
            yield connection, added_at

    def next_to_close(self) -> C:
        """Return the oldest connection of the client with the most. The set must not be empty."""
        client = next(iter(self._clients_by_count[self._largest_count]))
        return next(iter(self._by_client[client]))

    def _update_count(self, client: bytes, before: int, after: int) -> None:
        """Record that a client's number of connections has changed by one."""
        if before:
            del self._clients_by_count[before][client]
            if not self._clients_by_count[before]:
                del self._clients_by_count[before]
        if after:
            self._clients_by_count[after][client] = None
        if after > self._largest_count or self._largest_count not in self._clients_by_count:
            self._largest_count = after
