"""Reads the directory with the DNSSEC keys. It never opens a private key: only the signer does."""

import json
import os
import stat
from pathlib import Path

from gslb.common.json_documents import from_json
from gslb.errors import SECRET_PERMISSIONS, ConfigError, ConfigProblem
from gslb.model.public_keys import KeyRing, PublicKey

RING_BYTES_MAX = 16_384
COPY_AGAIN = "copy the current directory from the host on which you run `gslb dnssec`"


def key_error(path: Path, message: str, remedy: str = COPY_AGAIN) -> ConfigError:
    """Return the error for a file in the directory."""
    return ConfigError([ConfigProblem(str(path), 0, "", message, remedy)])


class KeyDirectory:
    """The directory `secrets.dnssec`. It has ZONE.json for each zone, and ZONE.TAG.key for each key."""

    def __init__(self, path: str) -> None:
        self.path = Path(path)

    def ring_path(self, zone: str) -> Path:
        return self.path / f"{zone}.json"

    def private_path(self, zone: str, key: PublicKey) -> Path:
        return self.path / f"{zone}.{key.tag}.key"

    def has_ring(self, zone: str) -> bool:
        return os.path.lexists(self.ring_path(zone))

    def read(self, zone: str) -> KeyRing:
        """Return the key ring of a zone, or raise `ConfigError`."""
        path = self.ring_path(zone)
        try:
            with path.open("rb") as file:
                ring = from_json(KeyRing, json.loads(file.read(RING_BYTES_MAX)))
        except OSError as error:
            remedy = f"{COPY_AGAIN}; if the zone has no key yet, run `gslb dnssec init {zone}`"
            raise key_error(path, f"can't read the key ring: {error.strerror}", remedy) from None
        except ValueError, RecursionError:
            raise key_error(path, "the key ring is damaged") from None
        if ring.zone != zone:
            raise key_error(path, f"this is the key ring of {ring.zone!r}, not of {zone}")
        return ring

    def find(self, zone: str) -> KeyRing | None:
        """Return the key ring of a zone; None if this host or account has no usable one."""
        try:
            return self.read(zone)
        except ConfigError:
            return None

    def check_private_keys(self, ring: KeyRing) -> None:
        """Raise `ConfigError` if a private key is missing, or has the wrong permissions."""
        for key in ring.keys:
            path = self.private_path(ring.zone, key)
            try:
                mode = path.stat().st_mode
            except OSError as error:
                raise key_error(path, f"can't read the private key: {error.strerror}") from None
            if mode & stat.S_IRWXO:
                raise key_error(
                    path, "all accounts have access to this key", "run `chmod o=` on it"
                )
            if not os.access(path, os.R_OK):
                raise key_error(path, "this account can't read the private key", SECRET_PERMISSIONS)
