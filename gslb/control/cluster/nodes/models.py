"""The state of a node and its processes in `/status`, and what it reports about itself."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Literal

from pydantic import StringConstraints

from gslb.common.report_fields import Entries, Name, ReportField, declare_field
from gslb.model import State, TrafficWeight
from gslb.model.keys import doc
from gslb.runtime.old_worker_table import OldWorker

SUMMARY_ENTRIES_MAX = 80  # more than config/compile/fingerprints.py makes
PASSWORD_FILES_MAX = 2000

SummaryValue = Annotated[
    str, StringConstraints(strict=True, max_length=64, pattern=r"^[A-Za-z0-9.+_-]+$")
]

# What all nodes should have in common; differences.py has the keys.
SUMMARY: ReportField[Mapping[str, str]] = declare_field(
    "summary",
    Annotated[Mapping[Name, SummaryValue], Entries(SUMMARY_ENTRIES_MAX)],
    default={},
    from_any_region=True,
    is_urgent=False,
)

# The fingerprint of each password file that a region node uses, by its name in the configuration.
PASSWORD_FILES: ReportField[Mapping[str, str]] = declare_field(
    "password_files",
    Annotated[Mapping[Name, SummaryValue], Entries(PASSWORD_FILES_MAX)],
    default={},
    from_any_region=True,
    is_urgent=False,
)


# GET /status


@dataclass(frozen=True, slots=True)
class ServiceStateSummary:
    """The state of a service in one region."""

    state: State
    reason: str
    traffic_weight: TrafficWeight


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessStatus:
    """One process of a node."""

    role: Annotated[str, doc("`control`, `prober` or `worker`")]
    index: Annotated[int, doc("identifies the process in metrics, also after it is replaced")]
    title: Annotated[str, doc("its name in messages, such as `DNS worker 1`")]
    pid: int
    ready: bool
    plan_generation: Annotated[int, doc("the generation of the configuration that it uses")]
    behind: Annotated[bool, doc("whether it has yet to apply a change from control")] = False


@dataclass(frozen=True, slots=True, kw_only=True)
class FailedTask:
    """A background task that has failed and was restarted."""

    process: Annotated[str, doc("the title of its process")]
    task: str
    failures: int
    error: Annotated[str, doc("the last error")]
    since_s: Annotated[float, doc("the time since the first failure")]
    age_s: Annotated[float, doc("the time since the last failure")]


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatus:
    """The identity of a node, and the state of its processes."""

    node: Annotated[str, doc("such as `edge-1`, or `eu-west/host-a` for a region node")]
    role: Literal["edge", "region"]
    version: str = ""
    uptime_s: Annotated[float, doc("the time since the control process started")] = 0.0
    status_generation: Annotated[int, doc("the generation of the current health state")] = 0
    stale: Annotated[bool, doc("whether the node uses the last good health state")] = False
    draining: Annotated[bool, doc("whether this node's region is draining")] = False
    services: Annotated[
        Mapping[str, ServiceStateSummary],
        doc("by `service@region`: those that are down, overridden or have a reduced share"),
    ] = field(default_factory=dict)
    admin_socket: Annotated[
        str | None, doc("the path of the admin API's Unix socket; null if it can't be created")
    ] = ""
    processes: Sequence[ProcessStatus] = ()
    old_workers: Sequence[OldWorker] = ()
    failed_tasks: Annotated[Sequence[FailedTask], doc("those of the last hour")] = ()
    restarts_refused: Annotated[int, doc("the number of restarts in place that were refused")] = 0
    dns_loop: Annotated[
        Literal["compiled", "python"] | None,
        doc("the loop that answers DNS over UDP; null for a region node"),
    ] = None
    dns_loop_reason: Annotated[str, doc("why the compiled loop is not used")] = ""


@dataclass(frozen=True, slots=True)
class WorkerStatus:
    """The problems of a node's workers."""

    problems: Annotated[
        Sequence[str], doc("the workers that don't respond, are behind, or are at a limit")
    ] = ()


@dataclass(frozen=True, slots=True)
class NodeMonitorStatus:
    """The problems of nodes and hosts."""

    node_problems: Annotated[
        Sequence[str], doc("differences between nodes, and resources that are low on this host")
    ] = ()
