"""Invariant 3: the verdict of `gslb status` agrees with what the clients got, or says "unknown"."""

import asyncio
import itertools
import re
from collections.abc import Iterator, Sequence

from gslb.admin.client import NodeRefused, NodeUnreachable
from gslb.control.status.cluster_responses import ClusterResponse
from tests.simulation.cluster import Cluster
from tests.simulation.processes import clock
from tests.simulation.scenario import Scenario
from tests.simulation.trace import Trace, Verdict, Visit

SAMPLE_S = 3.0
# Responses are counted for a minute, and a node's report of them is up to 20 s old. Before that
# report is renewed, the node may have been frozen for another minute.
MEMORY_S = 60.0 + 20.0 + 60.0
# How long most requests must have failed before the status has to know. Error responses need a
# report with a significant number of them. A node counts as unreachable after 10 s.
ERRORS_KNOWN_S = 36.0
SILENCE_KNOWN_S = 15.0
PARTS = 3  # the requests must have failed in each part of that time
NEXT_VISIT_S = 1.5  # a visitor pauses for a second between two requests
NEARBY_S = 15.0  # a verdict on health is compared with the requests this long before and after it

_ERRORS = re.compile(
    r"(?P<service>[^:]+?) in (?P<where>[^:]+): (?P<percent>[\d.]+) % "
    r"(?P<kind>errors seen by clients|of the requests get a 4xx status) \(last \d+ s\)"
    r"(, mostly from \w+)?(; also in .+)?"
)
_SPILLOVER = re.compile(r"(?P<region>\S+) .+, with [\d.]+ % errors seen by clients \(.+\)")
_NO_REGION = re.compile(r"No healthy region is left( for (?P<service>\S+)( in .+)?|, or .+)?")


def observe_verdicts(cluster: Cluster, _: Scenario) -> Iterator[float]:
    """Ask the running nodes in turn for the status of the cluster."""
    for node in itertools.cycle(cluster.nodes):
        yield SAMPLE_S
        if not cluster.is_running(node):
            continue
        try:
            status = cluster.status(node)
        except NodeRefused, NodeUnreachable:
            continue
        cluster.trace.verdicts.append(verdict_of(cluster, status))


async def watch_verdicts(cluster: Cluster) -> None:
    """Like `observe_verdicts`, but at the first edge, and without changing the course of the run."""
    while True:
        await asyncio.sleep(SAMPLE_S)
        if cluster.is_running("edge-1") and (status := cluster.nodes["edge-1"].cluster_view()):
            cluster.trace.verdicts.append(verdict_of(cluster, status))


def verdict_of(cluster: Cluster, status: ClusterResponse) -> Verdict:
    """Return what a status that has just been received says about clients."""
    impact = status.impact
    admitted = " ".join(impact.unknown)
    names = [region.name for region in status.regions] + [row.node for row in status.missing]
    # A long list of names is cut, and a node without Redis knows nothing of the others.
    unknown = [name for name in names if name in admitted or " more" in admitted]
    if status.isolation_reason:
        unknown.append("edge-1")
    hosts = tuple(name.replace("/", "-") for name in unknown)
    praised = " ".join(text for text in impact.unknown if text.startswith("Health checks pass"))
    passing = tuple(region.name for region in status.regions if region.name in praised)
    stopped = tuple(name for name in cluster.nodes if not cluster.is_running(name))
    nodes = {name: node.started_s for name, node in cluster.nodes.items()}
    headline = status.ok, impact.level, impact.text, hosts, passing
    return Verdict(clock.elapsed_s, status.node, *headline, status, stopped, nodes)


def verdicts_are_true(scenario: Scenario, trace: Trace) -> Iterator[str]:
    """The status neither hides nor invents an impact on clients."""
    all_visits = sorted((*trace.visits, *trace.connected_visits), key=lambda visit: visit.at_s)
    for verdict in trace.verdicts:
        for contradiction in (*_hidden(verdict, trace.visits), *_invented(verdict, all_visits)):
            yield f"{contradiction}: {verdict}"


def _hidden(verdict: Verdict, visits: Sequence[Visit]) -> Iterator[str]:
    if verdict.level != "ok":
        if verdict.ok or verdict.text == "No client impact":
            yield "the parts of the verdict differ"
        return
    recent = _between(visits, verdict.at_s - ERRORS_KNOWN_S, verdict.at_s + NEXT_VISIT_S)
    for node in sorted({visit.node for visit in recent}):
        at_node = [visit for visit in recent if visit.node == node]
        if {node, at_node[0].region} & set(verdict.unknown):
            continue
        if _mostly(at_node, range(400, 600), verdict.at_s, ERRORS_KNOWN_S):
            yield f"most requests to {node} have got errors for {ERRORS_KNOWN_S:g} s"
        if _mostly(at_node, range(1), verdict.at_s, SILENCE_KNOWN_S):
            yield f"most requests to {node} have got no response for {SILENCE_KNOWN_S:g} s"


def _mostly(visits: Sequence[Visit], statuses: range, until_s: float, for_s: float) -> bool:
    """Return whether most requests in each part of a time had one of these statuses.

    The status needn't mention what has ended, so the last request must have had one, too, and so
    must the next: a request that began during a fault may time out after its end.
    """
    last = _between(visits, until_s - for_s, until_s)[-1:]
    following = _between(visits, until_s, until_s + NEXT_VISIT_S)[:1]
    if not last or any(visit.status not in statuses for visit in last + following):
        return False
    part_s = for_s / PARTS
    for number in range(PARTS):
        part = _between(visits, until_s - (number + 1) * part_s, until_s - number * part_s)
        if 2 * sum(visit.status in statuses for visit in part) <= len(part):
            return False
    return True


def _invented(verdict: Verdict, visits: Sequence[Visit]) -> Iterator[str]:
    at_s = verdict.at_s
    for region in verdict.passing:
        at_region = [visit for visit in visits if visit.region == region]
        if _mostly(at_region, range(1), at_s, SILENCE_KNOWN_S):
            yield f"{region} is called healthy, but doesn't respond"
    if errors := _ERRORS.fullmatch(verdict.text):
        statuses = range(400, 500) if "4xx" in errors["kind"] else range(500, 600)
        # A visitor may have given up before the error was sent.
        recent = _between(visits, at_s - MEMORY_S, at_s)
        if not any(visit.status in statuses or not visit.status for visit in recent):
            yield "no request got such a response"
        served = [
            visit
            for visit in recent
            if (visit.service, visit.region, visit.status)
            == (errors["service"], errors["where"], 200)
        ]
        # The figure may cover as little as 10 s, which include one of these parts.
        parts = (_between(served, at_s - ago_s - 5, at_s - ago_s) for ago_s in range(0, 40, 5))
        if errors["percent"] == "100" and all(parts):
            yield "some requests have succeeded"
    elif stranded := _NO_REGION.fullmatch(verdict.text):
        nearby = _between(visits, at_s - NEARBY_S, at_s + NEARBY_S)
        of_service = [visit for visit in nearby if stranded["service"] in {visit.service, None}]
        is_served = all(
            visit.status == 200 and visit.region not in verdict.unknown for visit in of_service
        )
        if verdict.level == "page" or (of_service and is_served):
            yield "its regions may serve it, or are known to"
    elif verdict.level == "page" and (spillover := _SPILLOVER.fullmatch(verdict.text)):
        recent = _between(visits, at_s - MEMORY_S, at_s)
        if all(0 < visit.status < 500 for visit in recent if visit.region == spillover["region"]):
            yield "no request has failed in that region"
    elif verdict.level == "page":  # other headlines state a problem: see invariant_problems.py
        yield "nothing that clients got supports this claim"


def _between(visits: Sequence[Visit], from_s: float, to_s: float) -> list[Visit]:
    return [visit for visit in visits if from_s < visit.at_s <= to_s]
