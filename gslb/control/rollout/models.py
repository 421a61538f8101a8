"""The state of a node's configuration, in its reports to other nodes and in `GET /status`.

As elsewhere in reports and the API, a missing version or reason is "", and not None.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Literal

from annotated_types import MaxLen
from pydantic import Strict

from gslb.common.report_fields import Count, Displayed, Name, ReportField, declare_field
from gslb.config.files.bundle import manifest_of
from gslb.config.files.revisions import VERSION_MAX, CandidatePhase, CandidateRevision
from gslb.health.passive.client_errors import ErrorLevel, SeenTraffic
from gslb.model.keys import doc

TEXT_MAX = 1000  # characters
KEY_PREFIX = 8  # this many characters of a public key identify it in a report
NAMES_MAX = 20  # settings, keys, services or findings in a report

# An overlong text is cut: a node without a valid report would count as stopped.
Version = Annotated[str, Displayed(VERSION_MAX)]
Text = Annotated[str, Displayed(TEXT_MAX)]
Names = Annotated[tuple[Text, ...], MaxLen(NAMES_MAX)]
Flag = Annotated[bool, Strict()]


@dataclass(frozen=True, slots=True, kw_only=True)
class CandidateState:
    """A revision that a node hasn't confirmed."""

    version: Version
    phase: CandidatePhase
    author: Text = ""
    # CandidateRevision.is_from_apply, under the name that other versions send and read.
    is_leased: Annotated[Flag, doc("whether `gslb apply` confirms it, and not the node")] = False
    is_rollback: Annotated[Flag, doc("whether it is the revision before the confirmed one")] = False
    affects_clients: Annotated[Flag, doc("whether the node may answer differently")] = False
    changes_region: Annotated[Flag, doc("whether its own balancer has other settings")] = False
    needs_restart: Annotated[Flag, doc("whether its trial begins with a restart in place")] = False
    has_too_few_clients: Annotated[Flag, doc("whether its trial can't compare error rates")] = False
    levels: Annotated[
        Mapping[Name, ErrorLevel], MaxLen(NAMES_MAX), doc("for the regions that join its services")
    ] = field(default_factory=dict)
    watched_edges: Annotated[
        Count | None, doc("if its region joins a service, it has passed only for this many edges")
    ] = None
    seen: Annotated[SeenTraffic | None, doc("the traffic with which it has passed")] = None
    is_aborted: Annotated[Flag, doc("whether `gslb apply` has ended it, and not the node")] = False
    reason: Annotated[Text, doc("why it has ended")] = ""
    findings: Annotated[Names, doc("what the operator must accept to get past that")] = ()

    @classmethod
    def of(cls, candidate: CandidateRevision) -> CandidateState:
        step = manifest_of(candidate.revision.manifest) if candidate.is_from_apply else None
        return cls(
            version=candidate.version,
            phase=candidate.phase,
            author=candidate.author,
            is_leased=candidate.is_from_apply,
            is_rollback=step is not None and step.is_rollback and step.previous_digest is None,
            affects_clients=candidate.affects_clients,
            changes_region=candidate.changes_region,
            needs_restart=candidate.needs_restart,
            has_too_few_clients=candidate.baseline.has_too_few_clients,
            levels=candidate.levels,
            watched_edges=candidate.watched_edges,
            seen=candidate.seen,
            is_aborted=candidate.is_aborted,
            reason=candidate.reason[:TEXT_MAX],
            findings=candidate.findings[:NAMES_MAX],
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationState:
    """The revisions of a node."""

    version: Annotated[Version, doc("a digest of the files in use, or the bundle's version")] = ""
    confirmed: Annotated[Version, doc("the version to which it returns if a trial fails")] = ""
    candidate: CandidateState | None = None
    newest: Annotated[Version, doc("the newest bundle that was confirmed in the cluster")] = ""
    highest: Annotated[Version, doc("a new attempt needs a higher version")] = ""
    source: Annotated[Literal["files", "bundles"], doc("`gslb apply` sends bundles")] = "files"
    declined: Annotated[Version, doc("its files or the newest bundle, if it doesn't use them")] = ""
    refused: Annotated[Text, doc("why it doesn't use what it should")] = ""
    activating: Annotated[Flag, doc("whether it is switching or restarting")] = False
    needs_restart: Annotated[Names, doc("the changed settings that need a restart")] = ()
    keys: Annotated[Names, doc("the beginning of each key in `deploy.pub`")] = ()
    unsaved: Annotated[Text, doc("why it can't write its revisions to its disk")] = ""
    reload_due: Annotated[Flag, doc("whether it has just started, and has yet to reload")] = False
    is_settled: Annotated[Flag, doc("whether it has had the time to hear all other nodes")] = False


CONFIGURATION: ReportField[ConfigurationState | None] = declare_field(
    "configuration", ConfigurationState, default=None, from_any_region=True
)


# The plan and the probes of `gslb apply`


@dataclass(frozen=True, slots=True, kw_only=True)
class RegionChanges:
    """What a revision means for the regions that have nodes of gslb."""

    changed: Annotated[Sequence[str], doc("the existing ones that must try it")] = ()
    joining: Annotated[Sequence[str], doc("those that gain a name or a check")] = ()
    leaving: Annotated[Sequence[str], doc("those that lose one")] = ()
    ttl_s: Annotated[float, doc("how long resolvers may still send clients to these")] = 0.0


@dataclass(frozen=True, slots=True, kw_only=True)
class TargetResult:
    """The result of a readiness probe."""

    id: Annotated[str, doc("the same in two revisions that define the probe alike")]
    finding: Annotated[str, doc("the value for `--accept`")]
    target: str
    region: Annotated[str | None, doc("null for a name server")] = None
    scope: Annotated[str | None, doc("a service's check or certificate, or an edge's own port")] = (
        None
    )
    ok: bool
    reason: str = ""
    has_replied: Annotated[bool, doc("whether a response has arrived, even a wrong one")] = False


@dataclass(frozen=True, slots=True)
class ProbeRound:
    """What an edge has reached just now."""

    results: Sequence[TargetResult] = ()


# Status


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutOverview:
    """The revisions in the cluster, as one node sees them."""

    node: Annotated[str, doc("the node that responds")]
    cluster: str
    own: Annotated[ConfigurationState, doc("its state")]
    others: Annotated[dict[str, ConfigurationState], doc("the other nodes that report")]
    report_age_s: Annotated[
        dict[str, float], doc("the time since the last report of each other node arrived")
    ] = field(default_factory=dict)
    confirmation: Annotated[str, doc("the signed manifest of the newest confirmed bundle")] = ""
    digests: Annotated[Sequence[str], doc("those of the texts that this node has")] = ()
    unreachable: Annotated[Sequence[str], doc("the silent nodes, edges and regions")] = ()
    stopped: Annotated[Sequence[str], doc("the nodes that have announced their stop")] = ()
    regions: Annotated[Sequence[str], doc("the regions that have nodes of gslb")] = ()
    has_redis: Annotated[bool, doc("whether nodes can pass changes to each other")] = True
    is_starting: Annotated[bool, doc("whether reports of other nodes may yet arrive")] = False
    holds: Annotated[Sequence[str], doc("the targets that are held for manual failback")] = ()


@dataclass(frozen=True, slots=True)
class ReloadCounts:
    """The number of reloads since the control process started, by result."""

    ok: int = 0
    refused: int = 0


@dataclass(frozen=True, slots=True)
class RolloutStatus:
    """The configuration in `GET /status`."""

    configuration: ConfigurationState = field(default_factory=ConfigurationState)
    reloads: ReloadCounts = field(default_factory=ReloadCounts)
