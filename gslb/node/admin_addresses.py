"""Serves the admin API of a node: at its address with or without TLS, and on its Unix socket."""

from __future__ import annotations

import logging
import socket
import ssl
from collections.abc import Callable, Sequence

from gslb.admin.api import NodeView, make_app
from gslb.admin.handlers import Operations
from gslb.admin.server import AdminServer
from gslb.control.certificates.component import CertificateWatcher
from gslb.control.rollout.component import Reloads
from gslb.errors import TlsError
from gslb.http.tls.contexts import TlsTerminator
from gslb.runtime.context import Sockets

log = logging.getLogger("gslb.control")


class AdminAddresses:
    """Runs an admin API server on each of the node's admin sockets.

    Args:
        sockets: The node's listening sockets.
        reloads: Provides the current configuration and access settings.
        certificates: Provides the certificates for TLS.
    """

    def __init__(
        self, sockets: Sockets, reloads: Reloads, certificates: CertificateWatcher
    ) -> None:
        self._sockets = sockets
        self._reloads = reloads
        self._certificates = certificates
        self._terminator: TlsTerminator | None = None
        self._servers: list[AdminServer] = []

    async def start(self, view: NodeView, routes: Sequence[Callable[[Operations], None]]) -> None:
        """Serve `view`, and the endpoints that `routes` add."""
        admin_token = self._reloads.plans.config.secrets.admin_token
        for sock in self._sockets.admin:
            trusted = sock.family == socket.AF_UNIX
            app = make_app(
                view,
                admin_token,
                routes,
                access=self._reloads.access,
                socket_path=self._sockets.admin_path,
                trusted=trusted,
            )
            server = (
                AdminServer(app, sock) if trusted else AdminServer(app, sock, self._tls_context)
            )
            self._servers.append(server)
            await server.start()

    async def close(self) -> None:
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
