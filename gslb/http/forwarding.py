"""Builds the heads that the proxy forwards (RFC 9110 §7.6).

Hop-by-hop fields are removed. A request gets X-Forwarded-*, Forwarded and X-Request-Id; if a
trusted proxy has sent them, they are extended. A response gets new framing fields if its framing
changes.
"""

import re
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from typing import NamedTuple

from gslb.http.client_address import HOPS_MAX, LISTS, forwarded_hops, parse_address, single_hop
from gslb.http.client_certificate import NO_CERTIFICATE, ClientCertificate
from gslb.http.request import host_name
from gslb.http.request_head import CHUNKED, HOP_BY_HOP, HOST, NO_SPECIALS, RequestHead, Specials
from gslb.http.response_head import ResponseHead, bad_response

# These describe the client's request in a subrequest of single sign-on. Their values are its method,
# scheme, host and target, and twice its client.
SUBREQUEST_FIELDS = (
    "X-Forwarded-Method",
    "X-Forwarded-Proto",
    "X-Forwarded-Host",
    "X-Forwarded-Uri",
    "X-Forwarded-For",
    "X-Real-IP",
)

_is_address = re.compile(rb"[0-9A-Fa-f.:]{2,45}").fullmatch
_is_request_id = re.compile(rb"[\x21-\x7e]{1,128}").fullmatch
_FORWARDING_FIELDS = frozenset(
    {
        b"forwarded",
        b"x-forwarded-for",
        b"x-forwarded-proto",
        b"x-forwarded-host",
        b"x-real-ip",
        b"x-request-id",
    }
)
_HOP_BY_HOP = frozenset(HOP_BY_HOP)
_ALWAYS_DROPPED = _FORWARDING_FIELDS | _HOP_BY_HOP | {b"x-gslb-hop", b"x-gslb-probe"}


def _lines_named(*field_names: bytes) -> bytes:
    """Return a pattern for the lines of these fields, each with the CRLF before it."""
    initials = bytes(sorted({name[0] for name in field_names}))
    return rb"\r\n(?=[%b])(?i:%b):[^\r]*+" % (initials + initials.upper(), b"|".join(field_names))


# These remove fields from a response that is sent in chunks, that must have no length, or neither.
_REMOVE_FOR_CHUNKS = re.compile(_lines_named(*HOP_BY_HOP, b"content-length")).sub
_REMOVE_FOR_NO_LENGTH = re.compile(_lines_named(*HOP_BY_HOP, b"content-length", b"trailer")).sub
_REMOVE_FOR_OTHERS = re.compile(_lines_named(*HOP_BY_HOP, b"trailer")).sub
_EXPECT_LINE = re.compile(rb"\nexpect:[^\n]*+\n", re.IGNORECASE)
_CODING_LINE = re.compile(rb"\ntransfer-encoding:[^\n]*+\n", re.IGNORECASE)
_RESUMABLE_LINE = re.compile(rb"\n(?:upload-offset|content-range):", re.IGNORECASE).search
_STREAM_RESPONSE_LINE = re.compile(
    rb"\n(?:content-type:[ \t]*+(?:text/event-stream|application/grpc|multipart/x-mixed-replace)|"
    rb"x-accel-buffering:[ \t]*+no\b)",
    re.IGNORECASE,
).search
_is_scheme = re.compile(rb"[A-Za-z]{2,5}").fullmatch
# This also finds them in a malformed Forwarded field, which servers may read more leniently.
_find_host_parameters = re.compile(
    rb'host[ \t]*+=(?:"([^"]++)"(?![^;,])|([^;,]*+))', re.IGNORECASE
).findall
_COLON = ord(":")  # bytes are searched much faster for a number than for bytes
_STATUS_END = len("HTTP/1.1 200")
_TLS_SCHEMES = frozenset({b"https", b"wss"})  # Traefik sends wss for WebSockets


class Peer(NamedTuple):
    """The other end of a client connection.

    Attributes:
        address: Its address, as text.
        trusted: Whether its forwarding fields are accepted.
        scheme: The scheme of the connection.
        keeps_session: Whether a forwarded request's sticky session stays in its first region.
        real_ip_header: The field in which a trusted proxy names the client. The client may have
            written other fields with addresses itself.
        from_edge: Whether the front door of an edge has forwarded the request.
        sender: See RegionHop.
        certificate: The certificate that it has presented.
        is_unserved: Whether the region that has forwarded the request has no server for it.
        service: The service whose route a forwarded request must get, if its Host doesn't tell.
        has_waited: Whether a forwarded request has waited for a leader in the first region.
    """

    address: bytes
    trusted: bool
    scheme: bytes = b"http"
    keeps_session: bool = False
    real_ip_header: str = "x-forwarded-for"
    from_edge: bool = False
    sender: str = ""
    certificate: ClientCertificate = NO_CERTIFICATE
    is_unserved: bool = False
    service: str = ""
    has_waited: bool = False


# Requests


def request_lines(head: RequestHead, peer: Peer, host: bytes, upgrade: bytes = b"") -> bytes:
    """Return the lines to send for a head that isn't plain. `forwarding_lines` follow them.

    Args:
        head: The parsed head.
        peer: The other end of the connection.
        host: The request's host. It is needed if an HTTP/1.0 client has sent none.
        upgrade: The protocols that the server may switch to.
    """
    fields = [head.first_lines]
    for line, spelled, _, following in head.special_lines:
        name = spelled.lower()
        if name not in _ALWAYS_DROPPED and _is_kept(name, head, peer):
            fields.append(line)
        fields.append(following)
    kept = b"".join(fields)
    if head.options:
        kept = _without_named(kept, head.options)
    if head.absolute or not head.host:
        kept = b"Host: %b\r\n%b" % (host, kept)

    # Add the hop-by-hop fields for the connection to the server.
    if head.trailers:
        kept += b"TE: trailers\r\nConnection: TE\r\n"
    if upgrade:
        kept += b"Connection: Upgrade\r\nUpgrade: " + upgrade + b"\r\n"
    if head.length == CHUNKED:
        kept += b"Transfer-Encoding: chunked\r\n"
    return b"%b %b HTTP/1.1\r\n%b" % (head.method, head.target, kept)


def client_scheme(specials: Specials, peer: Peer, named: bytes = b"") -> bytes:
    """Return the scheme of the client's request.

    It may differ from that of the connection if a proxy terminates TLS. A trusted proxy reports it
    in Forwarded, in which case it is passed as `named`, or in X-Forwarded-Proto.
    """
    if not named and peer.trusted and b"x-forwarded-proto" in specials:
        named = specials[b"x-forwarded-proto"][0].partition(b",")[0]
    return named if _is_scheme(named) else peer.scheme


def uses_tls(scheme: bytes) -> bool:
    """Return whether a client with this scheme uses TLS."""
    return scheme.lower() in _TLS_SCHEMES


def trusted_request_id(specials: Specials, peer: Peer) -> bytes | None:
    """Return the request id from a trusted proxy or an edge, if it is a valid field value."""
    if b"x-request-id" in specials and (peer.trusted or peer.from_edge):
        return next(filter(_is_request_id, specials[b"x-request-id"]), None)
    return None


def _is_kept(name: bytes, head: RequestHead, peer: Peer) -> bool:
    """Return whether a special field is forwarded that isn't among those that never are."""
    if name == peer.real_ip_header.encode() or b"_" in name or b"." in name:
        return False
    if name == b"host":
        return not head.absolute
    if name == b"expect":
        return head.continues
    if name == b"trailer":
        return head.length == CHUNKED
    if name in (b"content-length", b"authorization"):
        return True

    # Only Client-Cert and other X-Forwarded-* fields remain. The latter are kept if they come from
    # a trusted proxy.
    return peer.trusted and name.startswith(b"x")


def _is_known_host(authority: bytes, host: bytes, accepts_host: Callable[[str], bool]) -> bool:
    """Whether a trusted proxy may report `authority` for a request with this `host`.

    Most proxies pass on a client's X-Forwarded-Host, and only append to its Forwarded. Applications
    build links from these, so a stranger could have a password reset point to a site of their own.
    """
    if authority == host:
        return True
    if not HOST(authority):
        return False
    name = host_name(authority.decode().lower())
    return name == host_name(host.decode().lower()) or accepts_host(name)


def _without_unknown_hosts(
    elements: bytes, host: bytes, accepts_host: Callable[[str], bool]
) -> bytes:
    """Remove all hosts from a Forwarded field if a client may have forged one of them."""
    hosts = [quoted or plain for quoted, plain in _find_host_parameters(elements)]
    if len(hosts) <= HOPS_MAX and all(_is_known_host(one, host, accepts_host) for one in hosts):
        return elements
    return b", ".join(_element_without_host(*hop) for hop in forwarded_hops(elements))


def _element_without_host(hop: str, scheme: bytes) -> bytes:
    """Build an element of a Forwarded field from a result of `forwarded_hops`."""
    element = b"for=" + _to_forwarded_node(_from_forwarded_node(hop.encode("latin-1")))
    return element + b";proto=" + scheme if _is_scheme(scheme) else element


def forwarding_lines(
    peer: Peer,
    host: bytes,
    specials: Specials = NO_SPECIALS,
    client: bytes = b"",
    scheme: bytes = b"",
    accepts_host: Callable[[str], bool] = lambda _: False,
) -> bytes:
    """Return the last lines of a request, up to the value of X-Request-Id.

    They have the client's address, Host, scheme and certificate. These are Forwarded (RFC 7239) and
    the older X- fields, and any other `real_ip_header`. All of them say the same, because
    applications differ in which one they read.

    Args:
        peer: The other end of the connection.
        host: The request's host.
        specials: Its special fields. Those of a trusted proxy are extended.
        client: The client's address, if it is behind trusted proxies.
        scheme: The result of `client_scheme`, if it may differ from the peer's.
        accepts_host: Whether a trusted proxy may report a name as the client's Host.
    """
    client = client or peer.address
    scheme = scheme or peer.scheme
    header = peer.real_ip_header.encode()

    # Take the earlier hops from the field that the trusted proxy maintains, and derive the other.
    chain = b""  # the earlier hops in X-Forwarded-For
    elements = b""  # the same in Forwarded
    if peer.trusted and header in specials:
        reported = b", ".join(specials[header])  # repeated fields form one list
        if header == b"forwarded":
            reported = _without_unknown_hosts(reported, host, accepts_host)
            elements = reported + b", "
            for hop, _ in forwarded_hops(reported):
                chain += _from_forwarded_node(hop.encode("latin-1")) + b", "
        else:
            if peer.real_ip_header not in LISTS:
                reported = client if parse_address(single_hop(reported)) else b"unknown"
            chain = reported + b", "
            for address in reported.split(b",")[-HOPS_MAX:]:
                elements += b"for=%b, " % _to_forwarded_node(address.strip())

    if peer.trusted and b"x-forwarded-host" in specials:
        original_host = specials[b"x-forwarded-host"][0].partition(b",")[0]
        if _is_known_host(original_host, host, accepts_host):
            host = original_host

    return (
        b"X-Forwarded-For: %b%b\r\nX-Real-IP: %b\r\n%bX-Forwarded-Proto: %b\r\n"
        b"X-Forwarded-Host: %b\r\nForwarded: %bfor=%b;host=%b;proto=%b\r\n%bX-Request-Id: "
    ) % (
        chain,
        peer.address,
        client,
        b"" if header in _FORWARDING_FIELDS else b"%b: %b\r\n" % (header, client),
        scheme,
        host,
        elements,
        _to_forwarded_node(peer.address),
        b'"%b"' % host if _COLON in host else host,
        scheme,
        peer.certificate.lines,
    )


def _to_forwarded_node(address: bytes) -> bytes:
    """Format an address as the node of a Forwarded field (RFC 7239 §6)."""
    if not _is_address(address):
        return b"unknown"
    if _COLON not in address:
        return address
    return (b'"[%b]"' if address.count(b":") > 1 else b'"%b"') % address


def _from_forwarded_node(node: bytes) -> bytes:
    """Return the address in the node of a Forwarded field, for X-Forwarded-For."""
    bare = node.partition(b"]")[0].removeprefix(b"[")
    return bare if _is_address(bare) else b"unknown"


def _without_named(lines: bytes, options: AbstractSet[bytes]) -> bytes:
    """Remove the field lines that Connection names. It can name any, so all are examined."""
    each = lines.splitlines(keepends=True)
    return b"".join([line for line in each if line.partition(b":")[0].lower() not in options])


def without_expect(message: bytes) -> bytes:
    """Remove the Expect field from a request, after the proxy has answered it."""
    end = message.index(b"\r\n\r\n") + 2
    return _EXPECT_LINE.sub(b"\n", message[:end], count=1) + message[end:]


def split_message(message: bytes) -> tuple[bytes, bytes]:
    """Return the head of a valid message, and what follows it."""
    end = message.index(b"\r\n\r\n") + 4
    return message[:end], message[end:]


def with_content_length(head: bytes, length: int) -> bytes:
    """Replace a request's Transfer-Encoding, because Django reads a chunked body as empty."""
    return _CODING_LINE.sub(b"\nContent-Length: %d\r\n" % length, head, count=1)


def is_chunked(head: bytes) -> bool:
    """Return whether a valid request head announces a chunked body."""
    return _CODING_LINE.search(head) is not None


def is_resumable(head: bytes) -> bool:
    """Return whether an interrupted upload is continued after the part that its server has got."""
    return _RESUMABLE_LINE(head) is not None


def is_stream_response(head: bytes) -> bool:
    """Return whether the server needs to notice a slow client, to skip what is out of date."""
    return _STREAM_RESPONSE_LINE(head) is not None


# Switching protocols


def upgrades(head: RequestHead, allowed: frozenset[bytes]) -> bytes:
    """Return the requested protocols that the server may switch to (RFC 9110 §7.8), or b"".

    A request with a body gets none, because the end of the body could be confused with the start of
    the new protocol.
    """
    if not head.upgrade or head.length != 0:
        return b""
    requested = [protocol.strip(b" \t") for protocol in head.upgrade.split(b",")]
    return b", ".join([protocol for protocol in requested if protocol in allowed])


def switch_head(head: ResponseHead, offered: bytes) -> bytes:
    """Build the 101 response for the client.

    Raises:
        HttpError: The server switches to a protocol that was not offered (502).
    """
    if not head.upgrade or head.upgrade not in offered.split(b", "):
        raise bad_response("the server switches to a protocol that the client didn't request")
    fields = response_head(head, None, False, b"")[:-2]
    return fields + b"Connection: Upgrade\r\nUpgrade: " + head.upgrade + b"\r\n\r\n"


# Responses


def response_head(head: ResponseHead, length: int | None, close: bool, date: bytes) -> bytes:
    """Build the response head to send to the client.

    Args:
        head: The parsed head.
        length: The framing of the body: a number of bytes, CHUNKED or UNTIL_CLOSE. None if no body
            follows, and the server's framing fields are repeated (HEAD, 304).
        close: Whether the connection closes after this response.
        date: The Date to add if the server has sent none.
    """
    # These responses must not have a Content-Length (RFC 9110 §8.6), and no message may have both a
    # length and chunks (RFC 9112 §6.2).
    status = head.status
    no_length = status < 200 or status == 204
    if length == CHUNKED:
        remove = _REMOVE_FOR_CHUNKS
    else:
        remove = _REMOVE_FOR_NO_LENGTH if no_length else _REMOVE_FOR_OTHERS
    rest = remove(b"", head.data[_STATUS_END : head.end - 2]).removeprefix(b" ")
    if not head.options <= _HOP_BY_HOP:  # or all that they name is gone already
        reason, _, fields = rest.partition(b"\n")
        rest = b"%b\n%b" % (reason, _without_named(fields, head.options))

    if length == CHUNKED or (length is None and head.length == CHUNKED and not no_length):
        rest += b"Transfer-Encoding: chunked\r\n"
    if not head.dated and status >= 200:
        rest += b"Date: %b\r\n" % date
    if status == 426 and head.protocols:
        # Keep the Upgrade field, which names the protocols that the server requires
        # (RFC 9110 §15.5.22).
        options = b"close, Upgrade" if close else b"Upgrade"
        rest += b"Upgrade: %b\r\nConnection: %b\r\n" % (b", ".join(head.protocols), options)
    elif close:
        rest += b"Connection: close\r\n"
    return b"HTTP/1.1 %d %b\r\n" % (status, rest)
