"""The settings that all alert rules share."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Literal

from gslb.model.keys import doc
from gslb.model.units import Duration, DurationRange

RECEIVERS_MAX = 32

AlertLevel = Literal["page", "ticket"]
Wait = Annotated[Duration, DurationRange("0s", "7d")]


@dataclass(frozen=True, slots=True)
class AlertRule:
    """When a problem becomes an alert, and how urgent it is.

    All rules have these keys, and some have more. The defaults of `for` and `level` are listed
    above.
    """

    for_s: Annotated[Wait, doc("how long the condition must hold before the alert fires")] = 0.0
    keep_s: Annotated[
        Wait, doc("how long the condition must be false before the alert is resolved")
    ] = 30.0
    level: Annotated[
        AlertLevel,
        doc(
            "`page` if clients are affected or the next fault would affect them; a `ticket` can "
            "wait"
        ),
    ] = "ticket"
    enabled: Annotated[bool, doc("false disables the rule")] = True
