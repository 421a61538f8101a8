"""Signs the values that go to the shared store, and verifies those that come back.

A signed value is a JSON object whose last field is the signature by the cluster key: a keyed
BLAKE2b hash (RFC 7693) of the name under which the value is stored and of all bytes before the
field. So a value is not valid under another name, and no canonical form of JSON is needed. A
version or a program that doesn't know signatures reads the same JSON.

The cluster key shows that a value comes from some node, but not from which. A report may therefore
have another signature before that one, by its node's own key (Ed25519, RFC 8032). It is required
if the configuration has `node_keys`.
"""

from __future__ import annotations

import base64
from collections.abc import Sequence
from hashlib import blake2b
from hmac import compare_digest
from typing import TYPE_CHECKING

from gslb.model.identifiers import NodeId
from gslb.store.senders import Senders

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

# Results are cached, because a report is read several times and its signature costs 0.1 ms.
VERIFIED_MAX = 4096
_DIGEST_BYTES = 32
# BLAKE2b's personalization: a secret that is also used elsewhere yields a different key here.
_PERSONALIZATION = b"gslb-cluster"
_SIGNATURE_PREFIX = b',"signature":"'
_NODE_SIGNATURE_PREFIX = b',"node_signature":"'
_SIGNATURE_SUFFIX = b'"}'
# How much longer the cluster signature makes a value. It replaces the value's closing brace.
SIGNATURE_BYTES = len(_SIGNATURE_PREFIX) + 2 * _DIGEST_BYTES + len(_SIGNATURE_SUFFIX) - 1
_PUBLIC_KEY_BYTES = 32
_NODE_SIGNATURE_BYTES = 128  # a public key and its signature, in base64


class Signer:
    """Signs values for the shared store, and verifies values from it.

    A cluster may have several keys, so that they can be rotated: the first one signs, and all of
    them verify. Without a key, nothing is signed. Call `configure` when a reload changes the keys.

    Attributes:
        cluster: The name of the cluster, which every signature covers.
        required: Whether values without a valid signature must be rejected.
        senders: The nodes that may write reports, and their public keys.
        public_key: This node's own public key, or b"" if it has none.
    """

    def __init__(self, cluster: str, secrets: Sequence[str] = (), *, required: bool = True) -> None:
        self.cluster = cluster
        self._verified: dict[bytes, bool] = {}  # by digest and signature, oldest first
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
            senders: The nodes that may write reports.
            node_key: This node's private key in hexadecimal, which signs its reports.
        """
        self._keys = [
            blake2b(secret.encode(), digest_size=_DIGEST_BYTES, person=_PERSONALIZATION).digest()
            for secret in secrets
        ]
        self.required = required and bool(secrets)
        self.senders = senders or Senders()
        self._node_key = _load_private_key(node_key) if node_key else None
        self.public_key = self._node_key.public_key().public_bytes_raw() if self._node_key else b""

    def sign(self, name: str, body: bytes) -> bytes:
        """Add the signatures that make `body`, a non-empty JSON object, valid under `name`."""
        if self._node_key is not None:
            signature = self._node_key.sign(self._node_digest(name, body[:-1]))
            body = (
                body[:-1]
                + _NODE_SIGNATURE_PREFIX
                + base64.b64encode(self.public_key + signature)
                + _SIGNATURE_SUFFIX
            )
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

    # Node keys

    def is_signed_by_sender(self, name: str, data: bytes) -> bool:
        """Whether `data` is signed with a key that the configuration lists for its sender.

        `data` must have passed `is_signed`. Without any node keys, the result is True.
        """
        if not self.senders.keys:
            return True
        end = len(data) - SIGNATURE_BYTES - len(_SIGNATURE_SUFFIX)
        start = end - _NODE_SIGNATURE_BYTES
        field_start = start - len(_NODE_SIGNATURE_PREFIX)
        if field_start <= 0 or data[field_start:start] != _NODE_SIGNATURE_PREFIX:
            return False
        try:
            key_and_signature = base64.b64decode(data[start:end], validate=True)
        except ValueError:
            return False
        key = key_and_signature[:_PUBLIC_KEY_BYTES]
        signature = key_and_signature[_PUBLIC_KEY_BYTES:]
        sender = NodeId.parse(name.partition(":")[2])
        if key not in self.senders.keys.get(sender.name, ()):
            return False
        digest = self._node_digest(name, data[:field_start])
        cache_key = digest + key_and_signature
        if cache_key not in self._verified:
            if len(self._verified) >= VERIFIED_MAX:
                del self._verified[next(iter(self._verified))]
            self._verified[cache_key] = is_valid_signature(key, signature, digest)
        return self._verified[cache_key]

    def _node_digest(self, name: str, body: bytes) -> bytes:
        """Return the digest that a node signs with its own key."""
        digest = blake2b(
            f"{self.cluster}:{name}\0".encode(), digest_size=_DIGEST_BYTES, person=b"gslb-node"
        )
        digest.update(body)
        return digest.digest()


def _load_private_key(key: str) -> Ed25519PrivateKey:
    # cryptography takes 17 MB, and not every node needs it.
    from cryptography.hazmat.primitives.asymmetric import ed25519  # noqa: PLC0415 - see above

    return ed25519.Ed25519PrivateKey.from_private_bytes(bytes.fromhex(key))


def is_valid_signature(public_key: bytes, signature: bytes, message: bytes) -> bool:
    """Verify an Ed25519 signature."""
    from cryptography.exceptions import InvalidSignature  # noqa: PLC0415 - see above
    from cryptography.hazmat.primitives.asymmetric import ed25519  # noqa: PLC0415 - see above

    try:
        ed25519.Ed25519PublicKey.from_public_bytes(public_key).verify(signature, message)
    except (InvalidSignature, ValueError):
        return False
    return True
