"""Finds the nodes that run an older version than ``gslb apply``, and may not know its settings.

Each node validates a revision itself, and refuses every key or value that it doesn't know. So no
list of new settings is needed. What is left for the command is to explain such a refusal, to stop
if an older node won't see the revision until it is confirmed, and to demand no remedy that such a
node would refuse.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from gslb import __version__
from gslb.common.text import some_names
from gslb.errors import ConfigError, ConfigProblem
from gslb.model.findings import ConfigFinding


@dataclass(frozen=True, slots=True)
class ListedNode:
    """A node, and its version if that is known."""

    name: str
    version: str | None = None


@dataclass(frozen=True, slots=True)
class NodeList:
    """The part of `GET /nodes` that all versions send."""

    nodes: list[ListedNode]


def older_versions(nodes: Iterable[ListedNode]) -> dict[str, str]:
    """Return the version of each node that is older than this command.

    Of several entries for a node, the highest counts: an edge may have missed its upgrade.
    """
    known = sorted((_release(one.version), one.name, one.version) for one in nodes if one.version)
    highest = {name: version for _, name, version in known}
    own = _release(__version__)
    return {name: version for name, version in highest.items() if _release(version) < own}


def _release(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d{1,9}", version)[:3]))


def upgrade_advice(refusing: Collection[str], older: Mapping[str, str]) -> str:
    """Return what to do if older nodes are among those that have refused a revision, or ""."""
    names = [f"{node} ({older[node]})" for node in refusing if node in older]
    if not names:
        return ""
    return (
        f"The files are valid for gslb {__version__}, but may have settings that are too new for "
        f"{some_names(names)}. Upgrade all nodes before you use new settings."
    )


def postponed_errors(problems: Sequence[ConfigProblem], older: Mapping[str, str]) -> list[str]:
    """Return a warning for each error that can't be corrected yet: older nodes refuse its remedy.

    Raises:
        ConfigError: With the other errors.
    """
    oldest = min(map(_release, older.values()), default=_release(__version__))
    if due := [one for one in problems if _release(one.remedy_version) <= oldest]:
        raise ConfigError(due)
    return [f"warning: {one}. This is an error once all nodes are upgraded" for one in problems]


def unchecked_findings(
    present: Collection[str], older: Mapping[str, str]
) -> Iterator[ConfigFinding]:
    """Find the older nodes that take no part, unless one that does checks for their version.

    If such a node can't load the revision, it goes on serving with the previous one, which may lack
    a login.
    """
    checked = {older[node] for node in present if node in older}
    for node, version in sorted(older.items()):
        if version not in checked:
            text = (
                f"{node} runs gslb {version}, and takes no part; if the files have newer settings, "
                "it keeps its configuration until it is upgraded"
            )
            yield ConfigFinding.of("old-version", *node.split("/"), text=text)
