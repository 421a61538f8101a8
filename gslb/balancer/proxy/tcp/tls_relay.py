"""Relays bytes between a client with TLS and a server without it.

Backpressure, half-closes and resets are those of relay.py. A client's close_notify becomes a FIN
to the server, and the server's FIN a close_notify. A reset gets none, so that the client can tell
that its data is incomplete.
"""

import socket

from gslb.balancer.proxy.tcp.relay import Relay, RelayDirection
from gslb.balancer.proxy.tcp.tls_socket import TlsSocket


class _Decrypting(RelayDirection):
    """From the client to the server.

    The client's socket may hold back data that it has read already: what came with the handshake,
    what it had no time to decrypt, or the end. No event of that socket would announce it. So this
    waits until the server can take more, which also gives the other connections their turn.
    """

    __slots__ = ()
    _source: TlsSocket

    def __init__(self, relay: Relay, source: socket.socket, sink: socket.socket) -> None:
        super().__init__(relay, source, sink)
        if self._source.has_unread:
            self._wait_for_sink()

    def _on_readable(self) -> None:
        super()._on_readable()
        if self.is_reading and self._source.has_unread:
            self._wait_for_sink()

    def _on_writable(self) -> None:
        super()._on_writable()
        if self.is_reading and self._source.has_unread:
            self._on_readable()

    def _open_pipe(self) -> None:
        """Open none: splice(2) would bypass TLS."""


class _Encrypting(RelayDirection):
    """From the server to the client."""

    __slots__ = ()
    _sink: TlsSocket

    def _forward_end(self) -> None:
        if self._relay.reset_by is None:
            try:
                self._sink.send_close_notify()
            except BlockingIOError:
                self._wait_for_sink()  # then the server is read again, and repeats its end
                return
            except OSError:
                self._relay.on_reset(self._sink)
        super()._forward_end()

    def _open_pipe(self) -> None:
        """Open none: splice(2) would bypass TLS."""


class TlsRelay(Relay):
    """A `Relay` whose client is a `TlsSocket`."""

    __slots__ = ()
    _from_client = _Decrypting
    _to_client = _Encrypting
