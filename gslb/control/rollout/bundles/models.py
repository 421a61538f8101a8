"""The state of bundles at a node, in its report and in the admin API."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from annotated_types import MaxLen
from pydantic import Strict, StrictStr, StringConstraints

from gslb.admin.request_schema import ChangeQuery
from gslb.common.report_fields import ReportField, declare_field
from gslb.config.files.bundle import MANIFEST_MAX
from gslb.config.files.revisions import VERSION_MAX
from gslb.control.rollout.models import Text
from gslb.model.findings import ConfigFinding
from gslb.model.keys import doc

BundleVersion = Annotated[
    str, StringConstraints(strict=True, max_length=VERSION_MAX, pattern=r"^[0-9a-f-]*$")
]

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
class BundlePreview:
    """What a bundle would change at a node."""

    settings: Annotated[Sequence[str], doc("the keys whose values change")] = ()
    changes: Annotated[Sequence[str], doc("the changes for clients, as in `gslb plan`")] = ()
    notes: Annotated[Sequence[str], doc("the new notes of `gslb check`")] = ()
    findings: Annotated[Sequence[ConfigFinding], doc("what the operator has yet to accept")] = ()
    revokes: Annotated[Sequence[str], doc("the credentials in use that it would revoke")] = ()
    revoked: Annotated[
        Sequence[str], doc("the fingerprints of revoked tokens and node keys, for its manifest")
    ] = ()
