"""Links symptoms to their root causes. Only a root cause is listed and sent as an alert."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace

from gslb.control.problems.merge import (
    ClusterProblem,
    Key,
    names_in,
    site_of,
    worst_first,
    worst_level,
)

ROOTS_MAX = 100  # problems that explain others
# The symptoms of a region that is down, within this region.
REGION_DOWN_SYMPTOMS = frozenset(
    {
        "service_down",
        "address_down",
        "error_rate",
        "latency",
        "capacity_short",
        "node_unreachable",
        "servers_down",
        "server_slow",
        "server_failing",
        "node_missing",
        "host_overloaded",
    }
)
_REGION_DOWN_REASONS = frozenset({"servers_down", "node_missing", "host_overloaded"})
# What a node sees when it is too slow itself. If only overloaded nodes report it, it is a symptom.
SEEN_WHEN_OVERLOADED = frozenset(
    {
        "isolated",
        "stale_state",
        "store_unreachable",
        "node_unreachable",
        "node_missing",
        "name_server_unreachable",
        "quorum_split",
        "latency",
        "worker_behind",
    }
)
# The symptoms of other rules, within the same pool, region or node.
SYMPTOMS = {
    "servers_down": frozenset({"capacity_short"}),
    "server_failing": frozenset({"error_rate"}),
    "server_slow": frozenset({"latency"}),
    "resource_shortage": frozenset({"state_unsaved"}),
    "node_unreachable": frozenset({"name_server_unreachable"}),
    "node_missing": frozenset({"name_server_unreachable"}),
    "host_overloaded": frozenset({"name_server_unreachable"}),
}


def explains(problem: Key, symptom: Key, regions: Collection[str]) -> bool:
    """Return whether a problem is the root cause of a symptom."""
    rule, component = problem
    symptom_rule, symptom_component = symptom
    if rule == "region_down":
        return (
            symptom_rule in REGION_DOWN_SYMPTOMS
            and component in regions
            and component == site_of(symptom_component)
        )
    if symptom_rule not in SYMPTOMS.get(rule, ()):
        return False
    is_same_site = site_of(symptom_component) == site_of(component)
    return is_same_site and names_in(symptom_component) <= names_in(component)


def _is_credible(root: ClusterProblem, symptom: ClusterProblem) -> bool:
    """Return whether a root cause may hide a symptom.

    One region can't hide what others report. A stale problem may have ended and never fires, so it
    can't hide a current one.
    """
    if root.stale and not symptom.stale:
        return False
    return root.is_from_edge or len(root.sites) > 1 or symptom.sites <= root.sites


def _is_seen_through_overload(
    root: ClusterProblem, symptom: ClusterProblem, overloaded: Collection[str]
) -> bool:
    """Return whether `root` is the overload of a node, and only such nodes see the symptom."""
    return (
        root.rule == "host_overloaded"
        and symptom.rule in SEEN_WHEN_OVERLOADED
        and root.component in symptom.nodes
        and all(node in overloaded for node in symptom.nodes)
    )


def link_symptoms(
    problems: Mapping[Key, ClusterProblem],
    regions: Collection[str],
    may_inhibit: Callable[[str, str], bool],
) -> dict[Key, ClusterProblem]:
    """Return all problems, with `symptom_of` and `symptoms` filled in.

    If a region is down because its servers are down, or its nodes were stopped or are overloaded,
    that reason is appended to its text.

    Args:
        problems: The merged problems.
        regions: The names of all regions.
        may_inhibit: Takes the rules of a root cause and of a symptom. Returns whether all receivers
            of the symptom's alerts also get those of the root cause.
    """
    by_severity = (problem.key for problem in worst_first(problems.values()))
    roots = [key for key in by_severity if key[0] in SYMPTOMS or key[0] == "region_down"]
    roots.sort(key=lambda key: key[0] != "region_down")  # it explains the others
    overloaded = {
        node
        for rule, node in roots
        if rule == "host_overloaded" and node in problems[rule, node].nodes
    }
    causes: dict[Key, Key] = {}
    for key, problem in problems.items():
        for root in roots[:ROOTS_MAX]:
            is_explained = explains(root, key, regions) or _is_seen_through_overload(
                problems[root], problem, overloaded
            )
            if (
                is_explained
                and _is_credible(problems[root], problem)
                and may_inhibit(root[0], problem.rule)
            ):
                causes[key] = root
                break
    linked = dict(problems)
    symptoms: dict[Key, list[Key]] = {}
    for key, cause in causes.items():
        root = causes.get(cause, cause)  # an overload may itself be a symptom of `region_down`
        symptoms.setdefault(root, []).append(key)
        linked[key] = replace(problems[key], symptom_of=root)
    for root, keys in symptoms.items():
        text = problems[root].text
        reasons = [
            problems[key].text
            for key in keys
            if key[0] in _REGION_DOWN_REASONS and causes[key] == root
        ]
        if root[0] == "region_down" and reasons:
            text += f"; {reasons[0]}"
        linked[root] = replace(linked[root], symptoms=tuple(sorted(keys)), text=text)
    return linked


def without_symptoms(problems: Mapping[Key, ClusterProblem]) -> list[ClusterProblem]:
    """Return the root causes from `link_symptoms`, worst first.

    Each is raised to the level of its worst symptom.
    """
    roots = []
    for problem in problems.values():
        if problem.symptom_of is None:
            levels = [problem.level, *(problems[key].level for key in problem.symptoms)]
            roots.append(replace(problem, level=worst_level(levels)))
    return worst_first(roots)
