"""Generates the configuration of a Redis that nodes reach over the Internet.

It requires TLS and a password, and allows only the commands and the keys that gslb uses. Its
certificate is self-signed, and the URL of the Redis contains it, so the nodes need no other file.
"""

from __future__ import annotations

import hashlib
import ipaddress
import secrets
from dataclasses import dataclass
from datetime import UTC, datetime
from urllib.parse import quote, urlencode

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from gslb.model.units import host_port

PORT = 6380  # Debian's package starts a Redis of its own on 6379
CONFIG_FILE = "redis.conf"
CERTIFICATE_FILE = "redis.pem"
KEY_FILE = "redis.key"
PERMISSIONS = (  # as in docs/concepts/state.md
    "~gslb:* &gslb:* -@all +@connection +get +set +getrange +del +zadd +zrem +zrevrange "
    "+zremrangebyscore +pexpire +pttl +type +strlen +time +evalsha +eval +script|load +publish "
    "+subscribe +unsubscribe"
)
# Nobody would remember to renew the certificate. This date means "no expiry" (RFC 5280 §4.1.2.5).
VALID_UNTIL = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
VALID_FROM = datetime(2000, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class NewRedis:
    """A Redis: the ``files`` for its own host, and the ``url`` for all nodes, which is a secret."""

    files: dict[str, str]
    url: str


def new_redis(address: str) -> NewRedis:
    """Generate the password, the certificate and the configuration of a Redis at this address."""
    password = secrets.token_hex(32)
    certificate, key = self_signed_certificate(address)
    config = f"""\
# The Redis through which gslb's nodes share their state. Start it in this directory.
bind {"::*" if ":" in address else "*"}
port 0
tls-port {PORT}
tls-cert-file {CERTIFICATE_FILE}
tls-key-file {KEY_FILE}
tls-auth-clients no
protected-mode no

# This is the SHA-256 of the password. The nodes have the password in a file redis-*.url.
user default off
user gslb on #{hashlib.sha256(password.encode()).hexdigest()} {PERMISSIONS}

# The nodes write their state again after a restart, so nothing is saved.
save ""
maxmemory 256mb
"""
    options = urlencode({"ssl_check_hostname": "true", "ssl_ca_data": certificate}, quote_via=quote)
    return NewRedis(
        {CONFIG_FILE: config, CERTIFICATE_FILE: certificate, KEY_FILE: key},
        f"rediss://gslb:{password}@{host_port(address, PORT)}/0?{options}",
    )


def self_signed_certificate(address: str) -> tuple[str, str]:
    """Generate a certificate for an IP address. Return it and its private key, as PEM."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, f"gslb {address}")])
    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address(address))])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(VALID_FROM)
        .not_valid_after(VALID_UNTIL)
        .add_extension(names, critical=False)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    pem = serialization.Encoding.PEM
    private = key.private_bytes(
        pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return certificate.public_bytes(pem).decode(), private.decode()
