"""Chooses the configuration with which a node starts: the files on disk, or its last one.

When a host reboots, its files may be invalid, or have changes that nobody has confirmed yet. So
they are compared with the node's last configuration, as in a reload. If the node starts with the
last one, control then reloads the files and reports what is wrong.

A node that has switched to bundles always starts with its last configuration. Its files only name
the state directory.
"""

from __future__ import annotations

import logging
import os
from dataclasses import dataclass, replace
from pathlib import Path

from gslb.config.files.accepted import BUNDLE_FILE, STATE_FILE, Accepted
from gslb.config.files.deploy_keys import has_public_keys
from gslb.config.files.key_directory import KeyDirectory
from gslb.config.schema.config import Config
from gslb.control.dns.dnssec.rings import newest_ring, saved_zones
from gslb.errors import ConfigError, UnknownName
from gslb.runtime.context import NodeOptions
from gslb.runtime.handover import Inherited
from gslb.store.directory import StateDirectory

# The image of about 3,000 records. An edge signs these before it begins to answer.
SIGNED_AT_START_BYTES_MAX = 200_000

log = logging.getLogger("gslb.supervisor")


@dataclass(frozen=True, slots=True)
class StartConfig:
    """The configuration with which a node starts.

    Attributes:
        config: The loaded configuration.
        directory: The node's state directory, already opened.
        accepted: The source texts of this configuration and of the previous one.
        is_fallback: Whether this is the node's last configuration instead of the one on disk. The
            reload after the start reports the reason.
    """

    config: Config
    directory: StateDirectory
    accepted: Accepted
    is_fallback: bool = False


@dataclass(frozen=True, slots=True)
class Starter:
    """Chooses the configuration with which one node starts."""

    node: NodeOptions

    def choose(self, inherited: Inherited) -> StartConfig:
        """Return the configuration with which the node should start.

        The files on disk are used if the node has no earlier configuration, or if they don't need
        an operator's confirmation. Otherwise the node starts with its last configuration.

        Raises:
            ConfigError, UnknownName, StateError: The node can't start.
        """
        try:
            config, texts = self.node.read()
        except (ConfigError, UnknownName) as error:
            return self._fall_back(error, inherited)
        directory = self._open_state(config.state.directory, inherited)
        accepted = Accepted.saved(directory)
        if start := self._start_with_bundle(directory, accepted):
            return start
        version = texts.version
        if accepted.current.version == version:
            return StartConfig(config, directory, accepted)
        if not inherited.dry_run and accepted.current.version:
            last_config = self._load_last_config(accepted)
            was_held_back = version in {
                accepted.pending,
                accepted.rollback.version,
                accepted.auto_rolled_back,
            }
            if last_config is not None and (
                was_held_back or _needs_confirmation(last_config, config, self.node, directory)
            ):
                return StartConfig(last_config, directory, accepted, is_fallback=True)
        return StartConfig(config, directory, accepted.using(texts.pack()))

    def _fall_back(self, error: ConfigError | UnknownName, inherited: Inherited) -> StartConfig:
        """Fall back to the last configuration. Raises `error` if there is none."""
        usable = getattr(error, "usable", None)
        state = self.node.command_line.state_directory
        if state is None and isinstance(usable, Config):
            state = Path(usable.state.directory)
        if (
            (inherited.dry_run and not has_public_keys(self.node.config_directory))
            or state is None
            or not (state / self._state_name / STATE_FILE).is_file()
        ):
            raise error
        directory = self._open_state(state, inherited)
        accepted = Accepted.saved(directory)
        if start := self._start_with_bundle(directory, accepted):
            return start
        config = None if inherited.dry_run else self._load_last_config(accepted)
        if config is None:
            raise error
        return StartConfig(config, directory, accepted, is_fallback=True)

    def _start_with_bundle(
        self, directory: StateDirectory, accepted: Accepted
    ) -> StartConfig | None:
        """Return the last configuration if this node has switched to bundles.

        Raises:
            ConfigError: It can't be used any more. The files are no substitute: they may be old.
        """
        knows_bundle = accepted.current.manifest or (directory.path / BUNDLE_FILE).exists()
        if (
            accepted.current.version
            and knows_bundle
            and has_public_keys(self.node.config_directory)
        ):
            return StartConfig(self.node.read(accepted.current)[0], directory, accepted)
        return None

    def _load_last_config(self, accepted: Accepted) -> Config | None:
        """Load the last configuration; return None if it can't be used any more."""
        try:
            return self.node.read(accepted.current)[0]
        except (ConfigError, UnknownName, ValueError) as error:
            # This happens, for example, if the file of a secret has been deleted.
            log.warning(
                "the last configuration can't be used any more",
                extra={"reason": str(error)},
            )
            return None

    @property
    def _state_name(self) -> str:
        """The name of the node's state directory."""
        if self.node.role == "edge":
            return self.node.name
        return f"{self.node.name}-{self.node.node_id}"

    def _open_state(self, path: Path | str, inherited: Inherited) -> StateDirectory:
        return StateDirectory(Path(path), self._state_name, inherited.lock_of)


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
