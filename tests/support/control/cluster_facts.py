"""A cluster as one node may know it, for the tests of `GET /v1/cluster` and of the screen that shows it."""

from dataclasses import replace
from typing import Any

from gslb.control.problems.merge import ClusterProblem
from gslb.control.status.cluster_facts import ClusterFacts, NodeFacts, RegionFacts
from gslb.control.status.cluster_responses import ClusterNodeState, ClusterOverride
from gslb.control.status.component import node_facts
from gslb.control.status.history.models import EventResponse
from gslb.model import Location, Region, Service, State, Status
from gslb.model.alerts import AlertLevel
from tests.support.control.problems import about

NOW_S = 1_798_085_577.0  # 2026-12-24 04:12:57 UTC
FAILS = ["www", 100.0, 0.04, NOW_S - 4200, [["GB", 0.7], ["IE", 0.2]]]


def node(region: str = "", state: str = "up", *, at_s: float = NOW_S, **report: Any) -> NodeFacts:
    """A region node reports its requests unless `traffic` is None."""
    traffic = report.pop("traffic", {"requests_per_s": 100.0, "failing": []})
    report["traffic"] = traffic if region else None
    return node_facts(region, at_s, ClusterNodeState(state), lambda key: key.read(report))


def problem(text: str, level: AlertLevel = "ticket", command: str = "") -> ClusterProblem:
    return ClusterProblem(
        "node_unreachable",
        about("edge-1"),
        level,
        NOW_S - 600,
        text,
        command=command,
        nodes=("edge-1",),
    )


def event(at_s: float = NOW_S, kind: str = "region", **more: Any) -> EventResponse:
    row = {
        "node": "edge-1",
        "subject": "eu-west",
        "state": "down",
        "text": "region eu-west is down",
        "author": "",
        "details": {"reason": "3 of 3 see it down"},
    }
    return EventResponse(at=at_s, kind=kind, **row | more)


def override(**changes: Any) -> ClusterOverride:
    drain = ClusterOverride(
        target="eu-west",
        action="drain",
        author="ada",
        reason="new disks",
        since_unix_s=NOW_S - 7377,
        until_unix_s=NOW_S + 2400,
        health="checks OK",
    )
    return replace(drain, **changes)


def region_facts(state: State = State.UP, *, is_managed: bool = True) -> RegionFacts:
    return RegionFacts(state, is_managed, Region("", Location(0, 0), (), (), ""))


def services(count: int) -> list[Service]:
    regions = tuple(Region(name, Location(0, 0), (), (), "") for name in ("eu-west", "us-east"))
    return [Service(f"service-{number}", regions, ()) for number in range(count)]


def facts(**changes: Any) -> ClusterFacts:
    """Two regions, an edge, and nothing wrong."""
    nodes = {"edge-1": node(), "eu-west/a": node("eu-west"), "us-east/a": node("us-east")}
    regions = {name: region_facts() for name in ("eu-west", "us-east")}
    given: dict[str, Any] = {
        "node": "edge-1",
        "now_s": NOW_S,
        "isolation_reason": None,
        "nodes": nodes,
        "edges": ["edge-1"],
        "regions": regions,
        "services": services(3),
        "status": Status(),
        "problems": [],
        "overrides": [],
        "events": [],
    }
    return ClusterFacts(**given | changes)


def large(nodes: int = 73, unreachable_each: int = 10) -> ClusterFacts:
    """24 regions and 300 services; much is wrong everywhere, and every tenth node is unreachable."""
    regions = 24
    names = [f"region-{number}" for number in range(regions)]
    traffic = {
        "requests_per_s": 5000.0,
        "failing": [
            [
                f"service-{number}.example.com",
                50.0,
                0.01 * number,
                NOW_S - 60,
                [["GB", 0.7], ["IE", 0.2]],
            ]
            for number in range(1, 11)
        ],
    }
    reports = {"edge-1": node()}
    for number in range(nodes - 1):
        region = names[number % regions]
        state = "unreachable" if number % unreachable_each == unreachable_each - 1 else "up"
        reports[f"{region}/node-{number}"] = node(region, state, traffic=traffic)
    text = "web-{} in region-1 takes 3 s, its peers 0.01 s; nearly all of them are for /checkout"
    return facts(
        nodes=reports,
        regions={name: region_facts() for name in names},
        services=services(300),
        problems=[
            problem(
                text.format(number),
                "page",
                f"gslb drain region-1/web/web-{number}",
            )
            for number in range(nodes)
        ],
        overrides=[override(target=f"region-{number}") for number in range(nodes // 4)],
        events=[
            event(NOW_S - number, "server", node=f"region-{number}/a")
            for number in range(10 * nodes)
        ],
    )
