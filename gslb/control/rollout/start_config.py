"""Chooses the revision with which a node starts: its files, the active one, or the previous one.

When a host reboots, its files may be invalid, or have changes that nobody has confirmed yet. So
they are compared with the active revision, as in a reload. If the node starts without them, control
then reloads, and reports what is wrong. With bundles, the files only name the state directory.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

from gslb.config.files import revocations
from gslb.config.files.bundle import manifest_of
from gslb.config.files.deploy_keys import has_public_keys, read_public_keys
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.ledger_file import LedgerFile
from gslb.config.files.revisions import BUNDLE_FILE, STATE_FILE, Revisions
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.control.dns.dnssec.rings import newest_ring, saved_zones
from gslb.control.rollout import decisions
from gslb.errors import ConfigError, NodeError, UnknownName
from gslb.runtime.context import NodeOptions
from gslb.runtime.handover import Inherited
from gslb.store.directory import StateDirectory

# The image of about 3,000 records. An edge signs these before it begins to answer.
SIGNED_AT_START_BYTES_MAX = 200_000
_UNUSABLE = (ConfigError, UnknownName, NodeError)


@dataclass(frozen=True, slots=True)
class StartConfig:
    """The configuration with which a node starts.

    Attributes:
        config: The loaded configuration.
        directory: The node's state directory, already opened.
        revisions: The source texts of this configuration and of the previous one.
        is_fallback: Whether this is the node's last configuration instead of the one on disk. The
            reload after the start reports the reason.
    """

    config: Config
    directory: StateDirectory
    revisions: Revisions
    is_fallback: bool = False


def choose_start(
    node: NodeOptions, inherited: Inherited, check: Callable[[Config], None]
) -> StartConfig:
    """Return the newest revision that loads, and for which `check` raises no NodeError.

    A dry run doesn't fall back after an error, since the running node is the better fallback.

    Raises:
        ConfigError, UnknownName, NodeError, StateError: The node can't start.
    """
    name = node.name if node.role == "edge" else f"{node.name}-{node.node_id}"
    try:
        config, texts = node.read()
    except (ConfigError, UnknownName) as error:
        usable = getattr(error, "usable", None)
        path = node.command_line.state_directory
        if path is None and isinstance(usable, Config):
            path = Path(usable.state.directory)
        if path is None or not (path / name / STATE_FILE).is_file():
            raise
        directory = StateDirectory(path, name, inherited.lock_of)
        starter = _Starter(node, directory, check, dry_run=inherited.dry_run)
        return starter.without_revoked(starter.without_files(error))
    directory = StateDirectory(config.state.directory, name, inherited.lock_of)
    starter = _Starter(node, directory, check, dry_run=inherited.dry_run)
    return starter.without_revoked(starter.with_files(config, texts.pack()))


class _Starter:
    def __init__(
        self,
        node: NodeOptions,
        state: StateDirectory,
        check: Callable[[Config], None],
        *,
        dry_run: bool,
    ) -> None:
        self._node = node
        self._state = state
        self._check = check
        self._dry_run = dry_run
        self._saved = Revisions.saved(state)
        self._ledger_file = LedgerFile(state, node.environment)
        self._ledger = self._ledger_file.ledger
        active = self._saved.active
        knows_bundle = active.manifest or (active.version and (state.path / BUNDLE_FILE).exists())
        self._ignores_files = bool(knows_bundle) and has_public_keys(node.config_directory)
        self._is_pinned = self._ignores_files or self._saved.phase == "restarting"

    def with_files(self, config: Config, files: Revision) -> StartConfig:
        if self._ignores_files:
            return self._resume()
        revisions = decisions.activated(self._saved, files)
        if files.version != self._saved.active.version:
            if self._is_pinned or self._needs_reload(config, files):
                return self._resume()
            revisions = replace(revisions, phase="joining")
            # Files that are all that is left of the state, or that have revoked credentials, may
            # be older than those in use. They must not revoke the current ones.
            is_current = not revocations.without_revoked(config, self._ledger).withheld
            if self._saved.active.version and is_current:
                self._ledger = revocations.stepped_forward(self._ledger, config)
        try:
            self._check(config)
        except NodeError as error:
            return self._fall_back(revisions, error)
        return StartConfig(config, self._state, revisions)

    def without_files(self, error: Exception) -> StartConfig:
        if not self._saved.active.version or (self._dry_run and not self._is_pinned):
            raise error
        return self._resume()

    def without_revoked(self, start: StartConfig) -> StartConfig:
        """Take the revoked credentials out of the chosen revision, and record the others."""
        config = revocations.without_revoked(start.config, self._ledger)
        if not self._dry_run:
            version = start.revisions.active.version
            self._ledger_file.save(revocations.using(self._ledger, config, version))
        return replace(start, config=config)

    def _needs_reload(self, config: Config, files: Revision) -> bool:
        """Return whether new files must go through a reload, from a revision that works."""
        saved = self._saved
        if not saved.active.version or (saved.phase == "joining" and not saved.previous.version):
            return False
        try:
            active = self._load(saved).config
        except _UNUSABLE:
            return False
        was_held_back = files.version in {saved.latest, saved.rollback.version}
        return was_held_back or _needs_confirmation(active, config, self._node, self._state)

    def _load(self, revisions: Revisions) -> StartConfig:
        config, _ = self._node.read(revisions.active)
        self._check(config)
        return StartConfig(config, self._state, revisions, is_fallback=not self._ignores_files)

    def _resume(self) -> StartConfig:
        try:
            return self._load(self._saved)
        except _UNUSABLE as error:
            return self._fall_back(self._saved, error)

    def _fall_back(self, revisions: Revisions, error: Exception) -> StartConfig:
        """Start with the previous revision, or else raise the error of the active one."""
        if revisions.previous.version and not self._dry_run and self._trusts(revisions.previous):
            failure = f"it doesn't start: {getattr(error, 'summary', error)}"
            with contextlib.suppress(*_UNUSABLE):
                return self._load(decisions.reverted(revisions, failure))
        raise error

    def _trusts(self, revision: Revision) -> bool:
        """Return False for a bundle whose deploy key has been revoked."""
        if not revision.manifest:
            return True
        keys = read_public_keys(self._node.config_directory)
        ledger, _ = revocations.with_deploy_keys(self._ledger, keys)
        return manifest_of(revision.manifest).key in ledger.deploy_keys


def _must_be_signed_first(zone: str, old: Config, new: Config) -> bool:
    """Return whether a start with `new` could leave a zone without signatures, unlike a reload."""
    if not new.zones[zone].dnssec:
        return False
    if not old.zones[zone].dnssec:
        return True  # its keys may be unusable

    def signed_parts(config: Config) -> object:
        return config.zones[zone], config.zone_images[zone], config.services, config.regions

    is_large = len(new.zone_images[zone].data) > SIGNED_AT_START_BYTES_MAX
    return is_large and signed_parts(old) != signed_parts(new)


def _needs_confirmation(old: Config, new: Config, node: NodeOptions, state: StateDirectory) -> bool:
    """Return whether a reload may refuse `new`.

    A child process compares the configurations, because the supervisor must stay small.
    """
    kept_zones = old.zones.keys() & new.zones.keys() if node.role == "edge" else ()
    if any(_must_be_signed_first(zone, old, new) for zone in kept_zones):
        return True
    pid = os.fork()
    if pid:
        return os.waitpid(pid, 0)[1] != 0
    refused = 1
    try:
        from gslb.control.rollout.client_precheck import needs_reload  # noqa: PLC0415 - see above

        refused = int(needs_reload(old, new, node, state))
    finally:
        os._exit(refused)


def keep_signed(start: StartConfig) -> StartConfig:
    """Return the configuration with `dnssec: true` for each zone that must not start unsigned.

    An edge that has lost its state starts with files that may be years older than the last bundle.
    Then only the key ring shows that a zone is signed.
    """
    config = start.config
    directory = KeyDirectory(config.secrets.dnssec)
    saved = saved_zones(start.directory)
    is_first_start = not (start.directory.path / STATE_FILE).exists()
    signed = {}
    for zone, section in config.zones.items():
        ring = None
        if zone in saved:
            ring = newest_ring(directory, saved[zone].ring)
        elif is_first_start:
            ring = directory.find(zone)
        if not section.dnssec and ring is not None and ring.stage != "released":
            signed[zone] = section.model_copy(update={"dnssec": True})
    if not signed:
        return start
    config = config.model_copy(update={"zones": config.zones | signed})
    return replace(start, config=config, is_fallback=True)
