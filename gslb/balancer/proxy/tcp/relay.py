"""Relays bytes between two sockets: small messages by recv and send, bulk data by splice(2).

Most connections carry small messages and are idle in between, so they need two sockets and no
buffer. A direction that often fills the read buffer gets a pipe; from then on its bytes are not
copied into this process. If one side doesn't read, the other is not read (backpressure). If one
side stops sending, the other may continue (half-close). There are no Tasks and no transports, only
callbacks of the event loop on sockets.

A reset is passed on as a reset, but only after the bytes before it, which often say why the peer
has left. Our own reset would discard what the kernel hasn't delivered yet.
"""

import asyncio
import contextlib
import fcntl
import math
import os
import resource
import socket
from collections.abc import Callable

from gslb.balancer.proxy.tcp.ending import Ending
from gslb.common.socket_watch import SocketWatch
from gslb.http.listeners.client_socket import RESET_ON_CLOSE
from gslb.http.socket_reader import send_queue_bytes

READ_BYTES_MAX = 65_536
BULK_AFTER = 8  # after this many full buffers in a row, a pipe is used
PIPE_BYTES = 262_144
# Pipes use only the first eighth of the descriptors, so that they take none from clients.
PIPES_SHARE = 8
# After one side's reset, the other side is reset too if it takes none of the last bytes for this long.
RESET_LINGER_S = 5.0
_SPLICE_FLAGS = os.SPLICE_F_MOVE | os.SPLICE_F_NONBLOCK
_F_SETPIPE_SZ = 1031  # not every build of Python has this constant of fcntl


class RelayDirection:
    """Copies data in one direction, from a source socket to a sink socket.

    It starts to read as soon as it is created. While the sink can't take more data, the source
    isn't read.
    """

    __slots__ = (
        "_full_reads",
        "_loop",
        "_pending",
        "_pipe",
        "_piped_bytes",
        "_relay",
        "_sink",
        "_source",
        "_watch",
        "bytes_counted",
        "bytes_moved",
        "ended",
        "is_reading",
    )

    def __init__(self, relay: Relay, source: socket.socket, sink: socket.socket) -> None:
        self._relay = relay
        self._source = source
        self._sink = sink
        self._loop = relay.loop
        self._pending = memoryview(b"")  # was read, but the sink has not taken it yet
        self._pipe: tuple[int, int] | None = None
        self._piped_bytes = 0  # bytes in the pipe
        self._full_reads = 0  # reads in a row that filled the buffer
        self.ended = False  # the sink has all data of the source, or can't take any more
        self.is_reading = True
        self.bytes_moved = 0
        self.bytes_counted = 0  # those that the session has added to the metrics
        self._watch = SocketWatch(self._loop, source.fileno(), self._on_readable)

    # From the source

    def _on_readable(self) -> None:
        relay = self._relay
        if not relay.active:
            relay.became_active()
        try:
            if self._pipe is not None:
                self._splice(self._pipe)
                return
            data = self._source.recv(READ_BYTES_MAX)
            if not data:
                self._forward_end()
                return
            self.bytes_moved += len(data)
            sent = self._send(data)
        except BlockingIOError, InterruptedError:
            return
        except OSError:
            relay.on_reset(self._source)
            self._forward_end()
            return
        except Exception:
            relay.abort(Ending.INTERNAL_ERROR)  # data may be lost
            raise  # the event loop logs it
        if sent < len(data):
            self._pending = memoryview(data)[sent:]
            self._wait_for_sink()
        elif sent == READ_BYTES_MAX:
            self._full_reads += 1
            if self._full_reads == BULK_AFTER:
                self._open_pipe()
        else:
            self._full_reads = 0

    def _send(self, data: bytes | memoryview) -> int:
        try:
            return self._sink.send(data)
        except BlockingIOError, InterruptedError:
            return 0
        except OSError:
            self._relay.on_reset(self._sink)
            return 0

    def _open_pipe(self) -> None:
        """Open a pipe, unless descriptors or pipe memory are scarce. Then recv and send stay.

        The kernel assigns the lowest free descriptors, so their numbers show how many are in use.
        """
        with contextlib.suppress(OSError):
            pipe = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
            read_end, write_end = pipe
            descriptors_max, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
            if write_end > descriptors_max // PIPES_SHARE:
                os.close(read_end)
                os.close(write_end)
                return
            self._pipe = pipe
            fcntl.fcntl(write_end, _F_SETPIPE_SZ, PIPE_BYTES)

    def _splice(self, pipe: tuple[int, int]) -> None:
        """Move data from the source through the pipe to the sink.

        The pipe is empty whenever the source is read.
        """
        count = os.splice(self._source.fileno(), pipe[1], PIPE_BYTES, flags=_SPLICE_FLAGS)
        if not count:
            self._forward_end()
            return
        self.bytes_moved += count
        self._piped_bytes += count
        self._drain_pipe(pipe)
        if self._piped_bytes:
            self._wait_for_sink()

    def _drain_pipe(self, pipe: tuple[int, int]) -> None:
        try:
            while self._piped_bytes:
                self._piped_bytes -= os.splice(
                    pipe[0], self._sink.fileno(), self._piped_bytes, flags=_SPLICE_FLAGS
                )
        except BlockingIOError:
            pass
        except OSError:
            self._relay.on_reset(self._sink)

    # To a sink that is full

    def _wait_for_sink(self) -> None:
        if self.ended:  # the sink was reset
            return
        self.is_reading = False
        self._watch.cancel()
        self._watch = SocketWatch(self._loop, self._sink.fileno(), self._on_writable, writable=True)

    def _on_writable(self) -> None:
        self._relay.became_active()
        try:
            if self._pending:
                self._pending = self._pending[self._send(self._pending) :]
            elif self._pipe is not None:
                self._drain_pipe(self._pipe)
        except Exception:
            self._relay.abort(Ending.INTERNAL_ERROR)
            raise
        if not self._pending and not self._piped_bytes:
            self.is_reading = True
            self._watch.cancel()
            self._watch = SocketWatch(self._loop, self._source.fileno(), self._on_readable)

    # Closing

    def _forward_end(self) -> None:
        """Pass the source's end on. Nothing is pending, or the source would not be read."""
        self.close()
        # The kernel reports a reset only once. If a write has found it, the last read looks like EOF.
        if self._relay.reset_by is None:
            with contextlib.suppress(OSError):  # the sink is closed, too
                self._sink.shutdown(socket.SHUT_WR)
        self._relay.half_ended()

    def close(self) -> None:
        """Stop copying, and free everything but the sockets."""
        self.ended = True
        self.is_reading = False
        self._watch.cancel()
        if self._pipe is not None:
            for descriptor in self._pipe:
                os.close(descriptor)
            self._pipe = None

    def detach(self) -> None:
        """Forget the relay. Call this only after `close`, when no callback is running."""
        del self._relay


class Relay:
    """Copies data between a client and a server until both have finished.

    The relay takes over both sockets, and closes them at the end.

    Args:
        loop: The worker's event loop.
        client: The connected, non-blocking socket of the client.
        server: The connected, non-blocking socket of the server.
        on_end: Called once with the cause of the end, after both sockets are closed.
        on_active: Called whenever an event on a socket sets `active`.
    """

    __slots__ = (
        "_closed",
        "_ending",
        "_linger_ends",
        "_on_active",
        "_on_end",
        "_undelivered",
        "active",
        "client",
        "loop",
        "received",
        "reset_by",
        "sent",
        "server",
    )
    _from_client = RelayDirection
    _to_client = RelayDirection

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        client: socket.socket,
        server: socket.socket,
        on_end: Callable[[Ending], None],
        on_active: Callable[[], None],
    ) -> None:
        self.loop = loop
        self.client = client
        self.server = server
        self._on_end = on_end
        self._on_active = on_active
        self.active = True  # bytes were moved since the last sweep
        self._closed = False
        self._ending = Ending.CLIENT_CLOSED  # the first reset, or else the first EOF
        self.reset_by: socket.socket | None = None  # the first socket that had an error
        self._undelivered = -1  # at the last sweep since then
        self._linger_ends = math.inf
        self.received = self._from_client(self, client, server)
        self.sent = self._to_client(self, server, client)

    @property
    def needs_sweep(self) -> bool:
        """Whether a socket isn't being read, so that only `sweep` would notice its reset."""
        return not (self.received.is_reading and self.sent.is_reading)

    def became_active(self) -> None:
        self.active = True
        self._on_active()

    def half_ended(self) -> None:
        """Note that one direction has passed on all data of its source."""
        if self.reset_by is None and not self.received.ended:
            self._ending = Ending.SERVER_CLOSED
        self._close_if_done()

    def on_reset(self, sock: socket.socket) -> None:
        """Stop writing to a socket that has an error. What it has received is still passed on."""
        if self.reset_by is None:
            self.reset_by = sock
            self._ending = Ending.CLIENT_RESET if sock is self.client else Ending.SERVER_RESET
        elif self.reset_by is not sock:
            self.abort(self._ending)  # nobody is left to read anything
        (self.sent if sock is self.client else self.received).close()
        self._close_if_done()

    def _close_if_done(self) -> None:
        """Close the relay if both directions have ended, and a reset would discard nothing."""
        if self._closed or not (self.received.ended and self.sent.ended):
            return
        if self.reset_by is None:
            self._close(self._ending)
        elif not self._undelivered_bytes():
            self.abort(self._ending)

    def sweep(self, now: float) -> None:
        """Find a reset on a socket that isn't being read, and pass on one that had to wait."""
        for sock, direction in ((self.client, self.received), (self.server, self.sent)):
            is_unwatched = not (direction.is_reading or self._closed)
            if is_unwatched and sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
                self.on_reset(sock)
        if self.reset_by is None or self._closed:
            return

        undelivered = self._undelivered_bytes()
        if self.active or undelivered != self._undelivered:
            self._undelivered = undelivered
            self._linger_ends = now + RESET_LINGER_S
        if now > self._linger_ends:
            self.abort(self._ending)
        self._close_if_done()

    def _undelivered_bytes(self) -> int:
        """Return how many bytes the side that wasn't reset has yet to acknowledge."""
        return send_queue_bytes(self.server if self.reset_by is self.client else self.client)

    def abort(self, ending: Ending) -> None:
        """Close both sockets with a RST, so that neither side takes this for a normal end."""
        for sock in (self.client, self.server):
            with contextlib.suppress(OSError):
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        self._close(ending)

    def _close(self, ending: Ending) -> None:
        if self._closed:
            return
        self._closed = True
        for direction in (self.received, self.sent):
            direction.close()
        self.client.close()
        self.server.close()
        # A direction whose callback has led here still needs the relay until that callback returns.
        self.loop.call_soon(self._break_cycles)
        self._on_end(ending)

    def _break_cycles(self) -> None:
        """Let the closed relay and its owner be freed without the garbage collector."""
        self.received.detach()
        self.sent.detach()
        del self._on_end, self._on_active
