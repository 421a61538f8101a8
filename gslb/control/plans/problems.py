"""Settings and GeoIP databases that a node can't apply."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from gslb.model import Service
from gslb.model.problems import Problem
from gslb.steering.restrictions import fences


def restart_needed(node: str, keys: Sequence[str]) -> Problem:
    """Return the problem of a node on which a reload couldn't change the settings `keys`."""
    text = f"{node} needs a restart: it still uses the old {', '.join(keys)}"
    return Problem("node_differs", f"{node} settings", text)


def geo_database_unusable(error: str, services: Iterable[Service], *, geo_missing: bool) -> Problem:
    """Return the problem of a new GeoIP database that can't be used.

    It pages if there is no older database either (`geo_missing`), and a service has a fence.
    """
    text = f"a new GeoIP database can't be used at {{nodes}}: {error}"
    if geo_missing and any(fences(service.chain) for service in services):
        text += "; no client has a location, so every rule of a fence applies to all clients"
        return Problem("config_refused", "GeoIP", text, "page")
    return Problem("config_refused", "GeoIP", text)
