"""Reads a request's body at the pace of its client, and sends it at the pace of its server.

The route's `Buffering` decides whether a request gets a server before its body is complete. Nothing
that a client sends may change that, or a few slow ones could occupy all workers of a server. Only a
body that the disk can't take is streamed after all.

A body that has fit in memory becomes part of `UpstreamRequest.message`. A larger one stays in its
spool, from which a `SpooledUpload` sends it after the message, once for each try.
"""

import math
from collections.abc import Callable, Sequence

from gslb.balancer.proxy.bodies.spool import Spool, SpoolStorage
from gslb.balancer.proxy.client_side import SLOW_DISK, ClientSide
from gslb.balancer.proxy.phases import COLLECTING
from gslb.balancer.proxy.servers.pool import ProxyPool
from gslb.balancer.proxy.servers.upstream_request import SLOW_SERVER, UpstreamRequest
from gslb.common.limit_log import PATH_BYTES_MAX
from gslb.http import grpc
from gslb.http.chunked import ChunkDecoder
from gslb.http.forwarding import is_resumable, split_message, with_content_length, without_expect
from gslb.http.listeners.http_server import BUSY
from gslb.http.request import Request
from gslb.http.request_head import CHUNKED
from gslb.model import Buffering, BuiltinLimit

CALL_S = 0.01  # a unary gRPC call is complete by then, so it can be sent again
STREAM_S = 3.0  # an upload that may be a stream is reported once it was buffered for this long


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
        has_overflowed: Whether `overflow` has ended the buffering.
    """

    __slots__ = (
        "_began_at",
        "_connection",
        "_decoder",
        "_dispatch",
        "_has_disk",
        "_pool",
        "_request",
        "_spool",
        "_storage",
        "_stream_url",
        "has_overflowed",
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
        self._has_disk = False
        self._stream_url: str | None = None  # see STREAM_S
        self._began_at = request.runtime.now
        self.message_bytes = 0
        self.has_overflowed = False

    @property
    def file_bytes(self) -> int:
        return self._spool.file_bytes

    @property
    def memory_bytes(self) -> int:
        return self.message_bytes + self._spool.memory_bytes

    @property
    def lacks_disk_space(self) -> bool:
        """Whether it waits because its client has used up its share of the disk."""
        return self._request.phase == COLLECTING and self._spool.is_at_share

    def buffer_body(self, received: Request, buffering: Buffering, *, continues: bool) -> None:
        """Start to buffer the body.

        Args:
            received: The request as the client sent it.
            buffering: That of its route.
            continues: The request has `Expect: 100-continue`.
        """
        request = self._request
        runtime = request.runtime
        is_at_edge = not runtime.balancer.region
        streams = buffering.streams_uploads and not self._would_wait_as_stream()
        may_be_grpc = streams and (self._pool.state.pool.http2 or is_at_edge)
        is_grpc_call = may_be_grpc and grpc.is_call(received.head)
        self._connection.upload_began(self, is_grpc_call=is_grpc_call)
        if streams and buffering is Buffering.OFF:
            self._end_buffering()
            return

        # As in nginx, the server isn't contacted before the body is there.
        if continues:
            request.edited(without_expect(request.message))
            request.writer.send_continue()
        if streams:  # the sweep would be too late
            runtime.loop.call_later(CALL_S, self._begin_stream, request.number)
        self._has_disk = not (streams or is_at_edge)  # an edge leaves large bodies to the region

        is_chunked = request.body_left == CHUNKED
        if buffering is Buffering.BY_DEFAULT and (is_chunked or is_resumable(received.head)):
            self._stream_url = received.host + received.path[:PATH_BYTES_MAX].decode("latin-1")
        if is_chunked and not is_grpc_call:
            self._decoder = ChunkDecoder()
        forwarded_head, first_part = split_message(request.message)
        request.edited(forwarded_head)
        self.charge_message()
        self.collect((first_part,))

    def _would_wait_as_stream(self) -> bool:
        """Whether a small body gets a server sooner if it is buffered.

        It would otherwise wait for the end of other streams, which may stay for hours.
        """
        is_small = 0 < self._request.body_left <= self._storage.memory.body_bytes_max
        return is_small and not self._pool.admits_stream

    def _begin_stream(self, number: int) -> None:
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
        request.collect_until(min(request.deadlines.idle_deadline, self._total_deadline))

    @property
    def _total_deadline(self) -> float:
        return self._began_at + (self._request.deadlines.timeouts.total_s or math.inf)

    def _make_room(self) -> bool:
        """Prepare for more of the body. Return False if the rest has to be streamed."""
        spool = self._spool
        memory = self._storage.memory
        if not self._has_disk:
            return spool.size_bytes <= memory.body_bytes_max and not memory.is_scarce

        # If memory runs short, the ResourceGuard closes requests of the client that holds the most.
        spool.spill()
        if spool.is_full:
            self._connection.socket.pause(SLOW_DISK)
            return spool.is_writing or spool.is_at_share
        self._connection.socket.resume(SLOW_DISK)
        return True

    def sweep(self, now: float) -> None:
        """Report what may be a stream, and look for disk space again. Call it while buffering."""
        if self._stream_url is not None and now - self._began_at >= STREAM_S:
            self._request.runtime.limit_log.reached(
                BuiltinLimit.BUFFERED_STREAM, url=self._stream_url
            )
            self._stream_url = None
        if self.lacks_disk_space:
            self._wait_or_dispatch()

    def overflow(self) -> None:
        """Stream the rest of the body, which frees its file for the client's other uploads."""
        self.has_overflowed = True
        self._end_buffering()

    def expire(self) -> None:
        """Handle the deadline while buffering."""
        request = self._request
        is_idle = request.runtime.now < self._total_deadline
        request.time_out_client(
            BuiltinLimit.IDLE_TIMEOUT if is_idle else BuiltinLimit.TOTAL_TIMEOUT
        )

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


def without_chunking(head: bytes, chunks: bytes) -> bytes:
    """Join a head and the whole chunked body that came with it, with a Content-Length if possible."""
    if not grpc.is_call(head):
        decoder = ChunkDecoder()
        payload = decoder.feed(chunks)
        if not decoder.needs_chunks:
            return b"".join((with_content_length(head, decoder.size_bytes), *payload))
    return head + chunks
