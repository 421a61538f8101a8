"""Reads a request's body at the pace of its client, and sends it at the pace of its server.

The body is buffered before the request gets a server, unless it is a stream or reaches a limit.
One that has fit in memory then becomes part of `UpstreamRequest.message`. A larger one stays in its
spool, from which a `SpooledUpload` sends it after the message, once for each try.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence

from gslb.balancer.proxy.bodies.spool import Spool, SpoolStorage
from gslb.balancer.proxy.client_side import ClientSide
from gslb.balancer.proxy.phases import COLLECTING
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.upstream_request import SLOW_SERVER, UpstreamRequest
from gslb.http import grpc
from gslb.http.chunked import ChunkDecoder
from gslb.http.forwarding import (
    is_form,
    is_stream_request,
    marked_as_stream,
    split_message,
    with_content_length,
    without_expect,
)
from gslb.http.listeners.http_server import BUSY
from gslb.http.request_head import CHUNKED
from gslb.model import BuiltinLimit

# A body without a length that is still this small after this long may be a stream, whose client waits
# for the server. Speech takes 32 KB a second, and an upload at 1 Mbit/s sends 125 KB.
STREAM_S = 1.0
STREAM_BYTES_MAX = 65_536
CALL_S = 0.01  # the same for gRPC: a unary call is complete by then, so it can be sent again
# If a body is known to be too large, the client must send this much of it to get a server.
PREFIX_BYTES = 65_536

SLOW_DISK = 16  # a reason to pause reading, like SLOW_SERVER


class UnfinishedRequest:
    """One request with an incomplete body, and the resources that it holds.

    It starts with `buffer_body`, and ends with `release`.

    Args:
        request: The request as it is forwarded.
        pool: The pool of its route.
        connection: The client's connection.
        storage: The worker's memory and disk for bodies.
        dispatch: Sends the request on to its route.

    Attributes:
        message_bytes: The memory that is charged for the request's message.
        is_grpc_call: Whether the body belongs to a gRPC call.
    """

    __slots__ = (
        "_began_at",
        "_connection",
        "_decoder",
        "_dispatch",
        "_moved_at",
        "_pool",
        "_request",
        "_spool",
        "_storage",
        "_streams_at",
        "is_grpc_call",
        "message_bytes",
    )

    def __init__(
        self,
        request: UpstreamRequest,
        pool: ProxyPool,
        connection: ClientSide,
        storage: SpoolStorage,
        dispatch: Callable[[], None],
    ) -> None:
        self._request = request
        self._pool = pool
        self._connection = connection
        self._storage = storage
        self._dispatch = dispatch
        self._spool = Spool(storage, request, connection.client_address(), self._spool_changed)
        self._decoder: ChunkDecoder | None = None  # the spool gets a body without its chunks
        self._streams_at = math.inf  # if the body is still small then
        self._began_at = self._moved_at = request.runtime.now
        self.message_bytes = 0
        self.is_grpc_call = False

    @property
    def file_bytes(self) -> int:
        return self._spool.file_bytes

    @property
    def memory_bytes(self) -> int:
        return self.message_bytes + self._spool.memory_bytes

    def buffer_body(self, head: bytes, *, continues: bool) -> None:
        """Start to buffer the body.

        Args:
            head: The head as the client sent it.
            continues: The request has `Expect: 100-continue`.
        """
        request = self._request
        runtime = request.runtime
        settings = self._pool.state.pool
        is_buffered = self._is_buffered(head)
        # As in nginx, the server isn't contacted before the body is there.
        if continues and (settings.buffer or is_buffered):
            request.edited(without_expect(request.message))
            request.writer.send_continue()
        is_at_edge = not runtime.balancer.region
        self.is_grpc_call = (settings.http2 or is_at_edge) and grpc.is_call(head)
        self._connection.upload_began(self, is_grpc_call=self.is_grpc_call)
        if not is_buffered:
            self._end_buffering()
            return

        if self.is_grpc_call:  # the sweep would be too late
            runtime.loop.call_later(CALL_S, self._begin_grpc_stream, request.number)
        elif request.body_left == CHUNKED and not is_form(head) and settings.buffer != "always":
            self._streams_at = runtime.clock() + STREAM_S
        if request.body_left == CHUNKED and not self.is_grpc_call:
            self._decoder = ChunkDecoder()
        forwarded_head, first_part = split_message(request.message)
        request.edited(forwarded_head)
        self.charge_message()
        self.collect((first_part,))

    def _is_buffered(self, head: bytes) -> bool:
        """Whether the request waits for its body, instead of going to a server at once."""
        pool = self._pool
        setting = pool.state.pool.buffer
        if setting == "always" or (setting and not is_stream_request(head)):
            return True
        # As a stream, it would wait for others that may stay for hours. Once it is complete, it is
        # an ordinary request.
        size_max = math.inf if setting else self._storage.memory.body_bytes_max
        return 0 < self._request.body_left <= size_max and not pool.admits_stream

    def _begin_grpc_stream(self, number: int) -> None:
        """Treat a call that is still incomplete as a stream, whose client may await the server."""
        request = self._request
        is_current = self._connection.phase == BUSY and request.number == number
        if is_current and request.phase == COLLECTING:
            with request.contained():
                self._end_buffering()

    def collect(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Buffer a part of the body, and dispatch the request if no more is to be buffered."""
        if self._decoder is not None:
            pieces = self._decoder.feed(b"".join(pieces))
        self._spool.append(pieces)
        if self._spool.size_bytes > STREAM_BYTES_MAX:
            self._streams_at = math.inf
        self._wait_or_dispatch()

    def _spool_changed(self) -> None:
        if self._request.spooled is not None:
            self._request.spooled.send()
        else:
            self._wait_or_dispatch()

    def _wait_or_dispatch(self) -> None:
        request = self._request
        if not request.body_left or not self._make_room():
            self._end_buffering()
            return
        self._moved_at = request.runtime.now
        ends_at = self._began_at + (request.deadlines.timeouts.total_s or math.inf)
        request.collect_until(min(request.deadlines.idle_deadline, ends_at, self._streams_at))

    def _make_room(self) -> bool:
        """Prepare for more of the body. Return False if the rest has to be streamed."""
        request = self._request
        runtime = request.runtime
        spool = self._spool
        memory = self._storage.memory
        # An edge leaves large bodies to the region, which may refuse them before they are sent.
        has_disk = bool(runtime.balancer.region) and not self.is_grpc_call

        # Other clients must not be able to take the Content-Length from a small form.
        is_small_chunked = request.body_left == CHUNKED and spool.size_bytes <= STREAM_BYTES_MAX
        lacks_memory = memory.is_exhausted if has_disk else memory.is_scarce
        if lacks_memory and not is_small_chunked:
            runtime.limit_log.reached(BuiltinLimit.BUFFER_MEMORY)
            return False

        size_max = max(memory.body_bytes_max, self._storage.quota.file_bytes_max if has_disk else 0)
        known_bytes = spool.size_bytes + max(0, request.body_left)
        if known_bytes > size_max and spool.size_bytes > min(PREFIX_BYTES, size_max):
            if has_disk:
                runtime.limit_log.reached(BuiltinLimit.BUFFERED_BODY, pool=self._pool.name)
            return False

        if has_disk:
            spool.spill()
            if spool.is_full:
                self._connection.socket.pause(SLOW_DISK)
                return spool.is_writing
            self._connection.socket.resume(SLOW_DISK)
        return True

    def expire(self) -> None:
        """Handle the deadline while buffering: stream a small body, or time the client out."""
        request = self._request
        now = request.runtime.now
        if self._streams_at < math.inf and now - self._began_at >= STREAM_S:
            # Another node must not wait for a further second, in which the body may outgrow a stream.
            request.edited(marked_as_stream(request.message))
            self._end_buffering()
        elif now - self._moved_at >= request.deadlines.timeouts.idle_s:
            request.time_out_client(BuiltinLimit.IDLE_TIMEOUT)
        else:
            request.time_out_client(BuiltinLimit.TOTAL_TIMEOUT)

    def _end_buffering(self) -> None:
        """Dispatch the request with what is buffered."""
        request = self._request
        spool = self._spool
        message = request.message
        if self._decoder is not None and self._decoder.needs_chunks:
            before, after = self._decoder.framing()
            message += before
            spool.append((after,))
        elif self._decoder is not None:
            message = with_content_length(message, spool.size_bytes)

        spooled = None
        if spool.file_bytes:
            spooled = SpooledUpload(self._connection, spool)
        else:
            message = b"".join((message, *spool.parts_in_memory()))
            spool.close()
        request.collected(message, spooled, request.runtime.now - self._began_at)
        self.charge_message()
        self._connection.socket.resume(SLOW_DISK)
        self._dispatch()

    def response_done(self, status_line: bytes) -> None:
        """Report a success for a body whose server can't have read it, as Django gives."""
        request = self._request
        is_unread = request.body_left == CHUNKED and not self.is_grpc_call
        is_local = bool(request.runtime.balancer.region) and request.pool is self._pool
        if is_unread and is_local and status_line[9:10] == b"2":
            client = self._connection.client_address().decode()
            request.runtime.limit_log.reached(
                BuiltinLimit.UNREAD_BODY, pool=self._pool.name, client=client
            )

    def charge_message(self) -> None:
        """Account for the current size of the request's message."""
        self._charge(len(self._request.message))

    def _charge(self, size_bytes: int) -> None:
        self._storage.memory.buffered_bytes += size_bytes - self.message_bytes
        self.message_bytes = size_bytes

    def release(self) -> None:
        """Return the memory and the file that the request holds. May be called again."""
        self._charge(0)
        self._spool.close()
        self._request.spool_released()
        self._connection.upload_released()


class SpooledUpload:
    """Sends a body from its spool, as fast as the server of the current try reads it.

    If a limit has ended the buffering early, the client waits until the spool is sent. The rest of
    its body is then streamed.
    """

    __slots__ = ("_connection", "_spool")

    def __init__(self, connection: ClientSide, spool: Spool) -> None:
        self._connection = connection
        self._spool = spool

    @property
    def is_sent(self) -> bool:
        return not self._spool.unread_bytes

    def restart(self) -> None:
        self._spool.rewind()
        self._connection.request.part_sent()
        self.send()

    def add(self, pieces: Sequence[bytes | memoryview]) -> None:
        self._spool.append(pieces)
        self.send()

    def send(self) -> None:
        request = self._connection.request
        upstream = request.upstream
        if upstream is None:
            return
        while not (upstream.write_paused or upstream.transport.is_closing()):
            if not (data := self._spool.read()):
                break
            upstream.transport.write(data)
            request.part_sent()

        if request.body_left and (upstream.write_paused or not self.is_sent):
            self._connection.pause_body(SLOW_SERVER)
        else:
            self._connection.resume_body(SLOW_SERVER)

        if self.is_sent and not request.message:  # there will be no further try
            self._spool.close()
            request.spool_released()


def remove_chunking(request: UpstreamRequest) -> None:
    """Give a request whose chunked body came with its head a Content-Length, if it can have one."""
    head, chunks = split_message(request.message)
    decoder = ChunkDecoder()
    body = b"".join(decoder.feed(chunks))
    if not decoder.needs_chunks and not grpc.is_call(head):
        request.edited(with_content_length(head, len(body)) + body)
