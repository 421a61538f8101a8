"""The problems that a node reports to the other nodes."""

from __future__ import annotations

from typing import Annotated, NamedTuple

from annotated_types import MaxLen, Predicate
from pydantic import Strict

from gslb.common.report_fields import (
    PRINTABLE,
    Count,
    Entries,
    ReportField,
    Row,
    UnixSeconds,
    declare_field,
)
from gslb.model.alerts import AlertLevel

ROWS_MAX = 20  # problems in one report
DISPLACED_MAX = 200
TEXT_MAX = 300  # characters in a report

Text = Annotated[str, Strict(), MaxLen(TEXT_MAX), PRINTABLE]


class ProblemRow(NamedTuple):
    """One problem in a report. See Problem for the fields."""

    rule: Text
    component: Annotated[Text, Predicate(lambda text: bool(text.strip()))]
    level: AlertLevel
    since_unix_s: UnixSeconds
    text: Text


PROBLEMS: ReportField[tuple[ProblemRow, ...]] = declare_field(
    "problems",
    Annotated[tuple[Row[ProblemRow], ...], Entries(ROWS_MAX)],
    default=(),
    from_any_region=True,
)
# The digests of problems that were in an earlier report and still last. Their alerts must not end.
DISPLACED: ReportField[tuple[int, ...]] = declare_field(
    "displaced_problems",
    Annotated[tuple[Count, ...], Entries(DISPLACED_MAX)],
    default=(),
    from_any_region=True,
)
