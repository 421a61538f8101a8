"""Where a node's configuration comes from: its files, or bundles (docs/howto/apply.md).

A node with a `deploy.pub` uses bundles from the moment when it learns of the first one. The newest
bundle then takes the place of the files: it is what a reload reads.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from pathlib import Path

from gslb.common.json_documents import JsonObject
from gslb.config.files.accepted import BUNDLE_FILE, Accepted
from gslb.config.files.bundle import Manifest, manifest_of, serial_at
from gslb.config.files.deploy_keys import has_public_keys, read_public_keys
from gslb.config.files.texts import PackedTexts
from gslb.errors import ConfigError
from gslb.store.directory import StateDirectory

log = logging.getLogger("gslb.control")


class ConfigSource:
    """The deploy keys of a node, and the newest bundle that it knows.

    Args:
        config_directory: Has `deploy.pub`.
        accepted: Returns the node's current and previous configuration.
        unix_s: Returns the time.

    Attributes:
        keys: The public deploy keys.
        newest: The newest bundle. Its `packed` is "" until the texts have arrived.
        highest: Only a higher version can become the newest. This is the version of the newest
            bundle, unless the key of that one has been removed.
    """

    def __init__(
        self, config_directory: Path, accepted: Callable[[], Accepted], unix_s: Callable[[], float]
    ) -> None:
        self._config_directory = config_directory
        self._accepted = accepted
        self._unix_s = unix_s
        self._has_key_file = False
        self.keys: tuple[str, ...] = ()
        self.newest = PackedTexts()
        self.highest = ""
        # Remembered here, because the `Rollback` of an older bundle may arrive at the same time.
        self._rolled_back = ""
        self._saved = self._to_json()
        self._save_lock = asyncio.Lock()

    def restore(self, directory: StateDirectory) -> None:
        """Read the saved state and the keys, at the start of control."""
        directory.restore(BUNDLE_FILE, self._from_json)
        self._saved = self._to_json()
        try:
            self.read_keys()
        except ConfigError as error:
            self._has_key_file = True
            log.error("this node accepts no bundle", extra={"reason": str(error)})
        # The file may be lost or outdated, as after a full disk.
        current = self._accepted().current
        if current.manifest and manifest_of(current.manifest).key in self.keys:
            self.offer(current)

    def read_keys(self) -> None:
        """Read `deploy.pub` again. Raises ConfigError."""
        self.keys = read_public_keys(self._config_directory)
        self._has_key_file = has_public_keys(self._config_directory)
        if self.manifest is not None and self.manifest.key not in self.keys:
            # A thief of the key may have signed the highest possible version. Versions begin with
            # the time, so this admits new bundles, but no old ones.
            self.highest = min(self.highest, serial_at(self._unix_s()))
            self.newest = PackedTexts()

    @property
    def is_bundles(self) -> bool:
        """Whether the node ignores its YAML files."""
        return self._has_key_file and bool(self.highest or self._accepted().current.manifest)

    @property
    def manifest(self) -> Manifest | None:
        """The manifest of the newest bundle."""
        return manifest_of(self.newest.manifest) if self.newest.manifest else None

    @property
    def is_rolled_back(self) -> bool:
        """Whether an operator has rolled back the newest bundle."""
        version = self.newest.version
        if version and version == self._accepted().rollback.version:
            self._rolled_back = version
        return bool(version) and version == self._rolled_back

    def offer(self, bundle: PackedTexts) -> None:
        """Make a verified bundle the newest one if its version is higher. It may lack its texts."""
        if bundle.version > self.highest:
            self.highest = bundle.version
            self.newest = bundle
        elif bundle.version == self.newest.version and bundle.packed:
            self.newest = bundle

    def texts(self) -> PackedTexts | None:
        """Return what a reload reads; None for the files on disk."""
        if not self.is_bundles:
            return None
        if self.newest.packed and not self.is_rolled_back:
            return self.newest
        return self._accepted().current

    def allows(self, version: str) -> bool:
        """Return whether a configuration may be applied or rolled back.

        Of all bundles, only the newest may. So no series of rollbacks goes back more than one step.
        """
        return not self.is_bundles or version == self.newest.version

    async def save(self, directory: StateDirectory) -> None:
        """Write the state to the disk, if it has changed."""
        async with self._save_lock:
            state = self._to_json()
            if state != self._saved:
                self._saved = state
                await asyncio.to_thread(directory.save, BUNDLE_FILE, state)

    def _to_json(self) -> JsonObject:
        return {
            "newest": self.newest.to_json(),
            "highest": self.highest,
            "rolled_back": self.is_rolled_back,
        }

    def _from_json(self, data: JsonObject) -> None:
        if not data:
            return
        newest = PackedTexts(*map(str, data["newest"]))
        if newest.manifest:
            manifest_of(newest.manifest)  # raises ValueError if the file is broken
        self.highest = str(data["highest"])
        self.newest = newest
        self._rolled_back = newest.version if data["rolled_back"] else ""
