"""The cryptography of automatic certificates: keys, requests and encryption.

Importing this module loads `cryptography` (17 MB), so nodes import it only when they need it.
"""

import base64
import json
import os
from dataclasses import replace

from cryptography import x509
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric import ec, x25519
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
)

from gslb.control.certificates.acme.models import (
    CHAIN_MAX_CHARACTERS,
    CertificateChain,
    HeldCertificate,
)
from gslb.errors import TlsError
from gslb.http.tls.certificates import parse_pair
from gslb.http.tls.contexts import check_key_pair, verification_error
from gslb.http.tls.material import CertificateInfo, CertifiedKey
from gslb.model import host_of

_NONCE_BYTES = 12
_P256_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
# OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED.
_WRONG_DATE = frozenset({9, 10})


def new_key() -> str:
    """Generate an ECDSA key for a certificate or an account, in PEM."""
    return _pem(ec.generate_private_key(ec.SECP256R1()))


def account_key_of(node_key: str) -> str:
    """Derive the key of an edge's account from its `secrets.node`, in PEM.

    Only its key can deactivate an account. A random one would exist only on the edge, so after a
    compromise the attacker would keep the account, and with it the names that it has validated. The
    operator has a copy of the node's key.
    """
    # With 64 more bits than the order, the remainder has no bias (FIPS 186-5 §A.2.1).
    bits = HKDF(SHA256(), 40, salt=None, info=b"gslb ACME account").derive(node_key.encode())
    return _pem(ec.derive_private_key(int.from_bytes(bits) % (_P256_ORDER - 1) + 1, ec.SECP256R1()))


def new_request(name: str) -> tuple[str, bytes]:
    """Generate a key, and return it with a certificate signing request for a name, both in PEM."""
    key = ec.generate_private_key(ec.SECP256R1())
    request = (
        x509.CertificateSigningRequestBuilder()
        .subject_name(x509.Name([]))
        .add_extension(x509.SubjectAlternativeName([x509.DNSName(name)]), critical=True)
        .sign(key, SHA256())
    )
    return _pem(key), request.public_bytes(Encoding.PEM)


def _pem(key: PrivateKeyTypes) -> str:
    return key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()


# Certificates


def check_chain(name: str, chain: str, key: str) -> CertificateInfo:
    """Check that a chain is for this name and this key, and return its dates.

    Raises:
        TlsError: It isn't, or it can't be used. The text follows the words "the certificate".
    """
    if len(chain) > CHAIN_MAX_CHARACTERS or not chain.isascii():
        raise TlsError(f"is not PEM of at most {CHAIN_MAX_CHARACTERS} characters", "")
    try:
        info = parse_pair(chain.encode(), key.encode()).material.facts
    except TlsError as error:
        if error.part == "key":
            raise TlsError("is for another key", "") from error
        raise
    if name not in map(str.lower, info.names):
        raise TlsError("is for another name", "")

    # Some CAs add names. Those have certificates of their own.
    info = replace(info, names=(name,))
    check_key_pair(CertifiedKey(chain.encode(), key.encode(), b"", info))
    return info


def from_files(material: CertifiedKey) -> HeldCertificate:
    """Convert a certificate that was read from files. It has no name and no version."""
    passphrase = material.passphrase if b"ENCRYPTED" in material.key else None
    key = load_pem_private_key(material.key, passphrase, unsafe_skip_rsa_key_validation=True)
    chain = material.certificate
    return HeldCertificate(CertificateChain("", 0, "", chain.decode()), _pem(key), material.facts)


def loses_trust(old: CertifiedKey, new: CertifiedKey, authorities: bytes | None) -> str:
    """Return why clients would reject `new` although they accept `old`; "" if they wouldn't.

    Args:
        old: The certificate in use.
        new: Its successor. Its dates are checked elsewhere.
        authorities: The trusted CAs in PEM; None for those of this system.
    """
    host = host_of(old.facts.names[0])
    error = verification_error(new, authorities, host)
    if error is None or error.verify_code in _WRONG_DATE:
        return ""
    return error.verify_message if verification_error(old, authorities, host) is None else ""


# Encryption


def _associated_data(public: CertificateChain) -> bytes:
    return json.dumps([public.name, public.version, public.source, public.chain]).encode()


class KeyExchange:
    """Encrypts private keys between two nodes, with X25519, HKDF and AES-GCM.

    Its own key exists only in the memory of one control process. So a recording of the store can't
    be decrypted later, not even with all secrets of the cluster.

    Attributes:
        public_key: What other nodes need, in base64. The signature of a report authenticates it.
    """

    def __init__(self) -> None:
        self._key = x25519.X25519PrivateKey.generate()
        self.public_key = base64.b64encode(self._key.public_key().public_bytes_raw()).decode()

    def encrypt(self, certificate: HeldCertificate, peer_key: str) -> str:
        """Encrypt a certificate's key for one node. Return "" if its public key is invalid."""
        nonce = os.urandom(_NONCE_BYTES)
        try:
            cipher = self._cipher(peer_key)
        except ValueError:
            return ""
        encrypted = cipher.encrypt(
            nonce, certificate.key.encode(), _associated_data(certificate.public)
        )
        return base64.b64encode(nonce + encrypted).decode()

    def decrypt(self, public: CertificateChain, encrypted: str, peer_key: str) -> str:
        """Return the private key for a chain; "" unless that peer has encrypted it for us."""
        try:
            data = base64.b64decode(encrypted)
            nonce = data[:_NONCE_BYTES]
            key = self._cipher(peer_key).decrypt(
                nonce, data[_NONCE_BYTES:], _associated_data(public)
            )
            return key.decode()
        except ValueError, InvalidTag:
            return ""

    def _cipher(self, peer_key: str) -> AESGCM:
        peer = x25519.X25519PublicKey.from_public_bytes(base64.b64decode(peer_key))
        info = " ".join(["gslb certificates", *sorted([self.public_key, peer_key])])
        return AESGCM(HKDF(SHA256(), 32, None, info.encode()).derive(self._key.exchange(peer)))
