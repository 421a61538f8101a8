"""Sends single probes: HTTP requests, raw bytes, TLS handshakes and commands.

Each probe uses a new connection. The functions have no timeout of their own: the caller sets it.

aiohttp would need twice the CPU time, and one process checks thousands of servers.
"""

import asyncio
import contextlib
import os
import socket
import ssl
import struct
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import cast
from urllib.parse import urlsplit

from gslb.common.nat import local_address
from gslb.common.server_streams import open_connection
from gslb.common.subprocesses import kill_process_group
from gslb.health.check import (
    BODY_MAX_BYTES,
    Check,
    Command,
    Exchange,
    ExchangeCheck,
    PeerCertificate,
    ProbeReply,
    ProbeRequest,
)
from gslb.http import probe_token
from gslb.http.chunked import ChunkedBody
from gslb.http.client_address import parse_address
from gslb.http.proxy_protocol import ConnectionAddresses, encode
from gslb.http.request_head import CHUNKED
from gslb.http.response_head import UNTIL_CLOSE, bad_response, parse_response
from gslb.http.tls.material import CertificateInfo
from gslb.model import ServerTls
from gslb.model.regions import UNKNOWN_HOST, OwnHost

# At most this many 1xx responses may precede the final one.
INTERIM_MAX = 10
_READ_BYTES = 65_536
# Offsets in Linux's struct tcp_info, and its size.
_BYTES_RECEIVED_OFFSET = 128
_OUT_OF_ORDER_OFFSET = 224
_TCP_INFO_BYTES = 228


@dataclass(slots=True)
class ProbeNotes:
    """What is known about a probe even if it gets no reply.

    Attributes:
        address: The last address that was tried.
        has_gap: Later packets of the reply have arrived, but the first one hasn't.
        on_connect: Called as soon as the TCP connection is established.
    """

    address: str = ""
    has_gap: bool = False
    on_connect: Callable[[], None] | None = None


@dataclass(frozen=True)  # without slots: see ProbeCommand
class ProbeTarget:
    """What to probe, and how.

    Attributes:
        check: What to send, and how to evaluate the reply.
        url: The scheme, host and port. A path in it is put before that of the check.
        interval_s: The time from the start of one probe to the start of the next.
        fast_interval_s: The interval while the target's state is changing.
        timeout_s: The limit for everything from connecting to the last byte. If it is None, the
            limits depend on the distance: see timeout.py.
        tls: The TLS settings for an https URL. By default, the system's CAs are used.
        server_name: The name that is sent (SNI) and verified; "" means the URL's host.
        proxy_protocol: "v1" or "v2" to begin each connection with a PROXY header.
        overlapping: The next probe doesn't wait for a slow one, as the target may drop packets.
        tolerates_slowness: An accepted connection has ACCEPTED_TIMEOUT_S: see `for_monitoring`.
        addresses: Addresses to try in turn, or a Unix socket, instead of resolving the URL's host.
        own_host: Set if the target may be on this host, behind NAT.
        inverted: A success counts as a failure, and a failure as a success.
        token: Identifies the probe to one of our own regions (see http/probe_token.py).
        token_suffix: Follows the token in an HTTP request: a check's signature, or FROM_EDGE.
        round_trip_s: What earlier probes of this target have measured, if anything.
        client_scheme: If set, an HTTP request has the forwarding fields of a client that uses it.
    """

    check: Check
    url: str
    interval_s: float
    fast_interval_s: float
    timeout_s: float | None
    tls: ServerTls | None = None
    server_name: str = ""
    proxy_protocol: str = ""
    overlapping: bool = False
    tolerates_slowness: bool = False
    addresses: tuple[str, ...] = ()
    own_host: OwnHost = UNKNOWN_HOST
    inverted: bool = False
    token: str = field(default="", repr=False)
    token_suffix: str | None = field(default=None, repr=False)
    round_trip_s: float | None = None
    client_scheme: str | None = None

    @property
    def host(self) -> str:
        """The host to connect to: the first of `addresses`, or else that of the URL."""
        return self.addresses[0] if self.addresses else urlsplit(self.url).hostname or ""


async def send_request(
    target: ProbeTarget, request: ProbeRequest, context: ssl.SSLContext | None, notes: ProbeNotes
) -> ProbeReply:
    """Send an HTTP request, over TLS if there is a `context`, and read the response.

    Raises:
        OSError: The connection failed. This includes ssl.SSLError.
        HttpError: The response is malformed.
    """
    parts = urlsplit(target.url)
    reader, writer = await _open_connection(target, context, notes)
    try:
        fields = {
            "Host": parts.netloc,
            "User-Agent": "gslb-health",
            **request.headers,
            "Connection": "close",
        }
        if target.client_scheme:
            fields |= _forwarding_fields(fields, target.client_scheme)
        if target.token:
            fields[probe_token.FIELD] = target.token + (target.token_suffix or "")

        lines = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        path = parts.path.rstrip("/") + request.path
        writer.write(f"{request.method} {path} HTTP/1.1\r\n{lines}\r\n".encode("ascii", "replace"))

        certificate = peer_certificate(writer.transport)
        return await _read_response(reader, certificate, to_head=request.method == "HEAD")
    except asyncio.CancelledError, TimeoutError:  # by the caller's limit, or by the kernel's
        notes.has_gap = _has_gap(writer.transport)
        raise
    finally:
        writer.transport.abort()


def _forwarding_fields(fields: dict[str, str], scheme: str) -> dict[str, str]:
    """Return the forwarding fields that the proxy would add, except those among `fields`.

    An application that insists on HTTPS redirects a request without them before any of its own code
    has run, and so would pass the check in any state. They name no client, as in the PROXY header:
    applications often allow their health path only for the address of the balancer.
    """
    given = {name.lower(): value for name, value in fields.items()}
    scheme = given.get("x-forwarded-proto", scheme)
    host = given.get("x-forwarded-host", given["host"])
    quoted_host = f'"{host}"' if ":" in host else host
    forwarding = {
        "X-Forwarded-Proto": scheme,
        "X-Forwarded-Host": host,
        "Forwarded": f"host={quoted_host};proto={scheme}",
    }
    return {name: value for name, value in forwarding.items() if name.lower() not in given}


async def _open_connection(
    target: ProbeTarget, context: ssl.SSLContext | None, notes: ProbeNotes
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect in the same way as requests do: with a PROXY header and TLS, if configured."""
    parts = urlsplit(target.url)
    host = parts.hostname or ""
    default_port = 80 if context is None and parts.scheme == "http" else 443
    port = parts.port or default_port

    addresses = target.addresses or (host,)
    if local := local_address(target.own_host, addresses[0], port):
        addresses = (local, *addresses)

    reader, writer = await _connect_to_any_address(addresses, port, notes)
    try:
        if notes.on_connect is not None:
            notes.on_connect()
        if target.proxy_protocol:
            writer.write(_proxy_header(target.proxy_protocol, writer))
        if context is not None:
            await writer.start_tls(context, server_hostname=target.server_name or host)
    except BaseException:
        writer.transport.abort()
        raise
    return reader, writer


def _proxy_header(version: str, writer: asyncio.StreamWriter) -> bytes:
    """Return the header of a check, as HAProxy sends it.

    Version 2 has the command LOCAL for checks. Version 1 names the ends of the check's own
    connection, because servers such as Postfix refuse UNKNOWN (section 2.1 of the specification).
    """
    local, peer = writer.get_extra_info("sockname"), writer.get_extra_info("peername")
    if version == "v1" and isinstance(local, tuple) and isinstance(peer, tuple):
        return encode(version, ConnectionAddresses(local[0], local[1], peer[0], peer[1]))
    return encode(version, ConnectionAddresses())


def _has_gap(transport: asyncio.BaseTransport) -> bool:
    """Whether packets have arrived, but nothing can be read because earlier ones are lost."""
    sock = transport.get_extra_info("socket")

    # A closed TLS connection no longer has a socket.
    if sock is None:
        return False

    try:
        tcp_info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_BYTES)
    except OSError:
        # The socket has been closed, or is a Unix socket.
        return False

    # Linux before 5.4 doesn't report packets that arrive out of order.
    if len(tcp_info) < _TCP_INFO_BYTES:
        return False

    (received,) = struct.unpack_from("Q", tcp_info, _BYTES_RECEIVED_OFFSET)
    (out_of_order,) = struct.unpack_from("I", tcp_info, _OUT_OF_ORDER_OFFSET)
    return not received and out_of_order > 0


async def _connect_to_any_address(
    addresses: Sequence[str], port: int, notes: ProbeNotes
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Connect to the first address that accepts. Raises OSError."""
    *others, last = addresses
    for address in others:
        notes.address = address
        with contextlib.suppress(OSError):
            return await open_connection(address, port)

    # Only the error of the last address is passed on to the caller.
    notes.address = last
    return await open_connection(last, port)


async def exchange(
    target: ProbeTarget, action: Exchange, context: ssl.SSLContext | None, notes: ProbeNotes
) -> ProbeReply:
    """Wait for the greeting, send bytes, and read the reply. Raises OSError."""
    if action.udp:
        return await _exchange_datagram(target, action.send)

    reader, writer = await _open_connection(target, context, notes)
    is_complete = cast("ExchangeCheck", target.check).is_complete
    try:
        certificate = peer_certificate(writer.transport)
        greeting = await _read_until(reader, lambda data: action.greeting in data)
        body = b""
        if action.greeting in greeting:
            writer.write(action.send)
            body = await _read_until(reader, is_complete)
        return ProbeReply(0, {}, body, certificate, greeting)
    finally:
        writer.transport.abort()


async def _read_until(reader: asyncio.StreamReader, is_complete: Callable[[bytes], bool]) -> bytes:
    """Read until the data is complete or ends, but at most BODY_MAX_BYTES."""
    data = b""
    while not is_complete(data) and len(data) < BODY_MAX_BYTES:
        more = await reader.read(_READ_BYTES)
        if not more and not data:  # no reply, as from a port forwarder whose server is gone
            raise ConnectionResetError
        if not more:
            break
        data += more
    return data[:BODY_MAX_BYTES]


async def _exchange_datagram(target: ProbeTarget, request: bytes) -> ProbeReply:
    parts = urlsplit(target.url)
    family = socket.AF_INET6 if ":" in target.host else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
        # A connected socket ignores datagrams from any other address.
        sock.connect((target.host, parts.port))
        sock.send(request)
        return ProbeReply(body=await asyncio.get_running_loop().sock_recv(sock, _READ_BYTES))


async def connect(
    target: ProbeTarget, context: ssl.SSLContext | None, notes: ProbeNotes
) -> ProbeReply:
    """Connect to the first address, over TLS if there is a `context`. Raises OSError."""
    if len(target.addresses) > 1:
        target = replace(target, addresses=target.addresses[:1])
    _, writer = await _open_connection(target, context, notes)
    try:
        return ProbeReply(certificate=peer_certificate(writer.transport))
    finally:
        writer.transport.abort()


def peer_certificate(transport: asyncio.BaseTransport) -> PeerCertificate | None:
    """Return the peer's certificate; None without TLS, or if it wasn't verified."""
    certificate = transport.get_extra_info("peercert")
    if not certificate:
        return None

    # List and spell the names as http/tls/certificates.py does, so that the labels match.
    names = sorted(certificate.get("subjectAltName", ()), key=lambda entry: entry[0] != "DNS")
    common_names = [
        value
        for part in certificate.get("subject", ())
        for key, value in part
        if key == "commonName"
    ]

    expires = ssl.cert_time_to_seconds(certificate["notAfter"])
    first = tuple([str(parse_address(name) or name) for _, name in names[:1]] or common_names)
    info = CertificateInfo(first, ssl.cert_time_to_seconds(certificate["notBefore"]), expires)
    return PeerCertificate(info.label, expires - time.time(), info.lifetime_s)


async def _read_response(
    reader: asyncio.StreamReader, certificate: PeerCertificate | None, *, to_head: bool
) -> ProbeReply:
    """Read the head of a response, and at most BODY_MAX_BYTES of its body."""
    # Read until the head of the final response is complete.
    data = await _read_more(reader)
    scanned = 0
    interim = 0
    while True:
        head = parse_response(data, scanned)
        if head is None:
            scanned = len(data)
            data += await _read_more(reader)
            continue

        data = head.data
        if head.status >= 200:
            break

        # Skip an interim response (RFC 9110 §15.2).
        data = data[head.end :]
        scanned = 0
        interim += 1
        if interim > INTERIM_MAX:
            raise bad_response("too many interim responses")

    # Parse the header fields, which lie between the status line and the empty line.
    lines = data[head.line_end + 2 : head.end - 4].decode("latin-1").split("\r\n")
    headers = {}
    for line in lines:
        name, _, value = line.partition(":")
        headers[name.lower()] = value.strip()

    # Read the body, starting with the bytes that arrived together with the head.
    rest = data[head.end :]
    length = head.body_length(to_head)
    body = bytearray()
    chunks = ChunkedBody("server", payload_only=True) if length == CHUNKED else None
    while True:
        if chunks is None:
            body += rest
            is_complete = length >= 0 and len(body) >= length
        else:
            for piece in chunks.feed(rest)[0]:
                body += piece
            is_complete = chunks.done
        if is_complete or len(body) >= BODY_MAX_BYTES:
            break

        # The end of the stream is an error, unless it is what delimits the body.
        rest = await reader.read(_READ_BYTES)
        if not rest and length == UNTIL_CLOSE:
            break
        if not rest:
            raise ConnectionResetError

    if length >= 0:
        del body[length:]
    return ProbeReply(head.status, headers, bytes(body[:BODY_MAX_BYTES]), certificate)


async def _read_more(reader: asyncio.StreamReader) -> bytes:
    data = await reader.read(_READ_BYTES)
    if not data:
        raise ConnectionResetError
    return data


async def run_command(target: ProbeTarget, command: Command) -> ProbeReply:
    """Run a command without a shell, kill its children, and return its exit status and output.

    If a signal ended the command, the status is 128 plus the signal's number, as in a shell.

    Raises:
        OSError: The command can't be started.
    """
    environment = {
        "PATH": os.environ.get("PATH", os.defpath),
        "GSLB_HOST": target.host,
        "GSLB_PORT": str(urlsplit(target.url).port or ""),
        "GSLB_URL": target.url,
    }

    process = await asyncio.create_subprocess_exec(
        *command.arguments,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
        env=environment,
        cwd="/",
        start_new_session=True,
    )

    assert process.stdout is not None
    output = b""
    try:
        # Keep reading beyond the limit, or else the command could block on a full pipe.
        while data := await process.stdout.read(_READ_BYTES):
            output = (output + data)[:BODY_MAX_BYTES]
        code = await process.wait()
    finally:
        await kill_process_group(process)

    return ProbeReply(code if code >= 0 else 128 - code, body=output)
