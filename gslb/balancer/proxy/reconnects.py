"""Ends the connections of clients one after another, so that they ask DNS again.

Control says for which services, and for the connections since when (`Status.reconnects`). No connection
is closed here: its client gets GOAWAY, or `Connection: close` with its next response. Java and httpx
fail all requests that are in progress or on their way when GOAWAY arrives, and no moment is safe from
that. So only gRPC channels get it, which expect it, and would otherwise stay for good. After a drill,
all clients must return.

A Host that names no service may lead here by a CNAME to any of them, so its connections are ended
while those of any service are. A region name (`Service.home`) counts as such a Host: it leads here
while its own region is lost, but control never lists it, only the services that use it.
"""

import math
import random
from collections.abc import Collection
from typing import TYPE_CHECKING

from gslb.balancer.proxy.connection import Connection
from gslb.http.request import host_name
from gslb.http.sweeper import Sweep, surviving
from gslb.model import RECONNECT_ROUND_S, World

if TYPE_CHECKING:  # only a node that uses HTTP/2 loads nghttp2
    from gslb.http.listeners.http2_connection import Http2Connection


class Reconnects:
    """In each round, gives every connection of a service a random time at which it is ended."""

    def __init__(self) -> None:
        self._round_ends_at: dict[str | None, float] = {}  # by service; None for the other Hosts
        # An HTTP/2 connection has a Connection for each stream, and those come and go.
        self._due: dict[Connection | Http2Connection, tuple[float, str | None]] = {}
        self._drilled_at = -math.inf  # when a drill last changed DNS

    def sweep(self, connections: Collection[Connection], world: World, now: float) -> Sweep:
        plan, services, drill = world.plan, world.status.reconnects, world.status.drill
        if drill is not None and drill.changes_dns:
            self._drilled_at = now
        ttls_s = (plan.services[name].ttl_max_s for name in services if name in plan.services)
        follows_drill = now - self._drilled_at < max(ttls_s, default=0) + 2 * RECONNECT_ROUND_S
        since: dict[str | None, float] = {None: min(services.values())} if services else {}
        since.update(services.items())
        running = {
            name: at for name, at in self._round_ends_at.items() if name in since and at > now
        }
        begun, ends_at = since.keys() - running.keys(), now + RECONNECT_ROUND_S
        self._round_ends_at = running | dict.fromkeys(begun, ends_at)

        def is_done(each: Connection | Http2Connection) -> bool:
            if isinstance(each, Connection):
                return _announce_close(each, connections)
            if not each.is_closed and (follows_drill or each.carries_grpc):
                each.go_away()
            return True

        for each in surviving(self._due):
            due_at, name = self._due[each]
            if name not in since or (due_at <= now and is_done(each)):
                del self._due[each]
            yield

        for connection in surviving(connections if begun else ()):
            service = plan.services.get(plan.service_of(host_name(connection.request.host)))
            name = service.name if service and not service.home else None
            if name in begun and connection.opened_at >= since[name] and connection.may_reconnect:
                whole = connection.transport.get_extra_info("http2") or connection
                due_at = random.uniform(now, ends_at)  # noqa: S311 - it is no secret
                self._due.setdefault(whole, (due_at, name))
            yield


def _announce_close(connection: Connection, connections: Collection[Connection]) -> bool:
    """Return False if this must be repeated, because the head of a response has been sent."""
    if connection in connections and connection.may_reconnect:
        connection.drain(math.inf)  # to close an idle connection could fail a request on its way
        return connection.writer.closing
    return True
