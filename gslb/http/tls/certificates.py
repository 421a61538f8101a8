"""Parses certificates and keys, and checks that they match.

This uses `cryptography`, because Python's ssl module returns neither the names and the expiry of a
certificate, nor a precise reason for an error. Only validation and control use this module; workers
get the results (see material.py).
"""

from __future__ import annotations

import re
from collections.abc import Hashable
from datetime import UTC, datetime

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_pem_private_key,
)

from gslb.errors import TlsError
from gslb.http.tls.material import CertificateInfo

CHAIN_MAX = 16  # certificates in one file
AUTHORITIES_MAX = 1000
_BLOCKS = re.compile(rb"-----BEGIN ([^-\r\n]{1,64})-----").findall


def facts(certificate: bytes, key: bytes, passphrase: bytes | None) -> CertificateInfo:
    """Check a certificate and its key, and return the certificate's names and dates.

    A certificate that has expired or is not valid yet is not an error here, because a node may have
    no other (see `expired`).

    Args:
        certificate: The chain in PEM, with the server's own certificate first (RFC 8446 §4.4.2).
        key: The private key in PEM.
        passphrase: The passphrase of the key; None if it is not encrypted.

    Raises:
        TlsError: The certificate or the key is invalid, or they don't match.
    """
    chain = _parse_certificates(certificate, CHAIN_MAX)
    if not chain:
        raise TlsError(
            "contains no certificate",
            "write it in PEM, -----BEGIN CERTIFICATE-----, the server's own first",
        )
    leaf = chain[0]
    public = leaf.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    if _public_key_of(key, passphrase) != public:
        remedy = "write the key with which the certificate was requested"
        raise TlsError("is not the key of its certificate", remedy, "key")
    return CertificateInfo(
        _subject_names(leaf),
        leaf.not_valid_before_utc.timestamp(),
        leaf.not_valid_after_utc.timestamp(),
        type(leaf.public_key()).__name__,
    )


def kind_of(certificate: bytes, key: bytes) -> Hashable:
    """Return the kinds of PEM blocks, keys and signatures in two valid files.

    Returns None if a kind is unsupported, or if the key is encrypted.
    """
    if b"ENCRYPTED" in key:
        return None
    kinds: list[Hashable] = [*_BLOCKS(certificate), *_BLOCKS(key)]
    for member in _parse_certificates(certificate, CHAIN_MAX):
        try:
            public = member.public_key()
        except (ValueError, UnsupportedAlgorithm):
            return None
        curve = getattr(getattr(public, "curve", None), "name", "")
        kinds.append(
            (member.signature_algorithm_oid, type(public), getattr(public, "key_size", 0), curve)
        )
    return tuple(kinds)


def check_authorities(pem: bytes) -> None:
    """Raise TlsError unless `pem` contains certificates."""
    if not _parse_certificates(pem, AUTHORITIES_MAX):
        raise TlsError(
            "contains no certificate", "write the authorities' certificates in PEM", "ca"
        )


def expired(info: CertificateInfo, now: float) -> TlsError | None:
    """Return the error for a certificate that isn't valid at `now` (Unix seconds), or None."""
    if now >= info.expires:
        return TlsError(f"expired on {day(info.expires)}", "renew it")
    if now < info.not_before:
        return TlsError(
            f"is not valid before {day(info.not_before)}", "wait, or set this machine's clock"
        )
    return None


def day(unix_s: float) -> str:
    """Format the date of a Unix time."""
    return datetime.fromtimestamp(unix_s, UTC).strftime("%Y-%m-%d")


def _parse_certificates(pem: bytes, count_max: int) -> list[x509.Certificate]:
    """Parse the certificates in `pem`. Raise TlsError if one is invalid, or too many."""
    if b"-----BEGIN CERTIFICATE-----" not in pem:
        return []
    try:
        certificates = x509.load_pem_x509_certificates(pem)
    except ValueError as error:
        raise TlsError(
            f"contains a certificate that can't be read: {_first_line(error)}", "write it in PEM"
        ) from None
    if len(certificates) > count_max:
        raise TlsError(f"holds {len(certificates)} certificates", f"{count_max} at most")
    return certificates


def _subject_names(certificate: x509.Certificate) -> tuple[str, ...]:
    """Return the subject alternative names, or else the common name (RFC 6125 §6.4.4)."""
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (x509.ExtensionNotFound, ValueError):
        common = certificate.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        return tuple(str(attribute.value) for attribute in common[:1])
    addresses = [str(address) for address in names.get_values_for_type(x509.IPAddress)]
    return (*names.get_values_for_type(x509.DNSName), *addresses)


def _public_key_of(key: bytes, passphrase: bytes | None) -> bytes:
    """Return the public key for a private key, in DER. Raises TlsError."""
    if b"PRIVATE KEY-----" not in key:
        raise TlsError(
            "contains no private key", "write the key in PEM, -----BEGIN PRIVATE KEY-----", "key"
        )
    try:
        # Proving that an RSA key's factors are prime would take 50 ms per certificate and start.
        private = load_pem_private_key(key, passphrase, unsafe_skip_rsa_key_validation=True)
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
        raise TlsError(
            f"contains a key that can't be read: {_first_line(error)}", "write it in PEM", "key"
        ) from error
    except UnsupportedAlgorithm as error:
        raise TlsError(
            f"contains a key of an unknown kind: {_first_line(error)}", "use RSA or ECDSA", "key"
        ) from error
    return private.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)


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
