"""The evidence behind a region's state, as the admin API shows it."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated

from gslb.model import State
from gslb.model.keys import doc

OWN_PROBE = "probe"


@dataclass(frozen=True, slots=True)
class Evidence:
    """What one source reports about a region."""

    message: Annotated[str, doc("the reported state, followed by details")]
    age_s: Annotated[float | None, doc("the time since the report; null before the first probe")]
    state: State = State.UNKNOWN
    observer: Annotated[str | None, doc("the node that probes; null for a self-report")] = None


RegionEvidence = Annotated[
    Mapping[str, Evidence],
    doc("by source: `probe` (of this node), `self-report (NODE)` or `view of NODE`"),
]
