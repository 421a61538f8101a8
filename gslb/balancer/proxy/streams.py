"""The steps that keep streams from using up the slots (`max_connections`) of a pool.

A *stream* lasts for as long as its client likes: a WebSocket or another tunnel, an event stream, or
a request whose body is still arriving. Servers usually handle WebSockets without a thread for each,
so these give up their slot once they are open. An event stream may well occupy a thread, and keeps
its slot. The pool's `stream_slots` changes either.

Streams that hold slots have a limited share of them (stream_share.py). Beyond it, a subscription is
refused at once, because the others may stay for hours. A small upload is buffered after all
(bodies/uploads.py), and any other waits in the queue. With `whole_pool`, there is no such share.

Only routes to a pool with `max_connections` have these steps. Without that limit, or with WebSockets
that do need a thread, streams can still occupy all workers of a server. To us, that looks like any
other hang, so we close nothing, and `report_blocking_streams` names the suspicion.

A temporary limit only bounds the requests that wait inside a server. It has no share for streams, and
`release_if_new_stream` keeps them from using it up.
"""

import re
from collections.abc import Collection

from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.exchange import HttpExchange, Refusal, WaitForStreams
from gslb.balancer.proxy.phases import STREAMING
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest
from gslb.http.sweeper import Sweep, surviving
from gslb.model import BuiltinLimit

is_event_stream = re.compile(rb"\n(?i:content-type:[ \t]*+text/event-stream)").search


def admit_stream(exchange: HttpExchange) -> Refusal | WaitForStreams | None:
    """Count a request that is going to hold a slot as a stream. This is on the hot path."""
    request = exchange.request
    if not (request.body_left or exchange.upgrade or b"text/event-stream" in exchange.head):
        return None
    pool = exchange.pool
    is_tunnel = exchange.upgrade and pool.state.pool.tunnels_hold_slots
    if not (request.body_left or is_tunnel or _asks_for_counted_events(exchange)):
        return None

    if pool.admits_stream:
        exchange.stream_began()
        return None
    if exchange.method == b"GET":
        _report(exchange, BuiltinLimit.STREAM_SLOTS)
        return Refusal.of("streams_full")
    _report(exchange, BuiltinLimit.SERVER_SLOTS)
    return WaitForStreams()


def report_idle_slots(exchange: HttpExchange) -> None:
    """Report a request that has timed out in the queue only because of the share of streams."""
    pool = exchange.pool
    has_waited_for_server = exchange.queued_at is not None
    if not has_waited_for_server and not pool.streams.has_room and pool.state.has_free_slot:
        _report(exchange, BuiltinLimit.STREAM_SLOTS)


def upload_ended(exchange: HttpExchange) -> None:
    """Stop counting an upload, since the server now decides how long the request takes."""
    if not (exchange.has_event_stream or _asks_for_counted_events(exchange)):
        exchange.stream_ended()


def tunnel_opened(exchange: HttpExchange) -> None:
    """Release the slot that the handshake has needed, unless tunnels keep theirs."""
    if not exchange.pool.state.pool.tunnels_hold_slots:
        exchange.slot_released()


def notice_event_stream(exchange: HttpExchange, head: bytes) -> bytes:
    """Account for an event stream by its response, because a client need not announce one."""
    if not is_event_stream(head):
        return head
    exchange.event_stream_began()
    pool = exchange.pool
    if not pool.state.pool.event_streams_hold_slots:
        exchange.slot_released()
    elif exchange.stream_of is None:
        # A write has been carried out by now, and its client would repeat it.
        if pool.streams.has_room or exchange.method != b"GET":
            exchange.stream_began()
        else:
            # The response is just being forwarded, and may turn out to be complete.
            pool.runtime.loop.call_soon(_close, exchange, exchange.request.number)
    return head


def release_if_new_stream(exchange: HttpExchange) -> None:
    """Release the slot of a response that has begun, if its server has a temporary limit.

    It no longer waits in the server's queue, and may stay for hours. One that the server had at its
    last passed check keeps its slot, because the limit includes it.
    """
    request = exchange.request
    pool, server = request.pool, request.server
    if pool is None or server is None or pool.streams.has_released_slot(request):
        return
    limit = pool.state.temporary_limits.get(server.id)
    if limit is not None and request.tried_at > limit.passed_at:
        exchange.slot_released()


def report_blocking_streams(connections: Collection[ClientSide], suspects: set[int]) -> Sweep:
    """Report one stream at a server whose check times out, if there is any.

    Any response is incomplete for a moment, and an overloaded server always has some of those. So a
    request only counts if the previous sweep, a second ago, has found it unfinished, too.

    Args:
        connections: Those of all clients.
        suspects: The numbers of the requests that the previous sweep has found. This one updates it.
    """
    found = set()
    for connection in surviving(connections):
        request = connection.request
        pool = request.pool
        if pool is not None and _may_block(request, pool):
            if request.number in suspects:
                client = connection.client_address().decode()
                limit = BuiltinLimit.BLOCKING_STREAMS
                pool.runtime.limit_log.reached(limit, pool=pool.name, client=client)
                return
            found.add(request.number)
        yield
    suspects.clear()
    suspects.update(found)


def _may_block(request: UpstreamRequest, pool: ProxyPool) -> bool:
    if request.server is None or request.server.id not in pool.timing_out:
        return False
    # A body of known length ends as soon as its server can send it, unless the client holds it up.
    has_length = request.upstream is not None and request.upstream.body_left > 0
    is_open_ended = request.phase == STREAMING and (request.is_paced or not has_length)
    is_stream = is_open_ended or bool(request.body_left)
    return is_stream and pool.state.pool.stream_slots != "none"


def _close(exchange: HttpExchange, number: int) -> None:
    request = exchange.request
    if request.number == number and request.server is not None:
        with request.contained():
            _report(exchange, BuiltinLimit.STREAM_SLOTS)
            request.cancel(logged_as="streams_full")
            exchange.connection.abort()


def _asks_for_counted_events(exchange: HttpExchange) -> bool:
    return exchange.pool.state.pool.event_streams_hold_slots and exchange.wants_event_stream


def _report(exchange: HttpExchange, limit: BuiltinLimit) -> None:
    pool = exchange.pool
    pool.runtime.limit_log.reached(limit, pool=pool.name, client=exchange.address.decode())
