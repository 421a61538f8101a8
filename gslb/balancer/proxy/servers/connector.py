"""Opens connections to servers, with or without TLS and a PROXY header.

Most requests reuse a connection. A new one is opened if none is idle.
"""

import asyncio
import errno
import logging
import math
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial

from aiohappyeyeballs import start_connection

from gslb.balancer.own_address import HostPort, is_admin_socket, is_reached
from gslb.balancer.proxy.phases import DISCONNECTED
from gslb.balancer.proxy.runtime import Runtime
from gslb.balancer.proxy.servers.dead_peers import DeadPeerDetector
from gslb.balancer.proxy.servers.pool import FAULTS_APART_S, ProxyPool
from gslb.balancer.proxy.servers.server_connections import ConnectionWaiter, ServerConnections
from gslb.balancer.proxy.servers.upstream import PRIVATE, ReportingUpstream, Upstream
from gslb.common.distance import NEXT_ADDRESS_S, SYN_RETRANSMISSION_S, travel_allowance_s
from gslb.common.limit_log import LimitLog
from gslb.common.logs import is_repeat
from gslb.common.nat import local_address
from gslb.common.server_streams import connect_unix
from gslb.common.tasks import Contained
from gslb.errors import HttpError
from gslb.http.listeners.tls_handshake import TlsHandshake
from gslb.http.proxy_protocol import ConnectionAddresses, encode
from gslb.http.scheduler import Task, get_scheduler
from gslb.http.socket_reader import closed_by_peer
from gslb.http.tls.contexts import HTTP, HTTP2, client_contexts, tls_reason
from gslb.http.tls.material import TlsSecrets
from gslb.http.tls.sessions import Resumption, SessionCache
from gslb.model import Balancer, BuiltinLimit, Server, ServerTls
from gslb.model.server_address import server_address, unix_path
from gslb.model.units import host_port

# A node without HTTP/2 must not load nghttp2: see node/preload.py.
lazy from gslb.balancer.proxy.servers.http2.connection import open_stream
lazy from gslb.balancer.proxy.servers.http2.upstream import Http2Upstream

# A connect that takes too long checks this often whether its request can go elsewhere.
RECHECK_S = 1.0

# A timer that fires later than this was delayed by this worker. The server's answer may have been
# delayed in the same way, so the server isn't blamed for that time.
POLL_S = 0.005

# No common server closes an idle connection this soon. gunicorn does after 2 s, uvicorn after 5 s.
SAFE_IDLE_S = 1.0

# A relay such as docker-proxy accepts a connection for a server that is gone, and then closes it. A
# write that was sent on it would fail, because nobody can tell whether a server has read it. So after
# a failure, a new connection gets no request until it has stayed open for this long and a round trip.
RELAY_CLOSE_S = 0.05

# These errors mean that this host lacks descriptors, ports or memory. The server isn't to blame.
_LOCAL_ERRNOS = frozenset(
    {errno.EMFILE, errno.ENFILE, errno.EADDRNOTAVAIL, errno.ENOBUFS, errno.ENOMEM}
)

log = logging.getLogger("gslb.worker")


class Connector:
    """Opens the connections of one worker to its servers.

    A request that finds no idle connection calls `connect`, and is called back when the connection
    is open or has failed. The proxy's sweep also uses the connector to test servers that were
    unreachable. The connector owns the TLS contexts and sessions for all servers.

    Args:
        runtime: The shared state of the worker's proxy.
        close_idle: Closes all idle connections. It is called when no file descriptor is free.
        workers: How many workers share the node's local ports.
    """

    def __init__(self, runtime: Runtime, close_idle: Callable[[], None], workers: int) -> None:
        self._runtime = runtime
        self._workers = workers
        self._tasks: set[asyncio.Task[None]] = set()
        self._secrets = TlsSecrets()
        # These are the contexts of the current Plan, by their protocol in ALPN.
        self._contexts: dict[str, dict[ServerTls, ssl.SSLContext]] = {HTTP: {}, HTTP2: {}}
        self._sessions = SessionCache(runtime.clock, runtime.wall_clock)
        self._is_closed = False
        self._close_idle = close_idle
        self.dead_peers = DeadPeerDetector()

    # TLS

    def configure(self, balancer: Balancer) -> None:
        """Apply the TLS settings of a new Plan. Unchanged contexts keep their TLS sessions."""
        for alpn, wanted in ((HTTP, balancer.server_tls), (HTTP2, balancer.http2_tls)):
            current = self._contexts[alpn]
            created = client_contexts(wanted - current.keys(), {}, self._secrets, log.error, alpn)
            self._contexts[alpn] = {tls: created.get(tls) or current[tls] for tls in wanted}

    def certify(self, keys: TlsSecrets) -> None:
        """Use these certificates and authorities for new connections."""
        self._secrets = keys
        self._sessions.clear()
        for alpn, current in self._contexts.items():
            self._contexts[alpn] = client_contexts(current, current, keys, log.error, alpn)

    def retire(self, connections: ServerConnections) -> None:
        """Retire connections that a new Plan doesn't use. Call this before `configure`.

        Requests that are under way may still have to connect with the old settings, whose files
        may be gone. So these connections keep their contexts, for as long as anybody has them.
        """
        connections.retire()
        connections.last_contexts = {
            alpn: contexts[connections.tls]
            for alpn, contexts in self._contexts.items()
            if connections.tls in contexts
        }

    def context(self, connections: ServerConnections, alpn: str = HTTP) -> ssl.SSLContext | None:
        """Return the TLS context for a server; None only if the server has no TLS."""
        if connections.tls is None:
            return None
        current = self._contexts[alpn].get(connections.tls)
        return current or (connections.parent or connections).last_contexts[alpn]

    # Connections

    def connect(
        self,
        connections: ServerConnections,
        request: ConnectionWaiter | None,
        opened: Callable[[], None] = lambda: None,
    ) -> None:
        """Open a connection in the background.

        Args:
            connections: The server's connections.
            request: The request that gets the connection. If it is None, or if its `attempt` has
                changed in the meantime, the connection is idle: see `ServerConnections.sweep`.
            opened: Called if the connection is kept.
        """
        # Count the connection right away, so that `connections` isn't dropped as unused meanwhile.
        connections.open += 1
        dial = _Dial(self._runtime, connections, request)
        self._runtime.scheduler.connects.submit(partial(self._start, dial, opened))

    def _start(self, dial: _Dial, opened: Callable[[], None]) -> None:
        """Start the task for a connection attempt that has reached the front of the run queue."""
        if self._is_closed:
            dial.cancel()
            return

        task = self._runtime.loop.create_task(self._connect(dial, opened))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connect(self, dial: _Dial, opened: Callable[[], None]) -> None:
        """Carry out one connection attempt, and report its result to the request."""
        # The request may have moved on while the attempt was waiting in the run queue.
        if dial.is_abandoned:
            dial.cancel()
            return

        try:
            result = await self._establish(dial, opened)
        except Exception:
            with dial.contained():
                raise
            return

        if dial.request is not None and dial.is_wanted:
            with dial.contained():
                if isinstance(result, HttpError):
                    dial.request.connect_failed(result)
                else:
                    dial.request.connected(result)

    async def _establish(self, dial: _Dial, opened: Callable[[], None]) -> Upstream | HttpError:
        """Return the open connection, or why there is none. An exception leaves nothing open."""
        runtime = self._runtime
        connections = dial.connections
        try:
            upstream, open_connection = self._create_upstream(dial)
        except Exception:
            dial.cancel()
            raise

        try:
            await dial.wait_for(open_connection())
            refuse_admin(connections.host, upstream.transport, runtime.balancer.admins)

            # Adapt the threshold to this server, which may be far away. A new stream on an open
            # HTTP/2 connection takes no time, so it must not lower the estimate.
            timing = dial.timing
            threshold_min_s = (
                timing.slow_connect_s if connections.http2 else connections.rule.slow_s
            )
            timing.slow_connect_s = max(threshold_min_s, 2 * dial.silent_s())
            dial.succeeded()
            if not connections.http2:  # a stream has no socket of its own
                timing.count_port(runtime.now, self._workers)
            # The handshakes of TLS and HTTP/2 already show that a server is there.
            if connections.may_be_gone and connections.tls is None and not connections.http2:
                await asyncio.sleep(RELAY_CLOSE_S + dial.round_trip_s())
        except OSError as error:
            error.__traceback__ = None  # its frames may refer to it, which is a reference cycle
            connections.may_be_gone = True
            _discard_failed(upstream)
            return self._to_http_error(error, dial)
        except BaseException:
            _discard_failed(upstream)
            raise
        finally:
            dial.leave_waiting()

        connections.may_be_gone = upstream.phase == DISCONNECTED
        if connections.may_be_gone:
            # The server has accepted the connection, and closed it right away.
            return _unreachable("connect_failed", "server")
        if not dial.is_wanted:
            # No request is waiting for this connection, so offer it to the next one.
            connections.add_idle(upstream, runtime.now)
            opened()
        return upstream

    def _to_http_error(self, error: OSError, dial: _Dial) -> HttpError:
        """Convert a failed connect to an HTTP error, and log what an operator should know."""
        connections = dial.connections
        limit_log = self._runtime.limit_log
        server = server_address(connections.host, connections.port)

        if isinstance(error, TimeoutError):
            if dial.is_wanted:
                key = dial.deadlines.limit_keys.get(BuiltinLimit.CONNECT_TIMEOUT, "")
                limit_log.reached(BuiltinLimit.CONNECT_TIMEOUT, key=key, server=server)
            return _unreachable("connect_timeout", "server")

        if isinstance(error, ssl.SSLError | _ClosedInHandshake):
            self._log_tls_failure(connections, error)
            # The client has chosen the name, and may have invented one that the server lacks.
            if connections.parent is not None:
                return _unreachable("tls_failed", "client")
            reason = "tls_failed" if isinstance(error, ssl.SSLError) else "connect_failed"
            return _unreachable(reason, "server")

        if error.errno in (errno.EMFILE, errno.ENFILE):
            limit_log.reached(BuiltinLimit.OPEN_FILES, server=server)
            # Free some descriptors for the next attempt.
            self._close_idle()
        elif error.errno == errno.EADDRNOTAVAIL:
            limit_log.reached(BuiltinLimit.LOCAL_PORTS, server=server)

        if error.errno in _LOCAL_ERRNOS:
            return _unreachable("server_busy", "us")
        return _unreachable("connect_failed", "server")

    def _log_tls_failure(self, connections: ServerConnections, error: OSError) -> None:
        """Log a failed TLS handshake, at most once in FAULTS_APART_S for each server."""
        now = self._runtime.clock()
        timing = connections.parent or connections
        if now < timing.tls_log_due:
            return
        timing.tls_log_due = now + FAULTS_APART_S

        if isinstance(error, ssl.SSLError):
            reason = tls_reason(error)
        else:
            reason = "it closed the connection in the handshake"
        if connections.parent is not None:
            reason += f" (for the host {connections.server_name})"
        server = server_address(connections.host, connections.port)
        log.warning("server %s: no TLS connection", server, extra={"reason": reason})

    def _create_upstream(self, dial: _Dial) -> tuple[Upstream, Callable[[], Awaitable[None]]]:
        """Return a new Upstream, and the function that connects it.

        That function raises ssl.SSLError if TLS fails, and OSError if the network does.
        """
        runtime = self._runtime
        connections = dial.connections
        request = dial.request

        # Shorten the lifetime by up to 10 % at random, so that connections don't all end at once.
        lifetime_s = connections.rule.lifetime_s * (1.0 - runtime.random() / 10)
        keep_until = runtime.now + lifetime_s

        # Upgrades use HTTP/1.1, because few servers accept WebSockets over HTTP/2.
        if connections.http2 and not (request is not None and request.wants_upgrade):
            stream = Http2Upstream(connections)
            stream.keep_until = keep_until
            connect = partial(self._open, dial, HTTP2)
            return stream, partial(open_stream, stream, connections, runtime, connect)

        upstream = ReportingUpstream(connections) if connections.reports else Upstream(connections)
        # Never keep an HTTP/1.1 connection among the idle streams of an HTTP/2 server.
        upstream.keep_until = 0.0 if connections.http2 else keep_until

        header = b""
        if connections.proxy_protocol and not connections.addresses:
            addresses = request.addresses() if request is not None else ConnectionAddresses()
            header = encode(connections.proxy_protocol, addresses)

        return upstream, partial(self._open, dial, HTTP, upstream, header, dial.is_surplus)

    async def _open(
        self,
        dial: _Dial,
        alpn: str,
        protocol: asyncio.Protocol,
        header: bytes = b"",
        is_surplus: Callable[[], bool] = lambda: False,
    ) -> None:
        """Connect `protocol` to the server. See _ServerHandshake for the last two arguments."""
        loop = self._runtime.loop
        connections = dial.connections

        handshake = None
        if (context := self.context(connections, alpn)) is not None:
            # A resumed session lacks the chain of our certificate, so a server may refuse requests.
            has_certificate = connections.tls is not None and connections.tls.pair is not None
            handshake = _ServerHandshake(
                context,
                None if has_certificate else self._sessions,
                self._runtime.limit_log,
                connections.server_name,
                protocol,
                header,
                is_surplus,
            )

        # With TLS, the handshake owns the connection first, and passes it on to `protocol`.
        initial_protocol: asyncio.BaseProtocol = handshake or protocol
        if addresses := self._addresses_of(connections):
            sock = await self._connect_to_any_address(addresses, connections.port)
            transport, _ = await loop.create_connection(lambda: initial_protocol, sock=sock)
        elif path := unix_path(connections.host):
            transport, _ = await loop.create_unix_connection(
                lambda: initial_protocol, sock=await self._connect_unix(dial, path)
            )
        else:
            transport, _ = await loop.create_connection(
                lambda: initial_protocol, connections.host, connections.port
            )

        dial.tcp_connected()
        if connections.rule.between_sites:
            self.dead_peers.watch_region(transport)
        if connections.http2 and not unix_path(connections.host):
            self.dead_peers.watch_shared(transport)
        if handshake is None:
            if header:
                transport.write(header)
            return

        try:
            error = await handshake.outcome
        except BaseException:
            transport.abort()
            handshake.suspend_resumption()  # a server may hang on a session
            raise
        if error is None:
            return
        if not handshake.suspend_resumption():
            raise error
        # The server may only have failed to resume, so it gets a full handshake before any blame.
        await self._open(dial, alpn, protocol, header, is_surplus)

    def _addresses_of(self, connections: ServerConnections) -> tuple[str, ...]:
        """Return the addresses to try in turn, from a random one on; () to connect to the host."""
        addresses = connections.addresses
        if addresses:
            first = int(self._runtime.random() * len(addresses))
            addresses = (*addresses[first:], *addresses[:first])
        if not connections.rule.between_sites:
            return addresses
        hosts = addresses or (connections.host,)
        local = local_address(self._runtime.own_host, hosts[0], connections.port)
        return (local, *hosts) if local else addresses

    async def _connect_unix(self, dial: _Dial, path: str) -> socket.socket:
        """Connect to a Unix socket as soon as its backlog has room. Raises OSError."""
        server = dial.connections.host
        on_full = partial(
            self._runtime.limit_log.reached, BuiltinLimit.SERVER_BACKLOG, server=server
        )
        sock = await connect_unix(path, on_full)

        # A synchronous server would wait for a request on this connection, and neglect its backlog.
        # With HTTP/2, other requests may be waiting for the same connection.
        if dial.is_abandoned and not dial.connections.http2:
            sock.close()
            raise ConnectionAbortedError
        return sock

    async def _connect_to_any_address(self, addresses: Iterable[str], port: int) -> socket.socket:
        """Connect to the first address that accepts. Raises OSError.

        It doesn't wait for one that drops packets (RFC 8305).
        """
        candidates = [
            (socket.AF_INET6, socket.SOCK_STREAM, 0, "", (address, port, 0, 0))
            if ":" in address
            else (socket.AF_INET, socket.SOCK_STREAM, 0, "", (address, port))
            for address in addresses
        ]
        return await start_connection(
            candidates, happy_eyeballs_delay=NEXT_ADDRESS_S, loop=self._runtime.loop
        )

    def test_suspects(self, pools: Iterable[ProxyPool], now: float) -> None:
        """Test servers that could not be reached, so that no client has to wait for the test."""
        for pool in pools:
            for server_id in pool.state.suspects_to_test(now, at_once=pool.has_requests_in_outage):
                self.connect(
                    pool.connections[server_id], None, partial(pool.state.trust, server_id)
                )

    def close(self) -> None:
        """Cancel all connection attempts, and start no new ones."""
        self._is_closed = True
        for task in tuple(self._tasks):
            task.cancel()


class _Dial:
    """One attempt to connect to a server, with its timeouts.

    When the attempt takes longer than is usual for this server, the request is notified that the
    server is slow. After `connect_failover_s`, the attempt ends if the request can go to another
    server or region. After `connect_limit_s`, it ends in any case. Time spent in this worker's own
    run queues doesn't count towards these timeouts.
    """

    __slots__ = (
        "_attempt",
        "_is_slow",
        "_own_delay_s",
        "_runtime",
        "_started_at",
        "_timeout",
        "_timer",
        "_travel_s",
        "connections",
        "deadlines",
        "request",
        "timing",
    )

    def __init__(
        self, runtime: Runtime, connections: ServerConnections, request: ConnectionWaiter | None
    ) -> None:
        self._runtime = runtime
        self.connections = connections
        # All names of a server share what is known about its speed.
        self.timing = connections.parent or connections
        self.request = request
        self.deadlines = request.deadlines if request is not None else runtime
        self._attempt = request.attempt if request is not None else 0
        self._is_slow = False

        # This is the part of the wait that the worker has caused itself.
        self._own_delay_s = 0.0
        self._travel_s = 0.0  # see `tcp_connected`

        # These are set by `wait_for`.
        self._started_at: float
        self._timeout: asyncio.Timeout
        self._timer: asyncio.TimerHandle

    @property
    def is_wanted(self) -> bool:
        """Whether a request still waits for this connection."""
        return self.request is not None and self.request.attempt == self._attempt

    @property
    def is_abandoned(self) -> bool:
        """Whether the attempt was made for a request that no longer waits for it."""
        return self.request is not None and not self.is_wanted

    def contained(self) -> Contained:
        """Return a context in which an exception ends the request, unless that has moved on."""
        if self.request is not None and self.is_wanted:
            return self.request.contained()
        return Contained("a connection to a server")

    def is_surplus(self) -> bool:
        """Whether its request has moved on, and the next one would find an idle connection."""
        return self.is_abandoned and bool(self.connections.idle)

    def cancel(self) -> None:
        """End an attempt that has not begun."""
        self.connections.open -= 1
        self.leave_waiting()

    def leave_waiting(self) -> None:
        """Remove the request from those that would take any idle connection to the server."""
        waiting = self.connections.waiting
        if self.request is not None and waiting.get(self.request) == self._attempt:
            del waiting[self.request]

    def tcp_connected(self) -> None:
        """Give a region that is evidently alive the time to repeat lost packets of TLS."""
        if self.connections.rule.between_sites and not self.deadlines.timeouts.connect_s:
            self._travel_s = travel_allowance_s(self.round_trip_s())

    def round_trip_s(self) -> float:
        """Return how long TCP's handshake has just taken, without the wait for a repeated SYN."""
        return max(0.0, self.waited_s()) % SYN_RETRANSMISSION_S

    def succeeded(self) -> None:
        """Record the times of a completed TLS handshake, for `silent_s` and for the sweep."""
        if self.connections.tls is not None:
            timing = self.timing
            quickest_s = timing.quickest_handshake_s if timing.handshakes else math.inf
            timing.quickest_handshake_s = min(quickest_s, self.waited_s())
            timing.handshakes.append((self._started_at, self._runtime.clock()))

    def waited_s(self) -> float:
        """Return how long the attempt has waited for the server."""
        # The steps of a TLS handshake wait in our run queues, which isn't the server's fault.
        if self.connections.tls is not None:
            scheduler = self._runtime.scheduler
            self._own_delay_s = max(
                self._own_delay_s, scheduler.connects.delay_s + scheduler.server_handshakes.delay_s
            )

        return self._runtime.clock() - self._started_at - self._own_delay_s

    def silent_s(self) -> float:
        """Return how long the attempt has waited without any progress of the server.

        A server that completes TLS handshakes which began before this one is working through a
        burst, so each of them restarts the time. Leaving such a server would waste its work, and
        bring the burst to the next server.
        """
        earlier = [ended for began, ended in self.timing.handshakes if began <= self._started_at]
        since_progress_s = self._runtime.clock() - max(earlier, default=-math.inf)
        return min(self.waited_s() - self._travel_s, since_progress_s)

    async def wait_for(self, opening: Awaitable[None]) -> None:
        """Wait until `opening` has connected, and enforce the timeouts meanwhile.

        Raises:
            TimeoutError: If the attempt takes too long.
            OSError: If `opening` fails.
        """
        self._started_at = self._runtime.clock()
        self._schedule_check(
            min(self.timing.slow_connect_s, self.deadlines.timeouts.connect_failover_s)
        )

        # The timeout has no deadline of its own. `_check_timeouts` triggers it.
        try:
            async with asyncio.timeout(None) as self._timeout:
                await opening
        finally:
            self._timer.cancel()
            # The timeout refers to the task. A cancelled task keeps its traceback, which refers to
            # this object, so the client's whole connection would wait for the garbage collector.
            del self._timeout

    def _schedule_check(self, delay_s: float) -> None:
        delay_s = max(POLL_S, delay_s)
        self._timer = self._runtime.loop.call_later(
            delay_s, self._on_timer, self._runtime.clock() + delay_s
        )

    def _on_timer(self, due: float) -> None:
        with self.contained():
            self._check_timeouts(due)
            return
        # After an exception, no further check would ever end the attempt.
        self._timeout.reschedule(self._runtime.loop.time())

    def _check_timeouts(self, due: float) -> None:
        """End the attempt, or notify the request that it is slow, if the time has come.

        Args:
            due: When this call was scheduled to run.
        """
        # If this timer is late, the worker was busy, and may have missed the server's answer as
        # well. Discount that time, but only up to a limit, so that the attempt still ends.
        late_s = self._runtime.clock() - due
        if late_s > POLL_S and self._own_delay_s < RECHECK_S:
            self._own_delay_s += late_s

        silent_s = self.silent_s()
        timeouts = self.deadlines.timeouts
        slow_connect_s = self.timing.slow_connect_s
        failover_s = timeouts.connect_failover_s

        if self._has_timed_out(silent_s):
            self._timeout.reschedule(self._runtime.loop.time())
            return

        # Tell the request once that the server is slow, so that it can try another one.
        if (
            silent_s >= slow_connect_s
            and not self._is_slow
            and self.request is not None
            and self.is_wanted
        ):
            self._is_slow = True
            self.request.connect_is_slow()

        # Check again at the next threshold, or periodically once both have passed.
        remaining_s = [
            threshold_s - silent_s
            for threshold_s in (slow_connect_s, failover_s)
            if threshold_s > silent_s
        ]
        self._schedule_check(min(remaining_s, default=RECHECK_S))

    def _has_timed_out(self, silent_s: float) -> bool:
        """Whether the attempt must be given up after `silent_s` without progress."""
        timeouts = self.deadlines.timeouts
        if self.waited_s() >= timeouts.connect_limit_s:
            return True
        if silent_s < timeouts.connect_failover_s:
            return False

        # Between the two timeouts, keep trying only for a request that has nowhere else to go.
        return self.request is None or not self.is_wanted or self.request.can_go_elsewhere()


class _ClosedInHandshake(ConnectionResetError):
    """The server has closed the connection during the TLS handshake."""


class _ServerHandshake(TlsHandshake):
    """The TLS handshake with a server.

    Args:
        context: The TLS context.
        sessions: The worker's, or None for a full handshake whose session isn't kept.
        limit_log: The worker's.
        name: The name that the server's certificate must have.
        protocol: Gets the connection afterwards.
        header: The PROXY header, which is sent before TLS starts.
        is_surplus: Whether the connection is no longer needed. After a burst, a thousand such
            handshakes would occupy this worker and the server for seconds.

    Attributes:
        outcome: Gets the error, or None once `protocol` has the connection. It is cancelled if the
            connection is surplus.
    """

    def __init__(
        self,
        context: ssl.SSLContext,
        sessions: SessionCache | None,
        limit_log: LimitLog,
        name: str,
        protocol: asyncio.Protocol,
        header: bytes,
        is_surplus: Callable[[], bool],
    ) -> None:
        super().__init__(context, limit_log, name)
        self._resumption_at = partial(Resumption, sessions, context, name) if sessions else None
        self._protocol = protocol
        self._header = header
        self._is_surplus = is_surplus
        self.outcome: asyncio.Future[OSError | None] = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if self._resumption_at is not None:
            self.resumption = self._resumption_at(transport.get_extra_info("peername"))
        super().connection_made(transport)
        if self._header:
            self.transport.write(self._header)

    def suspend_resumption(self) -> bool:
        """Call this if the handshake has failed. Returns whether it has offered a session."""
        if self.resumption is None or self.resumption.session is None:
            return False
        self.resumption.suspend()
        return True

    def _enqueue(self, step: Task, data: bytes) -> None:
        scheduler = get_scheduler()
        # The first step has no data from the server. Later steps have their own queue, so that they
        # don't wait behind new connections.
        queue = scheduler.server_handshakes if data else scheduler.connects
        queue.submit(partial(self._run_unless_surplus, step))

    def _run_unless_surplus(self, step: Task) -> None:
        if self._is_surplus():
            self.resumption = None  # it hasn't failed
            self.outcome.cancel()
            return
        try:
            step()
        except Exception as error:
            if self.outcome.done():
                raise
            self.outcome.set_exception(error)

    def _succeeded(self, encrypted: asyncio.Transport) -> None:
        if self.outcome.cancelled():
            encrypted.abort()
            return
        encrypted.set_protocol(self._protocol)
        self._protocol.connection_made(encrypted)
        self.outcome.set_result(None)

    def _failed(self, error: Exception) -> None:
        if not self.outcome.done():
            # The traceback refers to this object, and would make a reference cycle.
            failure = error if isinstance(error, ssl.SSLError) else _ClosedInHandshake()
            self.outcome.set_result(failure.with_traceback(None))


class PrivateConnections:
    """The connections to servers that belong to one client connection: at most one for each pool.

    NTLM and Kerberos authenticate a connection, not a request: whoever used it next would be that
    user. So from the first sign of them on, a connection serves only this client's connection, and
    closes with it, as in nginx and HAProxy. `connections.idle` limits how many are idle, as for the
    shared ones, but they are counted separately.
    """

    __slots__ = ("_by_pool",)

    def __init__(self) -> None:
        # This maps the name of a pool to the id of a server and the connection to it.
        self._by_pool: dict[str, tuple[str, Upstream]] = {}

    def add(self, pool: ProxyPool, server: Server, upstream: Upstream) -> None:
        """Make a connection private while it serves a request."""
        upstream.keep_until = PRIVATE

        # A client has only one connection for each pool, so close the one that this replaces.
        previous = self._by_pool.get(pool.name)
        if previous is not None:
            _, previous_upstream = previous
            if previous_upstream is not upstream:
                previous_upstream.abort()
        self._by_pool[pool.name] = server.id, upstream

    def knows(self, pools: Iterable[str]) -> bool:
        """Whether the client has had a private connection to a server of one of `pools`."""
        return any(name in self._by_pool for name in pools)

    def server(self, pool: ProxyPool) -> Server | None:
        """Return the usable server to which the client has an open private connection.

        The server is returned even if it has reached `max_connections`.
        """
        server_id, upstream = self._by_pool.get(pool.name, ("", None))
        if upstream is None or not is_open(upstream):
            return None
        return pool.state.own_server(server_id)

    def server_for(self, pool: ProxyPool, picked: Server | None) -> Server | None:
        """Return the server of the client's private connection, or else `picked`."""
        server = self.server(pool)
        if server is not None and picked is not None and pool.recorder is not None:
            # The breaker of `picked` may be half-open, with this request as its probe.
            pool.recorder.ended(picked, "", 0.0)
        return server or picked

    def take(self, pool: ProxyPool, server: Server) -> Upstream | None:
        """Take the idle connection to this server for the client's next request."""
        server_id, upstream = self._by_pool.get(pool.name, ("", None))
        if upstream is None or server_id != server.id or not is_open(upstream):
            return None
        upstream.connections.remove(upstream)
        return upstream

    def close(self) -> None:
        for _, upstream in self._by_pool.values():
            upstream.abort()


def refuse_admin(
    host: str, connected: asyncio.BaseTransport | socket.socket, admins: Sequence[HostPort]
) -> None:
    """Keep clients from a node's admin API, which trusts connections from this host.

    Args:
        host: The server's name, for the log.
        connected: The new connection to it.
        admins: The addresses of the admin APIs.

    Raises:
        ConnectionRefusedError: If the connection has reached one of `admins`, or an admin socket.
    """
    if isinstance(connected, socket.socket):
        peer = connected.getpeername()
        source = connected.getsockname()
    else:
        peer = connected.get_extra_info("peername")
        source = connected.get_extra_info("sockname")

    # The owner of a server's socket could replace it with a link, so use the name of the peer.
    if isinstance(peer, str) and is_admin_socket(peer):
        address = peer
    elif isinstance(peer, tuple) and source and is_reached(peer[:2], source[:2], admins):
        address = host_port(*peer[:2])
    else:
        return

    if not is_repeat("admin address", host, address):
        log.error(
            "the server %s is not used: it resolves to the admin API of a node",
            host,
            extra={"address": address},
        )
    raise ConnectionRefusedError(errno.ECONNREFUSED, "this is the admin address of a node")


def has_safe_idle(connections: ServerConnections, now: float) -> bool:
    """Whether the next idle connection is safe for a request that can't be sent again.

    Idle connections that turn out to be closed are discarded on the way. One that the server may
    be about to close is discarded, too. The request's new connection takes its place, so that the
    pool doesn't grow with each request. The others stay for requests that can be sent again.

    No connection is safe while the server `closes_at_once`. A restart can look the same, so the last
    idle one stays then, to show whether the server keeps it.
    """
    while connections.idle:
        upstream = connections.idle[-1]
        is_too_old = now - upstream.idle_since > SAFE_IDLE_S and upstream.may_close_early
        if is_too_old or now <= connections.unsafe_until:
            upstream.abort()
            return False
        if (connections.parent or connections).closes_at_once:
            if len(connections.idle) > 1:
                upstream.abort()
            return False
        if is_open(upstream):
            return True
        upstream.abort()
    return False


def discard_closed(connections: ServerConnections) -> None:
    """Discard idle connections until the next one is open."""
    while connections.idle and not is_open(connections.idle[-1]):
        connections.idle[-1].abort()


def is_open(upstream: Upstream) -> bool:
    """Whether neither side has closed this connection."""
    return not upstream.transport.is_closing() and not closed_by_peer((upstream.transport,))


def _discard_failed(upstream: Upstream) -> None:
    """Give up a connection that could not be opened."""
    if upstream.established:
        upstream.abort()

    # After a cancelled connect, uvloop doesn't call `connection_lost`, which would do this.
    upstream.stop_counting()


def _unreachable(reason: str, blame: str) -> HttpError:
    """Return the error of a try that has sent nothing, so that another server may be tried."""
    return HttpError(reason, blame=blame, status=502, reason=reason)
