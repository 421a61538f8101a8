"""The demo's clients: DNS with a client subnet, and HTTP without following redirects."""

import contextlib
import http.client
import json
import secrets
import socket
import ssl
import struct
from dataclasses import dataclass
from ipaddress import ip_network
from urllib.parse import urlsplit

import dnslib
from pydantic import ValidationError

from gslb.common.json_documents import JsonObject, from_json
from gslb.common.resolver.dns_message import MalformedMessage, data_text, edns_option, parse_message
from gslb.errors import GslbError
from gslb.http.tls.contexts import tls_reason
from gslb.model.units import port_of

TIMEOUT_S = 1.0
BODY_MAX_BYTES = 1 << 20
CLIENT_SUBNET = 8  # the EDNS option (RFC 7871)


class NoAnswer(GslbError):
    """A demo client received no usable answer."""


@dataclass(frozen=True, slots=True)
class ClientLocation:
    """A client subnet, and the country of its users."""

    country: str
    subnet: str


LOCATIONS = (
    ClientLocation("Germany", "141.20.0.0/24"),  # Humboldt University, Berlin
    ClientLocation("Brazil", "143.107.0.0/24"),  # University of Sao Paulo
    ClientLocation("Japan", "133.11.0.0/24"),  # University of Tokyo
    ClientLocation("United Kingdom", "129.67.0.0/24"),  # Oxford
    ClientLocation("France", "134.157.0.0/24"),  # Sorbonne
    ClientLocation("United States", "128.112.0.0/24"),  # Princeton
    ClientLocation("Canada", "132.204.0.0/24"),  # Montreal
    ClientLocation("India", "14.139.0.0/24"),  # National Knowledge Network
    ClientLocation("Australia", "129.94.0.0/24"),  # UNSW, Sydney
    ClientLocation("Singapore", "137.132.0.0/24"),  # NUS
)


def loopback_source(subnet: str) -> str:
    """Return the address from which the simulated clients of an IPv4 /24 connect.

    A region gives each client network one vote, so it would move nobody if all requests came from
    127.0.0.1. Linux lets any program use all of 127.0.0.0/8, which has 65,536 such networks.
    """
    _, second, third, _ = ip_network(subnet).network_address.packed
    return f"127.{second}.{third}.1"


def query_dns(
    server: tuple[str, int], name: str, kind: str = "A", subnet: str | None = None, tries: int = 1
) -> tuple[list[str], int, int]:
    """Query a DNS server over UDP, optionally for a client in `subnet`.

    A query that times out is sent again, up to `tries` times in all.

    Returns:
        The data of the records, their TTL, and the ECS scope prefix length.

    Raises:
        NoAnswer: If the server doesn't answer, or answers with an error.
    """
    question = dnslib.DNSQuestion(name, getattr(dnslib.QTYPE, kind))
    query = dnslib.DNSRecord(dnslib.DNSHeader(id=secrets.randbits(16)), q=question)
    query.add_ar(dnslib.EDNS0(udp_len=1232, opts=[_subnet_option(subnet)] if subnet else []))
    family = socket.AF_INET6 if ":" in server[0] else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.settimeout(TIMEOUT_S)
        try:
            sock.connect(server)  # so that it fails at once if nothing listens there
            reply = parse_message(_exchange(sock, bytes(query.pack()), tries))
        except (OSError, MalformedMessage) as error:
            raise NoAnswer(
                f"DNS at {server[0]}:{server[1]} gives no answer for {name}: {error}"
            ) from error
    if reply.header.id != query.header.id or reply.header.rcode:
        raise NoAnswer(f"DNS answers {name} with {dnslib.RCODE.get(reply.header.rcode)}")
    records = [record for record in reply.rr if record.rtype == question.qtype]
    ttl_s = min((record.ttl for record in records), default=0)
    scope = int.from_bytes(edns_option(reply, CLIENT_SUBNET)[3:4])
    return list(map(data_text, records)), ttl_s, scope


def _subnet_option(subnet: str) -> dnslib.EDNSOption:
    """Encode the family, the prefix length, a scope of 0, and the bytes that the prefix covers."""
    network = ip_network(subnet, strict=False)
    fields = struct.pack("!HBB", 1 if network.version == 4 else 2, network.prefixlen, 0)
    prefix = network.network_address.packed[: (network.prefixlen + 7) // 8]
    return dnslib.EDNSOption(CLIENT_SUBNET, fields + prefix)


def _exchange(sock: socket.socket, query: bytes, tries: int) -> bytes:
    for _ in range(tries):
        sock.send(query)
        with contextlib.suppress(TimeoutError):
            return sock.recv(65535)
    raise TimeoutError(f"timed out after {tries * TIMEOUT_S:g} s")


@dataclass(frozen=True, slots=True)
class HttpReply:
    """One HTTP response."""

    status: int
    headers: dict[str, str]
    body: bytes

    def json(self) -> JsonObject:
        """Parse the body as a JSON object.

        Raises:
            NoAnswer: If the body isn't JSON.
        """
        try:
            document = json.loads(self.body)
        except ValueError as error:
            raise NoAnswer(f"not JSON: {self.body[:80]!r}") from error
        return dict(document)

    def parse[T](self, document_type: type[T]) -> T:
        """Parse the body as JSON, and validate it.

        Raises:
            NoAnswer: If the body doesn't have this type.
        """
        try:
            return from_json(document_type, self.json())
        except ValidationError as error:
            raise NoAnswer(f"unexpected response {self.status}: {self.body[:80]!r}") from error


def get(
    url: str,
    host: str | None = None,
    tls: ssl.SSLContext | None = None,
    timeout_s: float | None = None,
    source: str = "",
) -> HttpReply:
    """Send a GET request, without following redirects.

    Args:
        url: Where to connect, and the path to request.
        host: Replaces the host of the URL in the Host header and in SNI.
        tls: The TLS context, which an https URL requires.
        timeout_s: The limit for each step, such as connecting; by default TIMEOUT_S.
        source: The address to connect from; by default, the kernel chooses it.

    Raises:
        NoAnswer: If there is no valid response.
    """
    parts = urlsplit(url)
    port = port_of(parts)
    timeout_s = timeout_s or TIMEOUT_S
    connection = http.client.HTTPConnection(
        parts.hostname or "", port, timeout_s, source_address=(source, 0) if source else None
    )
    try:
        if tls is not None and parts.scheme == "https":
            connection.connect()
            name = urlsplit(f"//{host}").hostname if host else parts.hostname
            connection.sock = tls.wrap_socket(connection.sock, server_hostname=name)
        path = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
        connection.request("GET", path, headers={"Host": host} if host else {})
        reply = connection.getresponse()
        headers = {key.lower(): value for key, value in reply.getheaders()}
        return HttpReply(reply.status, headers, reply.read(BODY_MAX_BYTES))
    except TimeoutError as error:
        raise NoAnswer(f"{url} gives no answer: timed out after {timeout_s:g} s") from error
    except (ssl.SSLEOFError, ssl.SSLZeroReturnError, http.client.RemoteDisconnected) as error:
        raise NoAnswer(f"{url} gives no answer: the connection was closed") from error
    except ssl.SSLError as error:
        raise NoAnswer(f"{url} gives no answer: {tls_reason(error)}") from error
    except (OSError, http.client.HTTPException) as error:
        reason = getattr(error, "strerror", None) or str(error) or type(error).__name__
        raise NoAnswer(f"{url} gives no answer: {reason}") from error
    finally:
        connection.close()
