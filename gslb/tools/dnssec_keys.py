"""Creates DNSSEC keys and writes key rings, for `gslb dnssec`. Nodes never do either."""

import contextlib
import fcntl
import os
import secrets
import stat
import tempfile
import time
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import dns.exception
import dns.name
import dns.rdatatype
import dns.zonefile
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec

from gslb.common.json_documents import dumps
from gslb.config.files.key_directory import RING_BYTES_MAX, KeyDirectory, key_error
from gslb.config.load import read_text
from gslb.errors import GslbError
from gslb.model.public_keys import ALGORITHM, FOREIGN_KEYS_MAX, KeyRing, PublicKey, Stage

KEY_FLAGS = 257  # a zone key that is a secure entry point (RFC 4034 §2.1.1)
PROTOCOL = 3


@contextlib.contextmanager
def locked(directory: KeyDirectory) -> Iterator[None]:
    """Let one command at a time change the directory, and convert `OSError` to `GslbError`."""
    try:
        directory.path.mkdir(0o700, exist_ok=True)
        descriptor = os.open(directory.path, os.O_RDONLY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            yield
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
    except OSError as error:
        raise GslbError(f"can't write to {directory.path}: {error.strerror}") from None


def create_ring(
    directory: KeyDirectory, zone: str, foreign_keys: tuple[PublicKey, ...] = ()
) -> KeyRing:
    """Create the first key of a zone."""
    gitignore = directory.path / ".gitignore"
    if not gitignore.exists():
        _write(gitignore, b"*.key\n")
    key = _create_key(directory, zone, foreign_keys)
    stage: Stage = "moving" if foreign_keys else "signed"
    return _save(directory, KeyRing(zone, secrets.token_hex(8), 0, stage, (key,), foreign_keys))


def update_foreign_keys(
    directory: KeyDirectory, ring: KeyRing, keys: Sequence[PublicKey]
) -> KeyRing:
    """Replace the keys of the old provider, which may publish ours by now."""
    own = {key.dnskey for key in ring.keys}
    foreign_keys = tuple(key for key in keys if key.dnskey not in own)
    if foreign_keys == ring.foreign_keys:
        return ring
    if ring.stage not in {"signed", "moving"}:
        raise GslbError(f"{ring.zone} is in the stage `{ring.stage}`: finish that change first")
    return _save(directory, replace(ring, stage="moving", foreign_keys=foreign_keys))


def enter_stage(directory: KeyDirectory, ring: KeyRing, stage: Stage) -> KeyRing:
    """Take a step, which may create a key or delete one."""
    # Unsigning is the way out for a zone whose key is lost.
    if stage not in {"removing", "released"}:
        _require_private_keys(directory, ring)
    if stage == "published":
        keys = (*ring.keys, _create_key(directory, ring.zone, ring.keys))
    elif stage == "switched":
        keys = ring.keys
    else:
        keys = (ring.active_key,)
    changed = _save(directory, replace(ring, stage=stage, keys=keys, foreign_keys=()))
    for key in set(ring.keys) - set(keys):
        directory.private_path(ring.zone, key).unlink(missing_ok=True)
    return changed


def _require_private_keys(directory: KeyDirectory, ring: KeyRing) -> None:
    """Refuse an incomplete directory, because the operator is about to copy it to the edges."""
    for key in ring.keys:
        path = directory.private_path(ring.zone, key)
        if not path.exists():
            remedy = "Git doesn't have it: copy it from an edge, or from your backup"
            raise key_error(path, "this private key is missing", remedy)


def read_foreign_keys(path: Path, zone: str) -> tuple[PublicKey, ...]:
    """Read DNSKEY records as dig prints them, or raise `GslbError`."""
    wanted = dns.name.from_text(zone), dns.rdatatype.DNSKEY
    remedy = f"write the output of `dig +noall +answer {zone} DNSKEY` to it"
    try:
        text = read_text(path, RING_BYTES_MAX)
        rrsets = dns.zonefile.read_rrsets(text, rdclass=None, default_ttl=0)
        records = [one for rrset in rrsets if (rrset.name, rrset.rdtype) == wanted for one in rrset]
        keys = tuple(PublicKey.of(record.to_digestable()) for record in sorted(records))
    except dns.exception.SyntaxError as error:
        raise GslbError(f"{path}: {error}: {remedy}") from None
    except (ValueError, dns.exception.DNSException) as error:
        raise GslbError(
            f'{path}: {error}: see "Move a signed domain" in docs/reference/dnssec.md'
        ) from None
    if not 0 < len(keys) <= FOREIGN_KEYS_MAX:
        raise GslbError(
            f"{path} must have 1 to {FOREIGN_KEYS_MAX} DNSKEY records of {zone}: {remedy}"
        )
    return keys


def _create_key(directory: KeyDirectory, zone: str, others: Sequence[PublicKey]) -> PublicKey:
    """Create a key whose tag is unique, because file names and signatures refer to it."""
    while True:
        private = ec.generate_private_key(ec.SECP256R1())
        point = private.public_key().public_numbers()
        header = KEY_FLAGS.to_bytes(2) + bytes([PROTOCOL, ALGORITHM])
        key = PublicKey.of(header + point.x.to_bytes(32) + point.y.to_bytes(32), int(time.time()))
        path = directory.private_path(zone, key)
        if not path.exists() and all(key.tag != other.tag for other in others):
            break
    pem = private.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    _write(path, pem)
    return key


def _save(directory: KeyDirectory, ring: KeyRing) -> KeyRing:
    ring = replace(ring, serial=ring.serial + 1)
    _write(directory.ring_path(ring.zone), f"{dumps(ring, indent=2)}\n".encode())
    return ring


def _write(path: Path, content: bytes) -> None:
    """Replace a file atomically. An edge that can read the directory can read the file, too."""
    folder = path.parent.stat()
    with tempfile.NamedTemporaryFile(dir=path.parent, prefix=".", delete=False) as file:
        with contextlib.suppress(PermissionError):
            os.fchown(file.fileno(), folder.st_uid, folder.st_gid)
            os.fchmod(file.fileno(), 0o600 | folder.st_mode & stat.S_IRGRP)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    Path(file.name).replace(path)
