"""A tunnel between a client and a server after a protocol switch (RFC 9110 §7.8, RFC 6455).

Both transports get a new protocol, so the hot path of requests needs no tests for tunnels. Tunnels
support backpressure and half-closed connections. The proxy's sweep closes idle ones.

The proxy can send its own frame to the client of a WebSocket only at a frame boundary. Boundaries
can't be recognised in the middle of the stream, so the server's frames are followed from the first
one, by their lengths alone.
"""

import asyncio
import math
from collections import deque
from typing import Protocol

from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.upstream import Upstream
from gslb.http.scheduler import LARGE_READ_BYTES
from gslb.http.socket_reader import LONG_READ_BYTES, SLOW_SINK, CloseTimeout, SocketReader
from gslb.http.websocket import CLOSE, frame_end, frames_end

# The connections of a tunnel that was asked to leave are closed within this time.
ANSWER_S = 5.0

# After a restart in place, WebSockets leave within this time. An old worker may stay for hours.
WEBSOCKETS_LEAVE_S = 60.0


class TunnelClient(Protocol):
    """What a Tunnel needs from the client's connection."""

    runtime: Runtime
    transport: asyncio.Transport
    deadline: float

    def tunnel_ended(self, upstream: Upstream) -> None: ...


class Tunnel:
    """Takes over both connections, and copies data between them.

    Args:
        client: The client's connection.
        reader: The reader of its socket.
        upstream: The connection to the server.
        early: What the server has sent after its 101 response.
        websocket: Whether the new protocol is WebSocket.
    """

    __slots__ = ("_open_ends", "client", "client_end", "is_leaving", "upstream")

    def __init__(
        self,
        client: TunnelClient,
        reader: SocketReader,
        upstream: Upstream,
        early: bytes,
        *,
        websocket: bool,
    ) -> None:
        self.client = client
        self.upstream = upstream
        self.is_leaving = False  # `leave` was called
        self._open_ends = 2  # the ends that haven't closed yet

        server_end = WebSocketEnd(self, upstream) if websocket else TunnelEnd(self, upstream)
        self.client_end = ClientEnd(self, reader)
        self.client_end.other = server_end
        server_end.other = self.client_end

        # Take over both transports, and forward what the server has sent already.
        client.deadline = client.runtime.tunnel_deadline
        reader.transport.set_protocol(self.client_end)
        upstream.transport.set_protocol(server_end)
        if early:
            server_end.data_received(early)

    @property
    def is_websocket(self) -> bool:
        """Whether it is a WebSocket, whose client can be asked to reconnect."""
        return isinstance(self.client_end.other, WebSocketEnd)

    def leave(self) -> None:
        """Ask the client of a WebSocket to reconnect. Flush and close any other tunnel."""
        self.is_leaving = True
        server_end = self.client_end.other
        if isinstance(server_end, WebSocketEnd):
            server_end.leave()
        else:
            self.client_end.transport.close()

    def lost(self, end: TunnelEnd) -> None:
        """Flush and close the other end, after `end` has closed."""
        other = end.other.transport
        # Without a timeout, a peer that is blocked in a write would never learn of the end.
        if not other.is_closing() and other.get_write_buffer_size():
            CloseTimeout(other)
        other.close()
        self._open_ends -= 1
        if not self._open_ends:
            self.client.tunnel_ended(self.upstream)
            # Break the reference cycles, so that nothing waits for the garbage collector.
            del self.client_end.other, self.client_end, self.client, self.upstream


class TunnelDrain:
    """Closes the tunnels that leave (long_connections.py), and paces WebSockets before a stop."""

    def __init__(self) -> None:
        # The clients that were asked to leave, each with the time when it is aborted.
        self._leaving: deque[tuple[float, asyncio.Transport]] = deque()
        # Before the worker stops, the WebSockets leave between these two times.
        self._first_leaves_at = math.inf
        self._last_leaves_at = math.inf

    def stop(self, grace_s: float, now: float) -> None:
        """Schedule WebSockets to leave in the last quarter of `grace_s`, with time to answer."""
        grace_s = min(grace_s, WEBSOCKETS_LEAVE_S)
        self._last_leaves_at = now + grace_s - min(ANSWER_S, grace_s / 4)
        self._first_leaves_at = self._last_leaves_at - grace_s / 4

    def due_before_stop(self, websockets: int, interval_s: float, now: float) -> int:
        """Return how many of the remaining `websockets` must leave within `interval_s`.

        They are spread evenly over the time, because their clients reconnect immediately.
        """
        if now < self._first_leaves_at:
            return 0
        left_s = max(interval_s, self._last_leaves_at - now)
        return math.ceil(websockets * interval_s / left_s)

    def begin_close(self, tunnel: Tunnel, now: float) -> None:
        """Ask a tunnel to close, and schedule its abort in case it doesn't."""
        self._leaving.append((now + ANSWER_S, tunnel.client.transport))
        tunnel.leave()

    def close_late(self, now: float) -> None:
        """Abort the leaving tunnels that are still open after ANSWER_S."""
        while self._leaving and self._leaving[0][0] < now:
            _, transport = self._leaving.popleft()
            transport.abort()


class TunnelEnd(asyncio.Protocol):
    """One end of a tunnel. What it receives is written to the other end."""

    __slots__ = ("ended", "other", "reader", "transport", "tunnel")
    other: TunnelEnd

    def __init__(self, tunnel: Tunnel, reader: SocketReader) -> None:
        self.tunnel = tunnel
        self.reader = reader
        self.transport = reader.transport
        # This becomes true when the peer has closed its sending side.
        self.ended = False

    def data_received(self, data: bytes) -> None:
        """Forward data from the server. ClientEnd has the other direction."""
        client = self.tunnel.client
        client.deadline = client.runtime.tunnel_deadline
        if client in client.runtime.sweep_schedule.resting:
            client.runtime.sweep_schedule.wake(client)
        client.runtime.sent += len(data)

        if len(data) > LARGE_READ_BYTES:
            client.runtime.turn.note_large_read()
        if client.runtime.is_congested:
            self.reader.end_turn()

        self.other.transport.write(data)

    def pause_writing(self) -> None:
        """Stop reading from the other end, because this one reads slowly."""
        self.other.reader.pause(SLOW_SINK)

    def resume_writing(self) -> None:
        self.other.reader.resume(SLOW_SINK)

    def eof_received(self) -> bool:
        """Pass a half-close on to the other end, and return whether this end stays open.

        Our TLS transport can't send a half-close, so the tunnel ends if the other end has TLS.
        """
        self.ended = True
        other = self.other
        if other.ended or other.transport.is_closing() or not other.transport.can_write_eof():
            return False

        other.transport.write_eof()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        # A write may find a reset before the peer's last bytes were read, such as a close frame.
        if exc and not self.other.transport.is_closing() and (late := self.reader.unread()):
            self.data_received(late)
        self.tunnel.lost(self)


class ClientEnd(TunnelEnd):
    """The client's end of a tunnel, which forwards data to the server."""

    __slots__ = ()

    def data_received(self, data: bytes) -> None:
        client = self.tunnel.client
        runtime = client.runtime
        client.deadline = runtime.tunnel_deadline
        if client in runtime.sweep_schedule.resting:
            runtime.sweep_schedule.wake(client)
        runtime.received += len(data)

        if len(data) > LARGE_READ_BYTES:
            runtime.turn.note_large_read()
        if runtime.is_congested:
            self.reader.end_turn()

        self.other.transport.write(data)


class WebSocketEnd(TunnelEnd):
    """The server's end of a WebSocket. It knows where the next frame begins."""

    __slots__ = ("_frame_remaining", "_partial_header")

    def __init__(self, tunnel: Tunnel, reader: SocketReader) -> None:
        super().__init__(tunnel, reader)

        # This is the number of bytes until the next frame begins.
        self._frame_remaining = 0
        # This is the start of an incomplete frame header. While there is one, `_frame_remaining` is
        # 1, which keeps `data_received` off its fast path.
        self._partial_header = b""

    def data_received(self, data: bytes) -> None:
        client = self.tunnel.client
        runtime = client.runtime
        client.deadline = runtime.tunnel_deadline
        if client in runtime.sweep_schedule.resting:
            runtime.sweep_schedule.wake(client)
        size = len(data)
        runtime.sent += size

        # Usually, the data is exactly one short frame, which needs no tracking. Such a frame has a
        # header of two bytes, and the second one is the length of its payload.
        if self._frame_remaining or not 1 < size < 128 or data[1] + 2 != size:
            self._track_frames(data)
            if size > LARGE_READ_BYTES:
                runtime.turn.note_large_read()

        if runtime.is_congested:
            self.reader.end_turn()
        self.other.transport.write(data)

    def _track_frames(self, data: bytes) -> None:
        """Skip over the frames in `data`, to find out where the next frame begins."""
        offset = self._frame_remaining
        if self._partial_header:
            data = self._partial_header + data
            offset = 0
            self._partial_header = b""

        size = len(data)
        if size > LONG_READ_BYTES:
            self.reader.end_turn()

        while offset < size:
            end = frames_end(data, offset)
            # The data ends within a header, so the length of this frame isn't known yet.
            if not end:
                self._partial_header = data[offset:]
                self._frame_remaining = 1
                return
            offset = end
        self._frame_remaining = offset - size

    def leave(self) -> None:
        """Send the client a close frame after the current frame, and nothing more."""
        end = LeavingEnd(self.tunnel, self.reader)
        end.ended = self.ended
        end.other = self.other
        self.other.other = end
        end.start(self._frame_remaining, self._partial_header)
        self.transport.set_protocol(end)


class LeavingEnd(TunnelEnd):
    """The server's end of a WebSocket whose client is asked to leave.

    The client answers the close frame. The server gets that answer, and closes the connection
    (RFC 6455 §7.1.1).
    """

    __slots__ = ("_bytes_left", "_partial_header")

    def start(self, left: int, head: bytes) -> None:
        """Send the close frame as soon as the current frame has ended.

        Args:
            left: The bytes of the current frame that are still to come.
            head: The start of its header, if that is incomplete.
        """
        self._bytes_left = left
        self._partial_header = head
        if not left:
            self._send_close_frame(b"")

    def data_received(self, data: bytes) -> None:
        # Complete the header of the current frame to learn where the frame ends.
        if self._partial_header:
            head = self._partial_header + data
            end = frame_end(head, 0)
            if not end:
                self._partial_header = head
                self._send(data)
                return
            self._bytes_left = end - len(self._partial_header)
            self._partial_header = b""

        # Forward the rest of the current frame. Anything after it is discarded.
        if self._bytes_left > len(data):
            self._bytes_left -= len(data)
            self._send(data)
        elif self._bytes_left:
            self._send_close_frame(data[: self._bytes_left])

    def _send_close_frame(self, rest: bytes) -> None:
        """Send the `rest` of the current frame, followed by the close frame."""
        self._bytes_left = 0
        self._send(rest + CLOSE)

    def _send(self, data: bytes) -> None:
        self.tunnel.client.runtime.sent += len(data)
        self.other.transport.write(data)
