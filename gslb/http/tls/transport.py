"""TLS on a TCP transport, for connections to clients and to servers.

The TLS transports of asyncio and uvloop never shrink their buffers, so an idle connection keeps
half a megabyte after one large transfer. An `ssl.MemoryBIO` doesn't shrink either. This transport
therefore passes only one record at a time through them.
"""

import asyncio
import contextlib
import socket
import ssl
import sys
import time
from collections.abc import Callable, Iterable
from typing import Any, cast

from gslb.http.scheduler import get_scheduler
from gslb.http.socket_reader import LONG_READ_BYTES, CloseTimeout, set_socket_option
from gslb.http.tls.sessions import Resumption

RECORD_BYTES_MAX = 16_384  # of plaintext (RFC 8446 §5.1)
RECORD_HEADER_BYTES = 5  # the last two are the length of the rest
ENCRYPTED_RECORD_BYTES = RECORD_BYTES_MAX + 256
# A connection decrypts for this long in one turn. 256 KB in records of one byte would take 35 ms.
STEP_S = 0.001
# What TLS itself may send in reply to records, which no back-pressure limits. OpenSSL answers each
# attempt to renegotiate with an alert. A server that renegotiates gets a handshake of a few KiB.
REPLY_BYTES_MAX = 65_536
# Records without data, such as KeyUpdate, cost CPU time, but no limit of HTTP sees them. A peer may
# send this many at once. It regains one with each second, and one with each record of data.
DATALESS_RECORDS_MAX = 100
# A TLS 1.3 client ends its handshake with ChangeCipherSpec and Finished, which take at most this
# much. If it was asked for a certificate, even an empty one makes that 88 or more (RFC 8446 §4.4.2).
LAST_FLIGHT_BYTES_MAX = 80

_NO_PROTOCOL = asyncio.Protocol()


class TlsTransport(asyncio.Transport, asyncio.Protocol):
    """The protocol of a TCP transport, and the transport of the application's protocol.

    That protocol gets `eof_received` only for a close_notify, so it can detect truncation. If
    the method returns True, the protocol may go on writing (RFC 8446 §6.1). Reading is then paused,
    and like a socket, the transport reports the end again whenever it is resumed.

    Args:
        tcp: The TCP transport. It buffers what was written, and so controls the back-pressure.
        context: The TLS context.
        server_hostname: The name that the server's certificate must have; None on the server side.
        on_flood: Called if the connection is aborted for too many records without data.
        resumption: On the client side, has the session to resume, and gets a new one.

    Raises:
        ValueError: `server_hostname` is invalid.
    """

    def __init__(
        self,
        tcp: asyncio.Transport,
        context: ssl.SSLContext,
        server_hostname: str | None,
        on_flood: Callable[[], None],
        resumption: Resumption | None = None,
    ) -> None:
        self._on_flood = on_flood
        self._resumption = resumption  # until it needs nothing more from this connection
        self._tcp = tcp
        self._write_batch = (
            get_scheduler().write_batch
        )  # may hold a record for `tcp`; see `write_soon`
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(
            self._incoming,
            self._outgoing,
            server_side=server_hostname is None,
            server_hostname=server_hostname or None,
            session=resumption.session if resumption is not None else None,
        )
        self._tls_info: dict[str, object] = {"ssl_object": self._tls, "sslcontext": context}
        self._protocol: asyncio.Protocol | asyncio.BufferedProtocol = _NO_PROTOCOL
        # The part of the last read that isn't in `_incoming` yet. The socket isn't read again until
        # everything is delivered, so that its end can't overtake the data.
        self._backlog: bytes | memoryview = b""
        self._partial_header = b""  # of a record; it waits for the next read
        self._missing_bytes = 0  # of the record that is partly in `_incoming`
        self._regained_at = 0.0  # when the peer has all DATALESS_RECORDS_MAX again
        self._is_paused = False
        self._is_scheduled = False  # `_continue_reading` will be called
        self._has_close_notify = False
        self._reply_bytes = 0
        self._ticket_bytes = 0  # so many may wait in `_outgoing`; see `_defer_tickets`
        self._error: ssl.SSLError | None = None
        self._close_timeout: CloseTimeout | None = None

    def do_handshake(self, data: bytes) -> bool:
        """Do one step of the handshake, and return whether it is complete. Raises SSLError.

        Reading from `tcp` must be paused. After the last step, this transport takes it over.
        """
        self._incoming.write(data)
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            return False
        except ssl.SSLError:
            self._flush()  # the alert
            raise

        last_flight_bytes = self._outgoing.pending
        if self._tls.server_side and self._tls.version() == "TLSv1.3":
            self._defer_tickets()
        else:
            self._flush()
        self._backlog = self._incoming.read()  # OpenSSL stops at the end of a record
        if self._tls.server_side:
            self._tls_info["peercert"] = self._tls.getpeercert()
        elif self._tls.session_reused:
            self._resumption = None
        elif self._tls.version() != "TLSv1.3":
            self._keep_session()
        elif last_flight_bytes > LAST_FLIGHT_BYTES_MAX:
            # The server has asked for a certificate, which `ssl` has no way to tell. Node.js would
            # report resumed connections as `authorized`, although it has got none.
            self._resumption = None
        self._tcp.set_protocol(self)
        self.resume_reading()
        return True

    def _keep_session(self) -> None:
        if self._resumption is not None:
            self._resumption.keep(self._tls)
            self._resumption = None

    def _defer_tickets(self) -> None:
        """Send the session tickets with the first data, as BoringSSL does.

        Clients such as ffmpeg write a request, and close without reading. With unread tickets, their
        kernel would reset the connection, and discard what it hasn't sent yet.
        """
        self._ticket_bytes = self._outgoing.pending
        # With Nagle's algorithm, the request waits for the ACK that the tickets would have carried.
        if sys.platform == "linux":
            set_socket_option(self._tcp, socket.IPPROTO_TCP, socket.TCP_QUICKACK, 1)

    # Reading

    def data_received(self, data: bytes) -> None:
        if self._close_timeout is None:
            self._backlog = self._partial_header + data
            self._partial_header = b""
            self._deliver()
        if len(data) > LONG_READ_BYTES:
            self._end_turn()

    def _deliver(self) -> None:
        """Pass what can be decrypted in this turn to the protocol, and then the end, if any."""
        protocol = self._protocol
        if isinstance(protocol, asyncio.BufferedProtocol):
            buffer = memoryview(protocol.get_buffer(-1))
            if plaintext := self._decrypt(len(buffer)):
                buffer[: len(plaintext)] = plaintext
                protocol.buffer_updated(len(plaintext))
            has_more = self.get_read_buffer_size() > 0
        else:
            if plaintext := self._decrypt():
                protocol.data_received(plaintext)
            # Without a limit, OpenSSL keeps no part of a record.
            has_more = bool(self._backlog)

        if self._error is not None:
            self.abort()
        elif self._has_close_notify:
            if not self._is_paused and not self.is_closing():
                if self._protocol.eof_received():
                    self.pause_reading()
                else:
                    self.close()
        elif has_more:
            self._end_turn()

    def _decrypt(self, room: int = sys.maxsize) -> bytes:
        """Decrypt up to `room` bytes for up to STEP_S, and note a close_notify or an error."""
        backlog = self._backlog
        records = []
        ends_at = time.monotonic() + STEP_S
        while room and not self._has_close_notify:
            # Give OpenSSL only one record. It would skip any number of those without data.
            if not self._tls.pending():
                size = self._missing_bytes
                if not size:
                    if len(backlog) < RECORD_HEADER_BYTES:
                        self._partial_header += backlog
                        backlog = b""
                        break
                    size = RECORD_HEADER_BYTES + (backlog[3] << 8 | backlog[4])

                if len(backlog) <= size:
                    self._missing_bytes = size - self._incoming.write(backlog)
                    backlog = b""
                    if self._missing_bytes and size <= ENCRYPTED_RECORD_BYTES:
                        break  # reading would only raise. OpenSSL refuses a larger record at once
                else:
                    self._missing_bytes = 0
                    backlog = memoryview(backlog)
                    self._incoming.write(backlog[:size])
                    backlog = backlog[size:]

            try:
                record = self._tls.read(room if room < RECORD_BYTES_MAX else RECORD_BYTES_MAX)  # noqa: FURB136 - min() is slower
            except ssl.SSLWantReadError:
                if self._missing_bytes or not self._admit_dataless_record():
                    break
            except ssl.SSLError as error:
                self._error = error.with_traceback(None)  # which would be a reference cycle
                break
            else:
                records.append(record)
                room -= len(record)
                self._has_close_notify = not record
                self._regained_at -= 1.0

            if not backlog or time.monotonic() > ends_at:
                break

        self._backlog = backlog
        if self._outgoing.pending and self._outgoing.pending != self._ticket_bytes:
            self._send_reply()
        return b"".join(records)

    def _admit_dataless_record(self) -> bool:
        """Count a record without data, and return whether the connection may go on."""
        self._keep_session()  # a server's first such record is its ticket
        now = time.monotonic()
        self._regained_at = max(self._regained_at, now) + 1.0
        if self._regained_at > now + DATALESS_RECORDS_MAX:
            self._end_flood()
        return self._error is None

    def _end_flood(self) -> None:
        if self._error is None:
            self._error = ssl.SSLError("too many TLS records without data")
            self._on_flood()

    def _send_reply(self) -> None:
        """Send TLS's own answer to what was read, such as an alert."""
        self._reply_bytes += self._outgoing.pending
        self._flush()
        if self._reply_bytes > REPLY_BYTES_MAX:
            self._end_flood()

    def _end_turn(self) -> None:
        """Read no more until the other connections have had their turn."""
        self._tcp.pause_reading()
        if not self._is_paused and not self._is_scheduled:
            self._is_scheduled = True
            get_scheduler().transfers.submit(self._continue_reading)

    def _continue_reading(self) -> None:
        """Deliver what is left of the last read, and go on with the socket if that was all."""
        self._is_scheduled = False
        if self._is_paused or self._tcp.is_closing():
            return

        if self._has_undelivered():
            try:
                self._deliver()
            except Exception:
                self.abort()  # as the event loop does if `data_received` fails
                raise
        if not self._is_paused and not self._is_scheduled:
            self._tcp.resume_reading()

    def _has_undelivered(self) -> bool:
        if self._close_timeout is not None:
            return False
        return self._has_close_notify or self.get_read_buffer_size() > 0

    def pause_reading(self) -> None:
        self._is_paused = True
        self._tcp.pause_reading()

    def resume_reading(self) -> None:
        self._is_paused = False
        if self._is_scheduled:
            return
        if self._has_undelivered():
            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._continue_reading)
        else:
            self._tcp.resume_reading()

    def get_read_buffer_size(self) -> int:
        """Return the size of the data that was read, but not yet delivered."""
        return len(self._backlog) + self._tls.pending()

    # Writing

    def write(self, data: bytes | bytearray | memoryview) -> None:
        if not data or self._close_timeout is not None or self._tcp.is_closing():
            return
        self._write_batch.flush(self._tcp)
        try:
            if len(data) <= RECORD_BYTES_MAX:
                self._tls.write(data)
                self._tcp.write(self._outgoing.read())
                return

            view = memoryview(data)
            records = []
            for start in range(0, len(view), RECORD_BYTES_MAX):
                self._tls.write(view[start : start + RECORD_BYTES_MAX])
                records.append(self._outgoing.read())
            self._tcp.writelines(records)
        except ssl.SSLError as error:
            self._error = error.with_traceback(None)
            self.abort()

    def write_soon(self, data: bytes) -> None:
        """Like `write`, but a single record may wait in the WriteBatch until the end of this turn.

        The caller needn't care: the record leaves before any later one, and before the end.
        """
        if not 0 < len(data) <= RECORD_BYTES_MAX or self.is_closing():
            self.write(data)
            return
        try:
            self._tls.write(data)
        except ssl.SSLError as error:
            self._error = error.with_traceback(None)
            self.abort()
        else:
            self._write_batch.write(self._tcp, self._outgoing.read())

    def writelines(self, list_of_data: Iterable[bytes | bytearray | memoryview]) -> None:
        self.write(b"".join(list_of_data))

    def _flush(self) -> None:
        self._write_batch.flush(self._tcp)
        if self._outgoing.pending:
            self._tcp.write(self._outgoing.read())

    def pause_writing(self) -> None:
        self._protocol.pause_writing()

    def resume_writing(self) -> None:
        self._protocol.resume_writing()

    def get_write_buffer_size(self) -> int:
        self._write_batch.flush(self._tcp)  # or the record would seem to be delivered
        return self._tcp.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._tcp.set_write_buffer_limits(high, low)

    def can_write_eof(self) -> bool:
        return False

    # Closing

    def close(self) -> None:
        """Send a close_notify after what was written, and discard what arrives from now on."""
        if self.is_closing():
            return
        self._close_timeout = CloseTimeout(self._tcp)

        self._backlog = b""
        self._incoming.read()
        with contextlib.suppress(ssl.SSLError):  # it asks for the peer's close_notify
            self._tls.unwrap()
        self._flush()

        if self._has_close_notify:
            self._tcp.close()
        else:
            # Let the peer close first. It may still be sending, and a closed socket would answer
            # with a reset, which destroys the data that is on its way to the peer.
            self.resume_reading()

    def abort(self) -> None:
        self._write_batch.flush(self._tcp)
        self._tcp.abort()

    def is_closing(self) -> bool:
        return self._close_timeout is not None or self._tcp.is_closing()

    def eof_received(self) -> None:
        """Let the TCP transport close itself, when it has sent what was written."""
        self._write_batch.flush(self._tcp)
        if self._close_timeout is None:
            self._close_timeout = CloseTimeout(self._tcp)

    def connection_lost(self, exc: Exception | None) -> None:
        if self._close_timeout is not None:
            self._close_timeout.cancel()

        # Break the reference cycle, because garbage collections are rare in a worker.
        protocol = self._protocol
        self._protocol = _NO_PROTOCOL
        protocol.connection_lost(self._error or exc)

    # Without the event loop: see balancer/proxy/tcp/tls_socket.py

    def detach(self, outbox: asyncio.Transport) -> None:
        """Close the TCP transport, and write to `outbox` instead. Only `read` decrypts from now on."""
        self.pause_reading()
        self._tcp.set_protocol(_NO_PROTOCOL)
        self._tcp.close()
        self._tcp = outbox

    @property
    def has_unread(self) -> bool:
        """Whether `read` has more to do without new data."""
        return bool(self._backlog) or self._has_close_notify or self._error is not None

    @property
    def is_within_record(self) -> bool:
        return bool(self._missing_bytes or self._partial_header)

    def read(self, data: bytes) -> bytes | None:
        """Decrypt for up to STEP_S. `data` is from the peer, and must be b"" while `has_unread`.

        Returns:
            The plaintext; b"" after a close_notify; None if there is nothing yet.

        Raises:
            ConnectionAbortedError: TLS has failed, and all data before that was returned.
        """
        if data:
            self._backlog = self._partial_header + data
            self._partial_header = b""
        if self._error is None and (plaintext := self._decrypt()):
            return plaintext
        # Python raises this for a close_notify that follows our own.
        if self._has_close_notify or isinstance(self._error, ssl.SSLZeroReturnError):
            return b""
        if self._error is not None:
            raise ConnectionAbortedError(str(self._error))
        return None

    def write_close_notify(self) -> None:
        """Write a close_notify, unless that was done before. The peer may go on sending."""
        with contextlib.suppress(ssl.SSLError):  # it asks for the peer's close_notify
            self._tls.unwrap()
        self._flush()

    # The rest of the transport's interface

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        self._protocol = cast("asyncio.Protocol | asyncio.BufferedProtocol", protocol)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name in self._tls_info:
            return self._tls_info[name]
        return self._tcp.get_extra_info(name, default)
