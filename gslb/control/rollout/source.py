"""Where a node's revisions come from: its files, or bundles. The rollout doesn't know which.

A node with a `deploy.pub` uses bundles from the moment when it learns of the first one. The newest
bundle then takes the place of the files: it is what a reload reads.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Literal

from gslb.common.json_documents import JsonObject, from_json, to_json
from gslb.config.files.bundle import Manifest, bundle_version, manifest_of, serial_at
from gslb.config.files.deploy_keys import has_public_keys, read_public_keys
from gslb.config.files.ledger_file import LedgerFile
from gslb.config.files.revisions import BUNDLE_FILE, Revisions
from gslb.config.files.revocations import with_deploy_keys
from gslb.config.files.texts import Revision
from gslb.control.rollout.bundle_versions import is_out_of_reach
from gslb.control.rollout.decisions import ReloadRequest, objection
from gslb.control.rollout.models import KEY_PREFIX, ConfigurationState
from gslb.errors import ConfigError
from gslb.store.directory import StateDirectory

log = logging.getLogger("gslb.control")


class ConfigSource:
    """The deploy keys of a node, and the newest bundle that it knows.

    Args:
        config_directory: Has `deploy.pub`.
        revisions: Returns the node's current and previous configuration.
        unix_s: Returns the time.
        ledger_file: Has the revoked keys.

    Attributes:
        keys: The public deploy keys.
        has_revoked_key: Whether `deploy.pub` also lists a revoked one.
        newest: The newest bundle. Its `packed` is "" until the texts have arrived.
        highest: Only a higher version can become the newest. This is the version of the newest
            bundle, unless the key of that one has been removed.
    """

    def __init__(
        self,
        config_directory: Path,
        revisions: Callable[[], Revisions],
        unix_s: Callable[[], float],
        ledger_file: LedgerFile,
    ) -> None:
        self._config_directory = config_directory
        self._revisions = revisions
        self._unix_s = unix_s
        self._ledger_file = ledger_file
        self._has_key_file = False
        self.has_revoked_key = False
        self.keys: tuple[str, ...] = ()
        self.newest = Revision()
        self.highest = ""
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
        current = self._revisions().active
        if current.manifest and manifest_of(current.manifest).key in self.keys:
            self.offer(current)

    def read_keys(self, accepted: Collection[str] = ()) -> None:
        """Read `deploy.pub` again. `accepted` may restore a revoked key. Raises ConfigError."""
        keys = read_public_keys(self._config_directory)
        self._has_key_file = has_public_keys(self._config_directory)
        self.has_revoked_key = False
        if self._has_key_file:  # a return to files revokes nothing
            ledger, is_complete = with_deploy_keys(self._ledger_file.ledger, keys, accepted)
            self._ledger_file.save(ledger)
            keys = ledger.deploy_keys
            self.has_revoked_key = not is_complete
        self.keys = keys
        if self.manifest is not None and self.manifest.key not in self.keys:
            # A thief of the key may have signed the highest possible version. Versions begin with
            # the time, so this admits new bundles, but no old ones.
            self.highest = min(self.highest, serial_at(self._unix_s()))
            self.newest = Revision()

    @property
    def is_bundles(self) -> bool:
        """Whether the node ignores its YAML files."""
        return self._has_key_file and bool(self.highest or self._revisions().active.manifest)

    @property
    def manifest(self) -> Manifest | None:
        """The manifest of the newest bundle."""
        return manifest_of(self.newest.manifest) if self.newest.manifest else None

    @property
    def is_rolled_back(self) -> bool:
        """Whether an operator has rolled back the newest bundle."""
        version = self.newest.version
        return bool(version) and version == self._revisions().rollback.version

    def offer(self, bundle: Revision) -> None:
        """Make a verified bundle the newest one if its version is higher. It may lack its texts."""
        if bundle.version > self.highest:
            self.highest = bundle.version
            self.newest = bundle
        elif bundle.version == self.newest.version and bundle.packed:
            self.newest = bundle

    # For the rollout

    @property
    def latest(self) -> str:
        """The last version from this source, which is the one that a rollback undoes."""
        return self.newest.version if self.is_bundles else self._revisions().latest

    @property
    def has_unfinished_reload(self) -> bool:
        """Whether a new control process must reload. BundleSync first asks for newer bundles."""
        return not self.is_bundles and self.latest != self._revisions().active.version

    def revision(self) -> Revision | None:
        """Return what a reload reads; None for the files on disk."""
        if not self.is_bundles:
            return None
        if self.newest.packed and not self.is_rolled_back:
            return self.newest
        return self._revisions().active

    def allows(self, version: str) -> bool:
        """Return whether a configuration may be applied or rolled back.

        Of all bundles, only the newest may. So no series of rollbacks goes back more than one step.
        """
        return not self.is_bundles or version == self.newest.version

    def options(self, revision: Revision | None) -> ReloadRequest:
        """Return the options that the author of a new revision has signed."""
        active = self._revisions().active
        if revision is None or not revision.manifest or revision.version == active.version:
            return ReloadRequest()
        manifest = manifest_of(revision.manifest)
        return ReloadRequest(frozenset(manifest.accepted), manifest.skip_canary, manifest.author)

    def skips_active(self, revision: Revision) -> bool:
        """Return whether a revision replaces the previous one: only canaries got the active one."""
        revisions = self._revisions()
        if not revision.manifest or not revisions.previous.version:
            return False
        replaced = manifest_of(revision.manifest).replaces
        return replaced == bundle_version(revisions.previous) != bundle_version(revisions.active)

    def describe(self) -> ConfigurationState:
        """Return the fields of the node's state that depend on the source."""
        revisions = self._revisions()
        keys = tuple(key[:KEY_PREFIX] for key in self.keys)
        source: Literal["files", "bundles"] = "bundles" if self.is_bundles else "files"
        pending = ""
        refused = ""
        is_stuck = revisions.failure and revisions.active.version == revisions.rollback.version
        if is_stuck and self.allows(revisions.active.version):
            refused = f"it can't return to the older configuration: {revisions.failure}"
        elif self.manifest and self.is_rolled_back:
            if is_out_of_reach(self.manifest, revisions):
                refused = "it goes back at most to its own previous version: apply the older files"
        elif self.manifest and not self.newest.packed:
            pending = "it needs the bundle from another node"
        elif self.latest:
            refused = objection(revisions, self.latest)
        return ConfigurationState(
            latest=self.latest, source=source, keys=keys, pending=pending, refused=refused
        )

    # The state directory

    async def save(self, directory: StateDirectory) -> None:
        """Write the state to the disk, if it has changed."""
        async with self._save_lock:
            state = self._to_json()
            if state != self._saved:
                self._saved = state
                await asyncio.to_thread(directory.save, BUNDLE_FILE, state)

    def _to_json(self) -> JsonObject:
        return {"newest": to_json(self.newest), "highest": self.highest}

    def _from_json(self, data: JsonObject) -> None:
        if not data:
            return
        newest = from_json(Revision, data["newest"])
        if newest.manifest:
            manifest_of(newest.manifest)  # raises ValueError if the file is broken
        self.highest = str(data["highest"])
        self.newest = newest
