"""The types that the signing of zones shares with other features."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Protocol

from gslb.config.schema.config import Config
from gslb.model.dnssec import ZoneKeys


class KeySource(Protocol):
    """Decides which keys each zone publishes and signs with."""

    def current(self) -> Mapping[str, ZoneKeys]:
        """Return the keys by zone, for the active configuration. It must be cheap, and do no I/O.

        A signed zone that is missing keeps the keys that it last had, also across a restart.
        """

    async def for_config(self, config: Config) -> Mapping[str, ZoneKeys]:
        """Return the keys with which the signed zones of a new configuration would start.

        Raises:
            ConfigError: The configuration must not be applied.
        """
