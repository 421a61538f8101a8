"""`access.json`, with which commands reach a cluster from another host.

It lists the admin URLs of the edges, each with the fingerprint of its certificate, and has an
operator's token. The token is sent only to a node with that certificate, so no certificate
authority is needed.
"""

import datetime as dt
import json
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from hashlib import sha256
from ipaddress import ip_address
from pathlib import Path

lazy from cryptography import x509
lazy from cryptography.hazmat.primitives import hashes, serialization
lazy from cryptography.hazmat.primitives.asymmetric import ec

from gslb.common.json_documents import from_json
from gslb.errors import GslbError

ACCESS_FILE = "access.json"
CERTIFICATE_DAYS = 20 * 365  # commands check its fingerprint, so it needs no renewal


@dataclass(frozen=True, slots=True)
class AccessUrl:
    """An admin URL from an access file. Requests to it use that file's token and fingerprint."""

    url: str
    fingerprint: str
    token: str = field(repr=False)

    def __str__(self) -> str:
        return self.url


AdminUrl = str | AccessUrl


@dataclass(frozen=True, slots=True)
class Access:
    """How to reach a cluster.

    Attributes:
        nodes: The fingerprint of the certificate at each admin URL. With "", the certificate must
            come from a trusted authority.
        token: An operator's token; "" for the one in $GSLB_ADMIN_TOKEN.
    """

    nodes: Mapping[str, str]
    token: str = field(default="", repr=False)

    @classmethod
    def read(cls, path: Path) -> Access:
        """Read an access file, or raise `GslbError`."""
        try:
            access = from_json(cls, json.loads(path.read_bytes()))
        except OSError as error:
            raise GslbError(f"can't read {path}: {error.strerror}") from None
        except ValueError:  # don't show the error: it may quote the token
            raise GslbError(f"{path} is not an access file: see docs/howto/apply.md") from None
        if not access.nodes or not all(url.startswith("https://") for url in access.nodes):
            raise GslbError(f"{path}: `nodes` must list URLs that begin with https://")
        return access

    @property
    def urls(self) -> dict[str, AccessUrl]:
        """The admin URLs with their credentials, by a name for messages."""
        return {
            f"the edge at {url.removeprefix('https://')}": AccessUrl(url, fingerprint, self.token)
            for url, fingerprint in self.nodes.items()
        }

    @property
    def text(self) -> str:
        """The content of the file, which only its owner should be able to read."""
        return json.dumps({"nodes": dict(self.nodes), "token": self.token}, indent=2) + "\n"


@dataclass(frozen=True, slots=True)
class AdminCertificate:
    """A self-signed certificate for the admin API of one host, and its private key, in PEM."""

    certificate: str
    key: str = field(repr=False)
    fingerprint: str


def token_from_environment() -> str:
    """Return $GSLB_ADMIN_TOKEN, without what `$(cat FILE)` keeps of a file from Windows."""
    token = os.environ.get("GSLB_ADMIN_TOKEN", "").removeprefix("\ufeff").strip()
    if not (token.isascii() and token.isprintable()):  # http.client's error would show it
        raise GslbError(
            "GSLB_ADMIN_TOKEN has a line break, or a character that isn't ASCII: set it to the "
            "token alone"
        )
    return token


def certificate_fingerprint(der: bytes) -> str:
    """Return the fingerprint of a certificate in DER."""
    return f"sha256:{sha256(der).hexdigest()}"


def new_admin_certificate(addresses: Iterable[str] = ()) -> AdminCertificate:
    """Generate a certificate for `admin.tls`. It covers localhost and the IP ``addresses``."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "gslb admin")])
    covered = [x509.DNSName("localhost"), *map(x509.IPAddress, map(ip_address, addresses))]
    now = dt.datetime.now(dt.UTC)
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - dt.timedelta(days=1))
        .not_valid_after(now + dt.timedelta(days=CERTIFICATE_DAYS))
        .add_extension(x509.SubjectAlternativeName(covered), critical=False)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return AdminCertificate(
        certificate.public_bytes(pem).decode(),
        private.decode(),
        certificate_fingerprint(certificate.public_bytes(serialization.Encoding.DER)),
    )
