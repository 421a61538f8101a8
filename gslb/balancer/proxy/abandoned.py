"""Keeps the slot of a request whose client has left, for as long as its server works on it.

A server such as gunicorn notices a closed connection only when it writes the response. If the slot
were free at once, each client that gives up would add a request to the server's own backlog, beyond
`max_connections` or its temporary limit.

So we close only our side of the connection. To the server, that looks just like a full close. One
that cancels the request closes its side, and any other one answers in the end. Both free the slot.

A stream of HTTP/2 can't be closed in this way, and neither can our TLS transport. There, telling the
server is worth more than counting exactly, and the slot is free at once.
"""

import asyncio

from gslb.balancer.proxy.phases import REQUEST_SENT, WAITING
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.upstream import Upstream
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest
from gslb.model import Server


def keep_slot_if_running(request: UpstreamRequest, *, is_stream: bool) -> None:
    """Take over the connection of a request that is about to be cancelled, if its server is at work."""
    pool, server, upstream = request.pool, request.server, request.upstream
    if pool is None or server is None or upstream is None:
        return
    if not (server.max_connections or server.id in pool.state.temporary_limits):
        return
    if request.phase != WAITING or request.has_unsent_body or upstream.phase != REQUEST_SENT:
        return
    if upstream.connections.http2 or upstream.connections.tls or upstream.transport.is_closing():
        return
    if request.has_stuck_write:
        return

    deadline = request.deadline
    if total_s := request.deadlines.timeouts.total_s:
        deadline = min(deadline, request.started - request.collected_s + total_s)
    request.upstream_detached()
    abandoned = _AbandonedRequest(pool, server, upstream, deadline)
    if is_stream:
        pool.streams.add(abandoned)
    upstream.half_close(abandoned)


class _AbandonedRequest(asyncio.Protocol):
    """Counts as an active request until the server answers or closes, or until the deadline."""

    def __init__(
        self, pool: ProxyPool, server: Server, upstream: Upstream, deadline: float
    ) -> None:
        self._pool = pool
        self._server = server
        self._upstream = upstream
        runtime = pool.runtime
        self._timer = runtime.loop.call_later(deadline - runtime.clock(), upstream.abort)
        pool.started(server)

    def data_received(self, data: bytes) -> None:
        del data
        self._upstream.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        del exc
        self._timer.cancel()
        self._upstream.stop_counting()
        self._pool.stream_ended(self)
        self._pool.ended(self._server)
