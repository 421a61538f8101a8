"""The revisions of a node, saved in its state directory. control/rollout/transitions.py changes them."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from gslb.common.json_documents import from_json
from gslb.config.files.texts import Revision
from gslb.health.passive.client_errors import ErrorLevel, SeenTraffic
from gslb.store.directory import StateDirectory

STATE_FILE: Final = "configuration"
AUTHOR_MAX = 100  # characters
VERSION_MAX = 64
NOTHING = Revision()

CandidatePhase = Literal["checking", "staged", "trying", "passed", "ended"]


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """What worked before a trial began. Only a loss of that counts against the candidate.

    Attributes:
        watch_s: How long the trial lasts.
        problems: The node's own problems that it had already.
        accepted: The findings that the operator has accepted. These don't end the trial.
        errors: The errors of the services whose clients are watched.
        served: By service, the client networks that changed rules must not deny.
        is_from_peers: Whether `errors` are from the other regions of services that this one joins.
            Then every network counts for the services in `served`.
        answered: The services that an edge has answered without SERVFAIL, if they are watched.
        has_too_few_clients: Whether its clients should be watched, but can't be.
    """

    watch_s: float = 0.0
    problems: tuple[str, ...] = ()
    accepted: tuple[str, ...] = ()
    errors: Mapping[str, ErrorLevel] = field(default_factory=dict)
    served: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    is_from_peers: bool = False
    answered: tuple[str, ...] = ()
    has_too_few_clients: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class CandidateRevision:
    """A revision that isn't confirmed at this node.

    Attributes:
        revision: Its `packed` is "" until the texts have arrived.
        kind: `gslb apply` extends its trial deadline, and confirms it. The node confirms the others
            itself: its files, a revision that the cluster has confirmed, or its previous one.
        author: The operator.
        is_judged: Whether the node returns to the confirmed revision if its clients fare worse.
        accepted: The values of `--accept`, and the whole names of the findings that they cover.
        affects_clients: Whether the node may answer requests differently.
        changes_region: Whether the balancer of its region has other settings.
        needs_restart: Whether its trial begins with a restart in place.
        baseline: Kept across that restart.
        joins: The services that its region joins, each with a region that already has it.
        levels: Its errors in the services that other regions join, which compare themselves with it.
        edges: The edges that `gslb apply` has told to try it.
        watched_edges: How many these were when the node last watched the clients of `joins`; None
            if it needn't watch them again.
        seen: The traffic with which it has passed.
        is_aborted: Whether `gslb apply` has ended it, and not the node.
        reason: Why it has ended.
        findings: What the operator must accept to get past that reason.
    """

    revision: Revision
    kind: Literal["apply", "reload", "catch-up", "rollback"]
    phase: CandidatePhase = "trying"
    author: str = ""
    is_judged: bool = False
    accepted: tuple[str, ...] = ()
    affects_clients: bool = False
    changes_region: bool = False
    needs_restart: bool = False
    baseline: Baseline = field(default_factory=Baseline)
    joins: Mapping[str, str] = field(default_factory=dict)
    levels: Mapping[str, ErrorLevel] = field(default_factory=dict)
    edges: tuple[str, ...] = ()
    watched_edges: int | None = None
    seen: SeenTraffic | None = None
    is_aborted: bool = False
    reason: str = ""
    findings: tuple[str, ...] = ()

    @property
    def version(self) -> str:
        return self.revision.version

    @property
    def is_from_apply(self) -> bool:
        return self.kind == "apply"


@dataclass(frozen=True, slots=True)
class Declined:
    """Why a node doesn't use its files, or the newest confirmed bundle.

    Attributes:
        version: Their version; "" if the files are invalid.
        cause: A start tries again what was "refused" before it ran, but only a reload what has
            "failed" its trial. A bundle stays away after a "rollback" until there is a newer one.
    """

    version: str = ""
    reason: str = ""
    cause: Literal["refused", "failed", "rollback"] = "refused"


@dataclass(frozen=True, slots=True, kw_only=True)
class Revisions:
    """The state of a node's configuration.

    Attributes:
        confirmed: The revision to which the node returns.
        previous: The one that was confirmed before it, for a rollback.
        candidate: That of an apply stays here after it has ended, so that the command learns why.
        newest: The newest bundle that was confirmed in the cluster. It has texts only until the node
            uses it, and only a version once its key has been removed.
        has_missed_one: Whether the node was outdated when that key was removed.
        is_joining: The node has started with a deploy.pub but without state, so its files may be
            years old. This lasts until it uses a confirmed bundle, or hears that there is none.
        highest: The highest version of any attempt that the node has seen. No lower one begins.
        overruled: What was lost because the operator of the newest bundle hadn't seen it; else "".
        restart: The state of a restart in place that the active revision needs.
        trusted: The fingerprints of the credentials with which the node has last run.
        files: The version of its files at the last reload, even if it has ignored them.
    """

    confirmed: Revision = NOTHING
    previous: Revision = NOTHING
    candidate: CandidateRevision | None = None
    declined: Declined = field(default_factory=Declined)
    newest: Revision = NOTHING
    has_missed_one: bool = False
    is_joining: bool = False
    highest: str = ""
    overruled: str = ""
    restart: Literal["", "due", "begun"] = ""
    trusted: tuple[str, ...] = ()
    files: str | None = None

    @classmethod
    def saved(cls, directory: StateDirectory) -> Revisions:
        """Read the saved state. It is empty if the state directory is new."""
        states = [cls()]
        directory.restore(STATE_FILE, lambda data: states.append(from_json(cls, data)))
        return states[-1]

    @property
    def pending(self) -> CandidateRevision | None:
        """The candidate, unless it has ended."""
        return self.candidate if self.candidate and self.candidate.phase != "ended" else None

    @property
    def on_trial(self) -> CandidateRevision | None:
        """The candidate, if the node should use it."""
        candidate = self.candidate
        return candidate if candidate and candidate.phase in {"trying", "passed"} else None

    @property
    def active(self) -> Revision:
        """The revision that the node should use."""
        return self.on_trial.revision if self.on_trial else self.confirmed

    @property
    def is_from_apply(self) -> bool:
        return self.pending is not None and self.pending.is_from_apply

    @property
    def has_bundles(self) -> bool:
        """Whether a node with a deploy.pub ignores its YAML files."""
        return bool(self.newest.version or self.confirmed.manifest) or self.is_from_apply

    @property
    def is_outdated(self) -> bool:
        """Whether a newer revision is confirmed, which may have revoked credentials."""
        newest = self.newest
        if not newest.manifest:
            return self.has_missed_one
        declined = self.declined
        is_rolled_back = declined.cause == "rollback" and declined.version == newest.version
        return newest.version != self.confirmed.version and not is_rolled_back


class LoadedRevision(NamedTuple):
    """What a Config was made from.

    Attributes:
        credentials: Its "own", those of the "confirmed" revision, or its own and the shared keys of
            the one before it, for an "overlap": see credentials.py.
    """

    version: str
    credentials: Literal["own", "confirmed", "overlap"] = "own"

    @classmethod
    def of(cls, revisions: Revisions) -> LoadedRevision:
        """Return what a node in this state should use."""
        is_provisional = revisions.on_trial is not None and revisions.is_from_apply
        return cls(revisions.active.version, "confirmed" if is_provisional else "own")
