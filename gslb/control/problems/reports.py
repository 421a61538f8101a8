"""The problems that a node reports to the other nodes."""

from collections.abc import Mapping
from typing import Annotated, NamedTuple

from annotated_types import MaxLen, Predicate
from pydantic import Strict

from gslb.common.report_fields import (
    PRINTABLE,
    Entries,
    OrDefault,
    ReportField,
    Row,
    UnixSeconds,
    declare_field,
)
from gslb.model.alerts import AlertLevel, RuleName
from gslb.model.problems import ProblemState

ROWS_MAX = 5000  # problems of one node; five times as many as there can be alerts
TEXT_MAX = 300  # characters in a report
PARTS_MAX = 16  # fields of a subject, and details

Text = Annotated[str, Strict(), MaxLen(TEXT_MAX), PRINTABLE]


class ProblemRow(NamedTuple):
    """One problem in a report. See Problem for the fields.

    `headline` and `details` together are no longer than TEXT_MAX.
    """

    rule: Annotated[RuleName, Strict(), MaxLen(TEXT_MAX), PRINTABLE]
    component: Annotated[Text, Predicate(lambda text: bool(text.strip()))]
    level: AlertLevel
    since_unix_s: UnixSeconds
    headline: Text
    subject: OrDefault[Annotated[Mapping[Text, Text], Entries(PARTS_MAX)] | None] = None
    details: OrDefault[Annotated[tuple[Text, ...], Entries(PARTS_MAX)]] = ()
    state: OrDefault[ProblemState] = ProblemState.ACTIVE


PROBLEMS: ReportField[tuple[ProblemRow, ...]] = declare_field(
    "problems",
    Annotated[tuple[Row[ProblemRow], ...], Entries(ROWS_MAX)],
    default=(),
    from_any_region=True,
)
