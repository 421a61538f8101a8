"""Decides whether a certificate would fail clients that the one before it serves.

A node doesn't know which CAs its clients trust. So it takes the old chain as evidence of what they
need, and objects only if the same issuer has signed both leaves, or a sibling of it the new one. Any
other chain that the node can't verify may simply be from a CA that it doesn't know.

For a client certificate, the servers take the place of these clients.
"""

import ssl
from collections.abc import Collection, Hashable, Sequence
from contextlib import suppress
from typing import Any, cast

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from gslb.errors import TlsError
from gslb.http.tls.certificates import MALFORMED, day, expired, parse_chain, unsuitable
from gslb.http.tls.contexts import verification_error
from gslb.http.tls.material import CertifiedKey, Purpose

# OpenSSL's X509_V_ERR codes for a missing issuer, a wrong signature and a wrong date. The others,
# such as for the uses that a leaf permits, don't concern all clients.
_NO_PATH = frozenset({2, 7, 9, 10, 18, 19, 20, 21})
# This long before its expiry, a certificate gives way to one that serves only some of its purposes,
# so that these are never interrupted.
HANDOVER_S = 60
_LEAF_END = b"-----END CERTIFICATE-----\n"
_REMEDY = "use the full chain that the CA has issued, such as fullchain.pem"
# A public CA must name one of these in each leaf (Baseline Requirements §7.1.6.1).
_PUBLIC_POLICIES = frozenset({"2.23.140.1.1", "2.23.140.1.2.1", "2.23.140.1.2.2", "2.23.140.1.2.3"})


class RenewalCheck:
    """Compares certificates with their predecessors at one moment.

    Args:
        now: The Unix time.
        authorities: CAs in PEM that some clients trust, besides those of this system.
    """

    def __init__(self, now: float, authorities: bytes | None = None) -> None:
        self._now = now
        self._trust_stores = (None, authorities) if authorities else (None,)
        # Verifying takes 30 ms, and many certificates have the same issuers.
        self._path_errors: dict[tuple[bytes, bytes], TlsError | None] = {}
        self._has_paths: dict[Hashable, bool] = {}

    def is_valid(self, material: CertifiedKey) -> bool:
        """Return whether a certificate is within its dates."""
        return expired(material.facts, self._now) is None

    def error(self, old: CertifiedKey, new: CertifiedKey) -> TlsError | None:
        """Return why `new` is provably broken, or None. The text follows the name of its file."""
        if self.is_valid(old) and not self.is_valid(new):
            return expired(new.facts, self._now)
        return self.chain_error(old, new)

    def chain_error(self, old: CertifiedKey, new: CertifiedKey) -> TlsError | None:
        """Return why `new` has no valid path although it is from the CA of `old`, or None."""
        key = old.certificate.partition(_LEAF_END)[2], new.certificate.partition(_LEAF_END)[2]
        old_leaf, *old_issuers = (member.certificate for member in parse_chain(old.certificate))
        new_leaf, *new_issuers = (member.certificate for member in parse_chain(new.certificate))
        # Clients have their own copy of a root, so a chain needs none.
        needed = (one for one in old_issuers if self._is_current(one) and not _has_signed(one, one))
        issuer = next((one for one in needed if _has_signed(one, old_leaf)), None)
        if issuer is None:
            return None

        if _has_signed(issuer, new_leaf):
            if key[0] not in key[1] and key not in self._path_errors:
                missing = self._missing(issuer, new_issuers)
                self._path_errors[key] = self._lost_path(old, new, missing)
            return self._path_errors.get(key)

        # CAs take turns with several intermediates, so a renewal may need another chain.
        is_stale = bool(new_issuers) and set(new_issuers) <= set(old_issuers)
        is_signed = any(_has_signed(one, new_leaf) for one in (new_leaf, *new_issuers))
        with suppress(*MALFORMED):
            is_sibling = is_stale or _organizations(old_leaf) & _organizations(new_leaf)
            is_complete = is_signed or _is_from_root(new_leaf, old_issuers)
            if is_sibling and not is_complete and not self._has_path(new):
                name = new_leaf.issuer.rfc4514_string()
                remedy = f"{_REMEDY}. If that issuer is a root, append it to the file"
                return TlsError(f"lacks the intermediate certificate {name!r}", remedy)
        return None

    def lost_purpose(
        self, old: CertifiedKey, new: CertifiedKey, purposes: Collection[Purpose]
    ) -> TlsError | None:
        """Return an error if `new` rules out one of `purposes`, for which `old` can still serve."""
        served = [purpose for purpose in purposes if purpose not in old.excluded]
        is_usable = self.is_valid(old) and self._now < old.facts.expires - HANDOVER_S
        return unsuitable(new, served) if is_usable else None

    def loses_trust(self, old: CertifiedKey, new: CertifiedKey) -> bool:
        """Return whether only `old` leads to a known CA. Clients may still know that of `new`."""
        is_alike = self._path_key(old) == self._path_key(new)
        return not is_alike and self._has_path(old) and not self._has_path(new)

    def _path_key(self, material: CertifiedKey) -> Hashable:
        """Return a value that is equal for certificates with the same paths."""
        pem, end, issuers = material.certificate.partition(_LEAF_END)
        leaf = parse_chain(pem + end)[0].certificate
        with suppress(*MALFORMED):
            if signer := _signer_id(leaf):
                return leaf.issuer, signer, issuers, self.is_valid(material)
        return material.certificate

    def _has_path(self, material: CertifiedKey) -> bool:
        """Return whether a certificate leads to a CA in one of the known trust stores."""
        key = self._path_key(material)
        if key not in self._has_paths:
            self._has_paths[key] = False
            for authorities in self._trust_stores:
                with suppress(TlsError, ssl.SSLError):
                    error = verification_error(material, authorities, None)
                    self._has_paths[key] |= error is None or error.verify_code not in _NO_PATH
        return self._has_paths[key]

    def _is_current(self, certificate: x509.Certificate) -> bool:
        start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        return start.timestamp() <= self._now < end.timestamp()

    def _missing(
        self, issuer: x509.Certificate, chain: Sequence[x509.Certificate]
    ) -> TlsError | None:
        """Return an error unless `chain` has a valid certificate for the key of `issuer`."""
        copies = [one for one in chain if _have_same_key(one, issuer)]
        if any(map(self._is_current, copies)):
            return None
        name = "the intermediate certificate"
        with suppress(*MALFORMED):
            name += f" {issuer.subject.rfc4514_string()!r}"
        if not copies:
            return TlsError(f"lacks {name}", _REMEDY)
        start, end = copies[0].not_valid_before_utc, copies[0].not_valid_after_utc
        dates = f"from {day(start.timestamp())} to {day(end.timestamp())}"
        return TlsError(f"has a version of {name} that is valid only {dates}", _REMEDY)

    def _lost_path(
        self, old: CertifiedKey, new: CertifiedKey, missing: TlsError | None
    ) -> TlsError | None:
        """Return an error if only `old` leads to a known CA, and `missing` if neither does."""
        has_path = False
        for authorities in self._trust_stores:
            with suppress(
                TlsError, ssl.SSLError
            ):  # a handshake that fails otherwise proves nothing
                error = verification_error(new, authorities, None)
                if error is None:
                    has_path = True
                elif error.verify_code in _NO_PATH and not verification_error(
                    old, authorities, None
                ):
                    text = f"has no path to its root: {error.verify_message}"
                    return missing or TlsError(text, _REMEDY)
        return None if has_path else missing


def missing_issuer(material: CertifiedKey) -> TlsError | None:
    """Return an error if a leaf from a public CA comes without the certificate that has signed it.

    Public roots sign no leaves, so an intermediate is then missing. A private root may well do so.
    """
    chain = [member.certificate for member in parse_chain(material.certificate)]
    if not _is_public(chain[0]) or any(_has_signed(one, chain[0]) for one in chain):
        return None
    return TlsError("lacks the certificate of its issuer", _REMEDY)


def _is_public(leaf: x509.Certificate) -> bool:
    with suppress(x509.ExtensionNotFound, *MALFORMED):
        policies = leaf.extensions.get_extension_for_class(x509.CertificatePolicies).value
        return any(one.policy_identifier.dotted_string in _PUBLIC_POLICIES for one in policies)
    return False


def _has_signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    """Like `verify_directly_issued_by`, which demands that the names are equal byte for byte."""
    with suppress(InvalidSignature, AttributeError, *MALFORMED):
        if _comparable(certificate.issuer) != _comparable(issuer.subject):
            return False
        key = issuer.public_key()
        scheme: tuple[Any, ...] = ()  # Edwards curves have no parameters
        if isinstance(key, rsa.RSAPublicKey):
            scheme = (
                certificate.signature_algorithm_parameters,
                certificate.signature_hash_algorithm,
            )
        elif isinstance(key, ec.EllipticCurvePublicKey):
            scheme = (certificate.signature_algorithm_parameters,)
        cast("Any", key).verify(certificate.signature, certificate.tbs_certificate_bytes, *scheme)
        return True
    return False


def _comparable(name: x509.Name) -> list[tuple[x509.ObjectIdentifier, list[str]]]:
    """Return a name without its string types, its case and its spacing (RFC 5280 §7.1)."""
    return [(part.oid, str(part.value).casefold().split()) for part in name]


def _signer_id(certificate: x509.Certificate) -> bytes | None:
    """Return the identifier of the key that has signed a certificate, if it has one."""
    with suppress(x509.ExtensionNotFound, *MALFORMED):
        extension = certificate.extensions.get_extension_for_class(x509.AuthorityKeyIdentifier)
        return extension.value.key_identifier
    return None


def _is_from_root(leaf: x509.Certificate, chain: Sequence[x509.Certificate]) -> bool:
    """Return whether the issuer of `leaf` is the CA at which `chain` ends, which clients have.

    The chain may not contain that CA, so it is recognized by its name and the identifier of its key.
    """
    name = _comparable(leaf.issuer)
    if any(_comparable(one.subject) == name != _comparable(one.issuer) for one in chain):
        return False  # an intermediate, which `leaf` needs, too
    signers = {_signer_id(one) for one in chain if _comparable(one.issuer) == name}
    known = signers - {None}
    return bool(signers) and (not known or _signer_id(leaf) in {None, *known})


def _organizations(leaf: x509.Certificate) -> set[x509.NameAttribute[str | bytes]]:
    return set(leaf.issuer.get_attributes_for_oid(x509.NameOID.ORGANIZATION_NAME))


def _have_same_key(one: x509.Certificate, other: x509.Certificate) -> bool:
    with suppress(*MALFORMED):
        return one.public_key() == other.public_key()
    return False
