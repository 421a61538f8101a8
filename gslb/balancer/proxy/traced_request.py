"""Gives each try of a request a span, and tells its server about that in `traceparent`.

An UpstreamRequest turns into a TracedRequest when its trace begins, so no other request pays for a check.
"""

from http import HTTPStatus

from gslb.balancer.proxy.phases import INTERCEPTED
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.server_connections import ServerConnections
from gslb.balancer.proxy.servers.upstream import Upstream, UpstreamPool
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest
from gslb.balancer.proxy.spans import TEXT_BYTES_MAX, OpenSpan, method_attributes, path_of
from gslb.balancer.proxy.trace_context import DECIDED
from gslb.http.response_head import ResponseHead
from gslb.model import Server
from gslb.model.server_address import network_host
from gslb.model.units import host_port

_STATUS = "http.response.status_code"


class RequestTrace:
    """The spans of one UpstreamRequest.

    Attributes:
        line: The `traceparent` in its message. Each try replaces that with its own.
        span: The parent of its steps; None if it isn't sampled, or has ended.
        step: The span of the current try, or of a wait in a queue.
        is_sign_on: Whether it is a subrequest, which has a `span` of its own.
        error: That of the last step.
    """

    __slots__ = ("_tries", "error", "is_sign_on", "line", "span", "step")

    def __init__(self, line: bytes, span: OpenSpan | None, *, is_sign_on: bool = False) -> None:
        self.line = line
        self.span = span
        self.step: OpenSpan | None = None
        self.is_sign_on = is_sign_on
        self.error = "sign_on_unavailable" if is_sign_on else ""
        self._tries = 0

    def trying(self, request: UpstreamRequest, connections: UpstreamPool) -> None:
        """Begin the span of a try, unless it has begun with the wait for its connection."""
        pool, server = request.pool, request.server
        if self.span is None or pool is None or server is None:
            return
        if self.step is not None and self.step.kind == "CLIENT":
            return

        self.end_step()
        name, attributes = method_attributes(request.method)
        start = len(request.method) + 1
        target = request.message[start : start + TEXT_BYTES_MAX].partition(b" ")[0]
        origin = host_port(network_host(server.host), server.port).removesuffix(":0")
        attributes |= {
            "url.full": f"{'https' if connections.tls else 'http'}://{origin}{path_of(target)}",
            "server.address": server.host.removeprefix("unix:"),
            "server.port": server.port,
            "gslb.pool": pool.name,
            "gslb.server": server.id,
        }
        if self._tries:
            attributes["http.request.resend_count"] = self._tries
        self._tries += 1
        self.step = self.span.child(name, "CLIENT", attributes)

    def queued(self, pool: ProxyPool | None) -> None:
        self.end_step()
        if self.span is not None and pool is not None:
            self.step = self.span.child("queue", "INTERNAL", {"gslb.pool": pool.name})

    def responded(self, status: int) -> None:
        if self.step is not None and status:
            self.step.attributes[_STATUS] = status

    def end_step(self, reason: str = "") -> None:
        """End the current try or wait. `reason` is as for `UpstreamRequest.release_server`."""
        step, self.step = self.step, None
        if step is None:
            return
        # For a client, the conventions make a 4xx an error, too. But a sign-on is meant to refuse.
        status = int(step.attributes.get(_STATUS, 0))
        is_error = status >= (500 if self.is_sign_on else 400)
        self.error = str(status) if is_error else reason
        step.end(self.error)

    def take_step(self, other: RequestTrace) -> None:
        self.step, other.step = other.step, None

    def end(self, error: str) -> None:
        self.end_step()
        span, self.span = self.span, None
        if span is not None:
            span.end(error)


def trace_request(request: UpstreamRequest, trace: RequestTrace) -> None:
    """Record the steps of a request from now on."""
    request.__class__ = TracedRequest  # it has the same slots
    request.trace_began(trace)


def trace_side_request(side: UpstreamRequest, main: UpstreamRequest, *, is_sign_on: bool) -> None:
    """Add a subrequest, or the copy for another region, to the trace of a client's request."""
    span = main.trace.span
    if span is not None and is_sign_on:
        span = span.child("sign-on", "INTERNAL", {})
    trace_request(side, RequestTrace(main.trace.line, span, is_sign_on=is_sign_on))


class TracedRequest(UpstreamRequest):
    """Reports the events of its tries to its RequestTrace."""

    __slots__ = ()
    trace: RequestTrace

    def connect(self, pool: ProxyPool, connections: ServerConnections) -> None:
        self.trace.trying(self, connections)
        super().connect(pool, connections)

    def send(self, upstream: Upstream) -> None:
        trace = self.trace
        line = trace.line
        if trace.span is not None:
            trace.trying(self, upstream.connections)
            line = trace.step.context.line if trace.step else line
        if upstream.connections.rule.between_sites:
            line += DECIDED

        # The next try must find the original line again. A route may have removed it on purpose.
        message = self.message
        self.message = sent = (
            message if line is trace.line else message.replace(trace.line, line, 1)
        )
        super().send(upstream)
        if self.message is sent:
            self.message = message

    # Waits

    def enqueue(self, pool: ProxyPool, server: Server | None = None) -> bool:
        if is_queued := super().enqueue(pool, server):
            self.trace.queued(pool)
        return is_queued

    def queued_until(self, deadline: float) -> None:
        self.trace.queued(self.pool)
        super().queued_until(deadline)

    def wait_ended(self) -> None:
        self.trace.end_step()
        super().wait_ended()

    # The status of a try

    def retries_status(self, status: int) -> bool:
        self.trace.responded(status)
        return super().retries_status(status)

    def response_started(self) -> None:
        if self.upstream is not None:
            self.trace.responded(int(self.upstream.status_line[9:12] or 0))
        super().response_started()

    def protocol_switched(self, upstream: Upstream, data: bytes, head: ResponseHead) -> None:
        super().protocol_switched(upstream, data, head)
        self.trace.responded(HTTPStatus.SWITCHING_PROTOCOLS.value)

    def _note_intercepted(self) -> None:
        if self.upstream is not None and self.upstream.phase == INTERCEPTED:
            self.trace.responded(int(self.upstream.status_line[9:12]))

    # The end of a try

    def response_done(self, status_line: bytes) -> None:
        trace = self.trace
        if trace.step is not None:
            trace.responded(int(status_line[9:12]))
            trace.end_step()
        super().response_done(status_line)

    def release_server(self, reason: str = "", fault: str = "") -> None:
        self._note_intercepted()
        self.trace.end_step(reason)
        super().release_server(reason, fault)

    # After these two, the request may keep its server, and try again on a new connection.

    def upstream_lost(self, stale: bool, unread: bool) -> None:
        self.trace.end_step("upstream_closed")
        super().upstream_lost(stale, unread)

    def upstream_refused(self, connections: ServerConnections) -> None:
        self.trace.end_step("stream_refused")
        super().upstream_refused(connections)

    def take_over(self, copy: UpstreamRequest) -> None:
        if isinstance(copy, TracedRequest):
            self.trace.take_step(copy.trace)
        super().take_over(copy)

    def cancel(self, reason: str = "", *, logged_as: str = "") -> None:
        self._note_intercepted()
        super().cancel(reason, logged_as=logged_as)
        if self.trace.is_sign_on:  # a Subrequest always ends in this way
            self.trace.end(self.trace.error)
