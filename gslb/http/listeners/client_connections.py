"""Counts a worker's client connections, and chooses which to close when it is full.

Each connection takes file descriptors and memory. While there is room, any client may use it. When
room is scarce, idle and stalled connections are closed in favour of new ones (see
`common/fair_share.py`). If all connections are in use, a new one waits in a small overflow area
until its first request arrives: a health probe is served, and a client gets a 503.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator, Sequence
from ipaddress import ip_address
from typing import Literal, Protocol

from gslb.common.fair_share import Evictable, eviction_order, exceeds_share
from gslb.http.client_address import (
    NOBODY,
    Networks,
    client_key,
    client_of,
    parse_address,
)
from gslb.model import Address

# This capacity applies until the worker has measured what it has room for.
CAPACITY_DEFAULT = 65_536

# The overflow area holds at most this many connections, and about an eighth of the capacity.
OVERFLOW_MAX = 1_024
OVERFLOW_SHARE = 8

# Health probes may have this many connections beyond the capacity.
PROBES_MAX = 32

FORWARDERS_MAX = 4_096

# A client over its share can't displace other clients' connections that are younger than this, as
# they may be in a handshake.
NEW_S = 2.0

# At most this many connections of one client are searched for an idle one.
IDLE_SEARCH_MAX = 64

# A ranking takes a pass over all connections, so it is reused for a number of evictions and for a
# time that both grow with the number of connections. With 10,000, that is 625 evictions or 0.2 s.
CONNECTIONS_PER_EVICTION = 16
RANKING_S_PER_CONNECTION = 20e-6

# This stands in for the client of a connection that carries the requests of many clients.
PROXY = b""

# The addresses of a proxy on this host. 0.0.0.0 is a peer without an address.
THIS_HOST = frozenset({ip_address("127.0.0.1"), ip_address("::1"), NOBODY})

# Which limit was reached: the worker's capacity, or the configured limit for each client.
Scope = Literal["worker", "client"]


class ClientConnection(Protocol):
    """A connection of any listener, from the moment it is accepted."""

    @property
    def waits_since(self) -> float | None:
        """Since when it has been idle or stalled; None while it is in use."""

    def abort(self) -> None:
        """Close the connection at once."""


class ClientConnections:
    """Limits the client connections of one worker, across all its listeners.

    A listener calls `add` for each new connection, and closes the connection that this may return.
    It calls `remove` when a connection has closed. This class only decides; it closes nothing
    itself.

    Args:
        on_limit: Called with the scope, the new connection's client, and whether that connection
            was refused.

    Attributes:
        capacity: The number of connections for which there are descriptors and memory.
        client_max: The configured limit for each client; 0 for none.
        trusted: The networks of trusted proxies.
        probe_tokens: See `http/probe_token.py`.
    """

    def __init__(
        self,
        capacity: int = CAPACITY_DEFAULT,
        *,
        on_limit: Callable[[Scope, Address, bool], None] = lambda *_: None,
    ) -> None:
        self.capacity = capacity
        self.client_max = 0
        self.trusted: Networks = ()
        self.probe_tokens: Sequence[bytes] = ()
        self._on_limit = on_limit

        self._clients: dict[ClientConnection, bytes] = {}
        self._of_client: dict[bytes, OrderedDict[ClientConnection, None]] = {}
        self._overflow: OrderedDict[ClientConnection, None] = OrderedDict()
        # These connections come from proxies, but are currently counted for a client.
        self._attributed: set[ClientConnection] = set()
        self._forwarders: set[Address] = set()  # edges and other regions

        self._ranking: deque[ClientConnection] = deque()  # in the order of eviction
        self._ranking_evictions_left = 0
        self._ranking_expires_at = 0.0

    def __len__(self) -> int:
        """The number of connections, without those in the overflow area."""
        return len(self._clients)

    def __iter__(self) -> Iterator[ClientConnection]:
        return iter(self._clients)

    @property
    def overflow_max(self) -> int:
        """The number of connections beyond the capacity for which there are descriptors."""
        return min(OVERFLOW_MAX, self.capacity // OVERFLOW_SHARE + 1)

    @property
    def has_overflow(self) -> bool:
        return bool(self._overflow)

    def is_overflow(self, connection: ClientConnection) -> bool:
        return connection in self._overflow

    # Connections come and go

    def add(
        self,
        connection: ClientConnection,
        address: Address,
        now: float,
        *,
        may_overflow: bool = True,
    ) -> ClientConnection | None:
        """Add a new connection.

        Args:
            connection: The connection.
            address: The address of its peer.
            now: The time in monotonic seconds.
            may_overflow: Whether it may wait in the overflow area. It must then call `admit` with
                its first request.

        Returns:
            A connection that the caller must close, which may be the new one; or None.
        """
        client = self.client_of(address)
        scope = self._lacks_room(client)
        if scope is None:
            self._insert(connection, client)
            return None

        # There is no room, so try to displace a connection that is idle or stalled.
        evicted = self._evict(scope, client, now)
        if evicted is not None:
            self._on_limit(scope, address, False)
            self._insert(connection, client)
            self._ranking.append(connection)
            return evicted

        # Nothing can be displaced. If the limit is the worker's, let the connection wait in the
        # overflow area, because it may be a health probe.
        self._on_limit(scope, address, True)
        if scope == "client" or not may_overflow:
            return connection
        self._overflow[connection] = None
        if len(self._overflow) > self.overflow_max:
            oldest, _ = self._overflow.popitem(last=False)
            return oldest
        return None

    def admit(self, connection: ClientConnection, address: Address, *, is_probe: bool) -> bool:
        """Whether a connection may be served. If so, it leaves the overflow area."""
        if connection not in self._overflow:
            return True

        client = self.client_of(address)
        has_reserve = is_probe and len(self._clients) < self.capacity + PROBES_MAX
        if self._lacks_room(client) and not has_reserve:
            return False

        del self._overflow[connection]
        self._insert(connection, client)
        return True

    def attribute(self, connection: ClientConnection, address: bytes) -> bool:
        """Count a proxy's connection for the client of its current request.

        `address` is that client's address, as text. Returns False if the client may not have
        another connection.
        """
        client = client_key(address)
        # There is nothing to do if the connection is counted for this client, or isn't counted.
        if self._clients.get(connection, client) == client:
            return True

        # The connection exists already, so only refuse a client that holds other connections, and
        # only if none of those can be released.
        self.remove(connection)
        scope = self._lacks_room(client) if client in self._of_client else None
        if scope is not None and not self._forget_finished_request(client):
            self._insert(connection, PROXY)
            self._on_limit(scope, parse_address(address.decode()) or NOBODY, True)
            return False

        self._insert(connection, client)
        self._attributed.add(connection)
        return True

    def _forget_finished_request(self, client: bytes) -> bool:
        """Stop counting a proxy's idle connection for this client. False if there is none."""
        idle = self._idle_of(client)
        if idle is None or idle not in self._attributed:
            return False
        self.remove(idle)
        self._insert(idle, PROXY)
        return True

    def add_forwarder(self, address: Address) -> None:
        """Treat an address as a proxy, since it has sent a request signed by our cluster."""
        if len(self._forwarders) < FORWARDERS_MAX:
            self._forwarders.add(address)

    def remove(self, connection: ClientConnection) -> None:
        """Remove a closed connection. It may have been removed before."""
        client = self._clients.pop(connection, None)
        if client is None:
            self._overflow.pop(connection, None)
        elif client != PROXY:
            self._attributed.discard(connection)
            own = self._of_client[client]
            del own[connection]
            if not own:
                del self._of_client[client]

    def _insert(self, connection: ClientConnection, client: bytes) -> None:
        self._clients[connection] = client
        if client != PROXY:
            self._of_client.setdefault(client, OrderedDict())[connection] = None

    def client_of(self, address: Address) -> bytes:
        """Return the client with this address, or PROXY if it may stand for any client."""
        if address in THIS_HOST or address in self.trusted:
            return PROXY
        return PROXY if self._forwarders and address in self._forwarders else client_of(address)

    # When there is no room

    def _lacks_room(self, client: bytes) -> Scope | None:
        """Return the limit that another connection of `client` would exceed, or None."""
        held = len(self._of_client.get(client, ()))
        if 0 < self.client_max <= held:
            return "client"
        return "worker" if exceeds_share(held, self.capacity - len(self._clients)) else None

    def _evict(self, scope: Scope, client: bytes, now: float) -> ClientConnection | None:
        """Remove a connection to make room for one of `client`. None if all are in use."""
        evicted = self._idle_of(client) if scope == "client" else self._next_in_ranking(client, now)
        if evicted is not None:
            self.remove(evicted)
        return evicted

    def _idle_of(self, client: bytes) -> ClientConnection | None:
        """Find an idle connection of this client. Each call searches a few different ones."""
        own = self._of_client[client]
        for _ in range(min(len(own), IDLE_SEARCH_MAX)):
            connection = next(iter(own))
            own.move_to_end(connection)
            if connection.waits_since is not None:
                return connection
        return None

    def _next_in_ranking(self, client: bytes, now: float) -> ClientConnection | None:
        """Return the next idle or stalled connection to close in favour of `client`."""
        if self._ranking_evictions_left <= 0 or now > self._ranking_expires_at:
            self._rank(now)
        self._ranking_evictions_left -= 1

        is_over_share = exceeds_share(
            len(self._of_client.get(client, ())), max(1, self.capacity - len(self._clients))
        )

        while self._ranking:
            connection = self._ranking.popleft()
            # Skip a connection that has closed or has become busy since the ranking was made.
            holder = self._clients.get(connection)
            since = None if holder is None else connection.waits_since
            if since is None:
                continue

            # A client over its share must not displace the new connections of other clients.
            if is_over_share and holder != client and now - since < NEW_S:
                continue
            return connection
        return None

    def _rank(self, now: float) -> None:
        """Sort the idle and stalled connections in the order of eviction."""
        candidates = []
        for connection, client in self._clients.items():
            since = connection.waits_since
            if since is not None:
                candidates.append(Evictable(connection, client, since))

        self._ranking = deque(candidate.work for candidate in eviction_order(candidates))
        self._ranking_evictions_left = len(self._clients) // CONNECTIONS_PER_EVICTION
        self._ranking_expires_at = now + len(self._clients) * RANKING_S_PER_CONNECTION
