"""The revisions of a node, saved in its state directory. control/rollout/ changes them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, Literal

from gslb.common.json_documents import from_json
from gslb.config.files.texts import Revision
from gslb.health.client_errors import ErrorLevel
from gslb.store.directory import StateDirectory

STATE_FILE: Final = "configuration"
BUNDLE_FILE: Final = "bundle"  # the newest bundle that the node knows, even if it doesn't use it
AUTHOR_MAX = 100  # characters
VERSION_MAX = 64
NOTHING = Revision()


@dataclass(frozen=True, slots=True)
class Rollback:
    """An operator's rollback of a configuration, on all nodes. The latest one applies.

    Attributes:
        version: The version that was rolled back, or "" for none.
        at_ms: When, as Unix time.
        author: The operator.
    """

    version: str = ""
    at_ms: int = 0
    author: str = ""


NO_ROLLBACK = Rollback()


@dataclass(frozen=True, slots=True, kw_only=True)
class Baseline:
    """What worked before a revision became active. Only a loss of that counts against it.

    Attributes:
        served_pools: The pools that had a server.
        was_isolated: Whether the node reached no region.
        watch_s: For how long a loss of servers, or more errors, roll the revision back.
        accepted: The findings that the operator has accepted. These don't roll it back.
        errors: The errors of the services whose clients are watched.
        answered: The services that an edge has answered without SERVFAIL, if they are watched.
        has_too_few_clients: Whether its clients should be watched, but can't be.
    """

    served_pools: tuple[str, ...] = ()
    was_isolated: bool = False
    watch_s: float = 0.0
    accepted: tuple[str, ...] = ()
    errors: Mapping[str, ErrorLevel] = field(default_factory=dict)
    answered: tuple[str, ...] = ()
    has_too_few_clients: bool = False


@dataclass(frozen=True, slots=True)
class Revisions:
    """The state of a node's configuration.

    Attributes:
        active: The revision in use.
        previous: The last one that worked before it. It is used up when the node returns to it.
        latest: The last version from the source: the active one, or one that waits or was refused.
        failure: Why the node has left that version by itself; "" if it hasn't.
        rollback: The latest rollback by an operator.
        phase: "joining" if the node has found the active revision at its start, and must ask its
            peers before it serves; "restarting" until a restart in place has completed it.
        baseline: Kept across that restart, if the revision is new.
        findings: Those behind the `failure`, if it is about what clients got.
    """

    active: Revision = NOTHING
    previous: Revision = NOTHING
    latest: str = ""
    failure: str = ""
    rollback: Rollback = NO_ROLLBACK
    phase: Literal["serving", "joining", "restarting"] = "serving"
    baseline: Baseline | None = None
    findings: tuple[str, ...] = ()

    @classmethod
    def saved(cls, directory: StateDirectory) -> Revisions:
        """Read the saved state. It is empty if the state directory is new."""
        states = [cls()]
        directory.restore(STATE_FILE, lambda data: states.append(from_json(cls, data)))
        return states[-1]
