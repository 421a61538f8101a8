"""Refuses requests whose body is larger than `max_body_size`.

A body with a Content-Length is refused before it is read. A chunked one is refused at the first
chunk that would exceed the limit, so no server gets more than the limit, or the end of such a body.
"""

from gslb.balancer.routing.request_limits import RequestLimits
from gslb.common.limit_log import LimitLog
from gslb.errors import HttpError
from gslb.http.chunked import ChunkDecoder
from gslb.http.forwarding import is_chunked
from gslb.http.own_responses import ERRORS
from gslb.model import BuiltinLimit


class BodyLimit:
    """Measures the body of one request. Its methods raise HttpError (413) if it is too large."""

    __slots__ = ("_client", "_decoder", "_limit_log", "_limits")

    def __init__(self, limits: RequestLimits, limit_log: LimitLog, client: bytes) -> None:
        self._limits = limits
        self._limit_log = limit_log
        self._client = client
        self._decoder = ChunkDecoder()

    def check_start(self, message: bytes, body_left: int) -> None:
        """Check the head and the first part of the body, as in `UpstreamRequest.message`."""
        head_end = message.index(b"\r\n\r\n") + 4
        if is_chunked(message[:head_end]):
            self.check_chunks(message[head_end:])
        else:
            self._check(len(message) - head_end + body_left)

    def check_chunks(self, data: bytes) -> None:
        """Check the next part of a chunked body."""
        self._decoder.feed(data)
        self._check(self._decoder.size_bytes)

    def _check(self, size_bytes: int) -> None:
        if size_bytes <= self._limits.body_bytes_max:
            return
        limit = BuiltinLimit.BODY_SIZE
        key = self._limits.keys.get(limit, "")
        self._limit_log.reached(limit, key=key, client=self._client.decode())
        status, detail = ERRORS["body_too_large"]
        raise HttpError(detail, blame="client", status=status, reason="body_too_large")
