"""Compares what must be equal on all nodes: configuration, keys, password files, GeoIP data and version.

Each node reports a summary of itself. A node that differs from the majority is named. Without a
majority, none is, because nothing shows which one is wrong. Nodes differ for a while during the
rollout of a configuration, a database or a version, so a difference is reported only if it lasts
longer than such a step.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from gslb.common.text import some_names

NAMED_MAX = 5  # groups of nodes that a text names
# The time between the upgrades of two nodes, or until half of the nodes have the new version.
UPGRADE_S = 3600.0
UPDATE_S = 86_400.0  # hosts fetch new GeoIP data once a day
PASSWORDS_S = 180.0  # the time in which a changed password file reaches all hosts
CANARIES = 2  # the time in which a pipeline reloads the next host
_PLAIN = {"version", "geo", "asn"}  # these values aren't fingerprints, so they can be shown
_CLUSTER_KEY = "cluster_key"
_PASSWORDS = "password file "  # begins the entry for such a file, and its name follows
# By entry of the summary: its name in a message.
KINDS = {
    "configuration": "gslb.yaml",
    "regions": "region files",
    "cluster_key": "cluster key",
    "old_cluster_keys": "list of cluster keys",
    "deploy_keys": "deploy.pub",
    "cookie": "cookie key",
    "dns_cookie": "DNS cookie key",
    "update_keys": "key for dynamic updates",
    "geo": "GeoIP database",
    "asn": "ASN database",
    "version": "version",
}
# The majority may be the nodes that a change hasn't reached yet, so no remedy says to follow it.
_DEFAULT_REMEDY = "give all nodes the intended one, and reload them"
_INSTALL = "run `gslb hosts install` in the current folder, or give all nodes the intended {}"
_PASSWORDS_REMEDY = "a removed user may still log in; " + _INSTALL.format("file")
_REMEDIES = {
    **dict.fromkeys(
        ("cluster_key", "old_cluster_keys", "deploy_keys", "update_keys"),
        _INSTALL.format("one, and reload them"),
    ),
    "cookie": "sessions are lost; " + _INSTALL.format("`secrets.cookie`, and reload them"),
    "dns_cookie": _INSTALL.format("`secrets.dns_cookie`, and restart them"),
    "geo": "give all nodes the newest file",
    "asn": "give all nodes the newest file",
    "version": "upgrade the older nodes",
}


@dataclass(frozen=True, slots=True)
class Difference:
    """An entry of the summary that differs between nodes.

    Attributes:
        entry: The key of the entry.
        nodes: The nodes that differ from the majority; empty if there is no majority.
        headline: What differs, and where.
        remedy: What to do about it.
    """

    entry: str
    nodes: tuple[str, ...]
    headline: str
    remedy: str


def comparable_entries(summary: Mapping[str, str], regions: Collection[str]) -> dict[str, str]:
    """Return the entries of a summary that a node with the files of `regions` can compare."""
    return {
        entry: value
        for entry, value in summary.items()
        if entry in KINDS or entry.removeprefix("region ") in regions
    }


def password_entries(files: Mapping[str, str]) -> dict[str, str]:
    """Return the entries for a node's password files. Only the nodes that use one compare it."""
    return {_PASSWORDS + name: fingerprint for name, fingerprint in files.items()}


class NodeComparison:
    """Tracks since when each node differs. `now` is on the monotonic clock."""

    def __init__(self) -> None:
        # By entry and node. The node is "" if there is no majority.
        self._since: dict[tuple[str, str], float] = {}

    def update(
        self,
        summaries: Mapping[str, Mapping[str, str]],
        silent: Collection[str],
        canary_s: float,
        now: float,
    ) -> list[Difference]:
        """Return the differences that have lasted too long.

        Args:
            summaries: The summary of each node.
            silent: The nodes that were lost. They aren't named, but they still vote, so that the
                smaller half of a cluster doesn't consider itself the majority.
            canary_s: `reload.canary`.
            now: The time.
        """
        allowed_s = {"version": UPGRADE_S, "geo": UPDATE_S, "asn": UPDATE_S, "deploy_keys": 0.0}
        since = {}
        differences = []
        for entry, values in _values_by_entry(summaries).items():
            live_values = {node: value for node, value in values.items() if node not in silent}
            votes = Counter(values.values())
            majority = max(votes, key=lambda value: votes[value])
            has_majority = 2 * votes[majority] > len(values)
            if has_majority:
                differing = [node for node, value in live_values.items() if value != majority]
            else:
                differing = [""] if len(set(live_values.values())) > 1 else []
            for node in differing:
                since[entry, node] = self._since.get((entry, node), now)
            is_passwords = entry.startswith(_PASSWORDS)
            limit_s = PASSWORDS_S if is_passwords else allowed_s.get(entry, CANARIES * canary_s)
            lasting = tuple(
                sorted(node for node in differing if now - since[entry, node] >= limit_s)
            )
            if not lasting:
                continue
            if has_majority:
                headline = _describe_minority(entry, lasting, values, majority)
            else:
                headline = _describe_split(entry, live_values)
            remedy = _PASSWORDS_REMEDY if is_passwords else _REMEDIES.get(entry, _DEFAULT_REMEDY)
            differences.append(Difference(entry, lasting if has_majority else (), headline, remedy))
        self._since = since
        return differences


def _values_by_entry(summaries: Mapping[str, Mapping[str, str]]) -> dict[str, dict[str, str]]:
    """Return the values by entry and node, for the largest group of comparable nodes."""
    by_entry: dict[str, dict[str, dict[str, str]]] = {}
    for node in sorted(summaries):
        for entry, value in summaries[node].items():
            group = _comparison_group(entry, summaries[node])
            by_entry.setdefault(entry, {}).setdefault(group, {})[node] = value
    return {
        entry: max(groups.items(), key=lambda item: (len(item[1]), item[0]))[1]
        for entry, groups in by_entry.items()
    }


def _comparison_group(entry: str, summary: Mapping[str, str]) -> str:
    """Return what else the value of an entry depends on.

    Fingerprints depend on the cluster key, and those of configuration files also on the version.
    """
    if entry in _PLAIN or entry == _CLUSTER_KEY:
        return ""
    is_configuration = entry.startswith("region ") or entry in {"configuration", "regions"}
    return f"{summary.get(_CLUSTER_KEY)} {summary.get('version') if is_configuration else ''}"


def _title(entry: str) -> str:
    return entry if entry.startswith(_PASSWORDS) else KINDS.get(entry, f"file of {entry}")


def _describe_minority(
    entry: str, nodes: tuple[str, ...], values: Mapping[str, str], majority: str
) -> str:
    count = sum(value == majority for value in values.values())
    detail = ""
    if entry in _PLAIN:
        detail = f" ({some_names({values[node] for node in nodes})}, not {majority})"
    return (
        f"The {_title(entry)} of {some_names(nodes)} differs from that of {count} other nodes"
        f"{detail}"
    )


def _describe_split(entry: str, values: Mapping[str, str]) -> str:
    groups: dict[str, list[str]] = {}
    for node, value in values.items():
        groups.setdefault(value, []).append(node)
    listed = [
        f"{value}: {some_names(nodes)}" if entry in _PLAIN else some_names(nodes)
        for value, nodes in groups.items()
    ]
    return f"The {_title(entry)} differs between {' | '.join(listed[:NAMED_MAX])}"
