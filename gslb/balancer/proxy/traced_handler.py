"""Joins each request to a trace, and gives it a span if it is sampled. See spans.py.

With `tracing`, this class takes the place of the RequestHandler. So without it, nothing is checked.
"""

from collections.abc import Sequence

from gslb.balancer.proxy.exchange import NO_EXCHANGE, CompiledRoute, HttpExchange, OwnResponse, Step
from gslb.balancer.proxy.handler import RequestHandler
from gslb.balancer.proxy.servers.upstream_request import UpstreamRequest
from gslb.balancer.proxy.spans import OpenSpan, method_attributes, path_of, text_of
from gslb.balancer.proxy.trace_context import SAMPLED, TraceContext, has_decision, join_trace
from gslb.balancer.proxy.traced_request import RequestTrace, trace_request
from gslb.http.region_hop import MISDIRECTED
from gslb.http.request import host_name
from gslb.model import Server

# An incomplete response is an error, except for these reasons.
_NO_ERROR = frozenset({"", "client_closed", "client_idle_timeout", "stream_moved"})


class TracedHandler(RequestHandler):
    """A RequestHandler that records spans.

    It overrides no method that is kept as a callback, which would outlast `change_class`.
    """

    __slots__ = ()

    def _run(self, exchange: HttpExchange, route: CompiledRoute, steps: Sequence[Step]) -> bool:
        if not exchange.trace_id:  # or it has waited for its body, a login or a primary
            self._begin(exchange)
        return super()._run(exchange, route, steps)

    def _begin(self, exchange: HttpExchange) -> None:
        request = self.request
        if exchange.hop is None or exchange.has_invalid_signature:
            is_trusted = self.connection.peer.trusted
        else:
            is_trusted = has_decision(exchange.head)
        share = 0.0 if request.is_check else self._shared.spans.share
        context, message = join_trace(request.message, share, is_trusted=is_trusted)
        request.edited(message)
        exchange.trace_joined(context.trace_id)
        span = self._new_span(exchange, context) if context.flags & SAMPLED else None
        trace_request(request, RequestTrace(context.line, span))

    def _new_span(self, exchange: HttpExchange, context: TraceContext) -> OpenSpan:
        name, attributes = method_attributes(exchange.method)
        is_http2 = self.connection.socket.is_stream
        attributes |= {
            "url.scheme": "https" if exchange.uses_tls else "http",
            "url.path": path_of(exchange.target),
            "network.protocol.version": "2" if is_http2 else f"1.{self.writer.minor}",
            "client.address": exchange.address.decode(),
            "gslb.request_id": text_of(exchange.request_id),
        }
        if exchange.host:
            attributes["server.address"] = text_of(
                host_name(exchange.sent_host).strip("[]").encode()
            )
            _, colon, port = exchange.sent_host.rpartition(":")
            if colon and port.isdigit() and len(port) <= 5:
                attributes["server.port"] = int(port)
        if agent := exchange.header(b"user-agent"):
            attributes["user_agent.original"] = text_of(agent)
        epoch_s = self.runtime.epoch_s
        return OpenSpan(self._shared.spans, context, name, "SERVER", attributes, epoch_s)

    # The ways in which a request ends, which are those that write to the access log

    def response_done(self, status_line: bytes, seconds: float, server: Server | None) -> None:
        if self.exchange.trace_id and self.request.trace.span is not None:
            self._end(int(status_line[9:12]))
        super().response_done(status_line, seconds, server)

    def _respond(self, response: OwnResponse) -> None:
        exchange = self.exchange
        if exchange.trace_id and exchange.tried and (span := self.request.trace.span):
            span.attributes["gslb.server"] = exchange.tried[-1]  # where the front door redirects to
        self._end(response.status, response.reason)
        super()._respond(response)

    def _send_error(
        self,
        status: int,
        reason: str,
        detail: str,
        fields: bytes | None = None,
        *,
        hands_back: bool = False,
    ) -> None:
        if self.exchange is not NO_EXCHANGE and not self.exchange.trace_id:
            self._begin(self.exchange)  # an invalid request has no route
        self._end(MISDIRECTED if hands_back else status, reason, has_failed=hands_back)
        super()._send_error(status, reason, detail, fields, hands_back=hands_back)

    def close(self, closed_at: float) -> None:
        reason = self.exchange.close_reason
        self._end(self.exchange.sent_status, reason, has_failed=reason not in _NO_ERROR)
        super().close(closed_at)

    def _end(self, status: int, reason: str = "", *, has_failed: bool = False) -> None:
        """End the request's span. `status` is 0 if no response has begun."""
        exchange = self.exchange
        # A request has no trace if it is older than the setting.
        span = self.request.trace.span if exchange.trace_id else None
        if span is None:
            return

        attributes = span.attributes
        if status:
            attributes["http.response.status_code"] = int(status)
        if reason:
            attributes["gslb.reason"] = reason
        route = exchange.route.config if exchange.route else None
        if route is not None and (route.path or route.pattern):
            attributes["http.route"] = route.path_label
            span.name += f" {route.path_label}"
        self.request.trace.end((reason or str(status)) if has_failed or status >= 500 else "")


def change_class(handler: RequestHandler, kind: type[RequestHandler]) -> None:
    """Follow a reload that turns tracing on or off. A connection may stay open for days."""
    handler.__class__ = kind  # it has the same slots
    handler.request.__class__ = UpstreamRequest
