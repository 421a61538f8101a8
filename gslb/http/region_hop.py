"""The signed header field that limits forwarding between regions to one hop.

`X-Gslb-Hop: 1;from=eu-west;at=1764214000;for=203.0.113.9;proto=https;sig=…` is signed with the
cluster's secret. The signature covers these values, the method, the host and the target. A valid
field proves that the sender is a region of this cluster, so its client address is trusted. A
request with this field, valid or not, is never forwarded to another region. Servers never see the
field.

`;session=stays` before the signature means that the first region can't reach its servers for the
moment, but keeps the client's sticky session.

`;servers=none` after that means that the first region has no server for the request. The receiver
then fails open, if it has to (see balancer/availability.py).

`;waited=yes` after that means that the request has passed the first region's limits, and then waited
for a leader. Such requests arrive in a burst, which the receiver's limits delay, but don't refuse.

`;cert=…` before the signature is the digest of the fields with the client's certificate. Without
it, the receiver removes them (see client_certificate.py).

`;service=www.example.com` comes last. It means that the Host belongs to no service, but gets the
route of this one in the first region. The receiver hands the request back unless it does there, too.
A customer's domain has this parameter as well, because the receiver may not know the domain yet.

The front door of an edge signs the requests that it forwards with `from=_edge`. That doesn't count
as a hop: the request may still go to the region of its session, or leave a draining region.

`X-Gslb-Hop: check` marks the request of a health check. It is not forwarded, and not counted as a
client's request. A forged one only keeps its request in the region, and costs it its vote.

The hop field ends at the next region, but a pool there may lead back to the first. So a region also
adds `X-Gslb-Via: eu-west/www.example.com`, which is passed on like any other field, and it forwards
no request that has its own mark. The mark names the host, because a request that returns with
another one is not in a loop. A forged mark has no more effect than a forged hop field.
"""

import binascii
import hmac
import re
from hashlib import blake2b
from typing import NamedTuple

from gslb.http.client_address import parse_address
from gslb.http.request_head import Specials

FIELD = b"x-gslb-hop"
EDGE = "_edge"  # instead of a region's name, which can't begin with an underscore
CHECK = b"check"  # its value in health checks
# RFC 9110 §15.5.20. The region has no server for the request, and hasn't sent it to any.
MISDIRECTED = 421
AGE_MAX_S = 60  # the clocks of regions may differ by this
MAC_BYTES = 12
# The groups are: all signed parameters, the sender, the time, the client's address, its scheme, the
# mark of a session that stays, that of a region without servers, that of a wait, the digest of a
# certificate, the service, and the signature.
_match_value = re.compile(
    rb"(1;from=([A-Za-z0-9._-]{1,64});at=([0-9]{1,12});for=([0-9A-Fa-f.:]{2,45});proto=(https?)"
    rb"(;session=stays)?(;servers=none)?(;waited=yes)?(?:;cert=([0-9a-f]{32}))?"
    rb"(?:;service=([a-z0-9*._-]{1,253}))?);sig=([A-Za-z0-9_-]{16})"
).fullmatch
_HOST_LINE = re.compile(rb"\r\nhost:[^\r\n]*", re.IGNORECASE)
_find_via_values = re.compile(rb"\n(?i:x-gslb-via):([^\r]*+)").findall
_URL_SAFE = bytes.maketrans(b"+/", b"-_")  # RFC 4648 §5


class RegionHop(NamedTuple):
    """The client of a forwarded request.

    Attributes:
        address: The client's address, as text.
        scheme: The scheme of its request to the first region.
        keeps_session: Its sticky session stays in the first region.
        sender: The region that has forwarded the request, or EDGE. Only `verify` sets it.
        certificate_digest: See ClientCertificate; b"" if it has presented none.
        is_unserved: The first region has no server for the request.
        service: The service whose route it must get; "" if its Host is a configured name of it.
        has_waited: It has waited for a leader in the first region.
    """

    address: bytes
    scheme: bytes
    keeps_session: bool = False
    sender: str = ""
    certificate_digest: bytes = b""
    is_unserved: bool = False
    service: str = ""
    has_waited: bool = False


def sign(
    request: bytes, region: str, client: RegionHop, secret: bytes, now: int, host: bytes = b""
) -> bytes:
    """Add the signed field to a request for another region.

    Args:
        request: A head with a Host field, and whatever follows it.
        region: The name of this region, or EDGE.
        client: The client that has sent the request.
        secret: The cluster's secret.
        now: The time in Unix seconds.
        host: A new value for the Host field; b"" keeps the old one.
    """
    if host:
        request = _HOST_LINE.sub(b"\r\nHost: " + host, request, count=1)
    parameters = b"1;from=%b;at=%d;for=%b;proto=%b" % (
        region.encode(),
        now,
        client.address,
        client.scheme,
    )
    if client.keeps_session:
        parameters += b";session=stays"
    if client.is_unserved:
        parameters += b";servers=none"
    if client.has_waited:
        parameters += b";waited=yes"
    if client.certificate_digest:
        parameters += b";cert=" + client.certificate_digest
    if client.service:
        parameters += b";service=" + client.service.encode()
    end = request.index(b"\r\n\r\n")
    method, target, _ = request[: request.index(b"\r\n")].split(b" ")
    host_line = _HOST_LINE.search(request, 0, end)
    signed_host = host_line[0].partition(b":")[2].strip() if host_line is not None else b""
    signature = _mac(parameters, method, signed_host.lower(), target, secret)
    return b"%b\r\nX-Gslb-Hop: %b;sig=%b%b" % (request[:end], parameters, signature, request[end:])


def without_signature(request: bytes) -> bytes:
    """Remove the field that `sign` has just added."""
    end = request.index(b"\r\n\r\n")
    return request[: request.rindex(b"\r\nX-Gslb-Hop: ", 0, end)] + request[end:]


def with_via(request: bytes, region: str, host: str) -> bytes:
    """Mark a request for this host as forwarded by this region."""
    line = f"\r\nX-Gslb-Via: {region}/{host}\r\n\r\n"
    return request.replace(b"\r\n\r\n", line.encode(), 1)


def has_via(head: bytes, region: str, host: str) -> bool:
    """Whether a head has the mark of `with_via`. Another proxy may have joined several in a list."""
    if not (values := _find_via_values(head)):
        return False
    return f"{region}/{host}".encode() in map(bytes.strip, b",".join(values).split(b","))


def verify(
    value: bytes,
    method: bytes,
    host: bytes,
    target: bytes,
    secret: bytes,
    now: int,
    old: tuple[bytes, ...] = (),
) -> RegionHop | None:
    """Verify the field of a request.

    Args:
        value: The value of the field.
        method: The method of the request.
        host: Its host, in lower case.
        target: Its target.
        secret: The cluster's secret.
        now: The time in Unix seconds.
        old: Previous secrets that are still accepted.

    Returns:
        The client; None if the field is invalid, too old, from the future, or from another cluster.
    """
    match = _match_value(value)
    if (
        match is None
        or abs(now - int(match[3])) > AGE_MAX_S
        or parse_address(match[4].decode()) is None
    ):
        return None
    for key in (secret, *old):
        if hmac.compare_digest(match[11], _mac(match[1], method, host, target, key)):
            return RegionHop(
                match[4],
                match[5],
                keeps_session=bool(match[6]),
                sender=match[2].decode(),
                certificate_digest=match[9] or b"",
                has_waited=bool(match[8]),
                is_unserved=bool(match[7]),
                service=(match[10] or b"").decode(),
            )
    return None


def is_check(specials: Specials) -> bool:
    """Whether a request with these special fields is a health check."""
    return CHECK in specials.get(FIELD, ())


def _mac(parameters: bytes, method: bytes, host: bytes, target: bytes, secret: bytes) -> bytes:
    """Return a keyed BLAKE2b. No part contains a newline, so the message is unambiguous."""
    message = b"\n".join((parameters, method, host, target))
    digest = blake2b(message, key=secret[:64], digest_size=MAC_BYTES, person=b"gslb-hop").digest()
    return binascii.b2a_base64(digest, newline=False).translate(_URL_SAFE)
