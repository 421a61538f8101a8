"""A bundle is the texts of a configuration, signed with the deploy key.

It consists of two lines. The first is the signed manifest: an Ed25519 signature in Base64, a space,
and a JSON object with the hash of the second line. The second has the compressed texts. So the
manifest can be verified alone, and nothing is parsed or decompressed before its signature is.

The texts are never written to files: a node loads them from memory (texts.py). So no path in a
bundle can overwrite anything.
"""

from __future__ import annotations

import base64
import json
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from hashlib import sha256

from gslb.common.json_documents import dumps, from_json
from gslb.config.files.deploy_keys import PUBLIC_FILE, DeployKey
from gslb.config.files.texts import Revision
from gslb.errors import InvalidBundle
from gslb.store.signatures import is_valid_signature

MANIFEST_MAX = 8192  # characters, with the signature and the accepted findings
# Of the compressed texts. The current and the previous bundle must fit into one state file.
PACKED_BYTES_MAX = 7 << 20
BUNDLE_BYTES_MAX = MANIFEST_MAX + 1 + PACKED_BYTES_MAX
# A bundle for a preview is signed differently. Otherwise the node that shows the plan could apply a
# configuration that the operator has then declined.
_CONTEXTS = {False: b"gslb bundle 1\n", True: b"gslb bundle preview 1\n"}


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """What the operator has signed.

    Attributes:
        cluster: The name of the cluster.
        version: A serial number, a hyphen and a random suffix. Versions are ordered as strings.
        replaces: The version that the cluster used when this one was signed, and to which a
            rollback returns; "" if the nodes used their files.
        author: The operator.
        accepted: The findings that the operator has accepted: see model/findings.py.
        revoked: The fingerprints of the latest revoked tokens and node keys: see revocations.py.
        skip_canary: Whether all nodes may apply it at once.
        key: The public key that has signed it.
        digest: The SHA-256 of the compressed texts.
    """

    cluster: str
    version: str
    replaces: str = ""
    author: str = ""
    accepted: tuple[str, ...] = ()
    revoked: tuple[str, ...] = ()
    skip_canary: bool = False
    key: str = ""
    digest: str = ""


def serial_at(unix_s: float) -> str:
    """Return the serial number for a time: its digits in UTC, from the year to the second."""
    return time.strftime("%Y%m%d%H%M%S", time.gmtime(unix_s))


def digest_of(packed: str) -> str:
    """Return the hash of compressed texts."""
    return sha256(packed.encode()).hexdigest()


def sign(manifest: Manifest, packed: str, key: DeployKey, *, preview: bool = False) -> Revision:
    """Return the bundle of compressed texts. The manifest's `key` and `digest` are set here."""
    body = dumps(replace(manifest, key=key.public, digest=digest_of(packed)))
    signature = base64.b64encode(key.sign(_CONTEXTS[preview] + body.encode())).decode()
    return Revision(manifest.version, packed, f"{signature} {body}")


def serialized(bundle: Revision) -> bytes:
    """Return a bundle as it is sent and stored. `verified` is the inverse."""
    return f"{bundle.manifest}\n{bundle.packed}".encode()


def verified_manifest(
    signed: str, keys: Sequence[str], cluster: str, *, preview: bool = False
) -> Manifest:
    """Verify the first line of a bundle, and parse it.

    Raises:
        InvalidBundle: None of `keys` has signed it, or it is for another cluster.
    """
    if not _is_signed(signed, keys, _CONTEXTS[preview]):
        raise InvalidBundle(
            f"the bundle isn't signed with a key in this node's {PUBLIC_FILE}: "
            "use another --key, or add its public key to that file"
        )
    try:
        manifest = manifest_of(signed)
    except ValueError:
        raise InvalidBundle("the bundle is of another version of gslb") from None
    if manifest.cluster != cluster:
        raise InvalidBundle(f"the bundle is for the cluster {manifest.cluster}, not {cluster}")
    return manifest


def verified(data: bytes, keys: Sequence[str], cluster: str, *, preview: bool = False) -> Revision:
    """Verify a whole bundle, without decompressing it. Raises `InvalidBundle`."""
    if len(data) > BUNDLE_BYTES_MAX:
        raise InvalidBundle(f"the bundle is larger than {PACKED_BYTES_MAX >> 20} MiB")
    signed, _, packed = data.decode("latin-1").partition("\n")
    manifest = verified_manifest(signed, keys, cluster, preview=preview)
    if digest_of(packed) != manifest.digest:
        raise InvalidBundle("the bundle is incomplete, or was changed after it was signed")
    return Revision(manifest.version, packed, signed)


@lru_cache(maxsize=16)
def manifest_of(signed: str) -> Manifest:
    """Parse a signed manifest that was verified before. Raises `ValueError`."""
    return from_json(Manifest, json.loads(signed.partition(" ")[2]))


def bundle_version(texts: Revision) -> str:
    """Return the version of a bundle; "" for texts that came from files."""
    return texts.version if texts.manifest else ""


def _is_signed(signed: str, keys: Sequence[str], context: bytes) -> bool:
    if len(signed) > MANIFEST_MAX or not signed.isascii():
        return False
    encoded, _, body = signed.partition(" ")
    try:
        signature = base64.b64decode(encoded, validate=True)
    except ValueError:
        return False
    message = context + body.encode()
    return any(is_valid_signature(base64.b64decode(key), signature, message) for key in keys)
