"""The problems that a node reports to the other nodes."""

from __future__ import annotations

from collections.abc import Mapping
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

ROWS_MAX = 5000  # problems of one node; five times as many as there can be alerts
TEXT_MAX = 300  # characters in a report
PARTS_MAX = 16  # of a subject, and of a text

Text = Annotated[str, Strict(), MaxLen(TEXT_MAX), PRINTABLE]


class ProblemRow(NamedTuple):
    """One problem in a report. See Problem for the fields.

    The previous version sends and reads only the columns up to `text`. To avoid sending the words
    twice, `spans` has the start and the end of the headline within `text`, and then of each detail.
    `is_capitalized` is whether the headline begins with a capital letter.
    """

    rule: Text
    component: Annotated[Text, Predicate(lambda text: bool(text.strip()))]
    level: AlertLevel
    since_unix_s: UnixSeconds
    text: Text
    subject: Annotated[Mapping[Text, Text], Entries(PARTS_MAX)] | None = None
    spans: Annotated[tuple[tuple[Count, Count], ...], Entries(PARTS_MAX)] = ()
    is_capitalized: Annotated[bool, Strict()] = False
    is_recovered: Annotated[bool, Strict()] = False


PROBLEMS: ReportField[tuple[ProblemRow, ...]] = declare_field(
    "problems",
    Annotated[tuple[Row[ProblemRow], ...], Entries(ROWS_MAX)],
    default=(),
    from_any_region=True,
)
