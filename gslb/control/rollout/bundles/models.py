"""The state of bundles at a node, in its report and in the admin API."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Annotated

from annotated_types import MaxLen
from pydantic import Strict, StrictStr, StringConstraints

from gslb.common.remarks import Remark
from gslb.common.report_fields import ReportField, declare_field
from gslb.config.files.bundle import MANIFEST_MAX
from gslb.control.rollout.models import RegionChanges, Text
from gslb.model.findings import ConfigFinding
from gslb.model.keys import doc

Digest = Annotated[str, StringConstraints(strict=True, max_length=64, pattern=r"^[0-9a-f]*$")]
_Signed = Annotated[str, Strict(), MaxLen(MANIFEST_MAX)]

# Receivers verify both manifests, so no node can invent one. Only the nodes that `gslb apply` talks
# to pass on its steps, but all keep and pass on the newest confirmation.
STEP: ReportField[str] = declare_field("step", _Signed, default="", from_any_region=True)
CONFIRMATION: ReportField[str] = declare_field(
    "confirmation", _Signed, default="", from_any_region=True
)


@dataclass(frozen=True, slots=True)
class BundleRequest:
    """The texts that a node can supply, and those that it wants from the node `supplier`."""

    has: Annotated[tuple[Digest, ...], MaxLen(5)] = ()
    wants: Digest = ""
    supplier: Text = ""


BUNDLE_REQUEST: ReportField[BundleRequest] = declare_field(
    "bundle_request", BundleRequest, default=BundleRequest(), from_any_region=True
)
BUNDLE_TEXTS: ReportField[tuple[str, str]] = declare_field(
    "bundle_texts",
    tuple[Digest, StrictStr],
    default=("", ""),
    from_any_region=True,
    readers="on_demand",
    is_urgent=False,
)


# The admin API


@dataclass(frozen=True, slots=True, kw_only=True)
class BundlePreview:
    """What a bundle would change at a node."""

    settings: Annotated[Sequence[str], doc("the keys whose values change")] = ()
    changes: Annotated[Sequence[str], doc("the changes for clients, as in `gslb plan`")] = ()
    notes: Annotated[Sequence[str], doc("the new notes of `gslb check`")] = ()
    findings: Annotated[Sequence[ConfigFinding], doc("what the operator has yet to accept")] = ()
    revokes: Annotated[Sequence[str], doc("the credentials in use that it would revoke")] = ()
    affects_regions: Annotated[bool, doc("whether a node of a region must try it")] = False
    regions: RegionChanges = field(default_factory=RegionChanges)
    packed: Annotated[str, doc("the compressed texts, if the request had only their digest")] = ""
    is_active: Annotated[bool, doc("whether it is the version in use, which changes nothing")] = (
        False
    )
    effects: Annotated[Sequence[Remark] | None, doc("`changes`, by subject")] = None
    new_notes: Annotated[Sequence[Remark] | None, doc("`notes`, by subject")] = None
