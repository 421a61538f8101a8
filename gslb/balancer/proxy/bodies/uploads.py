"""Holds back uploads, whose client decides how long they take.

The body of an upload is buffered before the request gets a server; `balancer/limits/uploads.py`
decides how much of it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

from gslb.balancer.limits.uploads import CALL_S, STREAM_S, Upload
from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.phases import COLLECTING
from gslb.balancer.proxy.pool import ProxyPool
from gslb.balancer.proxy.resources import ResourceGuard
from gslb.balancer.proxy.upstream_request import UpstreamRequest
from gslb.http import grpc
from gslb.http.forwarding import is_form, with_content_length, without_expect
from gslb.http.listeners.http_server import BUSY
from gslb.http.request_head import CHUNKED
from gslb.model import BuiltinLimit


class UnfinishedRequest:
    """One request with an incomplete body, and the resources that it holds.

    It starts with `buffer_body`, and ends with `release`.

    Args:
        request: The request as it is forwarded.
        pool: The pool of its route.
        connection: The client's connection.
        guard: Accounts for memory.
        dispatch: Sends the request on to its route.

    Attributes:
        upload: The buffered body.
        is_grpc_call: Whether the body belongs to a gRPC call.
    """

    __slots__ = (
        "_connection",
        "_dispatch",
        "_guard",
        "_is_chunked",
        "_pool",
        "_request",
        "is_grpc_call",
        "upload",
    )

    def __init__(
        self,
        request: UpstreamRequest,
        pool: ProxyPool,
        connection: ClientSide,
        guard: ResourceGuard,
        dispatch: Callable[[], None],
    ) -> None:
        self._request = request
        self._pool = pool
        self._connection = connection
        self._guard = guard
        self._dispatch = dispatch
        self._is_chunked = request.body_left == CHUNKED
        self.upload: Upload | None = None
        self.is_grpc_call = False

    # Buffering the body

    def buffer_body(self, head: bytes, *, continues: bool) -> None:
        """Start to buffer the body.

        Args:
            head: The head as the client sent it.
            continues: The request has `Expect: 100-continue`.
        """
        request = self._request
        runtime = request.runtime
        settings = self._pool.state.pool
        # As in nginx, the server isn't contacted before the body is there.
        if continues and settings.buffer:
            request.edited(without_expect(request.message))
            request.writer.send_continue()
        is_at_edge = not runtime.balancer.region
        self.is_grpc_call = (settings.http2 or is_at_edge) and grpc.is_call(head)
        if not settings.buffer:
            streams_at = -math.inf
        elif self._is_chunked and not is_form(head):
            streams_at = runtime.now + STREAM_S
        else:
            streams_at = math.inf
        self.upload = Upload(
            self._guard.memory, len(request.message), request.body_left, runtime.now, streams_at
        )
        self._connection.upload_began(self.upload, is_grpc_call=self.is_grpc_call)
        if self.is_grpc_call and settings.buffer:  # the sweep would be too late
            runtime.loop.call_later(CALL_S, self._begin_grpc_stream, request.number, self.upload)
        self.collect(())

    def _begin_grpc_stream(self, number: int, upload: Upload) -> None:
        """Treat a call that is still incomplete as a stream, whose client may await the server."""
        request = self._request
        is_current = self._connection.phase == BUSY and request.number == number
        if is_current and request.phase == COLLECTING:
            with request.contained():
                self._end_buffering(upload)

    def collect(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Buffer a part of the body, and dispatch the request if no more is to be buffered."""
        request = self._request
        runtime = request.runtime
        upload = self.upload
        assert upload is not None
        if pieces:
            upload.add(pieces, runtime.now)
        if not request.body_left or upload.must_stream(runtime.now):
            self._end_buffering(upload)
            return
        ends_at = upload.began + (request.deadlines.timeouts.total_s or math.inf)
        request.collect_until(min(request.deadlines.idle_deadline, ends_at, upload.streams_at))

    def expire(self) -> None:
        """Handle the deadline while buffering: stream a chunked body, or time the client out."""
        request = self._request
        runtime = request.runtime
        upload = self.upload
        assert upload is not None
        if upload.must_stream(runtime.now):
            self._end_buffering(upload)
        elif runtime.now - upload.moved >= request.deadlines.timeouts.idle_s:
            request.time_out_client(BuiltinLimit.IDLE_TIMEOUT)
        else:
            request.time_out_client(BuiltinLimit.TOTAL_TIMEOUT)

    def _end_buffering(self, upload: Upload) -> None:
        """Dispatch the request with what is buffered."""
        request = self._request
        runtime = request.runtime
        if request.body_left == CHUNKED and upload.is_too_large and runtime.balancer.region:
            runtime.limit_log.reached(BuiltinLimit.BUFFERED_BODY, pool=self._pool.name)
        request.collected(upload.take(), runtime.now - upload.began)
        if request.body_left:
            if self._guard.memory.is_scarce:
                runtime.limit_log.reached(BuiltinLimit.BUFFER_MEMORY)
            self._dispatch()
            return
        if self._is_chunked:
            remove_chunking(request)
        self._dispatch()

    # Releasing

    def release(self) -> None:
        """Return the memory that the request holds. May be called again."""
        if self.upload is not None:
            self.upload.release()
            self._connection.upload_released()


def remove_chunking(request: UpstreamRequest) -> None:
    """Give a request whose chunked body is complete a Content-Length, unless it is a gRPC call."""
    if not grpc.is_call(request.message):
        request.edited(with_content_length(request.message))
