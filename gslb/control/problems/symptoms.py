"""Which problems explain which symptoms: only the problem is sent, and stands in the status. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace

from gslb.control.problems.merge import LEVELS, ClusterProblem, Key, words, worst_first

ROOTS_MAX = 100  # problems that explain others
# what a region that is down explains, within this region
OF_A_LOST_REGION = frozenset(
    {
        "service_down",
        "address_down",
        "error_rate",
        "latency",
        "capacity_short",
        "node_lost",
        "servers_down",
        "server_slow",
        "server_failing",
        "traffic_unusual",
        "node_missing",
    }
)
_REASONS = frozenset({"servers_down", "node_missing"})  # why a region is down
# what else explains what, within the same pool, region or node
EXPLAINS = {
    "servers_down": frozenset({"capacity_short"}),
    "server_failing": frozenset({"error_rate"}),
    "server_slow": frozenset({"latency"}),
    "running_out": frozenset({"state_unsaved"}),
    "node_lost": frozenset({"name_server_silent"}),
    "node_missing": frozenset({"name_server_silent"}),
}


def explains(problem: Key, symptom: Key, regions: Collection[str]) -> bool:
    """Whether a problem explains a symptom; both are a rule and a place."""
    (rule, place), (effect, where) = problem, symptom
    if rule == "region_lost":
        return effect in OF_A_LOST_REGION and place in regions and place in words(where)
    return effect in EXPLAINS.get(rule, ()) and words(where) <= words(place)


def joined(
    problems: Mapping[Key, ClusterProblem],
    regions: Collection[str],
    may_join: Callable[[str, str], bool],
) -> dict[Key, ClusterProblem]:
    """All problems, with their symptoms.

    `may_join(problem, symptom)`: whether all who get the alerts of the one rule get those of the other, too. A region
    that is down because of its servers is one problem: its text has the effect, then what the servers' checks say, or
    that its nodes were stopped.
    """
    roots = [key for key in problems if key[0] in EXPLAINS or key[0] == "region_lost"]
    roots.sort(key=lambda key: key[0] != "region_lost")  # it explains the others
    found, symptoms = dict(problems), dict[Key, list[Key]]()
    for key in problems:
        explaining = (
            one
            for one in roots[:ROOTS_MAX]
            if explains(one, key, regions) and may_join(one[0], key[0])
        )
        root = next(explaining, None)
        if root is not None:
            symptoms.setdefault(root, []).append(key)
            found[key] = replace(problems[key], symptom_of=root)
    for root, keys in symptoms.items():
        reason = [
            problems[key].text for key in keys if root[0] == "region_lost" and key[0] in _REASONS
        ]
        text = "; ".join((problems[root].text, *reason[:1]))
        found[root] = replace(found[root], symptoms=tuple(sorted(keys)), text=text)
    return found


def without_symptoms(problems: Mapping[Key, ClusterProblem]) -> list[ClusterProblem]:
    """What `joined` has found, for people: each problem with the level of its worst symptom, the worst one first."""
    return worst_first(
        replace(
            one,
            level=min(
                (one.level, *(problems[key].level for key in one.symptoms)), key=LEVELS.index
            ),
        )
        for one in problems.values()
        if one.symptom_of is None
    )
