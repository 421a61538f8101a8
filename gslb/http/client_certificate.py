"""The header fields that tell a server which certificate its client has presented.

`Client-Cert` has the certificate (RFC 9440), and `Client-Cert-Subject` its subject (RFC 4514), like
`$ssl_client_s_dn` in nginx. Servers use them for authentication, so they have only two sources: the
TLS handshake of the connection, and a node of this cluster, whose signed hop field has their digest
(see region_hop.py). All other copies are removed, even those of a trusted proxy, because a proxy
that doesn't know these fields passes on what its client has written.
"""

import base64
import re
from collections.abc import Sequence
from hashlib import blake2b
from typing import TYPE_CHECKING, NamedTuple, cast

from gslb.http.request_head import Specials

if TYPE_CHECKING:
    import ssl

DIGEST_BYTES = 16

# The relative distinguished names of a subject, as `SSLObject.getpeercert` returns them.
Subject = Sequence[Sequence[tuple[str, str]]]

_NAMES = {b"client-cert": b"Client-Cert", b"client-cert-subject": b"Client-Cert-Subject"}

# The attribute types that have a short name (RFC 4514 §3), and two more that OpenSSL abbreviates.
_SHORT_NAMES = {
    "commonName": "CN",
    "localityName": "L",
    "stateOrProvinceName": "ST",
    "organizationName": "O",
    "organizationalUnitName": "OU",
    "countryName": "C",
    "streetAddress": "street",
    "domainComponent": "DC",
    "userId": "UID",
    "surname": "SN",
    "givenName": "GN",
}
# RFC 4514 §2.4. A final space is written in hexadecimal, because HTTP would strip it.
_ESCAPED = re.compile(rb'(["+,;<>\\]|\A[ #])|[^\x20-\x7e]| \Z')


class ClientCertificate(NamedTuple):
    """A verified client certificate: its field lines, and their digest for the hop field."""

    lines: bytes
    digest: bytes


NO_CERTIFICATE = ClientCertificate(b"", b"")


def presented_certificate(tls: ssl.SSLObject) -> ClientCertificate:
    """Return the certificate that the handshake of a connection has verified, if there is one."""
    # Python returns no details of a certificate that it hasn't verified.
    details = tls.getpeercert()
    der = tls.getpeercert(binary_form=True)
    if not details or der is None:
        return NO_CERTIFICATE

    lines = b"Client-Cert: :%b:\r\n" % base64.b64encode(der)
    if subject := _distinguished_name(cast("Subject", details.get("subject", ()))):
        lines += b"Client-Cert-Subject: %b\r\n" % subject
    return ClientCertificate(lines, _digest(lines))


def forwarded_certificate(specials: Specials, signed_digest: bytes) -> ClientCertificate:
    """Return the certificate in a request from another node, if it is the one that was signed."""
    if not signed_digest:
        return NO_CERTIFICATE

    lines = b"".join(
        b"%b: %b\r\n" % (spelled, value)
        for name, spelled in _NAMES.items()
        for value in specials.get(name, ())
    )
    if _digest(lines) != signed_digest:
        return NO_CERTIFICATE
    return ClientCertificate(lines, signed_digest)


def _digest(lines: bytes) -> bytes:
    return blake2b(lines, digest_size=DIGEST_BYTES).hexdigest().encode()


def _distinguished_name(subject: Subject) -> bytes:
    """Format a subject in printable ASCII, with its last attribute first (RFC 4514 §2.1)."""
    return b",".join(
        b"+".join(_attribute(name, value) for name, value in reversed(relative_name))
        for relative_name in reversed(subject)
    )


def _attribute(name: str, value: str) -> bytes:
    return b"%b=%b" % (_SHORT_NAMES.get(name, name).encode(), _ESCAPED.sub(_escape, value.encode()))


def _escape(match: re.Match[bytes]) -> bytes:
    return b"\\" + match[1] if match[1] else b"\\%02X" % match[0][0]
