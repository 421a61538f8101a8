"""What one node knows about the cluster. cluster_view.py and impact.py draw the conclusions."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from gslb.control.problems.merge import ClusterProblem
from gslb.control.rollout.models import ConfigurationState
from gslb.control.status.cluster_responses import ClusterNodeState, ClusterOverride, ClusterSilence
from gslb.control.status.history.models import EventResponse
from gslb.control.traffic.models import TrafficReport
from gslb.health.regions.serving import NodeCondition
from gslb.model import Region, Service, State, Status


@dataclass(frozen=True, slots=True)
class NodeFacts:
    """A node that has reported recently, with its last values. None means not reported.

    Attributes:
        region: Its region, or "" for an edge.
        at_s: The Unix time of its last report.
        state: Whether it is still reporting.
        configuration: Its revisions.
        condition: See ClusterNode.
    """

    region: str
    at_s: float
    state: ClusterNodeState
    version: str | None = None
    queries_per_s: float | None = None
    traffic: TrafficReport | None = None
    configuration: ConfigurationState | None = None
    condition: NodeCondition | None = None

    @property
    def is_reporting(self) -> bool:
        return self.state is ClusterNodeState.UP

    @property
    def is_lost(self) -> bool:
        """Whether it may still be serving, although its reports are missing."""
        return self.state in {ClusterNodeState.UNREACHABLE, ClusterNodeState.REJECTED}


@dataclass(frozen=True, slots=True)
class RegionFacts:
    """The state of a region.

    Attributes:
        state: The result of its health checks, or DRAINING if an override drains it.
        is_managed: Whether gslb nodes serve it, rather than another load balancer.
        region: Its configuration.
    """

    state: State
    is_managed: bool
    region: Region
    is_mirror: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterFacts:
    """What one node knows about the cluster.

    Attributes:
        node: The name of this node.
        now_s: The current Unix time.
        isolation_reason: Why this node receives no reports, or None if it does.
        nodes: The nodes that have reported recently, including this one.
        edges: The configured edges.
        regions: The configured regions.
        services: The configured services, without the names of regions.
        status: The health of regions and services, as steering uses it.
        problems: The problems of all nodes, worst first. See ProblemList.
        overrides: The active overrides.
        silences: The active silences.
        has_primary_pools: Whether any pool has `role: primary`.
        events: Rows of the history, or None if it can't be read.
    """

    node: str
    now_s: float
    isolation_reason: str | None
    nodes: Mapping[str, NodeFacts]
    edges: Collection[str]
    regions: Mapping[str, RegionFacts]
    services: Collection[Service]
    status: Status
    problems: Sequence[ClusterProblem]
    overrides: Sequence[ClusterOverride]
    silences: Sequence[ClusterSilence] = ()
    has_primary_pools: bool = False
    events: Sequence[EventResponse] | None

    def traffic_reports(self) -> Iterator[tuple[str, str, TrafficReport]]:
        """Yield the name, region and traffic of each region node that reports its traffic."""
        for name, node in self.nodes.items():
            if node.region and node.is_reporting and node.traffic is not None:
                yield name, node.region, node.traffic

    def counted_regions(self) -> set[str]:
        """Return the regions in which at least one node reports its traffic."""
        return {region for _, region, _ in self.traffic_reports()}
