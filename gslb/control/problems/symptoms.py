"""Links symptoms to their root causes. Only a root cause is listed and sent as an alert."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace

from gslb.control.problems.merge import ClusterProblem, Key, worst_first
from gslb.model.problems import Aspect, Subject

# The symptoms of a region that is down, within this region.
REGION_DOWN_SYMPTOMS = frozenset(
    {
        "region_degraded",
        "service_down",
        "watcher_down",
        "address_down",
        "error_rate",
        "latency",
        "pool_overloaded",
        "capacity_short",
        "node_unreachable",
        "servers_down",
        "server_slow",
        "server_failing",
        "node_missing",
        "host_overloaded",
    }
)
_REGION_DOWN_REASONS = frozenset(
    {"servers_down", "node_missing", "host_overloaded", "pool_overloaded"}
)
# What a node sees when it is too slow itself. If only overloaded nodes report it, it is a symptom.
SEEN_WHEN_OVERLOADED = frozenset(
    {
        "mass_failure",
        "store_unreachable",
        "store_distant",
        "node_unreachable",
        "node_missing",
        "name_server_unreachable",
        "health_uncertain",
        "latency",
    }
)
# The symptom of each other rule, within the same pool, region or node.
SYMPTOMS = {
    "servers_down": "capacity_short",
    "server_failing": "error_rate",
    "no_leader": "error_rate",
    "region_degraded": "error_rate",
    "server_slow": "latency",
    "node_unreachable": "name_server_unreachable",
    "node_missing": "name_server_unreachable",
    "host_overloaded": "name_server_unreachable",
}


def _causes_by_symptom(problems: Collection[ClusterProblem]) -> dict[Key, list[Key]]:
    """Index the causes in SYMPTOMS, worst first, by the keys of the symptoms that they explain."""
    causes: dict[Key, list[Key]] = {}
    present = {problem.rule for problem in problems}
    for root in worst_first(one for one in problems if SYMPTOMS.get(one.rule) in present):
        subject = root.subject
        pool = Subject(region=subject.region, pool=subject.pool)
        for scope in {subject, pool, Subject(region=subject.region)}:
            causes.setdefault((SYMPTOMS[root.rule], scope.name), []).append(root.key)
    return causes


def _may_hide(root: ClusterProblem, symptom: ClusterProblem) -> bool:
    """Return whether a root cause may hide a symptom.

    A stale problem may have ended and never fires, so it can't hide a current one.
    """
    return symptom.stale or not root.stale


def link_symptoms(
    problems: Mapping[Key, ClusterProblem], regions: Collection[str]
) -> dict[Key, ClusterProblem]:
    """Return all problems, with `symptom_of` and `symptoms` filled in.

    If a region is down because its servers are down, or its nodes were stopped or are overloaded,
    that reason is appended to its details.

    Args:
        problems: The merged problems.
        regions: The names of all regions.
    """
    indexed = _causes_by_symptom(problems.values())
    overloaded = {node for rule, node in problems if rule == "host_overloaded"}

    def possible_causes(symptom: ClusterProblem) -> Iterator[Key]:
        region = symptom.subject.region
        if symptom.rule in REGION_DOWN_SYMPTOMS and region and region in regions:
            yield "region_down", region
        if symptom.rule in {"error_rate", "latency"}:
            yield "pool_overloaded", symptom.component
        yield from indexed.get(symptom.key, ())
        # An overload explains workers that are behind, but no crash.
        is_behind = symptom.rule == "process_failed" and symptom.subject.aspect == Aspect.WORKERS
        is_timeout = is_behind or symptom.rule in SEEN_WHEN_OVERLOADED
        if is_timeout and overloaded.issuperset(symptom.nodes):
            yield from (("host_overloaded", node) for node in symptom.nodes)

    causes: dict[Key, Key] = {}
    for key, problem in problems.items():
        for root in possible_causes(problem):
            if root in problems and _may_hide(problems[root], problem):
                causes[key] = root
                break
    linked = dict(problems)
    symptoms: dict[Key, list[Key]] = {}
    for key, cause in causes.items():
        root = causes.get(cause, cause)  # an overload may itself be a symptom of `region_down`
        symptoms.setdefault(root, []).append(key)
        linked[key] = replace(problems[key], symptom_of=root)
    for root, keys in symptoms.items():
        details = problems[root].details
        reasons = [
            problems[key].text
            for key in keys
            if key[0] in _REGION_DOWN_REASONS and causes[key] == root
        ]
        if root[0] == "region_down" and reasons:
            details += (reasons[0],)
        linked[root] = replace(linked[root], symptoms=tuple(sorted(keys)), details=details)
    return linked


def without_symptoms(problems: Mapping[Key, ClusterProblem]) -> list[ClusterProblem]:
    """Return the root causes from `link_symptoms`, worst first.

    Each is raised to the level of its worst symptom.
    """
    return worst_first(
        replace(root, level="page")
        if any(problems[key].level == "page" for key in root.symptoms)
        else root
        for root in problems.values()
        if root.symptom_of is None
    )
