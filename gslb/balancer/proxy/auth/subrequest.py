"""Sends a GET of gslb's own to a pool, on behalf of a client's request, and collects the response.

It is an UpstreamRequest like any other, so it has the pool's algorithm, queue, connections, timeouts,
retries and breakers. This module stands in for the client that such a request usually has.
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from http import HTTPStatus
from typing import NamedTuple

from gslb.balancer.proxy.exchange import HttpExchange
from gslb.balancer.proxy.regions.region_failover import may_be_sent_again
from gslb.balancer.proxy.regions.region_retry import OVERLOAD_ERRORS
from gslb.balancer.proxy.reports.outcome_reporter import ERROR_LABELS
from gslb.balancer.proxy.response_writer import ResponseWriter
from gslb.balancer.proxy.runtime import Deadlines
from gslb.balancer.proxy.servers.connector import Connector
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.upstream_request import SideRequestOwner, UpstreamRequest
from gslb.balancer.proxy.service_cells import NO_HOST
from gslb.balancer.proxy.traced_request import trace_side_request
from gslb.common.logs import is_repeat
from gslb.http.request_head import is_connection_login
from gslb.http.response_head import ResponseHead
from gslb.model import BuiltinLimit, Server

BODY_BYTES_MAX = 262_144  # enough for a login page with its styles

log = logging.getLogger("gslb.worker")


class SubrequestResponse(NamedTuple):
    """A complete response, whose body has no chunks."""

    head: ResponseHead
    body: bytes


class NoResponse(NamedTuple):
    """A failure. `is_unsent` tells whether another region may be asked: see `may_be_sent_again`."""

    is_unsent: bool


class Subrequest(SideRequestOwner):
    """The RequestOwner and the Downstream of one such GET.

    Its creator calls `send`, then `sweep` periodically, and at last `cancel`.

    Args:
        exchange: The client's request.
        connector: Opens connections to servers.
        on_end: Is called with the result, in a later iteration of the event loop.
    """

    write_paused = False

    def __init__(
        self,
        exchange: HttpExchange,
        connector: Connector,
        on_end: Callable[[SubrequestResponse | NoResponse], None],
    ) -> None:
        connection = exchange.connection
        self.peer = connection.peer
        self.addresses = connection.addresses
        self.client_key = connection.client_key
        self._exchange = exchange
        self._runtime = connection.runtime
        self._on_end = on_end
        self._has_ended = False
        self._head: ResponseHead
        self._writer = _BodyCollector(self._runtime, connection.writer.transport)
        self._request = UpstreamRequest(self, self, self._writer, connector)
        if exchange.trace_id:
            trace_side_request(self._request, exchange.request, is_sign_on=True)

    def send(
        self, pool: ProxyPool, deadlines: Deadlines, message: bytes, *, fails_open: bool
    ) -> None:
        """Send the request. With `fails_open`, a server whose check fails may get it."""
        request = self._request
        request.begin(self._exchange.request.number, b"GET", NO_HOST)
        request.route_found(deadlines)
        request.rerouted(message, None if pool.key is None else pool.key.of(self._exchange))
        request.pool_chosen(pool)
        self._is_login = bool(is_connection_login(message))
        if pool.state.hides_servers and not fails_open:
            self.fail("no_healthy_server")
            return
        with request.contained():
            with pool.failing_open() if fails_open else nullcontext():
                server = pool.pick(request.key, request.started)
            if server is None:
                request.enqueue(pool)
            else:
                request.try_next(pool, server)

    def sweep(self, now: float) -> None:
        """Enforce the limits."""
        if self._has_ended:
            return
        request = self._request
        total_s = request.deadlines.timeouts.total_s
        with request.contained():
            if self._writer.is_too_large:
                self._refuse_body()
            elif total_s and request.started + total_s < now:
                request.expire_total()
            elif request.deadline < now:
                request.expire()
            else:
                request.close_if_server_down()

    def cancel(self) -> None:
        """Release the server, if it still has the request, and break the reference cycles."""
        self._has_ended = True
        self._request.cancel()
        self._request.tries_ended()
        if self._request.private is not None:
            self._request.private.close()
        del self._request, self._on_end, self._exchange

    def _end(self, result: SubrequestResponse | NoResponse) -> None:
        # The caller is still at work on the request, which `cancel` must not take from it.
        if not self._has_ended:
            self._has_ended = True
            self._runtime.loop.call_soon(self._on_end, result)

    def _refuse_body(self) -> None:
        pool = self._request.pool
        assert pool is not None
        if not is_repeat("subrequest_body", pool.name):
            text = "pool %s: the body of a response for single sign-on is larger than %d bytes"
            log.warning(text, pool.name, BODY_BYTES_MAX)
        self._end(NoResponse(is_unsent=False))

    # As the RequestOwner

    def response_head(self, head: ResponseHead, length: int) -> bytes:
        self._head = head
        request = self._request
        # The server may now take this connection for the client's, so no other subrequest gets it.
        # That is noted only now, because a request with a login isn't retried.
        if self._is_login:
            request.login_began()
        request.reserve_connection()
        if head.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            request.error_received(head)
        elif head.status in (HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN):
            # The server works. Among its 4xx responses, these would let any stranger cause an alert.
            request.left_uncounted()
        return head.data

    def send_head(self, head: bytes, body: bytes | None = None) -> None:
        if body is None:
            self._request.response_started()
        else:
            self._writer.body((body,), is_last=True)

    def response_done(self, status_line: bytes, seconds: float, server: Server | None) -> None:
        if self._writer.is_too_large:
            self._refuse_body()
        else:
            self._end(SubrequestResponse(self._head, bytes(self._writer.collected)))

    def fail(self, reason: str) -> None:
        request = self._request
        if request.pool is not None and reason in ERROR_LABELS:
            request.pool.failed(ERROR_LABELS[reason])
            request.count_unserved(reason)
        self._end(NoResponse(reason in OVERLOAD_ERRORS or may_be_sent_again(reason, request)))

    def crashed(self) -> None:
        self.abort()

    # As the Downstream, which sends no body

    def abort(self, *, truncated: bool = False) -> None:
        self._end(NoResponse(is_unsent=False))

    def report_timeout(self, limit: BuiltinLimit) -> None:
        request = self._request
        assert request.pool is not None
        key = request.deadlines.limit_keys.get(limit, "")
        client = self._exchange.address.decode()
        self._runtime.limit_log.reached(limit, key=key, client=client, pool=request.pool.name)

    def pause_body(self, reason: int) -> None: ...
    def resume_body(self, reason: int) -> None: ...

    def waits_for_client(self) -> bool:
        return False

    def wants_write(self) -> bool:
        return False

    def may_repeat_write(self) -> bool:
        return False


class _BodyCollector(ResponseWriter):
    """Keeps the body of a response, and writes nothing to the client."""

    frames_body = True  # so that it gets no chunks
    is_too_large = False
    collected: bytes | bytearray = b""

    def body(self, pieces: Sequence[bytes | memoryview], *, is_last: bool) -> None:
        self.is_too_large |= len(self.collected) + sum(map(len, pieces)) > BODY_BYTES_MAX
        if not self.is_too_large:
            self.collected = self.collected or bytearray()
            self.collected += b"".join(pieces)

    def interim(self, head: ResponseHead) -> None:
        pass
