"""Decides whether a certificate would fail clients that the one before it serves.

A node doesn't know which CAs its clients trust. So it takes the old chain as evidence of what they
need, and objects only if the same issuer has signed both leaves. With another issuer, a chain that
the node can't verify may simply be from a CA that it doesn't know.
"""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from contextlib import suppress

from cryptography import x509
from cryptography.exceptions import InvalidSignature

from gslb.errors import TlsError
from gslb.http.tls.certificates import MALFORMED, day, expired, parse_chain
from gslb.http.tls.contexts import verification_error
from gslb.http.tls.material import CertifiedKey

# OpenSSL's X509_V_ERR codes for a missing issuer, a wrong signature and a wrong date. The others,
# such as for the uses that a leaf permits, don't concern all clients.
_NO_PATH = frozenset({2, 7, 9, 10, 19, 20, 21})
_LEAF_END = b"-----END CERTIFICATE-----\n"
_REMEDY = "use the full chain that the CA has issued, such as fullchain.pem"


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

    def is_valid(self, material: CertifiedKey) -> bool:
        """Return whether a certificate is within its dates."""
        return expired(material.facts, self._now) is None

    def error(self, old: CertifiedKey, new: CertifiedKey) -> TlsError | None:
        """Return why `new` is provably broken, or None. The text follows the name of its file."""
        if self.is_valid(old) and not self.is_valid(new):
            return expired(new.facts, self._now)
        return self.chain_error(old, new)

    def chain_error(self, old: CertifiedKey, new: CertifiedKey) -> TlsError | None:
        """Return why `new` has no valid path although it has the issuer of `old`, or None."""
        key = old.certificate.partition(_LEAF_END)[2], new.certificate.partition(_LEAF_END)[2]
        if key[0] in key[1]:
            return None

        old_leaf, *old_issuers = (member.certificate for member in parse_chain(old.certificate))
        new_leaf, *new_issuers = (member.certificate for member in parse_chain(new.certificate))
        for issuer in old_issuers:
            # Clients have their own copy of a root, so a chain needs none.
            is_needed = self._is_current(issuer) and not _has_signed(issuer, issuer)
            if is_needed and _has_signed(issuer, old_leaf) and _has_signed(issuer, new_leaf):
                if key not in self._path_errors:
                    missing = self._missing(issuer, new_issuers)
                    self._path_errors[key] = self._lost_path(old, new, missing)
                return self._path_errors[key]
        return None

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


def _has_signed(issuer: x509.Certificate, certificate: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except (InvalidSignature, *MALFORMED):
        return False
    return True


def _have_same_key(one: x509.Certificate, other: x509.Certificate) -> bool:
    with suppress(*MALFORMED):
        return one.public_key() == other.public_key()
    return False
