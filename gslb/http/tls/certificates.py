"""Parses certificates and keys, and checks that they match.

This uses `cryptography`, because Python's ssl module returns neither the names and the expiry of a
certificate, nor a precise reason for an error. Only validation and control use this module; workers
get the results (see material.py).
"""

import warnings
from collections.abc import Container, Hashable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
from cryptography.hazmat.primitives.asymmetric.types import PublicKeyTypes
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from cryptography.x509.oid import ExtendedKeyUsageOID

from gslb.errors import TlsError
from gslb.http.tls.material import CertificateInfo, CertifiedKey, Purpose
from gslb.http.tls.pem import CERTIFICATE, CERTIFICATES, KEYS, Block, find_blocks

CHAIN_MAX = 16  # certificates in one file
KEYS_MAX = 16
# `cryptography` parses the fields of a certificate when they are used, and then raises these.
MALFORMED = (
    ValueError,
    TypeError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)
_USAGES = {
    Purpose.SERVER: ExtendedKeyUsageOID.SERVER_AUTH,
    Purpose.CLIENT: ExtendedKeyUsageOID.CLIENT_AUTH,
}
_PURPOSE_REMEDIES = {
    Purpose.SERVER: "clients refuse it: have it issued for a server",
    Purpose.CLIENT: "servers refuse it as a client certificate, and public CAs are dropping this "
    "usage: get one from a private CA that the servers trust, or remove it if they ask for none",
}

# Several public roots have the serial number 0, and operators can do nothing about that.
warnings.filterwarnings("ignore", "Parsed a serial number", module=__name__)


@dataclass(frozen=True, slots=True)
class ChainMember:
    """A certificate of a chain, and its block in the strict form."""

    certificate: x509.Certificate
    pem: bytes = field(repr=False)


class ParsedPair(NamedTuple):
    """A certificate chain with its key.

    `kind` is equal for pairs that differ only in the leaf's names, dates and numbers. It is None
    for an unusual pair.
    """

    material: CertifiedKey
    kind: Hashable


def parse_pair(certificate: bytes, key: bytes, passphrase: bytes = b"") -> ParsedPair:
    """Parse a chain and its key, and write both as OpenSSL expects them.

    A certificate that has expired or is not valid yet is not an error here, because a node may have
    no other (see `expired`).

    Args:
        certificate: A PEM file with the chain, in any order. The leaf is the certificate of the key.
        key: A PEM file with the private key, which may be the same file.
        passphrase: The passphrase of the key, if it is encrypted.

    Raises:
        TlsError: The certificate or the key is invalid, or they don't match.
    """
    members = parse_chain(certificate)
    keys = find_blocks(key, KEYS, "key")
    try:
        leaf, block = _find_leaf(members, keys[:KEYS_MAX], passphrase)
        info = _describe(leaf.certificate)
    except MALFORMED as error:
        message = f"contains a certificate that can't be read: {_first_line(error)}"
        raise TlsError(message, "have it issued again") from None
    rest = b"".join(member.pem for member in _issuers_in_order(leaf, members))
    material = CertifiedKey(
        leaf.pem + rest, block.pem, passphrase, info, _excluded(leaf.certificate)
    )
    return ParsedPair(material, _kind_of(leaf.certificate, block, rest))


def parse_chain(data: bytes) -> list[ChainMember]:
    """Return the different certificates in a PEM file, in its order. Raises TlsError."""
    blocks = find_blocks(data, CERTIFICATES, "certificate")
    if len(blocks) > CHAIN_MAX:
        raise TlsError(f"holds {len(blocks)} certificates", f"{CHAIN_MAX} at most")
    members = []
    for block in blocks:
        der = _first_element(block.der)  # without the trust settings that may follow
        try:
            certificate = x509.load_der_x509_certificate(der)
        except MALFORMED:
            raise block.error("certificate") from None
        members.append(ChainMember(certificate, Block(CERTIFICATE, der).pem))
    return members


def _first_element(der: bytes) -> bytes:
    """Return the first element of DER data, if its length has the long form (X.690 §8.1.3.5)."""
    start = 2 + (int.from_bytes(der[1:2]) & 0x7F)
    return der[: start + int.from_bytes(der[2:start])]


def _find_leaf(
    members: Sequence[ChainMember], keys: Sequence[Block], passphrase: bytes
) -> tuple[ChainMember, Block]:
    """Return the first key that has a certificate, with the first of those. Raises TlsError."""
    for block in keys:
        public = _public_key_of(block, passphrase or None)
        for member in members:
            # With the key of its CA by mistake, a listener would present the CA's certificate.
            if _has_key(member, public) and (member is members[0] or not _issues(member, members)):
                return member, block
    remedy = "write the key with which the certificate was requested"
    raise TlsError("is not the key of its certificate", remedy, "key")


def _has_key(member: ChainMember, public: PublicKeyTypes) -> bool:
    with suppress(UnsupportedAlgorithm):
        return member.certificate.public_key() == public
    return False


def _issues(issuer: ChainMember, members: Sequence[ChainMember]) -> bool:
    """Return whether another one of `members` names `issuer` as its issuer."""
    with suppress(*MALFORMED):
        name = issuer.certificate.subject
        return any(one is not issuer and one.certificate.issuer == name for one in members)
    return False


def _issuers_in_order(leaf: ChainMember, members: Sequence[ChainMember]) -> list[ChainMember]:
    """Return the other certificates, each after the one that it certifies (RFC 5246 §7.4.2).

    Those that certify none come last. Nothing is dropped, because only clients know what they need.
    """
    chain = [leaf]
    rest = [member for member in members if member is not leaf]
    for certified in chain if len(rest) > 1 else ():  # it grows meanwhile
        chain += [member for member in rest if _issues(member, [certified])]
        rest = [member for member in rest if member not in chain]
    return [*chain[1:], *rest]


def _describe(leaf: x509.Certificate) -> CertificateInfo:
    return CertificateInfo(
        _subject_names(leaf),
        leaf.not_valid_before_utc.timestamp(),
        leaf.not_valid_after_utc.timestamp(),
        type(leaf.public_key()).__name__,
    )


def _excluded(leaf: x509.Certificate) -> tuple[Purpose, ...]:
    """Return what a certificate isn't for. Without the extension, it is for all (RFC 5280 §4.2.1.12)."""
    with suppress(x509.ExtensionNotFound, *MALFORMED):
        usages = list(leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value)
        if ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE not in usages:
            return tuple(purpose for purpose, usage in _USAGES.items() if usage not in usages)
    return ()


def _kind_of(leaf: x509.Certificate, key: Block, issuers: bytes) -> Hashable:
    if key.encryption or "ENCRYPTED" in key.label:
        return None
    try:
        _ = leaf.subject, leaf.issuer, leaf.extensions  # OpenSSL may refuse them, too
    except MALFORMED:
        return None
    public = leaf.public_key()
    curve = getattr(getattr(public, "curve", None), "name", "")
    algorithms = leaf.signature_algorithm_oid, leaf.public_key_algorithm_oid
    return *algorithms, getattr(public, "key_size", 0), curve, key.label, issuers


def expired(info: CertificateInfo, now: float) -> TlsError | None:
    """Return the error for a certificate that isn't valid at `now` (Unix seconds), or None."""
    if now >= info.expires:
        return TlsError(f"expired on {day(info.expires)}", "renew it")
    if now < info.not_before:
        return TlsError(
            f"is not valid before {day(info.not_before)}", "wait, or set this machine's clock"
        )
    return None


def unsuitable(material: CertifiedKey, purposes: Container[Purpose]) -> TlsError | None:
    """Return the error for a certificate that rules out one of its `purposes`, or None."""
    for purpose in material.excluded:
        if purpose in purposes:
            return TlsError(f"lacks the extended key usage {purpose}", _PURPOSE_REMEDIES[purpose])
    return None


def day(unix_s: float) -> str:
    """Format the date of a Unix time."""
    return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%d")


def _subject_names(certificate: x509.Certificate) -> tuple[str, ...]:
    """Return the subject alternative names, or else the common name (RFC 6125 §6.4.4)."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (x509.ExtensionNotFound, *MALFORMED):
        common = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        return tuple(str(attribute.value) for attribute in common[:1])
    addresses = [str(address) for address in names.get_values_for_type(x509.IPAddress)]
    return (*names.get_values_for_type(x509.DNSName), *addresses)


def _public_key_of(key: Block, passphrase: bytes | None) -> PublicKeyTypes:
    """Return the public key for a private key. Raises TlsError."""
    if not key.der:
        raise key.error("key")
    try:
        # Proving that an RSA key's factors are prime would take 50 ms per certificate and start.
        private = load_pem_private_key(key.pem, passphrase, unsafe_skip_rsa_key_validation=True)
        if isinstance(private, RSAPrivateKey):
            _check_rsa_numbers(private)
    except TypeError as error:  # a passphrase is missing, or is given for a key without encryption
        if passphrase is not None:
            return _public_key_of(key, None)
        raise TlsError(
            "is encrypted", "set passphrase_file to the file with its passphrase", "key"
        ) from error
    except ValueError as error:
        if passphrase is not None:
            remedy = "write its passphrase there, as the only line"
            raise TlsError("does not decrypt the key", remedy, "passphrase_file") from error
        raise key.error("key") from error
    except UnsupportedAlgorithm as error:
        raise TlsError(
            f"contains a key of an unknown kind: {_first_line(error)}", "use RSA or ECDSA", "key"
        ) from error
    return private.public_key()


def _check_rsa_numbers(key: RSAPrivateKey) -> None:
    """Raise ValueError if a damaged RSA key has inconsistent numbers (RFC 8017 §3.2)."""
    numbers = key.private_numbers()
    p = numbers.p
    q = numbers.q
    d = numbers.d
    public = numbers.public_numbers
    exponents = (numbers.dmp1, numbers.dmq1) == (d % (p - 1), d % (q - 1))
    inverse = d * public.e % (p - 1) == d * public.e % (q - 1) == 1 == numbers.iqmp * q % p
    if p * q != public.n or not exponents or not inverse:
        raise ValueError("its parameters are inconsistent")


def _first_line(error: Exception) -> str:
    return str(error).partition("\n")[0][:100]
