"""The state of a node's configuration, in its reports to other nodes and in `GET /status`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Annotated, Literal

from gslb.common.report_fields import Displayed, ReportField, Row, UnixMilliseconds, declare_field
from gslb.config.files.accepted import AUTHOR_MAX, VERSION_MAX
from gslb.model.keys import doc

PROBLEM_MAX = 1000  # characters

# An overlong text is cut: a node without a valid report would count as stopped.
Version = Annotated[str, Displayed(VERSION_MAX)]


@dataclass(frozen=True, slots=True)
class ConfigurationReport:
    """The configuration that a node uses.

    Attributes:
        since_ms: When the node began to use it, on the node's own clock.
        problem: What has been wrong since then; "" if nothing.
        refused: The version of a newer configuration that would leave its clients without servers,
            or of a bundle that it has refused for any reason.
    """

    since_ms: UnixMilliseconds
    version: Version = ""
    problem: Annotated[str, Displayed(PROBLEM_MAX)] = ""
    refused: Version = ""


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
class ConfigurationState:
    """The active configuration of a node, and the state of a new one."""

    version: Annotated[str, doc("a digest of the active files, or the version of the bundle")] = ""
    source: Annotated[
        Literal["files", "bundles"], doc("where it comes from; `gslb apply` sends bundles")
    ] = "files"
    refused: Annotated[str, doc("why the configuration on disk was refused; otherwise empty")] = ""
    pending: Annotated[str, doc("what a new configuration waits for; empty if there is none")] = ""
    needs_restart: Annotated[
        Sequence[str], doc("the changed settings that take effect only after a restart")
    ] = ()
    reload_due: Annotated[
        bool, doc("whether the node has just started, and has yet to reload its configuration")
    ] = False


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
