"""The part of a Stream that takes the request's body, and collects it before the request goes to a server.

`balancing/limits/uploads.py` decides how long.
"""

from __future__ import annotations

import logging
import math
from abc import abstractmethod
from collections.abc import Sequence
from typing import TYPE_CHECKING

from gslb.balancing.limits.uploads import CALL_S, STREAM_S, Upload, Uploads
from gslb.http import grpc
from gslb.http.chunked import ChunkedBody
from gslb.http.request import Request
from gslb.http.request_head import CHUNKED, Field, RequestHead, is_connection_login
from gslb.listeners.http_server import BUSY
from gslb.proxy.connector import PrivateConnections
from gslb.proxy.response_writer import ResponseWriter
from gslb.proxy.rules import Rules
from gslb.proxy.runtime import Runtime
from gslb.proxy.streams.access_log import LoggedStream
from gslb.proxy.streams.request_extras import NO_EXTRAS, RequestExtras
from gslb.proxy.upstream_request import COLLECTING, IDLE, NOT_CONNECTED, WAITING

if TYPE_CHECKING:
    from gslb.proxy.connection import Connection

log = logging.getLogger("gslb.worker")


class UploadStream(LoggedStream):
    """See the module."""

    __slots__ = ("_chunks", "_rules", "_uploads")

    def __init__(
        self, runtime: Runtime, connection: Connection, writer: ResponseWriter, rules: Rules, uploads: Uploads
    ) -> None:
        super().__init__(runtime, connection, writer)
        self._rules, self._uploads = rules, uploads
        self._chunks: ChunkedBody | None = None  # the framing of the current request's body

    @abstractmethod
    def dispatch(self, target: bytes, data: bytes, end: int, specials: Sequence[Field] = ()) -> None:
        """See Stream."""

    @abstractmethod
    def fail(self, reason: str) -> None:
        """See Stream."""

    def make_extras(self) -> RequestExtras:
        if self.extras is None:
            self.extras = RequestExtras()
        return self.extras

    # ------------------------------------------------------------ framing
    def begin_request(self, data: bytes, head: RequestHead) -> tuple[Sequence[bytes | memoryview], bytes]:
        """Takes a head, and the first part of the body after it. See `split_body`."""
        request = self.request
        if request.private is None and is_connection_login(data, 0, head.end):
            request.private = PrivateConnections()
        request.body_left = head.length
        self._chunks = ChunkedBody("client") if head.length == CHUNKED else None
        return self.split_body(data[head.end :])

    def split_body(self, data: bytes) -> tuple[Sequence[bytes | memoryview], bytes]:
        """The part of `data` that is the current request's body, as it is forwarded, and what else is there."""
        request = self.request
        if self._chunks is not None:
            pieces, used = self._chunks.feed(data)
            if self._chunks.done:
                request.body_left, self._chunks = 0, None
            return pieces, data[used:]
        body = data[: request.body_left]
        request.body_left -= len(body)
        return [body] if body else [], data[len(body) :]

    # ------------------------------------------------------------ requests that their client can keep unfinished
    def begin(
        self, target: bytes, data: bytes, end: int, specials: Sequence[Field] = (), *, at_once: bool = False
    ) -> None:
        """As `dispatch`, for a request with an incomplete body or with an upgrade. `at_once`: collects no body."""
        request, extras, address = self.request, self.make_extras(), self._address(specials)
        head = data[:end]
        pool = self._rules.find_pool(Request(request.method, self.host, target, head, address))
        if pool is None or not (request.body_left or extras.upgrade):  # it occupies no server, or not for long
            self.dispatch(target, data, end, specials)
            return
        self._begin_log(target, specials)
        at_once = at_once or not pool.state.pool.buffer
        is_call = (pool.state.pool.http2 or not self._runtime.balancer.region) and grpc.is_call(head)  # or at an edge
        request.pool, request.started, request.phase = pool, self._runtime.clock(), COLLECTING
        extras.upload = Upload(
            self._uploads, address, pool.name, len(request.message), self._runtime.now,
            at_once=at_once, is_tunnel=bool(extras.upgrade), is_call=is_call,
        )  # fmt: skip
        extras.begun = target, head, end, specials
        if is_call:
            self._runtime.loop.call_later(CALL_S, self._begin_stream, extras.upload)
        self.collect(())

    def _begin_stream(self, upload: Upload) -> None:
        """If this call of gRPC is still incomplete, it is a stream: its client may wait for the server."""
        upload.at_once = True
        is_current = self._connection.phase == BUSY and (self.extras or NO_EXTRAS).upload is upload
        if is_current and self.request.phase == COLLECTING:
            self.collect(())

    @property
    def _total_s(self) -> float:
        return self._runtime.balancer.timeouts.total_s or math.inf

    @property
    def collects(self) -> bool:
        """Whether the next part of the body is collected."""
        upload = (self.extras or NO_EXTRAS).upload
        return self.request.phase == COLLECTING and upload is not None and not upload.is_full

    def collect(self, pieces: Sequence[bytes | memoryview]) -> None:
        """Collects a part of the body. If it was the last one, or no more is collected, the request goes on."""
        request, extras, runtime = self.request, self.extras or NO_EXTRAS, self._runtime
        upload, pool, now = extras.upload, request.pool, runtime.now
        if upload is None or pool is None:  # never so: for the type checker
            return
        if pieces:
            upload.add(pieces, now)
        if upload.may_go(request.body_left, pool.places, now):
            request.message = b"".join((request.message, upload.take()))
            request.phase, request.collected_s = IDLE, now - upload.began
            self.dispatch(*extras.begun)
            if request.phase == WAITING and request.body_left:
                self._connection.resume_body(NOT_CONNECTED)
            return
        request.deadline = min(runtime.idle_deadline, upload.began + self._total_s)
        if upload.is_full or request.body_left == CHUNKED:
            request.deadline = now + STREAM_S
        if upload.is_full and request.body_left:  # the client has too many unfinished requests at servers
            self._connection.pause_body(NOT_CONNECTED)

    def expire_collecting(self) -> None:
        """The deadline has passed: of a chunked body that goes on, of one that is late, or of a wait for a place."""
        self.collect(())
        request, upload, runtime = self.request, (self.extras or NO_EXTRAS).upload, self._runtime
        if request.phase != COLLECTING or upload is None:
            return
        timeouts, waited_s = runtime.balancer.timeouts, runtime.now - upload.moved
        if not upload.is_full:
            if waited_s >= timeouts.idle_s or runtime.now >= upload.began + self._total_s:
                request.time_out_client()
        elif waited_s >= timeouts.first_byte_s:
            if not self._uploads.told:
                self._uploads.told = True
                why = "a client has too many unfinished requests; if it is a proxy, list it in trusted_proxies"
                log.warning(why, extra={"client": self._connection.peer.address.decode(), "pool": upload.pool})
            request.cancel()
            self.fail("too_many_uploads")
