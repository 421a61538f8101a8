"""The demo's clients: DNS with a client subnet, and HTTP without following redirects."""

from __future__ import annotations

import contextlib
import http.client
import json
import socket
import ssl
from dataclasses import dataclass
from ipaddress import ip_network
from typing import TypeVar
from urllib.parse import urlsplit

import dns.message
import dns.rcode
from dns.edns import ECSOption, Option
from dns.exception import DNSException
from pydantic import ValidationError

from gslb.common.json_documents import JsonObject, from_json
from gslb.errors import GslbError

T = TypeVar("T")

TIMEOUT_S = 1.0
BODY_MAX_BYTES = 1 << 20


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
    options: list[Option] = [ECSOption.from_text(subnet)] if subnet else []
    query = dns.message.make_query(name, kind, use_edns=0, payload=1232, options=options)
    family = socket.AF_INET6 if ":" in server[0] else socket.AF_INET
    with socket.socket(family, socket.SOCK_DGRAM) as sock:
        sock.settimeout(TIMEOUT_S)
        try:
            sock.connect(server)  # so that it fails at once if nothing listens there
            reply = dns.message.from_wire(_exchange(sock, query.to_wire(), tries))
        except (OSError, DNSException) as error:
            raise NoAnswer(
                f"DNS at {server[0]}:{server[1]} gives no answer for {name}: {error}"
            ) from error
    if reply.id != query.id or reply.rcode():
        raise NoAnswer(f"DNS answers {name} with {dns.rcode.to_text(reply.rcode())}")
    rrsets = [rrset for rrset in reply.answer if rrset.rdtype == query.question[0].rdtype]
    scope = next((option.scopelen for option in reply.options if isinstance(option, ECSOption)), 0)
    data = [str(record) for rrset in rrsets for record in rrset]
    ttl_s = min((rrset.ttl for rrset in rrsets), default=0)
    return data, ttl_s, scope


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

    def parse(self, document_type: type[T]) -> T:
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
    port = parts.port or (443 if parts.scheme == "https" else 80)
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
    except (OSError, http.client.HTTPException) as error:
        raise NoAnswer(f"{url} gives no answer: {str(error) or type(error).__name__}") from error
    finally:
        connection.close()
