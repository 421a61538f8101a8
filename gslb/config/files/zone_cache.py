"""Caches compiled zones by a digest of their sources.

A reload then compiles only the zones that changed, and a restart finds the others on disk. They are
stored in one file in ``$CACHE_DIRECTORY``, which systemd sets, or else in the state directory.
"""

import json
from collections.abc import Mapping
from pathlib import Path

from gslb.model import SharedBytes
from gslb.store.image_files import ImageFiles

IMAGES_BYTES_MIN = 1 << 16  # smaller images are compiled as quickly as they are read
_FILE_KEY = "all"
_LENGTH_BYTES = 8


class ZoneCache:
    """The zone images of the last configuration, backed by a file that nodes may share.

    For each configuration that is loaded, call `begin`, then `get` for each zone and `put` for each
    one that had to be compiled, and finally `end`.

    Args:
        folder: The directory of the file, or None for the configured state directory.
    """

    def __init__(self, folder: str | Path | None) -> None:
        self._folder = Path(folder) if folder else None
        self._previous_images: Mapping[str, SharedBytes] = {}
        self._images_on_disk: Mapping[str, SharedBytes] | None = None
        self._current_images: dict[str, SharedBytes] = {}
        self._has_new_images = False

    def begin(self, state_directory: Path) -> None:
        """Start loading a configuration. Images that it doesn't use are dropped at the next one."""
        self._folder = self._folder or state_directory
        self._previous_images = self._current_images or self._previous_images
        self._current_images = {}
        self._images_on_disk = None
        self._has_new_images = False

    def get(self, key: str) -> SharedBytes | None:
        """Return the image of the zone whose sources have the digest ``key``, if it is cached."""
        image = self._previous_images.get(key)
        if image is None:
            if self._images_on_disk is None:
                packed = self._file().load(_FILE_KEY)
                self._images_on_disk = _unpack(packed.data) if packed is not None else {}
            image = self._images_on_disk.get(key)
        if image is not None:
            self._current_images[key] = image
        return image

    def put(self, key: str, image: SharedBytes) -> None:
        """Add the image of a valid zone."""
        self._current_images[key] = image
        self._has_new_images = True

    def end(self) -> None:
        """Finish loading a configuration, and write the file if there are new images."""
        self._images_on_disk = None
        if (
            self._has_new_images
            and sum(len(image.data) for image in self._current_images.values()) >= IMAGES_BYTES_MIN
        ):
            self._file().save(_FILE_KEY, SharedBytes(_pack(self._current_images)))

    def _file(self) -> ImageFiles:
        assert self._folder is not None
        return ImageFiles(self._folder, "zone", 1)


class NoZones(ZoneCache):
    """Skips compiling zones, which can take seconds. For callers that need no records."""

    def __init__(self) -> None:
        super().__init__(None)

    def get(self, key: str) -> SharedBytes:
        del key
        return SharedBytes(b"")


def _pack(images: Mapping[str, SharedBytes]) -> bytes:
    """Serialize images: the length of a table, the table of sizes by key, and the images."""
    table = json.dumps({key: len(image.data) for key, image in images.items()}).encode()
    return b"".join(
        (
            len(table).to_bytes(_LENGTH_BYTES, "big"),
            table,
            *(image.data for image in images.values()),
        )
    )


def _unpack(data: bytes | memoryview) -> dict[str, SharedBytes]:
    offset = _LENGTH_BYTES + int.from_bytes(data[:_LENGTH_BYTES], "big")
    images = {}
    for key, size in json.loads(bytes(data[_LENGTH_BYTES:offset])).items():
        images[key] = SharedBytes(bytes(data[offset : offset + size]))
        offset += size
    return images
