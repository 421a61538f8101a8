"""The socket of an HTTP client connection: lingering close and reset."""

import asyncio
import socket
import struct

from gslb.http.client_certificate import ClientCertificate, presented_certificate
from gslb.http.proxy_protocol import ConnectionAddresses
from gslb.http.socket_reader import (
    LONG_READ_BYTES,
    SocketReader,
    open_socket,
    set_socket_option,
    unacknowledged_bytes,
)

DRAIN_IDLE_S = 1.0  # how long a drain waits for a request on an idle connection
# After the last response, how long the client may pause its sending (nginx: lingering_timeout).
LINGER_S = 5.0
LINGER_TOTAL_S = 30.0  # how long it may go on after an invalid request (nginx: lingering_time)
QUIET_S = 0.25  # over TLS, the connection is closed when nothing has arrived for this long
RESET_ON_CLOSE = struct.pack("ii", 1, 0)  # struct linger: on, 0 s


def peer_address(transport: asyncio.BaseTransport) -> str:
    """Return the address of a socket's peer. On a Unix socket, this is 127.0.0.1."""
    peername = transport.get_extra_info("peername")
    return peername[0] if isinstance(peername, tuple) else "127.0.0.1"


class ClientSocket(SocketReader):
    """A SocketReader for a client's connection or HTTP/2 stream, which can also end it.

    The received data goes to `protocol`.
    """

    __slots__ = ("_discarded_bytes",)

    def __init__(self, transport: asyncio.Transport, protocol: asyncio.Protocol) -> None:
        super().__init__(transport)
        transport.set_protocol(protocol)
        self._discarded_bytes = 0

    def addresses(self, client: str, *, has_port: bool) -> ConnectionAddresses:
        """Return both ends for a PROXY header. `has_port`: the peer is `client`, not a proxy."""
        peername = self.transport.get_extra_info("peername")
        sockname = self.transport.get_extra_info("sockname")
        client_port = peername[1] if has_port and isinstance(peername, tuple) else 0
        local = sockname if isinstance(sockname, tuple) else ("", 0)
        return ConnectionAddresses(client, client_port, *local[:2])

    def certificate(self) -> ClientCertificate:
        """Return the certificate of the client, whose connection must have TLS."""
        connection = self.transport.get_extra_info("http2")
        transport = self.transport if connection is None else connection.transport
        return presented_certificate(transport.get_extra_info("ssl_object"))

    @property
    def is_stream(self) -> bool:
        """Whether this is an HTTP/2 stream."""
        return self.transport.get_extra_info("http2") is not None

    @property
    def has_send_window(self) -> bool:
        """For an HTTP/2 stream, whether flow control allows more of the response to be sent."""
        return bool(self.transport.get_extra_info("send_window"))

    def take_error(self) -> bool:
        """Return whether the connection has failed, as by a reset. The kernel reports it once."""
        sock = open_socket(self.transport)
        return sock is None or bool(sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR))

    def go_away(self) -> None:
        """Tell an HTTP/2 client to reconnect. "Connection: close" would end only one stream."""
        if (connection := self.transport.get_extra_info("http2")) is not None:
            connection.go_away()

    def linger(self, *, expects_body: bool) -> None:
        """Close the sending side after everything that was written, and keep reading.

        The client may still be sending. Closing both sides would reset the connection, and the
        client could lose the response (RFC 9112 §9.6). The caller limits the time.

        Args:
            expects_body: The client is sending the body of a valid request, and will close the
                connection when it has read the response.
        """
        if self.transport.can_write_eof():
            self.transport.write_eof()
        elif not expects_body:  # with TLS: the client sees no end before the connection is closed
            self._close_when_quiet(-1)
        self.resume(self.paused)

    def _close_when_quiet(self, discarded_bytes: int) -> None:
        """Close if nothing has arrived since `discarded_bytes` were counted, or check later."""
        if discarded_bytes == self._discarded_bytes:
            self.transport.close()
        elif not self.transport.is_closing():
            loop = asyncio.get_running_loop()
            loop.call_later(QUIET_S, self._close_when_quiet, self._discarded_bytes)

    def discard(self, data: bytes) -> None:
        """Discard data that arrives while lingering."""
        self._discarded_bytes += len(data)
        if len(data) > LONG_READ_BYTES:
            self.end_turn()

    def undelivered_bytes(self) -> int:
        """Return how many written bytes haven't reached the client yet.

        For an HTTP/2 stream, this counts only the bytes that haven't been framed.
        """
        buffered = self.transport.get_write_buffer_size()
        return buffered if self.is_stream else buffered + unacknowledged_bytes(self.transport)

    def reset(self) -> None:
        """Close with a RST. After a FIN, a close-delimited body would look complete."""
        if not self.transport.is_closing():
            set_socket_option(self.transport, socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
        self.transport.abort()


class DiscardingTransport(asyncio.Transport):
    """Replaces a lost connection. Its protocol gets another `connection_lost` when it closes this."""

    def __init__(self, lost: asyncio.Transport) -> None:
        super().__init__({name: lost.get_extra_info(name) for name in ("peername", "sockname")})
        self._protocol: asyncio.BaseProtocol | None = None

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = protocol

    def write(self, data: bytes | bytearray | memoryview) -> None:
        del data

    def get_write_buffer_size(self) -> int:
        return 0

    def is_closing(self) -> bool:
        return True

    def can_write_eof(self) -> bool:
        return True

    def close(self) -> None:
        if self._protocol is not None:
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)
            self._protocol = None

    abort = write_eof = close
