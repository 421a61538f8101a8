"""Generates the configuration of a Redis that nodes reach over the Internet.

The login is the cluster's client certificate, so a stranger can't send a single command. The
cluster's own authority signs the certificate of each Redis. So its URL has no secret, and the nodes
need no new file for another one.
"""

import ipaddress
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import NameOID

from gslb.errors import GslbError
from gslb.model.units import host_port

PORT = 6380  # Debian's package starts a Redis of its own on 6379
CONFIG_FILE = "redis.conf"
CERTIFICATE_FILE = "redis.pem"
KEY_FILE = "redis.key"
SERVER_FILES = (CONFIG_FILE, CERTIFICATE_FILE, KEY_FILE)
AUTHORITY_FILE = "redis-ca.pem"
AUTHORITY_KEY_FILE = "redis-ca.key"
AUTHORITY_NAME = "gslb Redis CA"
CLIENT_FILE = "redis-client.pem"
CLIENT_KEY_FILE = "redis-client.key"
PERMISSIONS = (  # as in docs/concepts/state.md
    "~gslb:* &gslb:* -@all +@connection +get +set +getrange +del +zadd +zrem +zrevrange "
    "+zremrangebyscore +pexpire +pttl +type +strlen +time +evalsha +eval +script|load +publish "
    "+subscribe +unsubscribe +cluster|slots +hset +hmget +hdel +zrevrangebyscore"
)
# Nobody would remember to renew a certificate. This date means "no expiry" (RFC 5280 §4.1.2.5).
VALID_UNTIL = datetime(9999, 12, 31, 23, 59, 59, tzinfo=UTC)
VALID_FROM = datetime(2000, 1, 1, tzinfo=UTC)


def url(addresses: Sequence[str]) -> str:
    """Return the URL of the Redis on the host with these addresses, of which IPv4 comes first."""
    files = (
        f"ssl_ca_certs={AUTHORITY_FILE}&ssl_certfile={CLIENT_FILE}&ssl_keyfile={CLIENT_KEY_FILE}"
    )
    ipv6 = f"ipv6={addresses[1]}&" if len(addresses) > 1 else ""
    return f"rediss://{host_port(addresses[0], PORT)}/0?{ipv6}{files}"


def new_key() -> str:
    """Generate a private key, as PEM."""
    key = ec.generate_private_key(ec.SECP256R1())
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    ).decode()


def authority_file(authority_key: str) -> dict[str, str]:
    """Generate the certificate with which nodes verify each Redis."""
    return {AUTHORITY_FILE: _certificate(AUTHORITY_NAME, authority_key)}


def client_files() -> dict[str, str]:
    """Generate the login of all nodes.

    The client certificate is self-signed, so that the certificate of one Redis opens no other.
    """
    key = new_key()
    return {CLIENT_FILE: _certificate("gslb nodes", key), CLIENT_KEY_FILE: key}


def server_files(addresses: Sequence[str], authority_key: str) -> dict[str, str]:
    """Generate the certificate and the configuration of a Redis, for addresses as in `url`."""
    # Only the families that the operator has named, because the firewall may not cover the other.
    # With "-", Redis also starts if IPv6 is switched off.
    bind = "::*" if ":" in addresses[0] else "* -::*" if len(addresses) > 1 else "*"
    config = f"""\
# The Redis through which gslb's nodes share their state. Start it in this directory.
bind {bind}
port 0
tls-port {PORT}
tls-cert-file {CERTIFICATE_FILE}
tls-key-file {KEY_FILE}
protected-mode no

# The nodes log in with this certificate. Never open a port without TLS: there is no password.
tls-auth-clients yes
tls-ca-cert-file {CLIENT_FILE}
user default reset on nopass {PERMISSIONS}

# The nodes write their state again after a restart, so nothing is saved.
save ""
maxmemory 256mb
"""
    key = new_key()
    certificate = _certificate(addresses[0], key, authority_key, addresses)
    return {CONFIG_FILE: config, CERTIFICATE_FILE: certificate, KEY_FILE: key}


def _certificate(
    name: str, key: str, authority_key: str = "", addresses: Sequence[str] = ()
) -> str:
    """Return a self-signed certificate, or one of the authority for these IP addresses."""
    public_key = _load_key(key).public_key()
    signer = _load_key(authority_key or key)
    is_authority = name == AUTHORITY_NAME
    # Python's clients require the key usage and both key identifiers.
    usage = x509.KeyUsage(
        digital_signature=True,
        key_cert_sign=is_authority,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        crl_sign=False,
        encipher_only=False,
        decipher_only=False,
    )
    issuer_id = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
    builder = (
        x509.CertificateBuilder()
        .subject_name(_name(name))
        .issuer_name(_name(AUTHORITY_NAME if authority_key else name))
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(VALID_FROM)
        .not_valid_after(VALID_UNTIL)
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
        .add_extension(issuer_id, critical=False)
    )
    if authority_key:
        names = [x509.IPAddress(ipaddress.ip_address(address)) for address in addresses]
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    return builder.sign(signer, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text)])


def _load_key(text: str) -> ec.EllipticCurvePrivateKey:
    with suppress(ValueError):
        key = serialization.load_pem_private_key(text.encode(), password=None)
        if isinstance(key, ec.EllipticCurvePrivateKey):
            return key
    raise GslbError(f"{AUTHORITY_KEY_FILE} is damaged: restore it from your backup")
