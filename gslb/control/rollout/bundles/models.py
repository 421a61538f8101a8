"""The state of bundles at a node, in its report and in the admin API."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Annotated

from annotated_types import MaxLen
from pydantic import Strict, StrictStr, StringConstraints

from gslb.admin.request_schema import ChangeQuery
from gslb.common.report_fields import Displayed, ReportField, declare_field
from gslb.config.files.accepted import VERSION_MAX
from gslb.config.files.bundle import MANIFEST_MAX, Manifest
from gslb.config.files.deploy_keys import PUBLIC_KEYS_MAX
from gslb.model.keys import doc

TEXT_MAX = 1000  # characters
KEY_PREFIX = 8  # this many characters of a public key identify it in a report
RESTART_KEYS_MAX = 20

BundleVersion = Annotated[
    str, StringConstraints(strict=True, max_length=VERSION_MAX, pattern=r"^[0-9a-f-]*$")
]
Text = Annotated[str, Displayed(TEXT_MAX)]


@dataclass(frozen=True, slots=True, kw_only=True)
class BundleState:
    """How far a node has got with the newest bundle."""

    uses: Annotated[BundleVersion, doc("the version in use; empty for the node's files")] = ""
    newest: Annotated[BundleVersion, doc("the newest version that the node knows")] = ""
    rolled_back: Annotated[bool, Strict(), doc("whether the newest version is rolled back")] = False
    wants: Annotated[BundleVersion, doc("a version whose texts it needs from another node")] = ""
    pending: Annotated[Text, doc("what the newest version waits for")] = ""
    refused: Annotated[Text, doc("why the node has refused it, or its rollback")] = ""
    needs_restart: Annotated[
        tuple[Text, ...], MaxLen(RESTART_KEYS_MAX), doc("the settings that need a restart")
    ] = ()
    keys: Annotated[
        tuple[Text, ...], MaxLen(PUBLIC_KEYS_MAX), doc("the beginning of each key in `deploy.pub`")
    ] = ()


BUNDLE: ReportField[BundleState | None] = declare_field(
    "bundle", BundleState, default=None, from_any_region=True
)
# The signed manifest of the newest bundle. Receivers verify it, so no node can invent a version.
MANIFEST: ReportField[str] = declare_field(
    "manifest", Annotated[str, Strict(), MaxLen(MANIFEST_MAX)], default="", from_any_region=True
)


@dataclass(frozen=True, slots=True)
class BundleRequest:
    """The versions that a node can supply, and the one that it wants from the node `supplier`."""

    has: Annotated[tuple[BundleVersion, ...], MaxLen(2)] = ()
    wants: BundleVersion = ""
    supplier: Text = ""


BUNDLE_REQUEST: ReportField[BundleRequest] = declare_field(
    "bundle_request", BundleRequest, default=BundleRequest(), from_any_region=True
)
# The version of a bundle, and its two lines.
BUNDLE_TEXTS: ReportField[tuple[str, str, str]] = declare_field(
    "bundle_texts",
    tuple[BundleVersion, StrictStr, StrictStr],
    default=("", "", ""),
    from_any_region=True,
    readers="on_demand",
    is_urgent=False,
)


# The admin API


class BundleQuery(ChangeQuery):
    """The parameters of `POST /bundle`."""

    after: Annotated[
        str, doc("the highest version that the sender has seen; a node with a higher one refuses")
    ] = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class BundleOverview:
    """The bundles in the cluster, as one node sees them."""

    node: Annotated[str, doc("the node that responds")]
    cluster: str
    highest: Annotated[str, doc("a new bundle needs a higher version")] = ""
    newest: Annotated[Manifest | None, doc("the newest bundle")] = None
    nodes: Annotated[dict[str, BundleState], doc("the nodes that report, including this one")]
    unreachable: Annotated[Sequence[str], doc("the nodes, edges and regions that don't")] = ()
    report_age_s: Annotated[
        dict[str, float], doc("the time since the last report of each other node arrived")
    ] = field(default_factory=dict)
    has_redis: Annotated[bool, doc("whether nodes can pass bundles to each other")] = True
    is_starting: Annotated[bool, doc("whether reports of other nodes may yet arrive")] = False


@dataclass(frozen=True, slots=True, kw_only=True)
class BundlePreview:
    """What a bundle would change at a node."""

    settings: Annotated[Sequence[str], doc("the keys whose values change")] = ()
    changes: Annotated[Sequence[str], doc("the changes for clients, as in `gslb plan`")] = ()
    needs_confirmation: Annotated[Sequence[str], doc("why it needs `--accept`")] = ()
