"""DNS servers over UDP and TCP, which pass each query to `Responder.respond`.

UDP: each wake-up of the event loop reads a limited batch of packets, and nothing is logged for
single packets. A burst is answered in full. In a sustained flood, clients without a cached answer
get a truncated one, so that they retry over TCP. Known resolvers have sockets of their own, and
large responses are rate limited: see floods/. There are two loops with the same behaviour: one in
Python, which is the reference, and an optional compiled one (`_speedups.c`).

TCP (RFC 7766): queries are answered in order, including pipelined ones, and clients are served
round-robin. A client may have any number of connections until descriptors or memory run out: see
`TcpConnections`.

Both work on plain asyncio and on uvloop.
"""

import asyncio
import contextlib
import errno
import itertools
import logging
import math
import mmap
import random
import socket
import struct
import time
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from functools import partial
from typing import Protocol, cast

from gslb.common.limit_log import LimitLog
from gslb.common.request_logs.request_log import RequestLog
from gslb.common.socket_watch import SocketWatch
from gslb.common.tasks import keep_running
from gslb.edge.dns import speedups
from gslb.edge.dns.connection_set import ConnectionSet
from gslb.edge.dns.edns import IDLE_TIMEOUT_S
from gslb.edge.dns.floods.guard import FloodGuard
from gslb.edge.dns.query_lines import QueryLines, QueryRecord
from gslb.edge.dns.responder import Responder
from gslb.edge.dns.steered_answers import CacheMissLimitError
from gslb.edge.dns.wire import is_update
from gslb.http.client_address import NOBODY, client_of, parse_address
from gslb.http.sweeper import Sweep, Sweeper
from gslb.model import BuiltinLimit

# Packets for each wake-up, so that other sockets are served, too. They take about 1 ms, or 4 ms if
# no answer is cached.
BATCH_MAX = 64
# A longer receive queue is a backlog. This is 300 packets or more, which a worker answers in 20 ms
# if no answer is cached.
QUEUE_BYTES_MAX = 1 << 18
# Packets that are answered in full despite a backlog. Beyond these, it counts as a flood.
BURST_MAX = 4096
# After this time without a backlog, the next backlog counts as a new burst.
CALM_S = 1.0
# Uncached answers in each batch of a flood, so that not all clients need TCP after a change.
CACHE_MISSES_MAX = 8
# How much of a UDP packet is read. With every option that we support, a query has 350 bytes at
# most. For up to 479 bytes the memory comes from Python's own allocator, which saves 0.3 µs. Only a
# dynamic update needs more.
SHORT_READ_BYTES = 479
FULL_READ_BYTES = 65_535
# TCP connections of one worker, even if there are more descriptors. Each takes 2 KB, and at most
# 12 KB unless it is buffering.
CONNECTIONS_MAX = 65_536
# Connections whose clients send much, or read too slowly. Each takes 180 KB at most.
BUFFERING_MAX = 1024
# A connection is idle after this time without a query or an answer.
ACTIVE_S = 1.0
# A connection is not idle while control works on its update, which may take longer than
# IDLE_TIMEOUT_S. This limit is for updates that get no answer, such as too many repetitions.
RELAY_WAIT_S = 15.0
# Bytes received over TCP and not answered yet. A connection with more counts as buffering.
PENDING_BYTES_MAX = 4096
# A connection gets this many queries answered before others are served. That takes 1 or 2 ms.
QUERIES_PER_TURN_MAX = 16
# A turn also ends after this many bytes of queries, because each KiB may take 100 µs.
QUERY_BYTES_PER_TURN = 1 << 12
# A turn also ends after this many bytes of answers. The last answer may exceed the limit.
ANSWER_BYTES_PER_TURN = 1 << 14
# The size of the kernel's receive buffer for each connection.
RECEIVE_BUFFER_BYTES = 1 << 14
# No more queries are read from a client with more unsent bytes, beyond the kernel's buffer.
WRITE_BYTES_MAX = 1 << 12
# How much of a message is kept for the query log: any query, but not all of a large update.
LOGGED_BYTES_MAX = 4096
SWEEP_INTERVAL_S = 1.0
BACKLOG = 4096
_SO_MEMINFO = 55
# The result of SO_MEMINFO (linux/sock_diag.h) starts with the queued bytes and the buffer's size.
# It ends with the number of dropped packets.
_MEMINFO = struct.Struct("=9I")

# Errors that concern a single client, or full buffers. The socket still works after them.
_TEMPORARY_ERRORS = frozenset(
    {
        errno.ECONNREFUSED,
        errno.EHOSTUNREACH,
        errno.ENETUNREACH,
        errno.EHOSTDOWN,
        errno.ENETDOWN,
        errno.EPROTO,
        errno.ENOPROTOOPT,
        errno.EMSGSIZE,
        errno.ENOBUFS,
        errno.ENOMEM,
        errno.EPERM,
        errno.EACCES,
        errno.EINTR,
    }
)

Respond = Callable[[bytes, str, str, float], bytes | None]  # see Responder.respond
_Exchange = tuple[bytes, bytes | None, str]  # a packet, its answer and its source

log = logging.getLogger("gslb.dns")


class SendAnswer(Protocol):
    """Sends the answer to a relayed packet."""

    def __call__(self, answer: bytes, *, more: bool = False) -> bool | None:
        """Send a message to the client.

        Args:
            answer: The message. For b"", nothing is sent.
            more: Whether further messages follow.

        Returns:
            Whether the client can receive more now, or None if it has disconnected.
        """


# Receives a packet that `respond` can't answer, and its source address.
Relay = Callable[[bytes, str, SendAnswer], None]


def logged(respond: Respond, query_log: RequestLog[QueryLines, QueryRecord] | None) -> Respond:
    """Wrap `respond`, so that it also writes a sample of the packets to the query log, if any."""
    if query_log is None:
        return respond
    # Looked up once here, not for each query.
    share = query_log.share
    add = query_log.add
    clock = time.time
    chance = random.random

    def respond_and_log(wire: bytes, source: str, transport: str, now: float) -> bytes | None:
        answer = respond(wire, source, transport, now)
        if chance() < share:
            add((clock(), source, transport, wire[:LOGGED_BYTES_MAX], answer or None))
        return answer

    return respond_and_log


class UdpServer:
    """Answers the queries that arrive at one bound, non-blocking UDP socket.

    After `start`, the event loop calls it whenever the socket is readable. Packets that the
    responder can't answer, such as dynamic updates, are passed to `relay`.
    """

    def __init__(
        self,
        sock: socket.socket,
        responder: Responder,
        now: Callable[[], float],
        limit_log: LimitLog,
        *,
        relay: Relay = lambda *_: None,
        guard: FloodGuard | None = None,
        is_for_known: bool = False,
    ) -> None:
        """`now` is the clock of the Status. `is_for_known` marks the socket of known resolvers."""
        self._sock = sock
        self._responder = responder
        self._now = now
        self.respond: Respond = responder.respond  # see `log_to`
        self._relay = relay
        self._has_backlog = False
        self._has_truncated_update = False
        self._limit_log = limit_log
        self._flooded = False

        # When the queue last exceeded QUEUE_BYTES_MAX, and the packets since that burst began.
        self._backlog_at = -math.inf
        self._burst = 0

        # For the compiled loop. Only those pages of the buffer take memory that packets have used.
        self._speedups = speedups.MODULE
        self._buffer = mmap.mmap(-1, BATCH_MAX * FULL_READ_BYTES, mmap.MAP_PRIVATE)
        self._has_query_log = False
        # The long packets of its last batch, each of which is relayed in a turn of its own.
        self._long_packets: deque[tuple[bytes, tuple[str, int]]] = deque()

        self._guard = guard or FloodGuard(responder, limit_log)
        self._is_for_known = is_for_known
        # The kernel's count of dropped packets, which includes those of earlier workers.
        self._drops = self._queue_state()[2]

        self._loop: asyncio.AbstractEventLoop | None = None
        self._watch: SocketWatch  # while there is a loop

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._watch = SocketWatch(loop, self._sock.fileno(), self._drain)

    def log_to(self, query_log: RequestLog[QueryLines, QueryRecord] | None) -> None:
        """Start, change or stop the query log."""
        self.respond = logged(self._responder.respond, query_log)
        self._has_query_log = query_log is not None

    def close(self) -> None:
        """Answer a last batch of queued packets, and close the socket."""
        if self._loop is not None:
            self._drain()
            self._stop()
        self._sock.close()

    def _stop(self) -> None:
        if self._loop is not None:
            self._watch.cancel()
            self._loop = None

    def _drain(self) -> None:
        """Answer up to BATCH_MAX packets. The event loop calls this again if there are more."""
        if self._long_packets:
            return
        now = self._now()

        # Only an update needs a full read. A worker with a backlog saves time with short reads,
        # until one of them truncates an update.
        reads_in_full = self._responder.takes_updates and (
            self._has_truncated_update or not self._has_backlog
        )
        packet_bytes = FULL_READ_BYTES if reads_in_full else SHORT_READ_BYTES

        # During a flood, only a few uncached queries of each batch get a full answer.
        if self._flooded:
            self._responder.allow_cache_misses(CACHE_MISSES_MAX)

        if self._speedups is None:
            received, last = self._answer_one_by_one(packet_bytes, now)
        else:
            received, last = self._answer_batch(packet_bytes, now)

        if received:
            self._responder.settle("udp", received)
        if self._flooded:
            self._responder.allow_cache_misses(math.inf)

        # A full batch suggests that more packets are waiting. Only then is the queue measured.
        self._has_backlog = received == BATCH_MAX
        self._flooded = received == BATCH_MAX and self._is_flood(now)
        if last and (self._guard.samples_left or self._flooded):
            self._sample(*last, now)

    def _answer_one_by_one(self, packet_bytes: int, now: float) -> tuple[int, _Exchange | None]:
        """Run the Python loop. Return the number of packets, and the last of them."""
        # This loop runs for every UDP query. It is dense on purpose: methods are bound to locals
        # and no helper is called for a normal query, since each call costs throughput.
        receive, send, respond = self._sock.recvfrom, self._sock.sendto, self.respond
        received = 0

        for _ in range(BATCH_MAX):
            try:
                wire, peer = receive(packet_bytes)
            except BlockingIOError:
                break
            except OSError as error:
                if self._survives(error):
                    continue
                break

            received += 1
            try:
                answer = respond(wire, peer[0], "udp", now)
            except CacheMissLimitError:
                answer = self._responder.over_tcp(wire)

            if answer:
                # Smaller answers are never limited: see FREE_FACTOR in floods/rate_limit.py.
                if len(answer) > 3 * len(wire) + 56:
                    answer = self._guard.limit(wire, answer, peer[0], now)
                try:
                    send(answer, peer)
                except OSError:
                    # The buffers are full, or the client is unreachable. It will try again.
                    self._responder.counters.unsent()
            elif answer is not None:
                # An empty answer is FOR_CONTROL, which means that the packet has to be relayed.
                self._relay_packet(wire, peer, is_truncated=len(wire) == packet_bytes)
                # A long packet may have taken as much time as a whole batch.
                if len(wire) > QUERY_BYTES_PER_TURN:
                    break

        return received, (wire, answer, peer[0]) if received else None

    def _answer_batch(self, packet_bytes: int, now: float) -> tuple[int, _Exchange | None]:
        """Run the compiled loop. Return the number of packets, and the last of them."""
        assert self._speedups is not None
        # The query log is written by `respond`, which must then see cached queries, too.
        fast_path = self._responder.fast_path(now, uses_cache=not self._has_query_log)
        respond = partial(self._answer_uncached, packet_bytes, now)
        limit = partial(self._guard.limit, now=now)
        try:
            received, unsent, last = self._speedups.answer_batch(
                self._sock.fileno(), self._buffer, packet_bytes, fast_path, respond, limit
            )
        except BlockingIOError:
            return 0, None
        except OSError as error:
            self._survives(error)
            return 0, None

        if unsent:
            self._responder.counters.unsent(unsent)
        return received - len(self._long_packets), last

    def _answer_uncached(
        self, packet_bytes: int, now: float, wire: bytes, peer: tuple[str, int]
    ) -> bytes | None:
        """Return the answer, if any, to a packet that the compiled loop passes on."""
        try:
            answer = self.respond(wire, peer[0], "udp", now)
        except CacheMissLimitError:
            answer = self._responder.over_tcp(wire)
        if answer or answer is None:
            return answer

        if len(wire) <= QUERY_BYTES_PER_TURN:
            self._relay_packet(wire, peer, is_truncated=len(wire) == packet_bytes)
        else:
            if not self._long_packets:
                asyncio.get_running_loop().call_soon(self._relay_long_packet)
            self._long_packets.append((wire, peer))
        return None

    def _relay_long_packet(self) -> None:
        """Relay one long packet, which may take as much time as a whole batch."""
        wire, peer = self._long_packets.popleft()
        if self._long_packets:
            asyncio.get_running_loop().call_soon(self._relay_long_packet)
        self._relay_packet(wire, peer, is_truncated=False)
        self._responder.settle("udp", 1)

    def _survives(self, error: OSError) -> bool:
        """Whether the socket is usable after a failed read. If it isn't, reading stops."""
        # An example is an ICMP message about an earlier answer.
        if error.errno in _TEMPORARY_ERRORS:
            return True
        log.error("stopped reading from a DNS socket: %s", error)
        self._stop()
        return False

    def _sample(self, wire: bytes, answer: bytes | None, source: str, now: float) -> None:
        """Show the guard one packet of a batch."""
        if self._guard.samples_left:
            self._guard.sample(wire, answer, source)
        if self._flooded:
            self._guard.flooded(source, now, is_known=self._is_for_known)
            self._limit_log.reached(BuiltinLimit.DNS_UDP_QUEUE, client=source)

    def _queue_state(self) -> tuple[int, int, int]:
        """Return the queued bytes, the size of the buffer, and the packets dropped so far."""
        try:
            memory = self._sock.getsockopt(socket.SOL_SOCKET, _SO_MEMINFO, _MEMINFO.size)
        except OSError:
            # The socket has been closed, or a sandbox lacks this option.
            return 0, 0, 0
        waiting_bytes, buffer_bytes, *_, drops = _MEMINFO.unpack(memory)
        return waiting_bytes, buffer_bytes, drops

    def _relay_packet(self, wire: bytes, peer: tuple[str, int], *, is_truncated: bool) -> None:
        """Relay a packet that `respond` can't answer."""
        if is_truncated and is_update(wire):
            # Drop the update, and read in full from now on. The client sends it again, as it would
            # after any lost packet.
            self._has_truncated_update = True
        else:
            self._relay(wire, peer[0], partial(self._send_later, peer))

    def _is_flood(self, now: float) -> bool:
        """Whether the backlog has outlasted a burst, or the queue may overflow.

        Called after each full batch. A query over TCP costs both sides much more than the answer
        that is saved, so the clients of a mere burst are not sent to TCP.
        """
        waiting_bytes, buffer_bytes, drops = self._queue_state()
        if drops > self._drops:
            self._guard.dropped(drops - self._drops, now, is_known=self._is_for_known)
        self._drops = drops

        if waiting_bytes <= QUEUE_BYTES_MAX:
            return False

        if now - self._backlog_at > CALM_S:
            self._burst = 0
        self._backlog_at = now
        self._burst += BATCH_MAX

        # Don't wait for the end of a burst if the receive buffer is already half full.
        return bool(self._burst > BURST_MAX or 2 * waiting_bytes > buffer_bytes)

    def _send_later(
        self, peer: tuple[str, int], answer: bytes, *, more: bool = False
    ) -> bool | None:
        """Send the answer to a relayed packet. If it is lost, the client retries."""
        with contextlib.suppress(OSError):
            self._sock.sendto(answer, peer)
        return more


class TcpConnections:
    """Schedules and evicts the TCP connections of one worker, at all its addresses.

    If there is no room for a new connection, an idle one is closed: the oldest of the client that
    has the most. Only if none is idle, the same happens to an active one.
    """

    def __init__(self, descriptors: int, limit_log: LimitLog) -> None:
        """`descriptors` is the number of file descriptors that are available for connections."""
        self._capacity = min(descriptors, CONNECTIONS_MAX)
        if descriptors < CONNECTIONS_MAX:
            self._limit = BuiltinLimit.OPEN_FILES
        else:
            self._limit = BuiltinLimit.DNS_TCP_MEMORY
        self._limit_log = limit_log
        self._active = ConnectionSet[_Connection]()
        self._idle = ConnectionSet[_Connection]()
        # A buffering connection is also in one of the two sets above.
        self._buffering = ConnectionSet[_Connection]()

        # The connections that wait for a turn, by client.
        self._ready: OrderedDict[bytes, deque[_Connection]] = OrderedDict()
        # This is true while a call to `_take_turns` is pending in the event loop.
        self._is_turn_scheduled = False
        self._sweep_timer: asyncio.TimerHandle | None = None
        self._sweeper = Sweeper(time.monotonic)
        self._loop: asyncio.AbstractEventLoop

    def __len__(self) -> int:
        return len(self._active) + len(self._idle)

    def __iter__(self) -> Iterator[_Connection]:
        return itertools.chain(self._active, self._idle)

    def add(self, connection: _Connection) -> None:
        """Add a new connection, and evict another one if necessary."""
        if len(self) >= self._capacity:
            self._evict(self._idle or self._active, self._limit)

        if self._sweep_timer is None:
            self._loop = asyncio.get_running_loop()
            self._sweep_timer = self._loop.call_later(SWEEP_INTERVAL_S, self._sweep)
        self.used(connection)

    def remove(self, connection: _Connection) -> None:
        for group in (self._active, self._idle, self._buffering):
            group.discard(connection)

    def used(self, connection: _Connection) -> None:
        """Record that `connection` is new, or has made progress."""
        self._idle.discard(connection)
        self._active.add(connection, self._loop.time())

    def set_buffering(self, connection: _Connection, *, is_buffering: bool) -> None:
        """Record whether `connection` holds more than PENDING_BYTES_MAX, or unsent answers."""
        if not is_buffering:
            self._buffering.discard(connection)
            return

        self._buffering.add(connection, self._loop.time())
        if len(self._buffering) > BUFFERING_MAX:
            self._evict(self._buffering, BuiltinLimit.DNS_TCP_MEMORY)

    def schedule(self, connection: _Connection) -> None:
        """Call `connection.work` when it is its turn."""
        self._ready.setdefault(connection.client, deque()).append(connection)
        self._schedule_turn()

    def _schedule_turn(self) -> None:
        if not self._is_turn_scheduled:
            self._is_turn_scheduled = True
            self._loop.call_soon(self._take_turns)

    def _take_turns(self) -> None:
        """Serve one connection of each client in turn, so that more connections gain nothing.

        After a few queries, it returns to the event loop, for UDP and new connections.
        """
        self._is_turn_scheduled = False
        queries = 0

        while self._ready and queries < QUERIES_PER_TURN_MAX:
            client, queue = self._ready.popitem(last=False)
            connection = queue.popleft()

            # A client with more waiting connections goes to the back of the line.
            if queue:
                self._ready[client] = queue
            if self._ready:
                self._schedule_turn()

            # Count at least one query, so that connections without work can't prolong the turn.
            queries += max(1, connection.work())

    def _evict(self, group: ConnectionSet[_Connection], limit: BuiltinLimit) -> None:
        connection = group.next_to_close()
        self._limit_log.reached(limit, client=connection.source)
        connection.abort()

    def _sweep(self) -> None:
        """Mark idle connections, and close those that have timed out. One timer serves all."""
        if len(self):
            self._sweep_timer = self._loop.call_later(SWEEP_INTERVAL_S, self._sweep)
        else:
            self._sweep_timer = None

        self._sweeper.start(self._expire_idle, self._loop.time())

    def _expire_idle(self, now: float) -> Sweep:
        # A connection isn't idle while it is the client that waits for the server.
        for connection, since in self._active.added_before(now - min(ACTIVE_S, IDLE_TIMEOUT_S)):
            if connection.is_waiting:
                self.used(connection)
            else:
                self._active.discard(connection)
                self._idle.add(connection, since)
            yield

        for connection, _ in self._idle.added_before(now - IDLE_TIMEOUT_S):
            if connection.is_waiting:
                self.used(connection)
            else:
                connection.abort()
            yield


class TcpServer:
    """Answers the connections of one listening, non-blocking TCP socket."""

    def __init__(
        self,
        sock: socket.socket,
        responder: Responder,
        now: Callable[[], float],
        connections: TcpConnections,
        *,
        relay: Relay = lambda *_: None,
        on_query: Callable[[str], None] = lambda _: None,
    ) -> None:
        """`now` is the clock of the Status. All servers of a worker share `connections`.

        `on_query` gets the address of a client after some of its queries were answered.
        """
        self.on_query = on_query
        self.responder = responder
        self.now = now
        self.connections = connections
        self.respond: Respond = responder.respond  # see `log_to`
        self.relay = relay
        self.loop: asyncio.AbstractEventLoop | None = None
        self._sock = sock
        self._opening: asyncio.Task[None] | None = None
        self._server: asyncio.Server | None = None

    def start(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self._sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        self._opening = keep_running("DNS over TCP", self._open)

    def log_to(self, query_log: RequestLog[QueryLines, QueryRecord] | None) -> None:
        """Start, change or stop the query log."""
        self.respond = logged(self.responder.respond, query_log)

    async def _open(self) -> None:
        assert self.loop is not None
        self._server = await self.loop.create_server(
            lambda: _Connection(self), sock=self._sock, backlog=BACKLOG
        )

    def close(self) -> None:
        """Stop accepting, and close each connection when its answers are sent or it times out."""
        if self._opening is not None:
            self._opening.add_done_callback(self._close_server)
            self._opening = None
        connections = [connection for connection in self.connections if connection.server is self]
        for connection in connections:
            connection.close()

    def _close_server(self, _: asyncio.Task[None]) -> None:
        if self._server is not None:
            self._server.close()


class _Connection(asyncio.Protocol):
    """A client's TCP connection. Two bytes of length precede each message (RFC 1035 §4.2.2)."""

    __slots__ = (
        "_blocked",
        "_ended",
        "_is_transferring",
        "_offset",
        "_pending",
        "_relayed",
        "_relayed_at",
        "_scheduled",
        "_transport",
        "client",
        "server",
        "source",
    )

    def __init__(self, server: TcpServer) -> None:
        self.server = server

        # The bytes that have been received, and the offset of the next query in them.
        self._pending = b""
        self._offset = 0

        # Whether the write buffer is full.
        self._blocked = False
        # Whether the client has finished sending.
        self._ended = False
        # Whether the connection is waiting for its turn.
        self._scheduled = False
        # Whether a zone transfer is in progress.
        self._is_transferring = False

        # The number of relayed packets that have no answer yet, and when the last one was relayed,
        # on the event loop's clock.
        self._relayed = 0
        self._relayed_at = 0.0

    @property
    def is_waiting(self) -> bool:
        """Whether the client waits for us: for its turn, its zone transfer or its update."""
        if self._blocked:
            return False
        if self._relayed and asyncio.get_running_loop().time() < self._relayed_at + RELAY_WAIT_S:
            return True
        return self._scheduled or self._is_transferring

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # uvloop's transports don't inherit from asyncio.Transport, so `isinstance` can't be used.
        self._transport = cast("asyncio.Transport", transport)
        peer = transport.get_extra_info("peername")
        self.source = peer[0] if peer else ""
        self.client = client_of(parse_address(self.source) or NOBODY)
        self._transport.set_write_buffer_limits(WRITE_BYTES_MAX)

        self.server.responder.counters.connected(1)
        self.server.connections.add(self)

        # The peer is unknown if the client closed the connection before it was accepted.
        if not peer:
            self._transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._pending = b""
        self._ended = True
        self.server.connections.remove(self)
        self.server.responder.counters.connected(-1)

    def data_received(self, data: bytes) -> None:
        self._pending += data
        self._schedule()

    def eof_received(self) -> bool:
        """A half-closed client still gets its answers (RFC 7766 §6.2.4)."""
        self._ended = True
        self._schedule()

        # Keep the transport open. `work` closes it when all queries are answered.
        return True

    def pause_writing(self) -> None:
        """The client reads too slowly: no more queries are read or answered."""
        self._blocked = True
        self._update_flow_control()

    def resume_writing(self) -> None:
        self._blocked = False
        self._schedule()

    def close(self) -> None:
        """Close the connection when its answers are sent."""
        # Give the queries that are already waiting one last turn.
        self.work()
        self._pending = b""
        self._transport.close()

    def abort(self) -> None:
        self.server.connections.remove(self)
        self._transport.abort()

    def _schedule(self) -> None:
        if not self._scheduled:
            self._scheduled = True
            self.server.connections.schedule(self)
        self._update_flow_control()

    def _update_flow_control(self) -> None:
        """Pause reading while many queries are pending, or while the client doesn't read.

        This may evict the connection.
        """
        if self._transport.is_closing():
            return
        is_buffering = self._blocked or len(self._pending) > PENDING_BYTES_MAX

        # Unless the connection is scheduled, the pending bytes are an incomplete message. Reading
        # must continue in that case, or the message could never be completed.
        if self._blocked or (is_buffering and self._scheduled):
            self._transport.pause_reading()
        elif not self._ended:
            self._transport.resume_reading()

        self.server.connections.set_buffering(self, is_buffering=is_buffering)

    def work(self) -> int:
        """Answer a few of the received queries, and leave the others for later turns.

        Returns:
            The number of queries that this turn counts as.
        """
        self._scheduled = False
        if self._blocked or self._transport.is_closing():
            return 0

        server = self.server
        pending = self._pending
        offset = self._offset
        queries = 0
        answer_bytes = 0
        more = True
        respond = server.respond
        now = server.now()
        output: list[bytes] = []

        turn_end = offset + QUERY_BYTES_PER_TURN
        while (
            queries < QUERIES_PER_TURN_MAX
            and offset < turn_end
            and answer_bytes < ANSWER_BYTES_PER_TURN
        ):
            # Stop at a message whose length prefix or body hasn't fully arrived.
            length = int.from_bytes(pending[offset : offset + 2], "big")
            end = offset + 2 + length
            if len(pending) < offset + 2 or len(pending) < end:
                more = False
                break

            queries += 1
            answer = respond(pending[offset + 2 : end], self.source, "tcp", now)
            if answer:
                output += (len(answer).to_bytes(2, "big"), answer)
                answer_bytes += len(answer)
            elif answer is not None:
                # An empty answer is FOR_CONTROL. The real one is sent when it arrives.
                self._relayed += 1
                self._relayed_at = asyncio.get_running_loop().time()
                server.relay(pending[offset + 2 : end], self.source, self._send_relayed_answer)
            offset = end

        # Discard the answered queries only when no complete one is left. This avoids copying the
        # buffer at every turn.
        if more:
            self._offset = offset
        else:
            self._pending = pending[offset:]
            self._offset = 0

        if queries:
            server.responder.settle("tcp", queries)
            server.connections.used(self)
        if output:
            server.on_query(self.source)
            self._transport.write(b"".join(output))  # may call pause_writing
        self._finish_turn(more=more)

        # A turn that was cut short by a limit on bytes counts as a full one.
        return QUERIES_PER_TURN_MAX if more else queries

    def _send_relayed_answer(self, answer: bytes, *, more: bool = False) -> bool | None:
        """Send an answer from control, or the next message of a zone transfer."""
        self._is_transferring = more
        if not more:
            self._relayed -= 1

        if self._transport.is_closing():
            return None

        if answer:
            self.server.connections.used(self)
            self._transport.write(len(answer).to_bytes(2, "big") + answer)

        # A half-closed connection may have stayed open only for this answer.
        if self._ended and not self._relayed and not self._pending:
            self._transport.close()
        return not self._blocked

    def _finish_turn(self, *, more: bool) -> None:
        """Continue with the remaining queries, wait for new ones, or close the connection."""
        if self._blocked or self._transport.is_closing():
            return
        if more:
            self._schedule()
        elif self._ended and not self._relayed:
            self._transport.close()
        else:
            self._update_flow_control()
