"""A certificate authority for tests. It makes each certificate when a test needs it; the repository holds none."""

import ipaddress
import time
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    NoEncryption,
    PrivateFormat,
)

SERVER_AUTH = x509.ExtendedKeyUsageOID.SERVER_AUTH
CLIENT_AUTH = x509.ExtendedKeyUsageOID.CLIENT_AUTH


def _name(text: str, organization: str = "") -> x509.Name:
    owner = (
        [x509.NameAttribute(x509.NameOID.ORGANIZATION_NAME, organization)] if organization else []
    )
    return x509.Name([*owner, x509.NameAttribute(x509.NameOID.COMMON_NAME, text)])


@dataclass(frozen=True)
class Issued:
    """The files of a certificate and its key."""

    certificate: Path
    key: Path

    def copy_to(self, other: Issued) -> None:
        """Replaces the files of `other`, as a renewal does: by renaming, the key first."""
        for source, target in ((self.key, other.key), (self.certificate, other.certificate)):
            scratch = target.with_suffix(".new")
            scratch.write_bytes(source.read_bytes())
            scratch.replace(target)

    @property
    def pair(self) -> dict[str, Path]:
        """Both files as an item of `certificates` in the configuration."""
        return {"certificate": self.certificate, "key": self.key}

    @property
    def listen(self) -> str:
        """The same as YAML text."""
        return f'{{certificate: "{self.certificate}", key: "{self.key}"}}'


class Authority:
    """A certificate authority; clients trust its `file`."""

    def __init__(
        self,
        folder: Path,
        name: str = "gslb test authority",
        issuer: Authority | None = None,
        organization: str = "",
    ) -> None:
        """With an `issuer`, it is an intermediate authority."""
        folder.mkdir(parents=True, exist_ok=True)
        self._folder = folder
        self._name = _name(name, organization)
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._made = 0
        signer = issuer or self
        self.certificate = signer._sign(self._name, self._key.public_key(), authority=True)
        self.file = folder / f"{name.replace(' ', '-')}.pem"
        self.file.write_bytes(self.certificate.public_bytes(Encoding.PEM))

    @property
    def key_pem(self) -> bytes:
        return self._key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())

    def cross_sign(self, other: Authority, days: float = 3650) -> bytes:
        """Another certificate for the name and the key of `other`, in PEM."""
        signed = self._sign(other._name, other._key.public_key(), days=days, authority=True)
        return signed.public_bytes(Encoding.PEM)

    def issue(
        self,
        *names: str,
        days: float = 90,
        kind: str = "ec",
        passphrase: str = "",
        common_name: str = "",
        age_days: float | None = None,
        usages: Sequence[x509.ObjectIdentifier] = (),
        public: bool = False,
    ) -> Issued:
        """A certificate for DNS names and IP addresses. With negative `days` it has expired.

        Without `age_days`, about half of its lifetime is over. `usages` is its extended key usage.
        With `public`, it names the policy for domain validation, as those of public CAs do.
        """
        key = (
            ec.generate_private_key(ec.SECP256R1())
            if kind == "ec"
            else rsa.generate_private_key(65537, 2048)
        )
        signed = self._sign(
            _name(common_name or (names[0] if names else "nobody")),
            key.public_key(),
            names,
            days=days,
            age_days=age_days,
            usages=usages,
            policies=["2.23.140.1.2.1"] * public,
        )
        self._made += 1
        issued = Issued(self._folder / f"{self._made}.pem", self._folder / f"{self._made}.key")
        issued.certificate.write_bytes(signed.public_bytes(Encoding.PEM))
        lock = BestAvailableEncryption(passphrase.encode()) if passphrase else NoEncryption()
        issued.key.write_bytes(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, lock))
        return issued

    def _sign(
        self,
        subject,
        public,
        names=(),
        *,
        days: float = 3650,
        authority: bool = False,
        age_days=None,
        usages=(),
        policies=(),
    ) -> x509.Certificate:
        now = datetime.fromtimestamp(time.time(), UTC)  # `datetime.now` ignores a simulated clock
        builder = (
            x509.CertificateBuilder()
            .subject_name(subject)
            .issuer_name(self._name)
            .public_key(public)
            .serial_number(x509.random_serial_number())
            .not_valid_before(now - timedelta(days=abs(days) + 1 if age_days is None else age_days))
            .not_valid_after(now + timedelta(days=days))
            .add_extension(x509.BasicConstraints(ca=authority, path_length=None), critical=True)
            .add_extension(x509.SubjectKeyIdentifier.from_public_key(public), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
                critical=False,
            )
        )
        # Python's default context refuses an authority without this extension
        if authority:
            usage = x509.KeyUsage(
                key_cert_sign=True,
                crl_sign=True,
                digital_signature=False,
                content_commitment=False,
                key_encipherment=False,
                data_encipherment=False,
                key_agreement=False,
                encipher_only=False,
                decipher_only=False,
            )
            builder = builder.add_extension(usage, critical=True)
        if usages:
            builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        if policies:
            named = [x509.PolicyInformation(x509.ObjectIdentifier(one), None) for one in policies]
            builder = builder.add_extension(x509.CertificatePolicies(named), critical=False)
        if names:
            others = x509.SubjectAlternativeName([_general(name) for name in names])
            builder = builder.add_extension(others, critical=False)
        return builder.sign(self._key, SHA256())


def _general(name: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(name))
    except ValueError:
        return x509.DNSName(name)
