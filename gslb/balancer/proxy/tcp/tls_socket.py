"""A TLS connection as a non-blocking socket, for code that does its own reading and writing.

A transport of the event loop stops reading when a write fails, so it loses what a peer has sent
just before a reset. The TCP relay must pass that on. It therefore takes the socket away from the
event loop after the handshake. The `TlsTransport` goes on encrypting and decrypting, with all its
limits.
"""

import asyncio
import contextlib
import os
import socket
from collections.abc import Iterable

from gslb.http.tls.transport import TlsTransport

_Bytes = bytes | bytearray | memoryview
_recv = socket.socket.recv
_send = socket.socket.send


class _Outbox(asyncio.Transport):
    """Replaces the TCP transport, and collects the records that are to be sent."""

    __slots__ = ("records",)

    def __init__(self) -> None:
        self.records = b""

    def write(self, data: _Bytes) -> None:
        self.records += data

    def writelines(self, list_of_data: Iterable[_Bytes]) -> None:
        self.records += b"".join(list_of_data)

    def is_closing(self) -> bool:
        return False

    def abort(self) -> None:
        raise ConnectionAbortedError("TLS can't encrypt any more")


class TlsSocket(socket.socket):
    """Takes over a connection whose handshake has just ended. `recv` and `send` have plaintext.

    Raises:
        OSError: No file descriptor is free. The caller must close the transport.
    """

    __slots__ = ("_is_send_blocked", "_outbox", "_tls")

    def __init__(self, tls: TlsTransport) -> None:
        sock = tls.get_extra_info("socket")
        super().__init__(sock.family, socket.SOCK_STREAM, 0, os.dup(sock.fileno()))
        self.setblocking(False)
        self._tls = tls
        self._outbox = _Outbox()
        self._is_send_blocked = False  # the outbox has the data of the last `send`
        tls.detach(self._outbox)

    @property
    def has_unread(self) -> bool:
        """Whether `recv` has something to do even if the socket isn't readable."""
        return self._tls.has_unread

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        """Read up to `size` bytes, and return the data of the records that they complete.

        Many clients close without a close_notify. As in nginx and HAProxy, that is a normal end,
        except in the middle of a record. An error of TLS is an OSError.
        """
        tls = self._tls
        data = b""
        if not tls.has_unread and not (data := _recv(self, size, flags)):
            if tls.is_within_record:
                raise ConnectionResetError("the last TLS record is incomplete")
            return b""

        plaintext = tls.read(data)
        if self._outbox.records and not self._is_send_blocked:  # an alert
            with contextlib.suppress(OSError):
                self._flush()
        if plaintext is None:
            raise BlockingIOError
        return plaintext

    def send(self, data: _Bytes, flags: int = 0, /) -> int:  # type: ignore[override]  # not any buffer
        """Send all of `data`. After a BlockingIOError, call this again with the same data."""
        if not self._is_send_blocked:
            self._tls.write(data)
        self._is_send_blocked = True
        self._flush()
        self._is_send_blocked = False
        return len(data)

    def send_close_notify(self) -> None:
        """End the data that is sent. After a BlockingIOError, call this again."""
        self._tls.write_close_notify()
        self._flush()

    def _flush(self) -> None:
        outbox = self._outbox
        outbox.records = outbox.records[_send(self, outbox.records) :]
        if outbox.records:
            raise BlockingIOError
