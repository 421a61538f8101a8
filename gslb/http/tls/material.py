"""Certificates, keys and CAs as values that control sends to the workers.

Control loads and checks them (see loader.py). Workers read no files, so all of them use exactly
what control has checked.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import StrEnum

from gslb.common.text import quoted
from gslb.model import KeyPair, ListenTls

# Where a certificate and its key come from; so far, always files. Only loader.py reads a source.
# Other modules use it as a key of `TlsSecrets`, and its `certificate` as a display name.
CertificateSource = KeyPair


class Purpose(StrEnum):
    """The side of a connection that presents a certificate, as its extended key usage is named."""

    SERVER = "serverAuth"
    CLIENT = "clientAuth"


@dataclass(frozen=True, slots=True)
class CertificateInfo:
    """The DNS names and IP addresses of a certificate, and its validity in Unix seconds.

    `key_type` differs between certificates whose keys have different algorithms, such as RSA.
    """

    names: tuple[str, ...]
    not_before: float
    expires: float
    key_type: str = ""

    @property
    def lifetime_s(self) -> float:
        return self.expires - self.not_before

    @property
    def label(self) -> str:
        """The first name and the day of expiry, which are the same for every observer."""
        day = datetime.fromtimestamp(self.expires, UTC).strftime("%Y-%m-%d")
        return f"{quoted(self.names[0]) if self.names else 'without a name'} until {day}"


@dataclass(frozen=True, slots=True)
class CertifiedKey:
    """A certificate chain and its key, both in PEM. `passphrase` is b"" if there is none.

    `excluded` has the purposes that its extended key usage rules out.
    """

    certificate: bytes
    key: bytes = field(repr=False)
    passphrase: bytes = field(repr=False)
    facts: CertificateInfo
    excluded: tuple[Purpose, ...] = ()


@dataclass(frozen=True, slots=True)
class TlsSecrets:
    """All certificates of a node by their sources, and all CAs by the paths of their files.

    `automatic` has the certificates of all listeners with `certificates: auto`. `expired` lists
    those that have expired, so that workers get new secrets at that moment.
    """

    pairs: Mapping[CertificateSource, CertifiedKey] = field(default_factory=dict)
    authorities: Mapping[str, bytes] = field(default_factory=dict)
    automatic: tuple[CertifiedKey, ...] = ()
    expired: frozenset[CertificateInfo] = frozenset()

    def of_listener(self, tls: ListenTls) -> list[CertifiedKey]:
        """Return the certificates that a listener presents, except those that aren't loaded."""
        if tls.is_automatic:
            return list(self.automatic)
        return [self.pairs[pair] for pair in tls.pairs if pair in self.pairs]
