"""grpc: a server is up if its health service (grpc.health.v1) answers SERVING.

This is the gRPC Health Checking Protocol: one unary call on a new HTTP/2 connection, framed by the
h2 library. The whole request is sent without waiting for the server's settings, as RFC 9113 §3.4
allows, so the check itself needs no I/O.
"""

import re
import struct
from dataclasses import dataclass, replace
from typing import ClassVar, Self

lazy from h2 import events
lazy from h2.config import H2Configuration  # takes 20 ms, and is seldom needed
lazy from h2.connection import H2Connection
lazy from h2.exceptions import ProtocolError

from gslb.health.check import CHECKS, Exchange, ProbeAction, ProbeReply, Result
from gslb.http.grpc import HEALTH_CHECK_PATH

NAME_MAX = 256
FRAMES_MAX = 64  # frames in an answer; servers send about seven
FRAME_BYTES_MAX = 16_384  # RFC 9113 §4.2, since the check allows no more
FRAME_HEAD_BYTES = 9
PATH = HEALTH_CHECK_PATH.decode()
# Frame types.
DATA = 0
HEADERS = 1
RST_STREAM = 3
GOAWAY = 7
# Frame flags.
END_STREAM = 1
END_HEADERS = 4
STATUSES = ("UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN")
# https://grpc.github.io/grpc/core/md_doc_statuscodes.html
CODES = {0: "OK", 5: "NOT_FOUND", 12: "UNIMPLEMENTED", 14: "UNAVAILABLE", 16: "UNAUTHENTICATED"}
_NAME = re.compile(r"[A-Za-z0-9._/-]*").fullmatch
_AUTHORITY = re.compile(r"[A-Za-z0-9._~:\[\]-]*").fullmatch


class _InvalidAnswer(ValueError):
    """The server's answer is incomplete, or isn't HTTP/2."""


@CHECKS.register("grpc")
@dataclass(frozen=True, slots=True)
class GrpcCheck:
    """One call of `Check`, over TLS if the pool's servers use it.

    Attributes:
        service: the service to check; "" is the whole server.
        authority: the :authority; "" is localhost.
    """

    service: str = ""
    authority: str = ""

    host_option: ClassVar[str] = "authority"

    def __post_init__(self) -> None:
        if not _NAME(self.service) or len(self.service) > NAME_MAX:
            raise ValueError(
                f"service {self.service!r} is not a service's name: write it as package.Service"
            )
        if not _AUTHORITY(self.authority) or len(self.authority) > NAME_MAX:
            raise ValueError(f"authority {self.authority!r} is not a host name")

    def metadata(self) -> tuple[tuple[str, str], ...]:
        """Return the fields of the call that gRPC doesn't prescribe."""
        return (("user-agent", "gslb-health"),)

    def has_host(self) -> bool:
        return bool(self.authority)

    def with_host(self, host: str) -> Self:
        return replace(self, authority=host)

    def request(self) -> ProbeAction:
        return Exchange(_start_call(self).data_to_send(), alpn="h2")

    def is_complete(self, data: bytes) -> bool:
        """Whether the answer is complete, or invalid."""
        return _find_answer_end(data) is not None

    def evaluate(self, reply: ProbeReply) -> Result:
        try:
            headers, body = _parse_answer(self, reply.body[: _find_answer_end(reply.body)])
        except _InvalidAnswer as error:
            return Result(False, str(error))
        if headers.get(":status") != "200":
            return Result(
                False, f"status {headers.get(':status', '?')[:3]}: this is not a gRPC server"
            )
        code = headers.get("grpc-status", "?")
        if code != "0":
            if code.isdigit() and len(code) < 4:
                name = CODES.get(int(code), code)
            else:
                name = "that is not a number"
            return Result(False, f"gRPC status {name}")
        status = _serving_status(body)
        return Result(status == "SERVING", f"it is {status}")


def _start_call(check: GrpcCheck) -> H2Connection:
    """Return an HTTP/2 connection on which the call has been started."""
    connection = H2Connection(H2Configuration(client_side=True, header_encoding="utf-8"))
    connection.initiate_connection()
    connection.send_headers(
        1,
        [
            (":method", "POST"),
            (":scheme", "http"),
            (":path", PATH),
            (":authority", check.authority or "localhost"),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
            *check.metadata(),
        ],
    )
    name = check.service.encode()
    message = b"\x0a" + _encode_varint(len(name)) + name if name else b""
    connection.send_data(1, b"\0" + struct.pack("!I", len(message)) + message, end_stream=True)
    return connection


def _encode_varint(number: int) -> bytes:
    """Encode a Protocol Buffers varint of at most two bytes."""
    return bytes((number,)) if number < 128 else bytes((number & 127 | 128, number >> 7))


def _find_answer_end(data: bytes) -> int | None:
    """Return the offset at which the answer ends or fails, or None while it is incomplete.

    This is called whenever bytes arrive, so it reads only the frame headers (RFC 9113 §4.1).
    """
    offset = 0
    ended = False
    for _ in range(FRAMES_MAX):
        size = int.from_bytes(data[offset : offset + 3])
        if len(data) - offset >= 3 and size > FRAME_BYTES_MAX:
            return len(data)  # not HTTP/2
        if len(data) - offset < FRAME_HEAD_BYTES + size:
            return None
        frame_type = data[offset + 3]
        flags = data[offset + 4]
        stream = int.from_bytes(data[offset + 5 : offset + 9])
        offset += FRAME_HEAD_BYTES + size
        ended = ended or (
            stream == 1 and frame_type in (DATA, HEADERS) and bool(flags & END_STREAM)
        )
        if (
            frame_type == GOAWAY
            or (stream == 1 and frame_type == RST_STREAM)
            or (ended and (frame_type == DATA or flags & END_HEADERS))
        ):
            return offset
    return offset


def _parse_answer(check: GrpcCheck, data: bytes) -> tuple[dict[str, str], bytes]:
    """Return the header and trailer fields, and the body. Raises _InvalidAnswer."""
    connection = _start_call(check)
    headers: dict[str, str] = {}
    body = b""
    try:
        received = connection.receive_data(data)
    except ProtocolError as error:
        raise _InvalidAnswer(f"no HTTP/2: {type(error).__name__}") from None
    except UnicodeDecodeError, ValueError:
        raise _InvalidAnswer("no HTTP/2: a field that is not text") from None
    for event in received:
        if isinstance(event, events.ResponseReceived | events.TrailersReceived):
            headers |= {str(name): str(value) for name, value in event.headers or ()}
        elif isinstance(event, events.DataReceived):
            body += event.data or b""
        elif isinstance(event, events.StreamEnded):
            return headers, body
        elif isinstance(event, events.StreamReset | events.ConnectionTerminated):
            raise _InvalidAnswer(f"the server ended the call: HTTP/2 error {event.error_code}")
    raise _InvalidAnswer("the connection ended before the answer did")


def _serving_status(body: bytes) -> str:
    """Return the status in a HealthCheckResponse: field 1, a varint that defaults to 0."""
    message = body[5:]
    if body[:1] != b"\0" or len(message) != int.from_bytes(body[1:5], "big"):
        return "of unknown status"
    if not message:
        return STATUSES[0]
    is_valid = len(message) == 2 and message[0] == 8 and message[1] < len(STATUSES)
    return STATUSES[message[1]] if is_valid else "of unknown status"
