"""Signs record sets. This is the only module of a node that reads private DNSSEC keys."""

import contextlib
import os
import stat

import dns.exception
import dns.rdata
import dns.rdataclass
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import decode_dss_signature
from dns.rdatatype import RdataType

from gslb.edge.dns.dnssec.signatures import SIGNATURE_BYTES
from gslb.edge.dns.wire import RRset
from gslb.errors import SigningError
from gslb.model.dnssec import SigningKey
from gslb.model.public_keys import key_tag

KEY_FILE_BYTES_MAX = 4096

# The names in these types are signed in lower case (RFC 4034 §6.2, RFC 6840 §5.1).
_ONLY_NAMES = frozenset(
    RdataType[name] for name in ("NS", "MD", "MF", "CNAME", "MB", "MG", "MR", "PTR", "MINFO", "RP", "DNAME")
)  # fmt: skip
_NAMES_AND_NUMBERS = frozenset(
    RdataType[name] for name in ("SOA", "MX", "AFSDB", "RT", "SIG", "PX", "NAPTR", "KX", "SRV")
)
_ECDSA = ec.ECDSA(hashes.SHA256())


class PrivateKey:
    """The private half of a key, read from its file. Raises SigningError."""

    def __init__(self, key: SigningKey) -> None:
        self._key = _load_private_key(key)

    def sign(self, rdata: bytes, rrset: RRset) -> bytes:
        """Return the signature for an RRSIG record whose other fields are `rdata`."""
        return _sign(self._key, rdata + _canonical_form(rrset))


def _sign(private_key: ec.EllipticCurvePrivateKey, data: bytes) -> bytes:
    """Return the signature field of an RRSIG record (RFC 6605 §4)."""
    numbers = decode_dss_signature(private_key.sign(data, _ECDSA))
    return b"".join(number.to_bytes(SIGNATURE_BYTES // 2, "big") for number in numbers)


def _canonical_form(rrset: RRset) -> bytes:
    """Encode a record set for signing (RFC 4034 §3.1.8.1)."""
    head = rrset.owner + rrset.type.to_bytes(2, "big") + rrset.cls.to_bytes(2, "big")
    head += rrset.ttl_s.to_bytes(4, "big")
    rdatas = sorted({_canonical_rdata(rrset.type, rdata) for rdata in rrset.rdatas})
    return b"".join(head + len(rdata).to_bytes(2, "big") + rdata for rdata in rdatas)


def _canonical_rdata(kind: int, rdata: bytes) -> bytes:
    if kind in _ONLY_NAMES:
        return rdata.lower()
    if kind in _NAMES_AND_NUMBERS and rdata != rdata.lower():
        # No validator accepts a malformed record, but it must not keep the others from being signed.
        with contextlib.suppress(dns.exception.DNSException):
            parsed = dns.rdata.from_wire(dns.rdataclass.IN, RdataType(kind), rdata, 0, len(rdata))
            return parsed.to_digestable()
    return rdata


def _load_private_key(key: SigningKey) -> ec.EllipticCurvePrivateKey:
    """Read a private key, and check that it belongs to its DNSKEY record. Raises SigningError."""
    remedy = "copy it from another edge, or from your backup"
    try:
        # Without O_NONBLOCK, a named pipe would block the signer.
        with os.fdopen(os.open(key.path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            mode = os.fstat(file.fileno()).st_mode
            pem = file.read(KEY_FILE_BYTES_MAX)
    except OSError as error:
        raise SigningError(f"the key {key.path} can't be read: {error.strerror}") from None
    if mode & stat.S_IRWXO:
        raise SigningError(f"all users have access to the key {key.path}: run `chmod o=` on it")

    try:
        private_key = serialization.load_pem_private_key(pem, password=None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        raise SigningError(f"{key.path} is not an unencrypted private key: {remedy}") from None
    if isinstance(private_key, ec.EllipticCurvePrivateKey):
        point = private_key.public_key().public_bytes(
            serialization.Encoding.X962, serialization.PublicFormat.UncompressedPoint
        )
        # The first byte marks the format, and a DNSKEY record starts with four bytes of fields.
        if point[1:] == key.dnskey[4:]:
            return private_key
    raise SigningError(f"{key.path} is not the key with the tag {key_tag(key.dnskey)}: {remedy}")
