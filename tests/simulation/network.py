"""TCP and UDP in memory, below asyncio's own transports.

TCP keeps its order, and retransmits with Linux's backoff. Socket buffers never fill up.
Between sites, production uses TLS, so a plain connection waits for the round trip of a handshake.

The sockets of simulated programs never block. Those of a test do: while it waits, the cluster runs.
"""

import asyncio
import contextvars
import errno
import io
import itertools
import os
import random
import select
import socket
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable
from functools import partial
from typing import Any, Self

from tests.simulation.processes import Host, Process, clock, current_process

FIRST_DESCRIPTOR = 1_000_000  # above all real ones
LOCAL_ROUND_TRIP_S = 0.001
JITTER = 0.1  # a packet's delay differs from the mean by up to this share
RTO_MARGIN_MIN_S = 0.2  # Linux's retransmission timeout exceeds the round trip by at least this
SYN_RTO_S = 1.0
RTO_MAX_S = 120.0
RETRANSMISSIONS_MAX = 15  # net.ipv4.tcp_retries2
END_OF_STREAM = b""
TLS_HANDSHAKE = b"\x16\x03"  # the first bytes of a ClientHello
DNS_PORT = 53
BLOCK_MAX_S = 600.0  # for a socket without a timeout
ANY_ADDRESS = "0.0.0.0"
ANY_IPV6_ADDRESS = "::"

Address = tuple[str, int]
Segment = Callable[[], None]  # it is called when it arrives
RealSocket = socket.socket
_KERNEL = contextvars.Context()  # it belongs to no process


class Network:
    """The hosts, the links between them, and all open sockets.

    Attributes:
        round_trips_s: The mean round trip for each pair of different sites.
        loss: The share of the packets between sites that is lost, in each direction.
        blocked: By sender and receiver, how many faults block that direction of a link.
        firewalls: By host and TCP port, the only other hosts whose packets reach that port.
        ipv6_cuts: Machines, as the names of their hosts, that exchange no IPv6 packets with others.
        ipv6_firewalls: The same, but these only accept no IPv6 connections.
        readable: The descriptors for which a read wouldn't block.
    """

    def __init__(self) -> None:
        self.chance = random.Random(0)
        self.hosts: dict[str, Host] = {}
        self.round_trips_s: dict[tuple[str, str], float] = {}
        self.loss = 0.0
        self.blocked = Counter[tuple[str, str]]()
        self.firewalls: dict[tuple[str, int], list[str]] = {}
        self.ipv6_cuts: list[Collection[str]] = []
        self.ipv6_firewalls: list[Collection[str]] = []
        self.sockets: dict[int, SimulatedSocket] = {}
        self.readable: set[int] = set()
        self.bound: dict[tuple[Host, int, Address], SimulatedSocket] = {}
        self.unix_sockets: list[UnixSocket] = []
        self.descriptors = itertools.count(FIRST_DESCRIPTOR)
        self._by_address: dict[str, Host] = {}

    def add_host(self, name: str, address: str = "", site: str = "") -> Host:
        host = Host(name, address or f"10.0.0.{len(self.hosts) + 1}", site)
        self.hosts[name] = host
        self._by_address[host.address] = host
        return host

    def add_ipv6(self, host: Host) -> None:
        host.ipv6_address = f"2001:db8::{list(self.hosts).index(host.name) + 1:x}"
        self._by_address[host.ipv6_address] = host

    def route(self, source: Host, address: str) -> Host:
        """Return the host that has an address. Raises OSError if there is none."""
        if address.startswith("127."):
            return source
        if address not in self._by_address or (":" in address and not source.ipv6_address):
            raise _error(errno.ENETUNREACH)
        return self._by_address[address]

    def bound_to(self, host: Host, kind: int, address: Address) -> SimulatedSocket | None:
        """Return the socket that receives the packets for an address, if there is one."""
        wildcard = (ANY_IPV6_ADDRESS if ":" in address[0] else ANY_ADDRESS, address[1])
        return self.bound.get((host, kind, address)) or self.bound.get((host, kind, wildcard))

    def are_distant(self, source: Host, destination: Host) -> bool:
        """Return whether two hosts are at different sites."""
        return (source.site, destination.site) in self.round_trips_s

    def passes(self, source: Host, destination: Host, port: int = 0) -> bool:
        """Decide whether one packet arrives. `port` is its TCP port at the destination."""
        if source is destination:
            return True
        if self.firewalls:
            allowed = self.firewalls.get((destination.name, port))
            if allowed is not None and source.name not in allowed:
                return False
        if source.is_off or destination.is_off or self.blocked.get((source.name, destination.name)):
            return False
        draw = self.chance.random
        if self.are_distant(source, destination) and draw() < self.loss:
            return False
        return draw() >= source.loss and draw() >= destination.loss

    def passes_ipv6(self, source: Host, destination: Host, *, is_syn: bool) -> bool:
        """Return whether no fault of IPv6 alone drops a packet."""
        names = source.name, destination.name
        is_cut = any((names[0] in cut) != (names[1] in cut) for cut in self.ipv6_cuts)
        is_filtered = any(names[0] not in one and names[1] in one for one in self.ipv6_firewalls)
        return not (is_cut or (is_syn and is_filtered))

    def latency_s(self, source: Host, destination: Host) -> float:
        """Decide how long one packet takes."""
        if source is destination:
            return 0.0
        round_trip_s = self.round_trips_s.get((source.site, destination.site), LOCAL_ROUND_TRIP_S)
        travel_s = round_trip_s / 2 * self.chance.uniform(1 - JITTER, 1 + JITTER)
        return travel_s + source.delay_s + destination.delay_s

    def close_sockets(self, process: Process) -> None:
        """Close what a process has open, as the kernel does when it ends."""
        for sock in [sock for sock in self.sockets.values() if sock.process is process]:
            sock.close()
        loop = asyncio.get_running_loop()
        for sock in self.unix_sockets:
            if sock.process is process and sock.fileno() >= 0:
                # The number will be used again, so the event loop must forget it.
                loop._remove_reader(sock.fileno())
                loop._remove_writer(sock.fileno())
                loop._transports.pop(sock.fileno(), None)
                sock.close()


network = Network()


def _error(number: int) -> OSError:
    return OSError(number, os.strerror(number))


def _after(delay_s: float, callback: Callable[[], None]) -> None:
    """Schedule work of the kernel, which goes on while the calling process is frozen or dead."""
    asyncio.get_running_loop().call_later(delay_s, callback, context=_KERNEL)


def _block(is_ready: Callable[[], object], timeout_s: float | None) -> bool:
    """If the caller is the test, let the cluster run until `is_ready()`, and return True."""
    loop = asyncio.get_running_loop()
    if loop.is_in_turn:
        return False
    if not loop.run_until(is_ready, timeout_s or BLOCK_MAX_S):
        raise TimeoutError("timed out")
    return True


class UnixSocket(RealSocket):
    """Unix sockets stay real, since they only connect the processes of one host."""

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.process = current_process.get()
        network.unix_sockets.append(self)

    def recv_into(self, *args: Any) -> int:
        _block(lambda: select.select([self], [], [], 0)[0], self.gettimeout())
        return super().recv_into(*args)


class SimulatedSocket:
    """The part of `socket.socket` that asyncio, http.client and gslb use.

    Attributes:
        peer_sent_s: When the other side last sent data, which may not have arrived yet.
    """

    def __new__(cls, family: int = socket.AF_INET, *args: Any, **options: Any) -> Any:
        if family == socket.AF_UNIX or "fileno" in options:
            return UnixSocket(-1 if "fileno" in options else family, *args, **options)
        return super().__new__(cls)

    def __init__(
        self,
        family: int = socket.AF_INET,
        type: int = socket.SOCK_STREAM,  # noqa: A002 - the name in socket.socket
        proto: int = 0,
        *,
        process: Process | None = None,
    ) -> None:
        self.family = family
        self.type = type & ~socket.SOCK_NONBLOCK
        self.proto = proto
        self.process = process or current_process.get()
        self.is_connecting = False
        self.peer_sent_s = 0.0
        self._host = self.process.host
        self._descriptor = next(network.descriptors)
        self._address: Address = (self._host.address, 32_768 + self._descriptor % 28_000)
        self._peer: SimulatedSocket | None = None
        self._peer_address: Address | None = None
        self._error = 0
        self._reuses_port = False
        self._timeout_s: float | None = None
        self._open_files = 0
        self._closes_with_files = False
        self._has_shut_down = False
        # Bytes of a stream, datagrams with their sources, or connections to accept.
        self._inbox: deque[Any] = deque()
        self._outbox: deque[Segment] = deque()  # a lost segment, and those that wait behind it
        self._in_flight: deque[Segment] = deque()
        self._needs_handshake = False
        self._after_handshake: list[Segment] | None = None  # a list during the handshake
        self._round_trip_samples = 0
        self._next_sample_s = 0.0
        network.sockets[self._descriptor] = self

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    # Properties and options

    def fileno(self) -> int:
        return self._descriptor

    @property
    def is_closed(self) -> bool:
        return self._descriptor < 0

    @property
    def is_closed_by_peer(self) -> bool:
        return bool(self._error) or END_OF_STREAM in self._inbox

    def getsockname(self) -> Address:
        return self._address

    def getpeername(self) -> Address:
        if self._peer_address is None:
            raise _error(errno.ENOTCONN)
        return self._peer_address

    def gettimeout(self) -> float:
        return 0.0

    def settimeout(self, timeout_s: float | None) -> None:
        self._timeout_s = timeout_s

    def setblocking(self, _flag: bool) -> None:
        pass

    def setsockopt(self, level: int, option: int, *_: object) -> None:
        self._reuses_port |= (level, option) == (socket.SOL_SOCKET, socket.SO_REUSEPORT)

    def getsockopt(self, level: int, option: int, size: int = 0) -> bytes | int:
        if (level, option) == (socket.SOL_SOCKET, socket.SO_ERROR):
            return self._error
        return bytes(size) if size else 0

    # Opening and closing

    def bind(self, address: Address) -> None:
        address = address[:2]
        own = {ANY_ADDRESS, ANY_IPV6_ADDRESS, self._host.address, self._host.ipv6_address}
        if address[0] not in own and not address[0].startswith("127."):
            raise _error(errno.EADDRNOTAVAIL)
        if address[1]:
            self._address = address
        key = (self._host, self.type, self._address)
        if key in network.bound:
            if self._reuses_port and self.type == socket.SOCK_DGRAM:
                return  # the first socket of a group gets all packets
            raise _error(errno.EADDRINUSE)
        network.bound[key] = self

    def bind_transparently(self, host_address: str) -> None:
        """Connect with the address of another host, as with IP_TRANSPARENT."""
        self._address = host_address, self._address[1]

    def listen(self, _backlog: int = 0) -> None:
        pass

    def dup(self) -> Self:
        return self  # gslb closes both copies together

    def accept(self) -> tuple[SimulatedSocket, Address]:
        accepted = self._take()
        return accepted, accepted.getpeername()

    def connect(self, address: Address) -> None:
        address = address[:2]
        destination = network.route(self._host, address[0])
        if ":" in address[0]:
            self._address = (self._host.ipv6_address, self._address[1])
        if address[0].startswith("127."):
            self._address = ("127.0.0.1", self._address[1])
        if self.type == socket.SOCK_DGRAM:
            self._peer_address = address
            network.bound[self._host, self.type, self._address] = self
            return
        self.is_connecting = True
        is_distant = network.are_distant(self._host, destination)
        self._needs_handshake = is_distant and address[1] != DNS_PORT
        self._send_syn(destination, address, SYN_RTO_S)
        if not _block(lambda: not self.is_connecting, self._timeout_s):
            raise _error(errno.EINPROGRESS)
        if self._error:
            raise _error(self._error)

    def _send_syn(self, destination: Host, address: Address, rto_s: float) -> None:
        if self.is_closed:
            return
        latency_s = network.latency_s(self._host, destination)
        send_again = partial(self._send_syn, destination, address, min(2 * rto_s, RTO_MAX_S))

        def arrive() -> None:
            has_arrived = self._passes(destination, address[1], is_syn=True)
            if has_arrived and network.passes(destination, self._host):
                listener = network.bound_to(destination, self.type, address)
                establish = partial(self._establish, listener, address)
                _after(network.latency_s(destination, self._host), establish)
            else:
                _after(rto_s - latency_s, send_again)

        _after(latency_s, arrive)

    def _passes(self, destination: Host, port: int, *, is_syn: bool = False) -> bool:
        """Decide whether one TCP segment arrives."""
        is_ipv6 = ":" in self._address[0]
        if is_ipv6 and not network.passes_ipv6(self._host, destination, is_syn=is_syn):
            return False
        return network.passes(self._host, destination, port)

    def _establish(self, listener: SimulatedSocket | None, address: Address) -> None:
        self.is_connecting = False
        if listener is None:
            self._error = errno.ECONNREFUSED
        elif not self.is_closed:
            accepted = SimulatedSocket(self.family, self.type, process=listener.process)
            accepted._address = address
            accepted._peer = self
            accepted._peer_address = self._address
            self._peer = accepted
            self._peer_address = address
            listener._put(accepted)
            if listener.is_closed:
                accepted.close()

    def shutdown(self, _how: int) -> None:
        if self._peer is not None and not self._has_shut_down:
            self._has_shut_down = True
            self._transmit(partial(self._peer._put, END_OF_STREAM))

    def close(self) -> None:
        if self.is_closed:
            return
        if self._open_files:
            self._closes_with_files = True
            return
        if self._host.is_off:
            self._outbox.clear()
        else:
            self.shutdown(socket.SHUT_RDWR)
        key = (self._host, self.type, self._address)
        if network.bound.get(key) is self:
            del network.bound[key]
        del network.sockets[self._descriptor]
        network.readable.discard(self._descriptor)
        self._descriptor = -1
        for waiting in self._inbox:
            if isinstance(waiting, SimulatedSocket):
                waiting.close()

    def makefile(self, _mode: str) -> io.BufferedReader:
        """Return a file to read from. As with a real socket, it keeps the socket open."""
        self._open_files += 1
        return io.BufferedReader(socket.SocketIO(self, "rb"))

    def _decref_socketios(self) -> None:
        self._open_files -= 1
        if self._closes_with_files:
            self.close()

    # Sending

    def sendall(self, data: bytes) -> None:
        self.send(data)

    def send(self, data: bytes) -> int:
        if self.type == socket.SOCK_DGRAM:
            return self.sendto(data, self.getpeername())
        if self._error or self._peer is None:
            raise _error(errno.EPIPE)
        if self._needs_handshake and bytes(data[:2]) != TLS_HANDSHAKE:
            self._start_handshake()
        self._needs_handshake = False
        if data:
            self._peer.peer_sent_s = clock.elapsed_s
            self._transmit(partial(self._peer._receive_segment, bytes(data)))
        return len(data)

    def sendmsg(self, buffers: Iterable[bytes]) -> int:
        return self.send(b"".join(buffers))

    def sendto(self, data: bytes, address: Address) -> int:
        destination = network.route(self._host, address[0])
        datagram = (bytes(data), self._address)

        def deliver() -> None:
            receiver = network.bound_to(destination, self.type, address)
            if receiver is not None:
                receiver._put(datagram)

        if network.passes(self._host, destination):
            _after(network.latency_s(self._host, destination), deliver)
        return len(data)

    def _start_handshake(self) -> None:
        """Hold back all data until a segment has gone each way, as TLS 1.3 does."""
        self._transmit(partial(self._peer._transmit, self._finish_handshake))
        self._after_handshake = []

    def _finish_handshake(self) -> None:
        segments = self._after_handshake
        self._after_handshake = None
        for segment in segments:
            self._transmit(segment)

    def _transmit(self, segment: Segment) -> None:
        if self._after_handshake is not None:
            self._after_handshake.append(segment)
            return
        self._outbox.append(segment)
        if len(self._outbox) == 1:
            self._flush(retransmissions=0)

    def _flush(self, retransmissions: int) -> None:
        """Send the segments of the outbox until one is lost."""
        destination = self._peer._host
        while self._outbox and self._passes(destination, self._peer_address[1]):
            retransmissions = 0
            latency_s = network.latency_s(self._host, destination)
            self._in_flight.append(self._outbox.popleft())
            _after(latency_s, self._deliver)
            if clock.elapsed_s >= self._next_sample_s:  # a burst of segments is one sample
                self._round_trip_samples += 1
                self._next_sample_s = clock.elapsed_s + latency_s
        if not self._outbox:
            return
        if retransmissions < RETRANSMISSIONS_MAX:
            rto_s = min(self._rto_s() * 2**retransmissions, RTO_MAX_S)
            _after(rto_s, partial(self._flush, retransmissions + 1))
        else:
            self._fail(errno.ETIMEDOUT)

    def _rto_s(self) -> float:
        """Return the retransmission timeout (RFC 6298): three round trips at first, then less."""
        round_trip_s = 2 * network.latency_s(self._host, self._peer._host)
        variation_s = round_trip_s / 2 * 0.75**self._round_trip_samples
        return round_trip_s + max(4 * variation_s, RTO_MARGIN_MIN_S)

    def _deliver(self) -> None:
        """Deliver the oldest segment, so that jitter doesn't change the order."""
        self._in_flight.popleft()()

    # Receiving

    def recv(self, size: int, flags: int = 0) -> bytes:
        if self.type == socket.SOCK_DGRAM:
            return self.recvfrom(size)[0]
        self._block_until_readable()
        if self._error and not self._inbox:
            raise _error(self._error)
        data = self._take()
        if data == END_OF_STREAM or (flags and flags & socket.MSG_PEEK):
            self._put_back(data)
        elif len(data) > size:
            self._put_back(data[size:])
        return data[:size]

    def recv_into(self, buffer: memoryview) -> int:
        data = self.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)

    def recvfrom(self, size: int) -> tuple[bytes, Address]:
        self._block_until_readable()
        data, source = self._take()
        return data[:size], source

    def _block_until_readable(self) -> None:
        if not self._inbox:
            _block(lambda: self._inbox or self._error, self._timeout_s)

    def _receive_segment(self, data: bytes) -> None:
        if self.is_closed:
            self._transmit(partial(self._peer._fail, errno.ECONNRESET))
        else:
            self._put(data)

    def _fail(self, error: int) -> None:
        self._error = error
        if not self.is_closed:
            network.readable.add(self._descriptor)

    def _put(self, item: object) -> None:
        if not self.is_closed:
            self._inbox.append(item)
            network.readable.add(self._descriptor)

    def _put_back(self, data: bytes) -> None:
        self._inbox.appendleft(data)
        network.readable.add(self._descriptor)

    def _take(self) -> Any:
        if not self._inbox:
            raise _error(errno.EAGAIN)
        if len(self._inbox) == 1 and not self._error:
            network.readable.discard(self._descriptor)
        return self._inbox.popleft()


class SimulatedPoll:
    """Replaces `select.poll`, with which gslb looks for connections that the peer has closed."""

    def __init__(self) -> None:
        self._registered: dict[int, int] = {}

    def register(self, descriptor: int, events: int) -> None:
        self._registered[descriptor] = events

    def poll(self, _timeout_ms: int) -> list[tuple[int, int]]:
        return [
            (descriptor, events)
            for descriptor, events in self._registered.items()
            if network.sockets[descriptor].is_closed_by_peer
        ]
