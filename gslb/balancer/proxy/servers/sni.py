"""Pools the connections to a server by their TLS server name, for pools with `sni_from_host`.

A server may refuse a request whose Host differs from the name in the handshake (SNI); Apache
answers 421. So a connection carries only the requests for its own name.

Clients choose these names, and can invent any number of them. A name is therefore kept only while
it has a connection, and the idle connections of all names share one limit.
"""

import re
from collections import OrderedDict
from collections.abc import Generator
from typing import SupportsIndex

from gslb.balancer.proxy.servers.server_connections import ConnectionSettings, ServerConnections
from gslb.balancer.proxy.servers.upstream import Upstream
from gslb.common.limit_log import LimitLog
from gslb.http.request import host_name
from gslb.model import BuiltinLimit
from gslb.model.balancing import IDLE_MAX
from gslb.model.types import HOST_NAME_MAX

# A worker keeps this many idle connections to a server for all names together, unless the pool sets
# `connections.idle`.
IDLE_DEFAULT = 256

_find_host = re.compile(rb"\n(?i:host):[ \t]*+([^\r \t]*+)").search
# SNI has neither addresses (RFC 6066 §3) nor empty or long labels, for which Python would raise.
_is_dns_name = re.compile(r"(?:[a-z0-9_-]{1,63}+\.){0,127}[a-z_][a-z0-9_-]{0,62}+").fullmatch


def server_name_for(connections: ServerConnections, request: bytes) -> str:
    """Return the TLS server name for sending this request to the server of `connections`."""
    tls = connections.tls
    match = _find_host(request) if tls is not None and tls.sni_from_host else None
    name = host_name(match[1].decode("latin-1").lower()) if match is not None else ""
    return name if len(name) <= HOST_NAME_MAX and _is_dns_name(name) else connections.server_name


class ConnectionsByName(ServerConnections):
    """The connections to a server for the configured `server_name`, and the pools of other names.

    Args:
        limit_log: The worker's.
        settings: The arguments of ServerConnections.
    """

    __slots__ = ("_by_name", "_idle_of_names", "_limit_log")

    def __init__(self, limit_log: LimitLog, *settings: *ConnectionSettings) -> None:
        super().__init__(*settings)
        self._limit_log = limit_log
        self._by_name: dict[str, _NamedConnections] = {}
        # The idle connections of all other names, the oldest first.
        self._idle_of_names: OrderedDict[Upstream, None] = OrderedDict()

        # Requests call `choose` only if there is an alternative, so that other pools pay nothing.
        self.alternative = self

    def choose(self, request: bytes, now: float) -> ServerConnections:
        """Return the connections for the request's protocol and host."""
        chosen = self if self.alternative is self else super().choose(request, now)
        assert isinstance(chosen, ConnectionsByName)
        return chosen.for_name(server_name_for(self, request))

    def for_name(self, name: str) -> ServerConnections:
        if name == self.server_name:
            return self

        connections = self._by_name.get(name)
        if connections is None:
            connections = self._by_name[name] = _NamedConnections(self, name)
        return connections

    def note_idle(self, upstream: Upstream) -> None:
        """Count an idle connection of another name, and close the oldest if there are too many."""
        self._idle_of_names[upstream] = None

        idle_max = IDLE_DEFAULT if self.rule.idle == IDLE_MAX else self.rule.idle
        if len(self._idle_of_names) > idle_max:
            self._limit_log.reached(BuiltinLimit.SNI_CONNECTIONS, server=self.host)
            oldest, _ = self._idle_of_names.popitem(last=False)
            oldest.abort()

    def forget_idle(self, upstream: Upstream) -> None:
        """Stop counting a connection of another name, which is now busy or closed."""
        self._idle_of_names.pop(upstream, None)

    def close_idle(self) -> None:
        super().close_idle()
        for connections in self._by_name.values():
            connections.close_idle()

    def retire(self) -> None:
        super().retire()
        for connections in self._by_name.values():
            connections.retire()

    def sweep(self, now: float) -> Generator[None, None, int]:
        """Also forget the names that have no connection."""
        open_count = yield from super().sweep(now)
        for name, connections in tuple(self._by_name.items()):
            open_count += yield from connections.sweep(now)
            if not connections.open:
                connections.retired = True
                del self._by_name[name]
        return open_count


class _IdleOfName(list[Upstream]):
    """The idle connections for one name.

    Requests take a connection with `pop`. Overriding it keeps the count off the path of other pools.
    """

    __slots__ = ("_parent",)

    def __init__(self, parent: ConnectionsByName) -> None:
        super().__init__()
        self._parent = parent

    def pop(self, index: SupportsIndex = -1) -> Upstream:
        upstream = super().pop(index)
        self._parent.forget_idle(upstream)
        return upstream


class _NamedConnections(ServerConnections):
    """The connections to a server for one name that a request has chosen."""

    __slots__ = ()
    parent: ConnectionsByName

    def __init__(self, parent: ConnectionsByName, name: str) -> None:
        super().__init__(
            parent.host,
            parent.port,
            parent.tls,
            parent.proxy_protocol,
            parent.reports,
            parent.rule,
            parent.addresses,
            parent.protocol,
        )
        self.parent = parent
        self.server_name = name
        self.idle = _IdleOfName(parent)
        self.retired = parent.retired
        # The limit of private connections applies to all names together, too.
        self.private = parent.private

    def add_idle(self, upstream: Upstream, now: float) -> None:
        super().add_idle(upstream, now)
        if self.idle and self.idle[-1] is upstream:
            self.parent.note_idle(upstream)

    def remove(self, upstream: Upstream) -> None:
        super().remove(upstream)
        self.parent.forget_idle(upstream)
