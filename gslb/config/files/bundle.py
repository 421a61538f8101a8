"""A bundle is the texts of a configuration, with a manifest that the deploy key has signed.

The manifest is one line: an Ed25519 signature in Base64, a space, and a JSON object with the hash of
the compressed texts. These may follow as a second line. So the manifest can be verified alone, and
nothing is parsed or decompressed before its signature is.

`gslb apply` signs the manifest again for each step of a commit (control/rollout/commit.py).

The texts are never written to files: a node loads them from memory (texts.py). So no path in a
bundle can overwrite anything.
"""

import base64
import json
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from hashlib import sha256
from typing import Literal

from gslb.common.json_documents import dumps, from_json
from gslb.config.files.deploy_keys import PUBLIC_FILE, DeployKey
from gslb.config.files.texts import Revision
from gslb.errors import InvalidBundle
from gslb.store.signatures import is_valid_signature

MANIFEST_MAX = 65_536  # characters, with the accepted findings and the names of 2,000 nodes
PACKED_BYTES_MAX = 7 << 20  # of the compressed texts; those of four bundles fit into a state file
BUNDLE_BYTES_MAX = MANIFEST_MAX + 1 + PACKED_BYTES_MAX
HISTORY_MAX = 50  # versions; a node that has missed more accepts no new credential by catching up
# In place of a digest: the files that each node has used before its first bundle. Nobody has signed
# those, so a node takes only its own copy.
OWN_FILES = ""
_CONTEXT = b"gslb bundle 2\n"

StepAction = Literal["preview", "stage", "try", "confirm", "abort"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Manifest:
    """What the operator has signed: one step of an attempt to change the configuration.

    Attributes:
        cluster: The name of the cluster.
        version: Names the attempt, and the revision if it is confirmed. It is a serial number, a
            hyphen and a random suffix. Versions are ordered as strings.
        digest: The SHA-256 of the compressed texts, or OWN_FILES.
        parent: The newest confirmed version that the operator has seen; "" if there is none.
        ancestors: The versions that `parent` was based on, the newest first.
        previous_digest: The texts to which a rollback of this revision returns; None if it can't
            be rolled back.
        author: The operator.
        accepted: The findings that the operator has accepted: see model/findings.py.
        skip_canary: Whether it replaces any other candidate, and isn't judged.
        is_rollback: Whether these texts were confirmed before.
        key: The public key that has signed it.
        action: What the nodes should do. With "preview", they must not change anything.
        nodes: With "try", the nodes of this wave and of the earlier ones.
        counter: Rises with each message of an attempt. Only a higher one extends the trial
            deadline.
    """

    cluster: str
    version: str
    digest: str = OWN_FILES
    parent: str = ""
    ancestors: tuple[str, ...] = ()
    previous_digest: str | None = None
    author: str = ""
    accepted: tuple[str, ...] = ()
    skip_canary: bool = False
    is_rollback: bool = False
    key: str = ""
    action: StepAction = "preview"
    nodes: tuple[str, ...] = ()
    counter: int = 0

    @property
    def history(self) -> tuple[str, ...]:
        """The last versions that this one is based on. A lower serial alone doesn't prove that."""
        return (self.parent, *self.ancestors)[:HISTORY_MAX]


def serial_at(unix_s: float) -> str:
    """Return the serial number for a time: its digits in UTC, from the year to the second."""
    return time.strftime("%Y%m%d%H%M%S", time.gmtime(unix_s))


def digest_of(packed: str) -> str:
    """Return the hash of compressed texts."""
    return sha256(packed.encode()).hexdigest()


def sign(manifest: Manifest, key: DeployKey, packed: str = "") -> Revision:
    """Return a signed step, with or without its texts. The manifest's `key` is set here."""
    body = dumps(replace(manifest, key=key.public))
    signature = base64.b64encode(key.sign(_CONTEXT + body.encode())).decode()
    return Revision(manifest.version, packed, f"{signature} {body}")


def serialized(bundle: Revision) -> bytes:
    """Return a bundle as it is sent. `verified` is the inverse."""
    return f"{bundle.manifest}\n{bundle.packed}".encode()


def verified_manifest(signed: str, keys: Sequence[str], cluster: str) -> Manifest:
    """Verify the first line of a bundle, and parse it.

    Raises:
        InvalidBundle: None of `keys` has signed it, or it is for another cluster.
    """
    if not _is_signed(signed, keys):
        raise InvalidBundle(
            f"the bundle isn't signed with a key in this node's {PUBLIC_FILE}: "
            "use another deploy key, or add its public key to that file"
        )
    try:
        manifest = manifest_of(signed)
    except ValueError:
        raise InvalidBundle("the bundle is of another version of gslb") from None
    if manifest.cluster != cluster:
        raise InvalidBundle(f"the bundle is for the cluster {manifest.cluster}, not {cluster}")
    return manifest


def verified(data: bytes, keys: Sequence[str], cluster: str) -> Revision:
    """Verify a bundle, which may lack its texts, without decompressing it. Raises `InvalidBundle`."""
    signed, _, packed = data.decode("latin-1").partition("\n")
    if len(packed) > PACKED_BYTES_MAX:
        raise InvalidBundle(f"the bundle is larger than {PACKED_BYTES_MAX >> 20} MiB")
    manifest = verified_manifest(signed, keys, cluster)
    if packed and digest_of(packed) != manifest.digest:
        raise InvalidBundle("the bundle is incomplete, or was changed after it was signed")
    return Revision(manifest.version, packed, signed)


@lru_cache(maxsize=16)
def manifest_of(signed: str) -> Manifest:
    """Parse a signed manifest that was verified before. Raises `ValueError`."""
    return from_json(Manifest, json.loads(signed.partition(" ")[2]))


def signed_digest(revision: Revision) -> str:
    """Return the digest in the manifest of a revision; OWN_FILES if it has none."""
    return manifest_of(revision.manifest).digest if revision.manifest else OWN_FILES


def _is_signed(signed: str, keys: Sequence[str]) -> bool:
    if len(signed) > MANIFEST_MAX or not signed.isascii():
        return False
    encoded, _, body = signed.partition(" ")
    try:
        signature = base64.b64decode(encoded, validate=True)
    except ValueError:
        return False
    message = _CONTEXT + body.encode()
    return any(is_valid_signature(base64.b64decode(key), signature, message) for key in keys)
