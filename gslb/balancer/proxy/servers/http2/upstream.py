"""The Upstream for a stream of an HTTP/2 connection: handles gRPC statuses and reset streams."""

from gslb.balancer.proxy.phases import DISCONNECTED, REQUEST_SENT
from gslb.balancer.proxy.reports.outcome_reporter import is_server_failure
from gslb.balancer.proxy.servers.http2.connection import ResponseStream, StreamReset
from gslb.balancer.proxy.servers.upstream import ReportingUpstream, ResponseReceiver
from gslb.http import grpc
from gslb.http.http2.frames import INTERNAL_ERROR, REFUSED_STREAM
from gslb.http.response_head import ResponseHead


class Http2Upstream(ReportingUpstream):
    """An Upstream that uses one stream of an HTTP/2 connection as its transport.

    It counts a gRPC call by its gRPC status instead of its HTTP status. It also tells a stream that
    the server has refused, whose request can be sent again, from one that was reset later.
    """

    __slots__ = ()
    transport: ResponseStream

    def _forward_head(self, request: ResponseReceiver, data: bytes, head: ResponseHead) -> None:
        """Retry a gRPC call that has failed without a message, by its equivalent HTTP status."""
        if not head.length and (status := self.transport.grpc_status) is not None:
            if request.retries_status(grpc.http_status(status)):
                return
            if status == grpc.DEADLINE_EXCEEDED:
                request.call_timed_out()
        super()._forward_head(request, data, head)

    def _finish_response(self, request: ResponseReceiver, reusable: bool) -> None:
        if (status := self.transport.grpc_status) is not None:
            outcome = grpc.http_status(status)
            status_line = b"HTTP/1.1 %d" % outcome
            has_failed = status == grpc.INTERNAL or is_server_failure(status_line)
            is_late = has_failed and not is_server_failure(self.status_line)
            self.status_line = status_line
            request.call_ended(outcome, has_failed_late=is_late)
        super()._finish_response(request, reusable)

    @property
    def owns_socket(self) -> bool:
        return self.transport.connection.streams.keys() == {self.transport.stream}

    def reset(self) -> None:
        """End the whole connection: a RST_STREAM would only queue up behind the request."""
        super().reset()
        self.transport.connection.give_up(ConnectionAbortedError())

    def unread(self) -> bytes:
        """Return nothing: the data in the socket belongs to other streams."""
        return b""

    def _needs_head(self, data: bytes) -> bool:
        return self.transport.is_trailers_only or super()._needs_head(data)

    def _handle_loss(self, exc: Exception | None) -> None:
        request = self.request
        if not isinstance(exc, StreamReset) or request is None:
            super()._handle_loss(exc)
            return
        is_refused = exc.error == REFUSED_STREAM and self.phase == REQUEST_SENT
        if is_refused:
            self.phase = DISCONNECTED
            self.request = None
        elif exc.error != INTERNAL_ERROR:
            # The server is alive, and a client can cause a reset, for example by a deadline.
            request.client_set_pace()
        self.fresh = True  # it was not closed for being idle
        super()._handle_loss(exc)
        if is_refused:
            request.upstream_refused(self.connections)
