"""Serves the admin API of a node: at its address with or without TLS, and on its Unix socket."""

import asyncio
import contextlib
import logging
import socket
import ssl
from collections.abc import Awaitable, Callable, Sequence

from gslb.admin.api import AdminApi
from gslb.admin.handlers import Operations
from gslb.admin.server import AdminServer
from gslb.common.tasks import run_once
from gslb.control.certificates.component import CertificateWatcher
from gslb.control.rollout.component import Rollout
from gslb.errors import NodeError, TlsError
from gslb.http.tls.contexts import TlsTerminator
from gslb.runtime.context import NodeContext
from gslb.runtime.sockets import open_socket, split

RETRY_S = 1.0

log = logging.getLogger("gslb.control")


class AdminAddresses:
    """Runs an admin API server on each of the node's admin sockets.

    Args:
        context: Has the node's listening sockets.
        reloads: Provides the current configuration and access settings.
        certificates: Provides the certificates for TLS.
    """

    def __init__(
        self, context: NodeContext, reloads: Rollout, certificates: CertificateWatcher
    ) -> None:
        self._context = context
        self._reloads = reloads
        self._certificates = certificates
        self._terminator: TlsTerminator | None = None
        self._servers: list[AdminServer] = []
        self._retries: asyncio.Task[None] | None = None

    async def start(self, routes: Sequence[Callable[[Operations], None]]) -> None:
        """Serve the endpoints that `routes` add."""

        async def serve(sock: socket.socket) -> None:
            trusted = sock.family == socket.AF_UNIX
            api = AdminApi(
                self._context.node,
                access=lambda: self._reloads.plans.config.admin,
                outdated=self._reloads.outdated,
                socket_path=self._context.sockets.admin_path,
                trusted=trusted,
                reader_socket=lambda: server.reader_socket(),  # noqa: PLW0108 - it is created below
            )
            app = api.make_app(routes)
            server: AdminServer = (
                AdminServer(app, sock) if trusted else AdminServer(app, sock, self._tls_context)
            )
            self._servers.append(server)
            await server.start()

        for sock in self._context.sockets.admin:
            await serve(sock)
        if self._context.admin_problem:
            self._retries = run_once("the admin address", self._listen_later(serve))

    async def _listen_later(self, serve: Callable[[socket.socket], Awaitable[None]]) -> None:
        """Serve the admin address as soon as it is available, as when the network comes up."""
        host, port = split(self._context.admin_listen)
        while self._context.admin_problem:
            await asyncio.sleep(RETRY_S)
            with contextlib.suppress(NodeError):
                await serve(open_socket(host, port, socket.SOCK_STREAM, share=False))
                self._context.admin_problem = ""

    async def close(self) -> None:
        if self._retries is not None:
            self._retries.cancel()
        for server in self._servers:
            await server.close()

    def _tls_context(self) -> ssl.SSLContext | None:
        """Return the current TLS context for a new connection; None for plain HTTP."""
        tls = self._reloads.plans.config.admin.tls
        if tls is None:
            return None
        if self._terminator is None:
            self._terminator = TlsTerminator()
        try:
            self._terminator.update(tls, self._certificates.keys)
        except TlsError as error:  # the certificates were checked before
            log.error("the admin address keeps its old TLS settings: %s", error)
        return self._terminator.context
