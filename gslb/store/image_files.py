"""A file cache for large values that can be rebuilt, such as compiled zones.

A file consists of a digest and the value's bytes, so a damaged file is never used. Several nodes
may share the folder.
"""

import contextlib
import logging
import os
import secrets
from pathlib import Path

from gslb.model import SharedBytes
from gslb.store.directory import open_own

_DIGEST_BYTES = 16

log = logging.getLogger("gslb.state")


class ImageFiles:
    """Saves and loads large values of one kind, each in its own file.

    Args:
        folder: The folder of the files. It is created when the first one is saved.
        kind: The prefix of their names.
        files_max: How many of the newest files are kept.
    """

    def __init__(self, folder: Path, kind: str, files_max: int) -> None:
        self._folder = folder
        self._kind = kind
        self._files_max = files_max

    def load(self, key: str) -> SharedBytes | None:
        """Return the value that was saved under `key`; None if it is missing or untrusted."""
        path = self._folder / f"{self._kind}-{key}"
        try:
            with open_own(path) as file:
                digest = file.read(_DIGEST_BYTES)
                data = file.read()
        except FileNotFoundError:
            return None
        except OSError as error:
            log.warning("%s is not used: %s", path, error.strerror)
            return None
        image = SharedBytes(data)
        if image.digest != digest:
            log.warning("%s is corrupt; rebuilding it", path)
            return None
        return image

    def save(self, key: str, image: SharedBytes) -> None:
        """Write a file atomically, and remove the oldest beyond `files_max`."""
        path = self._folder / f"{self._kind}-{key}"
        temporary = path.with_suffix(f".{secrets.token_hex(4)}")
        try:
            self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            with os.fdopen(descriptor, "wb") as file:
                file.write(image.digest)
                file.write(image.data)
            temporary.replace(path)
            files = sorted(
                self._folder.glob(f"{self._kind}-*"), key=lambda other: other.stat().st_mtime
            )
            for old in files[: -self._files_max]:
                old.unlink(missing_ok=True)
        except OSError as error:
            log.info("can't save %s: %s", path, error.strerror)
            with contextlib.suppress(OSError):
                temporary.unlink(missing_ok=True)
