"""Bounds the client connections of one worker, and decides which one is closed if there are too many. Core.

Each connection takes a file descriptor and memory. If a worker or one client has as many as it may have, the connection
that has waited longest for a request is closed, so a new one gets in. It is refused only if all others are busy.
"""

from __future__ import annotations

import itertools
from collections import OrderedDict
from collections.abc import Callable, Iterator, Sequence
from typing import Literal, Protocol

from gslb.http.client_address import Network, client_of, is_trusted
from gslb.model import Address

CONNECTIONS_MAX = 65_536  # connections of one worker, even if there are more descriptors
CLIENTS_MIN = 4  # one client has at most a quarter of the connections,
OF_CLIENT_MAX = 4_096  # and at most this many, if nothing else is configured
LOOKED_AT_MAX = 64  # connections that are compared before one is closed; the next time, others are compared

Bound = Literal["worker", "client"]
Connections = OrderedDict["ClientConnection", tuple[bytes, float | None]]  # client, and since when it has waited


class ClientConnection(Protocol):
    """A connection of any listener, from the moment when it is accepted."""

    @property
    def waits_since(self) -> float | None:
        """Since when it has waited for a request, or for the rest of its head; None while it serves one."""

    def abort(self) -> None:
        """Closes it now."""


class ClientConnections:
    """All client connections of one worker."""

    def __init__(self, most: int = CONNECTIONS_MAX) -> None:
        """`most`: for how many there are descriptors."""
        self.most = min(most, CONNECTIONS_MAX)
        self.of_client_most = 0  # 0: the default
        self.trusted: Sequence[Network] = ()  # proxies: theirs are the connections of many clients
        self.on_bound: Callable[[Bound, Address, bool], None] = lambda *_: None  # which, for whom, whether refused
        self._all: Connections = OrderedDict()
        self._of_client: dict[bytes, Connections] = {}

    def __len__(self) -> int:
        return len(self._all)

    def __iter__(self) -> Iterator[ClientConnection]:
        return iter(self._all)

    def add(
        self, connection: ClientConnection, address: Address, since: float | None = None
    ) -> ClientConnection | None:
        """Adds a new connection. If there are too many, returns the one to close, which may be the new one.

        `since`: its `waits_since`, if it can't say that yet.
        """
        surplus = None
        this_host = address.is_loopback or address.is_unspecified  # 0.0.0.0: a peer without an address
        client = b"" if this_host else client_of(address)
        own = self._of_client.get(client) if client else None
        own_most = self.of_client_most or max(1, min(self.most // CLIENTS_MIN, OF_CLIENT_MAX))
        if own is not None and len(own) >= own_most and not is_trusted(address, self.trusted):
            surplus = self._longest_waiting(own) or connection
            self.on_bound("client", address, surplus is connection)
        elif len(self._all) >= self.most:
            surplus = self._longest_waiting(self._all) or connection
            self.on_bound("worker", address, surplus is connection)
        if surplus is connection:
            return surplus
        if surplus is not None:
            self.remove(surplus)
        self._all[connection] = entry = client, connection.waits_since if since is None else since
        if client:
            self._of_client.setdefault(client, OrderedDict())[connection] = entry
        return surplus

    def remove(self, connection: ClientConnection) -> None:
        """Removes a connection that is closed; it may have been removed before."""
        client, _ = self._all.pop(connection, (b"", None))
        if client:
            own = self._of_client[client]
            del own[connection]
            if not own:
                del self._of_client[client]

    def _longest_waiting(self, connections: Connections) -> ClientConnection | None:
        """The first one that was not used since it was looked at, or since it is there; the others move to the end.

        This is the CLOCK algorithm: nothing has to be noted when a connection is used. Of LOOKED_AT_MAX that were all
        used, it is the one that has waited longest; None if all of them are busy.
        """
        found, longest = None, 0.0
        for connection in tuple(itertools.islice(connections, LOOKED_AT_MAX)):
            client, before = connections[connection]
            since = connection.waits_since
            if since is not None and since == before:
                return connection
            connections.move_to_end(connection)
            connections[connection] = client, since
            if since is not None and (found is None or since < longest):
                found, longest = connection, since
        return found
