"""Opens connections to servers, with or without TLS and a PROXY header.

Most requests use a kept connection. A new one is opened if none is idle, or as a spare (`connections.warm`).
"""

from __future__ import annotations

import asyncio
import errno
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import lru_cache, partial
from typing import TYPE_CHECKING, cast

from gslb.balancing.own_address import HostPort, is_reached
from gslb.errors import HttpError
from gslb.http.proxy_protocol import ConnectionAddresses, encode
from gslb.listeners.socket_reader import closed_by_peer
from gslb.model import Balancer, Server, ServerTls
from gslb.proxy.pool import ProxyPool
from gslb.proxy.runtime import Runtime
from gslb.proxy.upstream import CLOSED, PRIVATE, ReportingUpstream, ServerConnections, Upstream
from gslb.tls.contexts import HTTP, HTTP2, client_contexts
from gslb.tls.material import TlsSecrets
from gslb.units import host_port

if TYPE_CHECKING:
    from gslb.proxy.upstream_request import UpstreamRequest

CONNECTIONS_PER_SERVER_MAX = 4_096
WARM_PAUSE_S = 1.0  # time between two tries to open spare connections to a server

# Errors of this host, which say nothing of the server: no descriptors, ports or memory.
_OWN_ERRORS = frozenset({errno.EMFILE, errno.ENFILE, errno.EADDRNOTAVAIL, errno.ENOBUFS, errno.ENOMEM})

log = logging.getLogger("gslb.worker")


class Connector:
    """The connections that one worker is opening, and its TLS contexts for servers."""

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._tasks: set[asyncio.Task[None]] = set()
        self._keys = TlsSecrets()
        self._contexts: dict[ServerTls, ssl.SSLContext] = {}
        self._http2_contexts: dict[ServerTls, ssl.SSLContext] = {}
        self.close_idle: Callable[[], None] = lambda: None  # is called if no file descriptor is free

    # ------------------------------------------------------------ TLS
    def configure(self, balancer: Balancer) -> None:
        """Takes the TLS settings of a new Plan. Contexts for the same settings are kept, with their TLS sessions."""
        self._contexts = self._renewed(self._contexts, balancer.server_tls, HTTP)
        self._http2_contexts = self._renewed(self._http2_contexts, balancer.http2_tls, HTTP2)

    def _renewed(
        self, known: dict[ServerTls, ssl.SSLContext], wanted: set[ServerTls], alpn: str
    ) -> dict[ServerTls, ssl.SSLContext]:
        new = client_contexts(wanted - known.keys(), {}, self._keys, log.error, alpn)
        return {tls: new.get(tls) or known[tls] for tls in wanted}

    def certify(self, keys: TlsSecrets) -> None:
        """Uses these certificates and authorities for new connections."""
        self._keys = keys
        self._contexts = client_contexts(self._contexts, self._contexts, keys, log.error)
        self._http2_contexts = client_contexts(self._http2_contexts, self._http2_contexts, keys, log.error, HTTP2)

    def context(self, tls: ServerTls) -> ssl.SSLContext | None:
        """The TLS context for these settings."""
        return self._contexts.get(tls)

    # ------------------------------------------------------------ connections
    def connect(
        self, connections: ServerConnections, client: UpstreamRequest | None, opened: Callable[[], None] = lambda: None
    ) -> None:
        """Starts a Task that opens a connection for `client`; without a client it is kept for the next request.

        If the client's `attempt` has changed until then, the connection is kept, too. `opened` is called if it is kept.
        """
        if connections.open >= CONNECTIONS_PER_SERVER_MAX:
            if client is not None:
                client.connect_failed(_unreachable("server_busy"))
            return
        connections.open += 1
        attempt = client.attempt if client is not None else 0
        task = self._runtime.loop.create_task(self._connect(connections, client, attempt, opened))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _connect(
        self, connections: ServerConnections, client: UpstreamRequest | None, attempt: int, opened: Callable[[], None]
    ) -> None:
        runtime = self._runtime
        upstream, open_it = self._prepare(connections, client)
        reason, blame, began = "", "server", runtime.clock()
        try:
            async with asyncio.timeout(runtime.balancer.timeouts.connect_s):
                await open_it()
            refuse_admin(connections.host, upstream.transport, runtime.balancer.admins)
        except TimeoutError:
            reason = "connect_timeout"
        except ssl.SSLError:  # before OSError, which it is a subclass of
            reason = "tls_failed"
        except OSError as error:
            reason, blame = "connect_failed", "us" if error.errno in _OWN_ERRORS else "server"
            if error.errno == errno.EMFILE:
                self.close_idle()
        except asyncio.CancelledError:
            _drop(upstream)
            raise
        else:
            # A server may be far away. Another stream of an open connection takes no time, and doesn't show it.
            least_s = connections.patience_s if connections.http2 else connections.rule.slow_s
            connections.patience_s = max(least_s, 2 * (runtime.clock() - began))
        wanted = client is not None and client.attempt == attempt
        if reason:
            _drop(upstream)
        elif upstream.phase == CLOSED:
            reason = "connect_failed"
        elif not wanted:
            connections.add_idle(upstream, runtime.idle_deadline)  # for the next request
            opened()
        if client is not None and wanted:
            if reason:
                client.connect_failed(_unreachable(reason, blame))
            else:
                client.connected(upstream)

    def _prepare(
        self, to: ServerConnections, client: UpstreamRequest | None
    ) -> tuple[Upstream, Callable[[], Awaitable[None]]]:
        """A new Upstream, and what connects it. That raises ssl.SSLError if TLS fails, OSError if the network does."""
        runtime = self._runtime
        # the random part keeps connections from ending all at once
        keep_until = runtime.idle_deadline + to.rule.lifetime_s * (1.0 - runtime.random() / 10)
        extras = client.stream.extras if client is not None else None
        if to.http2 and not (extras is not None and extras.upgrade):  # few servers take WebSockets over HTTP/2
            from gslb.proxy.http2.connection import open_stream  # noqa: PLC0415 - few pools have HTTP/2
            from gslb.proxy.http2.upstream import Http2Upstream  # noqa: PLC0415 - as the line above says

            stream = Http2Upstream(to)
            stream.keep_until, connect = keep_until, partial(self._open, to, self._http2_contexts)
            return stream, partial(open_stream, stream, runtime.idle_deadline, connect)
        upstream = ReportingUpstream(to) if to.reports else Upstream(to)
        upstream.keep_until = 0.0 if to.http2 else keep_until
        if to.proxy_protocol and not to.addresses:
            return upstream, partial(self._open_with_header, upstream, client)
        return upstream, partial(self._open, to, self._contexts, upstream)

    async def _open(
        self, to: ServerConnections, contexts: dict[ServerTls, ssl.SSLContext], protocol: asyncio.Protocol
    ) -> None:
        loop, (context, name) = self._runtime.loop, _tls_of(to, contexts)
        if to.addresses:
            sock = await self._connected(to)
            await loop.create_connection(lambda: protocol, sock=sock, ssl=context, server_hostname=name)
        else:
            await loop.create_connection(lambda: protocol, to.host, to.port, ssl=context, server_hostname=name)

    async def _open_with_header(self, upstream: Upstream, client: UpstreamRequest | None) -> None:
        """Opens a connection that begins with a PROXY header."""
        loop, to = self._runtime.loop, upstream.connections
        context, name = _tls_of(to, self._contexts)
        header = encode(to.proxy_protocol, client.addresses() if client is not None else ConnectionAddresses())
        if context is None:
            await loop.create_connection(lambda: upstream, to.host, to.port)
            upstream.write(header)
            return
        transport, _ = await loop.create_connection(asyncio.Protocol, to.host, to.port)
        try:
            cast("asyncio.WriteTransport", transport).write(header)  # before the handshake (§2 of the PROXY protocol)
            secure = await loop.start_tls(transport, upstream, context, server_hostname=name)
        except BaseException:
            transport.abort()
            raise
        if secure is None or upstream.phase == CLOSED:  # already lost, and `connection_lost` was called
            upstream.established = True
        else:
            upstream.connection_made(secure)  # start_tls doesn't call it

    async def _connected(self, to: ServerConnections) -> socket.socket:
        """A socket that is connected to one of the server's addresses, chosen by chance. Raises OSError."""
        first, failed = int(self._runtime.random() * len(to.addresses)), OSError()
        for address in (*to.addresses[first:], *to.addresses[:first]):
            sock = socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, socket.SOCK_STREAM)
            sock.setblocking(False)
            try:
                await self._runtime.loop.sock_connect(sock, (address, to.port))
            except OSError as error:
                sock.close()
                failed = error
            except BaseException:
                sock.close()
                raise
            else:
                return sock
        raise failed

    def keep_warm(self, pools: Iterable[ProxyPool], now: float) -> None:
        """Opens missing spare connections (`connections.warm`) to usable servers."""
        for pool in pools:
            if not pool.state.pool.connections.warm:
                continue
            for server in pool.state.usable_servers:
                connections = pool.connections[server.id]
                missing = min(connections.rule.warm, connections.idle_max) - connections.open
                if missing > 0 and now >= connections.warm_from:
                    connections.warm_from = now + WARM_PAUSE_S
                    for _ in range(missing):
                        self.connect(connections, None)

    def test_suspects(self, pools: Iterable[ProxyPool], now: float) -> None:
        """Connects to servers that could not be reached: no client has to wait for this test."""
        for pool in pools:
            for server_id in pool.state.suspects_to_test(now):
                self.connect(pool.connections[server_id], None, partial(pool.state.trust, server_id))

    def close(self) -> None:
        for task in tuple(self._tasks):
            task.cancel()


class PrivateConnections:
    """The connections to servers that belong to one client's connection: at most one for each pool.

    NTLM and Kerberos authenticate a connection, not a request: whoever used it next would be that user. So from the
    first sign of them on, a connection serves only this client's connection, and closes with it, as in nginx and
    HAProxy. `connections.idle` bounds how many are idle, as for the shared ones, but they have a count of their own.
    """

    __slots__ = ("_by_pool",)

    def __init__(self) -> None:
        self._by_pool: dict[str, tuple[str, Upstream]] = {}  # with the id of its server

    def add(self, pool: ProxyPool, server: Server, upstream: Upstream) -> None:
        """This connection, which serves a request, is private from now on."""
        upstream.keep_until = PRIVATE
        before = self._by_pool.get(pool.name)
        if before is not None and before[1] is not upstream:
            before[1].abort()
        self._by_pool[pool.name] = server.id, upstream

    def knows(self, pools: Iterable[str]) -> bool:
        """Whether a server of one of these pools may know the client."""
        return any(name in self._by_pool for name in pools)

    def server(self, pool: ProxyPool) -> Server | None:
        """The server that knows the client, unless it can't be used. It may be at `max_connections`."""
        server_id, upstream = self._by_pool.get(pool.name, ("", None))
        return pool.state.own_server(server_id) if upstream is not None and is_open(upstream) else None

    def server_for(self, pool: ProxyPool, picked: Server | None) -> Server | None:
        """The server that knows the client, whatever the algorithm and the session say (`picked`)."""
        own = self.server(pool)
        if own is not None and picked is not None and pool.recorder is not None:
            pool.recorder.ended(picked, "", 0.0)  # the breaker of `picked` may be half-open, and this request its probe
        return own or picked

    def take(self, pool: ProxyPool, server: Server) -> Upstream | None:
        """The idle connection to this server, for the client's next request."""
        server_id, upstream = self._by_pool.get(pool.name, ("", None))
        if upstream is None or server_id != server.id or not is_open(upstream):
            return None
        upstream.connections.remove(upstream)
        return upstream

    def close(self) -> None:
        for _, upstream in self._by_pool.values():
            upstream.abort()


def refuse_admin(host: str, connected: asyncio.BaseTransport | socket.socket, admins: Sequence[HostPort]) -> None:
    """Raises OSError if a connection to `host` has reached a node's admin API: that trusts whoever comes from here."""
    if isinstance(connected, socket.socket):
        peer, source = connected.getpeername(), connected.getsockname()
    else:
        peer, source = (connected.get_extra_info(name) for name in ("peername", "sockname"))
    if peer and source and is_reached(peer[:2], source[:2], admins):
        _report_admin(host, host_port(*peer[:2]))
        raise ConnectionRefusedError(errno.ECONNREFUSED, "this is the admin address of a node")


@lru_cache(maxsize=64)  # once for each address
def _report_admin(host: str, address: str) -> None:
    log.error("the server %s is not used: its name leads to the admin API of a node", host, extra={"address": address})


def has_safe_idle(connections: ServerConnections, now: float) -> bool:
    """Whether the next idle connection is safe for a request that can't be sent again."""
    while connections.idle and now > connections.unsafe_until:
        if is_open(connections.idle[-1]):
            return True
        connections.idle[-1].abort()
    return False


def is_open(upstream: Upstream) -> bool:
    """Whether neither side has closed this connection."""
    return not upstream.transport.is_closing() and not closed_by_peer((upstream.transport,))


def _tls_of(
    to: ServerConnections, contexts: dict[ServerTls, ssl.SSLContext]
) -> tuple[ssl.SSLContext | None, str | None]:
    """The context for a server, and the name that its certificate must have."""
    return (None, None) if to.tls is None else (contexts.get(to.tls), to.tls.server_name or to.host)


def _drop(upstream: Upstream) -> None:
    """Gives up a connection that could not be opened."""
    if upstream.established:
        upstream.abort()
    else:
        upstream.connections.open -= 1


def _unreachable(reason: str, blame: str = "us") -> HttpError:
    """The error of a try that has sent nothing, so another server may be tried."""
    return HttpError(reason, blame=blame, status=502, reason=reason)
