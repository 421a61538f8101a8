"""Settings and GeoIP databases that a node can't apply."""

from collections.abc import Iterable, Sequence

from gslb.errors import ConfigError, ConfigProblem
from gslb.model import Service
from gslb.model.problems import Problem, Subject
from gslb.steering.restrictions import fences


def restart_needed(node: str, keys: Sequence[str]) -> Problem:
    """Return the problem of a node on which a reload couldn't change the settings `keys`."""
    subject = Subject(node=node, aspect="settings")
    cause = f"it still uses the old {', '.join(keys)}"
    return Problem("node_differs", subject, f"{node} needs a restart", (cause,))


def tolerated_errors(errors: Sequence[ConfigProblem], directory: str) -> Problem:
    """Return the problem of a node that runs with errors which `gslb check` refuses."""
    headline = "The configuration in use at {nodes} has errors"
    summary = ConfigError(errors).summary_in(directory)
    return Problem("config_refused", Subject(aspect="errors"), headline, (summary,))


def geo_database_unusable(error: str, services: Iterable[Service], *, geo_missing: bool) -> Problem:
    """Return the problem of a new GeoIP database that can't be used.

    It pages if there is no older database either (`geo_missing`), and a service has a fence.
    """
    subject = Subject(aspect="GeoIP")
    headline = "A new GeoIP database can't be used at {nodes}"
    if geo_missing and any(fences(service.chain) for service in services):
        effect = "no client has a location, so every rule of a fence applies to all clients"
        return Problem("config_refused", subject, headline, (error, effect), "page")
    return Problem("config_refused", subject, headline, (error,))
