"""The state of a node's configuration, in its reports to other nodes and in `GET /status`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Annotated, Literal

from annotated_types import MaxLen
from pydantic import Strict

from gslb.common.report_fields import (
    Displayed,
    Entries,
    Quantity,
    ReportField,
    Row,
    UnixMilliseconds,
    declare_field,
)
from gslb.config.files.bundle import Manifest
from gslb.config.files.revisions import AUTHOR_MAX, VERSION_MAX
from gslb.model.keys import doc

TEXT_MAX = 1000  # characters
KEY_PREFIX = 8  # this many characters of a public key identify it in a report
UNKNOWN_VERSION = "unknown"  # of a node whose heartbeat has arrived, but no valid report
NAMES_MAX = 20  # settings or keys in a report
RISES_MAX = 20  # services in a report

# An overlong text is cut: a node without a valid report would count as stopped.
Version = Annotated[str, Displayed(VERSION_MAX)]
Text = Annotated[str, Displayed(TEXT_MAX)]
Names = Annotated[tuple[Version, ...], MaxLen(NAMES_MAX)]


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigurationState:
    """The active revision of a node, and how far it has got with the latest one."""

    version: Annotated[Version, doc("a digest of the active files, or the bundle's version")] = ""
    latest: Annotated[Version, doc("the last version from its source")] = ""
    source: Annotated[Literal["files", "bundles"], doc("`gslb apply` sends bundles")] = "files"
    pending: Annotated[Text, doc("what the latest version waits for")] = ""
    refused: Annotated[Text, doc("why the node has refused it")] = ""
    activating: Annotated[bool, Strict(), doc("whether it is switching or restarting")] = False
    watching: Annotated[bool, Strict(), doc("whether its clients may yet make it go back")] = False
    undone: Annotated[bool, Strict(), doc("whether they have fared worse with the latest one")] = (
        False
    )
    note: Annotated[Text, doc("why it couldn't watch its clients with the active version")] = ""
    rolled_back: Annotated[Version, doc("the version of the last rollback")] = ""
    needs_restart: Annotated[Names, doc("the changed settings that need a restart")] = ()
    keys: Annotated[Names, doc("the beginning of each key in `deploy.pub`")] = ()
    secrets_unread: Annotated[Text, doc("why the last reload has left the old secrets")] = ""
    reload_due: Annotated[
        bool, Strict(), doc("whether the node has just started, and has yet to reload")
    ] = False


@dataclass(frozen=True, slots=True)
class ConfigurationReport:
    """What a node tells the others.

    Attributes:
        since_ms: When it has activated its revision, on its own clock.
        problem: What has been wrong since then; "" if nothing.
        changes_region: Whether the latest version changes the balancer of its region; None if it
            doesn't know yet.
        rises: By service, how much its errors have risen while another node watches a revision.
    """

    state: ConfigurationState
    since_ms: UnixMilliseconds
    problem: Text = ""
    changes_region: Annotated[bool, Strict()] | None = None
    rises: Annotated[Mapping[Text, Quantity], Entries(RISES_MAX)] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class RollbackReport:
    """The latest rollback that a node knows: `author` has rolled back `version` at `at_ms`."""

    version: Version
    at_ms: UnixMilliseconds
    author: Annotated[str, Displayed(AUTHOR_MAX)]


CONFIGURATION: ReportField[ConfigurationReport | None] = declare_field(
    "configuration", ConfigurationReport, default=None, from_any_region=True
)
ROLLBACK: ReportField[RollbackReport | None] = declare_field(
    "rollback", Row[RollbackReport], default=None, from_any_region=False
)


# Status


@dataclass(frozen=True, slots=True, kw_only=True)
class RolloutOverview:
    """The revisions in the cluster, as one node sees them."""

    node: Annotated[str, doc("the node that responds")]
    cluster: str
    own: Annotated[ConfigurationState, doc("its state")]
    others: Annotated[dict[str, ConfigurationState], doc("the other nodes that report")]
    highest: Annotated[str, doc("a new bundle needs a higher version")] = ""
    newest: Annotated[Manifest | None, doc("the newest bundle")] = None
    unreachable: Annotated[Sequence[str], doc("the silent nodes, edges and regions")] = ()
    report_age_s: Annotated[
        dict[str, float], doc("the time since the last report of each other node arrived")
    ] = field(default_factory=dict)
    has_redis: Annotated[bool, doc("whether nodes can pass changes to each other")] = True
    is_starting: Annotated[bool, doc("whether reports of other nodes may yet arrive")] = False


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
