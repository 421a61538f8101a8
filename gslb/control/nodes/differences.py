"""Compares what must be equal on all nodes: configuration, keys, GeoIP data and version.

Each node reports a summary of itself. A node that differs from the majority is named. Without a
majority, none is, because nothing shows which one is wrong. Nodes differ for a while during the
rollout of a configuration, a database or a version, so a difference is reported only if it lasts
longer than such a step.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from fractions import Fraction

from gslb.model.identifiers import NodeId

NAMED_MAX = 5  # nodes that a text names
# The time between the upgrades of two nodes, or until half of the nodes have the new version.
UPGRADE_S = 3600.0
UPDATE_S = 86_400.0  # hosts fetch new GeoIP data once a day
# A new configuration reaches the last region node after two canaries (control/rollout/canary.py).
CANARIES = 2
_PLAIN = {"version", "geo", "asn"}  # these values aren't fingerprints, so they can be shown
_CLUSTER_KEY = "cluster_key"


@dataclass(frozen=True, slots=True)
class _Kind:
    title: str
    remedy: str


KINDS = {
    "configuration": _Kind("gslb.yaml", "copy it from another node, then run `gslb reload` there"),
    "regions": _Kind("region files", "copy them from another node, then run `gslb reload` there"),
    "cluster_key": _Kind(
        "cluster key", "make `secrets.cluster` the same there, then run `gslb reload`"
    ),
    "cookie": _Kind(
        "cookie key",
        "sessions are lost; make `secrets.cookie` the same there, then run `gslb reload`",
    ),
    "dns_cookie": _Kind(
        "DNS cookie key", "make `secrets.dns_cookie` the same there, then restart the node"
    ),
    "update_keys": _Kind(
        "key for dynamic updates", "make `updates` the same there, then run `gslb reload`"
    ),
    "geo": _Kind("GeoIP database", "copy the newest file there"),
    "asn": _Kind("ASN database", "copy the newest file there"),
    "version": _Kind("version", "upgrade the older nodes"),
}


@dataclass(frozen=True, slots=True)
class Difference:
    """An entry of the summary that differs between nodes.

    Attributes:
        entry: The key of the entry.
        nodes: The nodes that differ from the majority; empty if there is no majority.
        text: The description, with a remedy.
    """

    entry: str
    nodes: tuple[str, ...]
    text: str


def comparable_entries(summary: Mapping[str, str], regions: Collection[str]) -> dict[str, str]:
    """Return the entries of a summary that a node with the files of `regions` can compare."""
    return {
        entry: value
        for entry, value in summary.items()
        if entry in KINDS or entry.removeprefix("region ") in regions
    }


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
        allowed_s = {"version": UPGRADE_S, "geo": UPDATE_S, "asn": UPDATE_S}
        since = {}
        differences = []
        for entry, values in _values_by_entry(summaries).items():
            live_values = {node: value for node, value in values.items() if node not in silent}
            votes = _votes(values)
            majority = max(votes, key=lambda value: votes[value])
            has_majority = 2 * votes[majority] > sum(votes.values())
            if has_majority:
                differing = [node for node, value in live_values.items() if value != majority]
            else:
                differing = [""] if len(set(live_values.values())) > 1 else []
            for node in differing:
                since[entry, node] = self._since.get((entry, node), now)
            limit_s = allowed_s.get(entry, CANARIES * canary_s)
            lasting = tuple(
                sorted(node for node in differing if now - since[entry, node] >= limit_s)
            )
            if not lasting:
                continue
            if has_majority:
                text = _describe_minority(entry, lasting, values, majority)
                differences.append(Difference(entry, lasting, text))
            else:
                differences.append(Difference(entry, (), _describe_split(entry, live_values)))
        self._since = since
        return differences


def _votes(values: Mapping[str, str]) -> dict[str, Fraction]:
    """Return the votes for each value. The nodes of a region share one: a host can invent nodes."""
    sizes = Counter(NodeId.parse(node).name for node in values)
    votes = dict.fromkeys(values.values(), Fraction())
    for node, value in values.items():
        votes[value] += Fraction(1, sizes[NodeId.parse(node).name])
    return votes


def _values_by_entry(summaries: Mapping[str, Mapping[str, str]]) -> dict[str, dict[str, str]]:
    """Return the values by entry and node, for the largest group of comparable nodes."""
    by_entry: dict[str, dict[str, dict[str, str]]] = {}
    for node in sorted(summaries):
        for entry, value in summaries[node].items():
            group = _comparison_group(entry, summaries[node])
            by_entry.setdefault(entry, {}).setdefault(group, {})[node] = value
    return {
        entry: max(groups.items(), key=lambda item: (sum(_votes(item[1]).values()), item[0]))[1]
        for entry, groups in by_entry.items()
    }


def _comparison_group(entry: str, summary: Mapping[str, str]) -> str:
    """Return what else the value of an entry depends on.

    Fingerprints depend on the cluster key, and those of configuration files also on the version.
    """
    if entry in _PLAIN or entry == _CLUSTER_KEY:
        return ""
    is_configuration = entry not in KINDS or entry in {"configuration", "regions"}
    return f"{summary.get(_CLUSTER_KEY)} {summary.get('version') if is_configuration else ''}"


def _kind(entry: str) -> _Kind:
    return KINDS.get(entry) or _Kind(f"file of {entry}", KINDS["configuration"].remedy)


def _list_names(nodes: Collection[str]) -> str:
    """Return a list such as "a, b and 3 more"."""
    names = sorted(nodes)
    more = len(names) - NAMED_MAX
    return ", ".join(names[:NAMED_MAX]) + (f" and {more} more" if more > 0 else "")


def _describe_minority(
    entry: str, nodes: tuple[str, ...], values: Mapping[str, str], majority: str
) -> str:
    kind = _kind(entry)
    count = sum(value == majority for value in values.values())
    detail = ""
    if entry in _PLAIN:
        detail = f" ({_list_names({values[node] for node in nodes})}, not {majority})"
    return (
        f"the {kind.title} of {_list_names(nodes)} differs from that of {count} other nodes"
        f"{detail}; {kind.remedy}"
    )


def _describe_split(entry: str, values: Mapping[str, str]) -> str:
    kind = _kind(entry)
    groups: dict[str, list[str]] = {}
    for node, value in values.items():
        groups.setdefault(value, []).append(node)
    listed = [
        f"{value}: {_list_names(nodes)}" if entry in _PLAIN else _list_names(nodes)
        for value, nodes in groups.items()
    ]
    return f"the {kind.title} differs between {' | '.join(listed[:NAMED_MAX])}; {kind.remedy}"
