"""Decides how much of a request's body is buffered before it goes to a server.

A client that sends its body slowly would keep a server busy for nothing, so small bodies are
buffered until they are complete. The rest of a body is streamed, with backpressure, if it is larger
than `buffers.body`, if memory is scarce, if it is chunked and looks like a stream, or if its pool
doesn't buffer. No request waits for memory.
"""

from __future__ import annotations

from collections.abc import Iterable

from gslb.http.request_head import CHUNKED
from gslb.model import Buffers

STREAM_S = 1.0  # a chunked body that takes longer may be a stream whose client waits for the server
CALL_S = 0.01  # the same for gRPC: a unary call is complete by then, so it can be sent again
# If a body is known to be too large, the client must send this much of it to get a server.
PREFIX_BYTES = 65_536
# Smaller pieces of a body are merged, as their objects would take memory that nobody counts.
PIECE_BYTES_MIN = 16_384
MEMORY_DEFAULT_BYTES = 1 << 30  # until the worker has measured its host


class BufferMemory:
    """Accounts for the memory that request and response bodies occupy in one worker.

    Attributes:
        limit_bytes: The limit for all bodies together, from the setting `buffers.memory`.
        body_bytes_max: How much of one body is buffered, from the setting `buffers.body`.
        upload_bytes: The size of the buffered request bodies.
        transit_bytes: What waits to be written to slow clients and servers, as last measured.
    """

    def __init__(self) -> None:
        self.limit_bytes = MEMORY_DEFAULT_BYTES
        self.body_bytes_max = Buffers().body_bytes
        self.upload_bytes = 0
        self.transit_bytes = 0

    @property
    def used_bytes(self) -> int:
        return self.upload_bytes + self.transit_bytes

    @property
    def excess_bytes(self) -> int:
        """The use beyond half of the limit. The other half is reserved for streamed bodies."""
        return self.used_bytes - self.limit_bytes // 2

    @property
    def is_scarce(self) -> bool:
        """Whether at least half of the memory is in use."""
        return self.excess_bytes >= 0

    @property
    def is_exhausted(self) -> bool:
        return self.used_bytes >= self.limit_bytes


class Upload:
    """The buffered part of one request's body. Call `release` to return its memory.

    Args:
        memory: The worker's memory for bodies.
        received_bytes: The size of the head, and of the part of the body that came with it.
        left: The rest of the body in bytes, or CHUNKED.
        now: The time in monotonic seconds.
        streams_at: From this time on, the request doesn't wait for the rest of its body.

    Attributes:
        began: When the head arrived.
        moved: When the last piece arrived.
        size_bytes: The memory that is charged to this request.
    """

    __slots__ = (
        "_body_bytes",
        "_memory",
        "_pieces",
        "_size_max",
        "began",
        "moved",
        "size_bytes",
        "streams_at",
    )

    def __init__(
        self, memory: BufferMemory, received_bytes: int, left: int, now: float, streams_at: float
    ) -> None:
        self._memory = memory
        self.streams_at = streams_at
        self._pieces: list[bytes | bytearray] = []
        self._body_bytes = 0
        self._size_max = memory.body_bytes_max
        if left != CHUNKED and left > memory.body_bytes_max:
            self._size_max = min(PREFIX_BYTES, memory.body_bytes_max)
        self.began = now
        self.moved = now
        self.size_bytes = 0
        self._charge(received_bytes)

    def add(self, pieces: Iterable[bytes | memoryview], now: float) -> None:
        """Append received pieces to the body, and charge their memory."""
        before = self._body_bytes
        for piece in pieces:
            self._body_bytes += len(piece)
            if len(piece) >= PIECE_BYTES_MIN:
                # This copies only a view, which would keep its whole read in memory.
                self._pieces.append(bytes(piece))
            elif self._pieces and isinstance(self._pieces[-1], bytearray):
                self._pieces[-1].extend(piece)
            else:
                self._pieces.append(bytearray(piece))
        self._charge(self._body_bytes - before)
        self.moved = now

    @property
    def is_too_large(self) -> bool:
        return self._body_bytes > self._size_max

    def must_stream(self, now: float) -> bool:
        """Whether the request goes to a server now, although its body is incomplete."""
        return now >= self.streams_at or self.is_too_large or self._memory.is_scarce

    def take(self) -> list[bytes | bytearray]:
        """Return the body in pieces. It counts until `release`, as it may be sent again."""
        pieces = self._pieces
        self._pieces = []
        self._body_bytes = 0
        return pieces

    def release(self) -> None:
        """Return the memory, when the request is no longer buffered anywhere."""
        self._charge(-self.size_bytes)

    def _charge(self, size_bytes: int) -> None:
        self.size_bytes += size_bytes
        self._memory.upload_bytes += size_bytes
