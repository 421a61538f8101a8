"""Chooses the revision with which a node starts: its files, the confirmed one, or the previous one.

When a host reboots, its files may be invalid, or have changes that nobody has confirmed yet. So
they are compared with the confirmed revision, as in a reload. If the node starts without them, control
then reloads, and reports what is wrong. With bundles, the files only name the state directory.

For example, somebody has edited the files without a reload, and the host reboots:

- If the edit is harmless, the node starts with it, on a trial of at most 10 s.
- If it is invalid, or has a finding such as a lost route, the node starts with the confirmed revision.
- If that doesn't start either, the node tries the previous one, unless that would restore a credential.
"""

import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from gslb.common import standard_error
from gslb.common.json_documents import to_json
from gslb.config.files import credentials
from gslb.config.files.bundle import manifest_of
from gslb.config.files.deploy_keys import has_public_keys, read_public_keys
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.files.revisions import (
    NOTHING,
    STATE_FILE,
    Baseline,
    CandidateRevision,
    Declined,
    LoadedRevision,
    Revisions,
)
from gslb.config.files.texts import Revision
from gslb.config.schema.config import Config
from gslb.control.dns.dnssec.rings import newest_ring, saved_zones
from gslb.control.rollout import transitions
from gslb.control.rollout.judgement import ISOLATED, QUIET_S
from gslb.errors import ConfigError, NodeError, UnknownName
from gslb.runtime.context import NodeOptions
from gslb.runtime.handover import Inherited
from gslb.store.directory import StateDirectory
lazy from gslb.control.rollout.client_precheck import needs_reload

# The image of about 3,000 records. An edge signs these before it begins to answer.
SIGNED_AT_START_BYTES_MAX = 200_000
_UNUSABLE = (ConfigError, UnknownName, NodeError)


@dataclass(frozen=True, slots=True)
class StartConfig:
    """The configuration with which a node starts.

    Attributes:
        config: The loaded configuration.
        directory: The node's state directory, already opened.
        revisions: The state of its configuration.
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
    is_in_place = inherited.lock is not None  # opening the state directory takes the lock away
    new_starter = partial(_Starter, dry_run=inherited.dry_run, is_in_place=is_in_place)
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
        starter = new_starter(node, directory, check)
        return starter.recorded(starter.without_files(error))
    directory = StateDirectory(config.state.directory, name, inherited.lock_of)
    starter = new_starter(node, directory, check)
    return starter.recorded(starter.with_files(config, texts.pack()))


class _Starter:
    def __init__(
        self,
        node: NodeOptions,
        state: StateDirectory,
        check: Callable[[Config], None],
        *,
        dry_run: bool,
        is_in_place: bool,
    ) -> None:
        self._node = node
        self._state = state
        self._check = check
        self._dry_run = dry_run
        self._saved = transitions.at_start(
            Revisions.saved(state), is_in_place=is_in_place or dry_run
        )
        self._ignores_files = self._saved.has_bundles and has_public_keys(node.config_directory)
        # Whether the saved state decides, whatever the files say. A restart in place for a revision
        # must continue with that revision.
        self._is_pinned = self._ignores_files or bool(self._saved.restart)

    def with_files(self, config: Config, files: Revision) -> StartConfig:
        saved = self._saved
        if self._ignores_files:
            if files.packed == saved.active.packed:  # a later reload must not take them for edits
                self._saved = replace(saved, files=files.version)
            return self._resume()
        if files.version == saved.active.version:
            revisions = replace(saved, declined=Declined())
        elif self._is_pinned:
            return self._resume()
        else:
            confirmed = self._usable_confirmed()
            if confirmed is not None and self._needs_reload(confirmed, config, files):
                return self._resume(files)
            revisions = self._trying(config, files, has_way_back=confirmed is not None)
        try:
            self._check(config)
        except NodeError as error:
            return self._fall_back(revisions, error)
        return StartConfig(config, self._state, revisions)

    def without_files(self, error: Exception) -> StartConfig:
        if not self._saved.confirmed.version or (self._dry_run and not self._is_pinned):
            raise error
        return self._resume()

    def recorded(self, start: StartConfig) -> StartConfig:
        """Save the choice before it can crash the node, so that the next start ends its trial."""
        revisions = replace(start.revisions, trusted=credentials.fingerprints_of(start.config))
        if not self._saved.confirmed.version and has_public_keys(self._node.config_directory):
            # A node without peers would wait forever.
            revisions = replace(revisions, is_joining=start.config.shares_state)
        if not self._dry_run and revisions.candidate is not None:
            self._state.save(STATE_FILE, to_json(revisions))
        return replace(start, revisions=revisions)

    def _usable_confirmed(self) -> Config | None:
        if not self._saved.confirmed.version:
            return None
        try:
            return self._load(replace(self._saved, candidate=None)).config
        except _UNUSABLE:
            return None

    def _needs_reload(self, confirmed: Config, config: Config, files: Revision) -> bool:
        """Return whether new files must go through a reload, from a revision that works."""
        was_declined = files.version == self._saved.declined.version
        return was_declined or _needs_confirmation(confirmed, config, self._node, self._state)

    def _trying(self, config: Config, files: Revision, *, has_way_back: bool) -> Revisions:
        """Nobody has probed the servers of these files, so they get a short trial."""
        # The node may well start before any region does.
        baseline = Baseline(watch_s=min(config.reload.canary, QUIET_S), problems=(ISOLATED,))
        candidate = CandidateRevision(
            revision=files, kind="reload", is_judged=True, baseline=baseline
        )
        revisions = replace(self._saved, candidate=candidate, declined=Declined())
        if has_way_back and baseline.watch_s:
            return replace(revisions, restart="begun")
        return transitions.passed(revisions, files.version)

    def _load(self, revisions: Revisions, files: Revision = NOTHING) -> StartConfig:
        config, _ = self._node.read(revisions.active)
        if LoadedRevision.of(revisions).credentials == "confirmed":
            config = credentials.on_trial(config, self._node.read(revisions.confirmed)[0])
        self._check(config)
        declined = revisions.declined
        has_failed = declined.cause != "refused" and declined.version == files.version
        # If a cluster's first apply has failed, the files on this host may have the same mistake.
        candidate = revisions.candidate
        undoes_apply = bool(revisions.restart) and candidate is not None and candidate.is_from_apply
        reloads = not (self._ignores_files or has_failed or undoes_apply)
        return StartConfig(config, self._state, revisions, is_fallback=reloads)

    def _resume(self, files: Revision = NOTHING) -> StartConfig:
        """Start with the revision that the saved state asks for, instead of the files."""
        try:
            return self._load(self._saved, files)
        except _UNUSABLE as error:
            return self._fall_back(self._saved, error)

    def _fall_back(self, revisions: Revisions, error: Exception) -> StartConfig:
        """Start with the revision before the active one. If that fails too, raise the first `error`."""
        failed = revisions.active
        reason = f"it doesn't start: {getattr(error, 'summary', error)}"
        if revisions.on_trial:
            older = transitions.ended(revisions, failed.version, reason)
        else:
            declined = Declined(failed.version, reason, "failed")
            older = replace(
                revisions, confirmed=revisions.previous, previous=failed, declined=declined
            )
        if self._dry_run or not older.confirmed.version:
            raise error
        with contextlib.suppress(*_UNUSABLE):
            start = self._load(replace(older, restart=""), failed)
            if revisions.on_trial or self._restores_nothing(start):
                return start
        raise error

    def _restores_nothing(self, start: StartConfig) -> bool:
        """Whether the node still trusts the deploy key and all credentials of an older revision."""
        signed = start.revisions.confirmed.manifest
        if signed and manifest_of(signed).key not in read_public_keys(self._node.config_directory):
            return False
        return {*credentials.fingerprints_of(start.config)} <= {*self._saved.trusted}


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
    pid = standard_error.fork()
    if pid:
        return os.waitpid(pid, 0)[1] != 0
    refused = 1
    try:
        refused = int(needs_reload(old, new, node, state))
    finally:
        standard_error.wait_until_written()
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
