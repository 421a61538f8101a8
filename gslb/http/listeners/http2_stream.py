"""Adapts a client's HTTP/2 stream: translates its request to HTTP/1.1, and the response back."""

import asyncio
import base64
import os
from typing import Protocol

from gslb.errors import HttpError
from gslb.http import grpc, region_hop
from gslb.http.http2.frames import HTTP_1_1_REQUIRED, NO_ERROR, PROTOCOL_ERROR
from gslb.http.http2.messages import CHUNKED_FIELD, Fields, body_length, response_fields
from gslb.http.http2.request_layout import write_request
from gslb.http.http2.stream import StreamCarrier, StreamTransport
from gslb.http.listeners.http_server import HttpConnection
from gslb.http.request_head import CHUNKED, bad_request, is_connection_login, parse_length
from gslb.http.response_head import UNTIL_CLOSE


class RequestCarrier(StreamCarrier, Protocol):
    """What a RequestStream needs from the client's connection. See Http2Connection."""

    free: list[RequestStream]
    responses: list[tuple[int, Fields, bytes]]

    def is_misdirected(self, host: bytes) -> bool: ...


class RequestStream(StreamTransport):
    """A transport that presents a client's HTTP/2 stream to a protocol as HTTP/1.1.

    It stays with its stream until the client has the whole response, so that limits count it.
    """

    __slots__ = (
        "_is_last",
        "_is_tunnel",
        "_parsed",
        "_pending_head",
        "_to_head",
        "is_grpc",
    )
    connection: RequestCarrier
    _protocol: HttpConnection  # until the stream becomes a tunnel

    def __init__(self, connection: RequestCarrier, protocol: asyncio.Protocol) -> None:
        # No stream follows one that leaves these changed, so `begin` needn't reset them.
        self._is_last = False
        self._is_tunnel = False
        # The head of a response that may turn out to have no body.
        self._pending_head: Fields = ()
        super().__init__(connection, protocol)

    # Requests

    def begin(self, stream: int, headers: Fields, *, end: bool) -> None:
        """Start a new stream with the head of its request."""
        self.stream = stream
        self._is_ended = end
        self._is_read = False
        self._is_sent = False
        self.is_grpc = False  # this stays as it is until the next stream begins
        self._expected = 0

        fields = dict(headers)
        method = fields[b":method"]
        self._to_head = method == b"HEAD"
        if method == b"CONNECT":
            headers = self._expect_tunnel(headers, fields)
        elif not end:
            headers = self._expect_body(headers, fields)

        self._head, host, self._parsed = write_request(headers)
        if not self._head:
            self._lose(PROTOCOL_ERROR)
        elif b"authorization" in fields and is_connection_login(self._head):
            # NTLM authenticates a connection. Browsers then fall back to HTTP/1.1, as with IIS.
            self._lose(HTTP_1_1_REQUIRED)
        elif region_hop.FIELD not in fields and self.connection.is_misdirected(host):
            # Other nodes are exempt, because they connect by a region's URL.
            self.refuse(
                bad_request(
                    "misdirected", "this host has another certificate: use a new connection", 421
                )
            )
        else:
            self.connection.ready[self] = None

    def refuse(self, error: HttpError) -> None:
        """Have the protocol count and log an error, and send it if there is a request."""
        self._is_last = True
        self._protocol.refuse(error, self._head or b"HTTP/2")

    def _expect_tunnel(self, headers: Fields, fields: dict[bytes, bytes]) -> Fields:
        """Return the fields of the HTTP/1.1 request that stands for a CONNECT."""
        self._expected = UNTIL_CLOSE
        self._is_last = True
        self._is_tunnel = True

        # Pass an ordinary CONNECT on. It is then refused, as over HTTP/1.1.
        if b":protocol" not in fields:
            return [*headers, (b":path", fields.get(b":authority", b""))]

        # Translate an extended CONNECT (RFC 8441) to an HTTP/1.1 upgrade request.
        return [
            (b":method", b"GET"),
            *(field for field in headers if field[0] != b":method"),
            (b"connection", b"upgrade"),
            (b"upgrade", fields[b":protocol"]),
            (b"sec-websocket-key", base64.b64encode(os.urandom(16))),
        ]

    def _expect_body(self, headers: Fields, fields: dict[bytes, bytes]) -> Fields:
        """Return the fields of a request, including one that frames its body in HTTP/1.1."""
        # Another node needs our errors as HTTP errors, to try the next region. It translates them
        # for its client.
        self.is_grpc = (
            grpc.is_type(fields.get(b"content-type", b"")) and region_hop.FIELD not in fields
        )

        if b"content-length" in fields:
            self._expected = parse_length(fields[b"content-length"]) or 0
            return headers
        self._expected = CHUNKED
        return [*headers, CHUNKED_FIELD]

    def deliver(self) -> None:
        if not self.stream:
            return

        if self._is_tunnel:
            self._deliver_tunnel()
        elif (
            self._expected
            or self._unacknowledged
            or self._paused
            or self._payload
            or not self._is_ended
        ):
            super().deliver()
        else:
            # This is the fast path for a complete request without a body.
            head = self._head
            self._head = b""
            self._is_read = True
            if head and not self._closing:
                self._pass_on(head)

    def _pass_on(self, data: bytes) -> None:
        parsed = self._parsed
        if parsed is None:
            self._protocol.data_received(data)
        else:
            self._parsed = None
            self._protocol.parsed_received(data, parsed)

    def _deliver_tunnel(self) -> None:
        """Buffer data until the protocol switch, as it would look like another request."""
        # Until the server has switched protocols, deliver only the head.
        if self._left != UNTIL_CLOSE and not self._closing:
            head = self._head
            self._head = b""
            if head:
                self._pass_on(head)
            return

        # Present the end of the client's stream to the protocol as a half-close, once.
        was_read = self._is_read
        super().deliver()
        if (
            self._is_read
            and not was_read
            and not self._closing
            and not self._protocol.eof_received()
        ):
            self.close()

    # Responses

    def write_response(self, head: bytes, body: bytes) -> None:
        """Write a whole response, whose framing the caller has already checked."""
        # An early response has to end the request, and the errors of gRPC calls are translated.
        if self.stream and self._is_read and not (self._is_sent or self.is_grpc):
            self.connection.responses.append((self.stream, response_fields(head), body))
            self.connection.flush_soon()
            self._is_sent = True
        else:
            self.write(head + body)

    def _write_head(self, data: bytes) -> bytes:
        connection = self.connection
        stream = self.stream
        if not stream or self._is_sent:
            return b""

        end = data.index(b"\r\n\r\n") + 4
        head = data[:end]
        status = int(head[9:12])
        fields = response_fields(head)
        if status < 200 and status != 101:
            connection.codec.send_interim(stream, fields)
            return self._write_head(data[end:]) if end < len(data) else b""

        lowered = head.lower()
        length = 0 if self._to_head or status in (204, 304) else body_length(lowered, UNTIL_CLOSE)
        if status == 101:
            # HTTP/2 accepts a WebSocket with the status 200, and has no key to confirm (RFC 8441).
            fields = [
                (b":status", b"200"),
                *(field for field in fields[1:] if field[0].lower() != b"sec-websocket-accept"),
            ]
            length = UNTIL_CLOSE
            connection.ready[self] = None
        elif status != 200 and self.is_grpc and (error := grpc.error_fields(status, fields)):
            # Translate an HTTP error to a gRPC status, which the client understands.
            fields = error
            length = 0
            self._is_last = True

        # Delay a head with a gRPC status until it is known whether a body follows.
        if self.is_grpc and length == CHUNKED and b"\ngrpc-status:" in lowered:
            self._pending_head = fields
        else:
            connection.codec.send_head(stream, fields, end=not length)
        self._begin_body(length)
        return data[end:]

    def _send_body(self, data: bytes, trailers: Fields, *, end: bool) -> None:
        """Send a part of the body, after the head if that is still pending.

        A gRPC status in the head counts only if the head ends the stream ("trailers-only"). Over
        HTTP/1.1, HAProxy gives such a response an empty chunked body.
        """
        if self._pending_head:
            if not (data or end):
                return
            head = self._pending_head
            self._pending_head = ()
            is_all = not (data or trailers)
            self.connection.codec.send_head(self.stream, head, end=is_all)
            if is_all:
                return

        super()._send_body(data, trailers, end=end)

    def _end_writing(self) -> None:
        super()._end_writing()
        if not self._is_ended:
            self.connection.watched.add(self)

    def check_queue(self) -> None:
        if not self._is_sent:
            super().check_queue()
        elif not self._is_ended and self.connection.codec.is_flushed(self.stream):
            # The response has been sent, so the rest of the request isn't wanted (RFC 9113 §8.1).
            self._lose(NO_ERROR)

    # The end

    def stream_closed(self, error: int) -> None:
        if self._closing or self._is_last or not (self._is_sent and self._is_read):
            self._lose()
            return

        # The exchange has ended cleanly, so this transport and its protocol can serve another
        # stream.
        self.stream = 0
        self.connection.free.append(self)
        if self._write_paused:
            self.connection.watched.discard(self)
            self._resume_writing()

    def close(self) -> None:
        """End after everything that was written. This ends a tunnel, or a body without length."""
        if self.stream and self._left == UNTIL_CLOSE:
            self.connection.codec.send_data(self.stream, b"", end=True)
            self.connection.flush_soon()
            self._end_writing()

        if self.stream and self._is_sent:
            self._closing = True
        else:
            self._lose(soon=True)

    def abort(self) -> None:
        """Reset the stream, but end a gRPC call with a status if possible.

        After a reset, a gRPC client would report that the call was cancelled, and not retry it.
        """
        is_flushed_call = self.stream and self.is_grpc and not self.get_write_buffer_size()
        if is_flushed_call and self._closing and self._is_sent:
            return  # a reset would overtake the status, which waits for the next flush
        if is_flushed_call and self._left == CHUNKED:
            self._send_body(b"", grpc.BROKEN_OFF, end=True)
            self.connection.flush_soon()
            self._end_writing()
            self._closing = True
        else:
            self._lose(soon=True)

    def write_eof(self) -> None:
        self.close()

    def can_write_eof(self) -> bool:
        return True
