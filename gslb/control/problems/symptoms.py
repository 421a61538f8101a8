"""Links symptoms to their root causes. Only a root cause is listed and sent as an alert.

Most symptoms have the subject of their cause, or lie within it: the servers of a region that is down
are down, too. The loss of a whole site reaches further. No setting says what is at a site, so it is
recognized by the time. If Frankfurt goes down at 03:02:00, these are one problem with it:

- edge-1 and its Redis, last heard at 03:01:57, for as long as Frankfurt stays down;
- the lack of a primary in New York since 03:02:01, and the errors there, but only until 03:03:00.
  If they last longer, the failover has failed, which is news for whoever was paged.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from gslb.common.text import some_names
from gslb.config.schema.alerts import traits_of
from gslb.control.problems.merge import ClusterProblem, Key, worst_first
from gslb.model.problems import Aspect, ProblemState, Subject

SIMULTANEOUS_S = 20.0  # how far apart the detections of one loss can be
FAILOVER_MAX_S = 60.0  # how long the other sites, and a database, may need to take over
DETECTION_S = 5.0  # what has begun longer before a region was found down has another cause


def _follows_loss(symptom: ClusterProblem, loss: ClusterProblem, unix_s: float) -> bool:
    """Return whether a problem outside a region belongs to the `region_down` of that region."""
    delay_s = symptom.since_unix_s - loss.since_unix_s
    if symptom.rule == "standby_down":  # the other regions have lost the site's database
        return abs(delay_s) <= SIMULTANEOUS_S
    elsewhere = traits_of(symptom.rule).elsewhere
    if elsewhere == "same_site":
        return symptom.subject.region is None and abs(delay_s) <= SIMULTANEOUS_S
    if elsewhere != "failover" or not -DETECTION_S <= delay_s <= FAILOVER_MAX_S:
        return False
    return symptom.state is ProblemState.RECOVERED or unix_s - loss.since_unix_s <= FAILOVER_MAX_S


def _causes_by_symptom(
    problems: Collection[ClusterProblem],
) -> dict[tuple[str | None, str], list[Key]]:
    """Index the causes that have a `symptom`, worst first, by the keys of the symptoms that they explain."""
    causes: dict[tuple[str | None, str], list[Key]] = {}
    present = {problem.rule for problem in problems}
    for root in worst_first(one for one in problems if traits_of(one.rule).symptom in present):
        subject = root.subject
        pool = Subject(region=subject.region, pool=subject.pool)
        for scope in {subject, pool, Subject(region=subject.region)}:
            causes.setdefault((traits_of(root.rule).symptom, scope.name), []).append(root.key)
    return causes


def _may_hide(root: ClusterProblem, symptom: ClusterProblem) -> bool:
    """Return whether a root cause may hide a symptom.

    A stale problem may have ended and never fires, so it can't hide a current one.
    """
    return symptom.stale or not root.stale


def link_symptoms(
    problems: Mapping[Key, ClusterProblem], regions: Collection[str], unix_s: float
) -> dict[Key, ClusterProblem]:
    """Return all problems, with `symptom_of` and `symptoms` filled in.

    If a region is down because its servers are down, or its nodes were stopped or are overloaded,
    that reason is appended to its details. So are its symptoms outside the region.

    Args:
        problems: The merged problems.
        regions: The names of all regions.
        unix_s: The present time.
    """
    indexed = _causes_by_symptom(problems.values())
    overloaded = {node for rule, node in problems if rule == "host_overloaded"}
    has_lost_nodes = any(rule == "node_unreachable" for rule, _ in problems)
    losses = [
        problems["region_down", name] for name in regions if ("region_down", name) in problems
    ]

    def possible_causes(symptom: ClusterProblem) -> Iterator[Key]:
        if symptom.rule == "region_down":  # never a symptom, and there may be hundreds
            return
        region, traits = symptom.subject.region, traits_of(symptom.rule)
        if (traits.in_down_region or symptom.is_reason) and region and region in regions:
            yield "region_down", region
        if traits.measures_requests:
            yield "pool_overloaded", symptom.component
        yield from indexed.get(symptom.key, ())
        # An overload explains workers that are behind, but no crash.
        is_behind = symptom.rule == "process_failed" and symptom.subject.aspect == Aspect.WORKERS
        if (is_behind or traits.is_timeout) and overloaded.issuperset(symptom.nodes):
            yield from (("host_overloaded", node) for node in symptom.nodes)
        # While all nodes report, no site is lost, and a Redis server has a fault of its own.
        if has_lost_nodes or symptom.rule != "store_unreachable":
            yield from (loss.key for loss in losses if _follows_loss(symptom, loss, unix_s))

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
        if problems[root].rule == "region_down":
            direct = [problems[key] for key in keys if causes[key] == root]
            details += tuple(_describe_symptoms(problems[root], direct))
        linked[root] = replace(linked[root], symptoms=tuple(sorted(keys)), details=details)
    return linked


def _describe_symptoms(loss: ClusterProblem, symptoms: Sequence[ClusterProblem]) -> Iterator[str]:
    """Say why a region is down, and name what an operator wouldn't expect to be gone with it."""
    inside = [one for one in symptoms if one.subject.region == loss.subject.region]
    yield from [one.text for one in inside if one.is_reason][:1]
    outside = [one for one in symptoms if one.subject.region != loss.subject.region]
    if lost := {one.component for one in outside if traits_of(one.rule).elsewhere == "same_site"}:
        yield f"lost at the same time: {some_names(lost)}"
    if waiting := {one.component for one in outside if one.rule == "no_leader"}:
        yield f"without a primary since then: {some_names(waiting)}"


def unlink_errors_elsewhere(problem: ClusterProblem) -> ClusterProblem:
    """Make an `error_rate` a problem of its own if its cause is the loss of another region.

    An operator who has silenced `region_down` expects the loss, but not that clients fail elsewhere.
    """
    if problem.rule != "error_rate" or problem.symptom_of is None:
        return problem
    rule, component = problem.symptom_of
    is_elsewhere = rule == "region_down" and component != problem.subject.region
    return replace(problem, symptom_of=None) if is_elsewhere else problem


def paging_parts(
    root: ClusterProblem, problems: Mapping[Key, ClusterProblem]
) -> list[ClusterProblem]:
    """Return those of a problem and its symptoms that page."""
    symptoms = (problems[key] for key in root.symptoms if key in problems)
    return [part for part in (root, *symptoms) if part.level == "page"]


def escalated(
    root: ClusterProblem, problems: Mapping[Key, ClusterProblem], last: ClusterProblem | None
) -> ClusterProblem:
    """Return a problem with the level and the start that the status, alerts and history show.

    A ticket is a page while one of its symptoms pages. That page begins when both hold, and keeps
    its start if one symptom follows another. `last` is the previous result for this problem.
    """
    if root.level == "page" or not (pages := paging_parts(root, problems)):
        return root
    if last is not None and last.level == "page":
        pages.append(last)
    first_unix_s = min(page.since_unix_s for page in pages)
    return replace(root, level="page", since_unix_s=max(root.since_unix_s, first_unix_s))


def without_symptoms(
    problems: Mapping[Key, ClusterProblem], previous: Iterable[ClusterProblem] = ()
) -> list[ClusterProblem]:
    """Return the `escalated` root causes from `link_symptoms`, worst first."""
    roots = (problem for problem in problems.values() if problem.symptom_of is None)
    last = {problem.key: problem for problem in previous}
    return worst_first(escalated(root, problems, last.get(root.key)) for root in roots)
