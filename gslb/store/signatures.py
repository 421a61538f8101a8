"""Signs what goes to the shared store, and verifies what comes back.

The signature by the cluster key is a keyed BLAKE2b hash (RFC 7693) of the data and of its name, so
data is not valid under another name. A session record has it as the last field of its JSON.

The cluster key shows that data comes from some node, but not from which. Heartbeats and values may
therefore also be signed with their node's own key (Ed25519, RFC 8032), which is required if the
configuration has `node_keys`. They keep the hash: it rejects a forgery a hundred times faster, and
nodes that don't have `node_keys` yet depend on it.
"""

from collections.abc import Sequence
from hashlib import blake2b
from hmac import compare_digest

lazy from cryptography.exceptions import InvalidSignature
lazy from cryptography.hazmat.primitives.asymmetric import ed25519

from gslb.store.senders import Senders

_DIGEST_BYTES = 32
# BLAKE2b's personalization: a secret that is also used elsewhere yields a different key here.
_PERSONALIZATION = b"gslb-cluster"
_SIGNATURE_PREFIX = b',"signature":"'
_SIGNATURE_SUFFIX = b'"}'
# How much longer the cluster signature makes a value. It replaces the value's closing brace.
SIGNATURE_BYTES = len(_SIGNATURE_PREFIX) + 2 * _DIGEST_BYTES + len(_SIGNATURE_SUFFIX) - 1
_SEAL_MAC_BYTES = 16
_KEY_HINT_BYTES = 2  # the beginning of a public key, so that a reader needn't try all of a region


class Signer:
    """Signs values for the shared store, and verifies values from it.

    A cluster may have several keys, so that they can be rotated: the first one signs, and all of
    them verify. Without a key, nothing is signed. Call `configure` when a reload changes the keys.

    Attributes:
        cluster: The name of the cluster, which every signature covers.
        required: Whether values without a valid signature must be rejected.
        senders: The nodes that may write heartbeats, and their public keys.
        public_key: This node's own public key, or b"" if it has none.
    """

    def __init__(self, cluster: str, secrets: Sequence[str] = (), *, required: bool = True) -> None:
        self.cluster = cluster
        self.configure(secrets, required=required)

    def configure(
        self,
        secrets: Sequence[str],
        *,
        required: bool,
        senders: Senders | None = None,
        node_key: str | None = None,
    ) -> None:
        """Replace the keys.

        Args:
            secrets: The cluster keys.
            required: Whether to reject values without a valid signature, if there is a key.
            senders: The nodes that may write heartbeats.
            node_key: This node's private key in hexadecimal.
        """
        self._keys = [
            blake2b(secret.encode(), digest_size=_DIGEST_BYTES, person=_PERSONALIZATION).digest()
            for secret in secrets
        ]
        self.required = required and bool(secrets)
        self.senders = senders or Senders()
        self._node_key = load_private_key(node_key) if node_key else None
        self.public_key = self._node_key.public_key().public_bytes_raw() if self._node_key else b""

    @property
    def signing_keys(self) -> tuple[bytes, ...]:
        """Changes whenever the same data would get other signatures."""
        return *self._keys[:1], self.public_key

    # Session records

    def sign(self, name: str, body: bytes) -> bytes:
        """Add the signature that makes `body`, a non-empty JSON object, valid under `name`."""
        if not self._keys:
            return body
        return (
            body[:-1]
            + _SIGNATURE_PREFIX
            + self._cluster_mac(self._keys[0], name, body[:-1])
            + _SIGNATURE_SUFFIX
        )

    def is_signed(self, name: str, data: bytes) -> bool:
        """Whether `data` is signed for `name` with one of the cluster keys."""
        field_start = len(data) - SIGNATURE_BYTES - 1
        if (
            field_start <= 0
            or data[field_start : field_start + len(_SIGNATURE_PREFIX)] != _SIGNATURE_PREFIX
            or not data.endswith(_SIGNATURE_SUFFIX)
        ):
            return False
        body = data[:field_start]
        signature = data[field_start + len(_SIGNATURE_PREFIX) : -len(_SIGNATURE_SUFFIX)]
        return any(
            compare_digest(self._cluster_mac(key, name, body), signature) for key in self._keys
        )

    def _cluster_mac(self, key: bytes, name: str, body: bytes) -> bytes:
        mac = blake2b(f"{self.cluster}:{name}\0".encode(), key=key, digest_size=_DIGEST_BYTES)
        mac.update(body)
        return mac.hexdigest().encode()

    # Heartbeats and values

    def seal(self, node: str, subject: str, body: bytes) -> bytes:
        """Append the node's signature, its length, and the cluster's signature."""
        digest = self._digest(node, subject, body)
        signature = b""
        if self._node_key is not None:
            signature = self.public_key[:_KEY_HINT_BYTES] + self._node_key.sign(digest)
        mac = _seal_mac(self._keys[0] if self._keys else b"", digest + signature)
        return b"".join((body, signature, bytes([len(signature)]), mac))

    def unseal(self, node: str, subject: str, data: bytes) -> tuple[bytes, bool]:
        """Return the body, and whether it has all the signatures that `node` must make."""
        end = len(data) - _SEAL_MAC_BYTES - 1
        if end < 0 or data[end] > end:
            return b"", False
        body = data[: end - data[end]]
        signature = data[len(body) : end]
        mac = data[-_SEAL_MAC_BYTES:]
        digest = self._digest(node, subject, body)
        if not any(compare_digest(_seal_mac(key, digest + signature), mac) for key in self._keys):
            return body, False
        return body, not self.senders.keys or any(
            is_valid_signature(key, signature[_KEY_HINT_BYTES:], digest)
            for key in self.senders.keys_of(node)
            if signature.startswith(key[:_KEY_HINT_BYTES])
        )

    def _digest(self, node: str, subject: str, body: bytes) -> bytes:
        name = f"{self.cluster}\0{node}\0{subject}\0"
        digest = blake2b(name.encode(), digest_size=_DIGEST_BYTES, person=b"gslb-node")
        digest.update(body)
        return digest.digest()


def _seal_mac(key: bytes, message: bytes) -> bytes:
    return blake2b(message, key=key, digest_size=_SEAL_MAC_BYTES).digest()


def load_private_key(key: str) -> ed25519.Ed25519PrivateKey:
    """Load an Ed25519 key from its hexadecimal form, or raise `ValueError`."""
    return ed25519.Ed25519PrivateKey.from_private_bytes(bytes.fromhex(key))


def is_valid_signature(public_key: bytes, signature: bytes, message: bytes) -> bool:
    """Verify an Ed25519 signature."""
    try:
        ed25519.Ed25519PublicKey.from_public_bytes(public_key).verify(signature, message)
    except InvalidSignature, ValueError:
        return False
    return True
