"""The request of `POST /overrides`. health/overrides.py explains the fields."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Literal

from annotated_types import Ge, Le, MaxLen, MinLen
from pydantic import Strict

from gslb.common.lww_map import TOMBSTONES_PER_ENTRY
from gslb.common.report_fields import Entries, ReportField, declare_field
from gslb.health.overrides import OVERRIDES_MAX, PERCENT_MAX, TEXT_MAX, WEIGHT, Override
from gslb.model.keys import StrictModel, doc
from gslb.model.units import Duration, DurationRange


@dataclass(frozen=True, slots=True)
class OverrideChange:
    """An operator's request to set or remove an override.

    Attributes:
        target: The target, as the operator wrote it.
        action: See Override.
        reason: The reason.
        author: The operator.
        duration_s: When the override expires; None for never.
        sessions_until_s: When the sessions must leave a draining region; None for never.
        break_glass: Set it even if it breaks a safety rule.
    """

    target: str
    action: str
    reason: str = ""
    author: str = ""
    duration_s: float | None = None
    sessions_until_s: float | None = None
    break_glass: bool = False


class OverrideRequest(StrictModel):
    """Sets an override. The action `auto` removes the one on exactly this target."""

    target: Annotated[
        str,
        MinLen(1),
        MaxLen(800),
        doc("`eu-west`, `www.example.com@eu-west` or `eu-west/web/web-1`"),
    ]
    action: Annotated[
        Literal["drain", "up", "down", "auto", "weight"], doc("`auto` ends the override")
    ]
    percent: Annotated[
        Annotated[float, Strict(False), Ge(0), Le(PERCENT_MAX)] | None,
        doc(
            "with `weight`: the share of its usual clients that it gets; "
            "without it, the override ends"
        ),
    ] = None
    reason: Annotated[str, MaxLen(TEXT_MAX), doc("the reason, for others")] = ""
    author: Annotated[str, MaxLen(TEXT_MAX), doc("who wants it, if the token doesn't say that")] = (
        ""
    )
    lasting: Annotated[
        Annotated[Duration, DurationRange("1s", "366d")] | None, doc("how long, as `2h`", "for")
    ] = None
    sessions_until: Annotated[
        Annotated[Duration, DurationRange("0s", "366d")] | None,
        doc("with the drain of a region: after this time, its sessions have to leave, too"),
    ] = None
    break_glass: Annotated[bool, doc("ignore the safety rules; this is recorded")] = False

    def to_change(self) -> OverrideChange:
        action: str = self.action
        if action == "weight" and self.percent is None:
            action = f"{WEIGHT}auto"
        elif action == "weight":
            action = f"{WEIGHT}{self.percent:.2f}".rstrip("0").rstrip(".")
        return OverrideChange(
            target=self.target,
            action=action,
            reason=self.reason,
            author=self.author or "somebody",
            duration_s=self.lasting,
            sessions_until_s=self.sessions_until,
            break_glass=self.break_glass,
        )


# ---------------------------------------------------------------- reports
OVERRIDES: ReportField[tuple[Override, ...]] = declare_field(
    "overrides",
    Annotated[tuple[Override, ...], Entries(OVERRIDES_MAX * (TOMBSTONES_PER_ENTRY + 1))],
    default=(),
)
# Whether a draining region node has no clients left; None if it doesn't drain.
DRAINED: ReportField[bool | None] = declare_field(
    "drained", Annotated[bool, Strict()], default=None
)
