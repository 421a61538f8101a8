"""How many log-ins were lost: for each event and each kind of sessions, the tables, and whether gslb holds its bars."""

from __future__ import annotations

import json
import time
from collections.abc import Iterable, Sequence
from dataclasses import asdict, dataclass

from tests.lab.bench.sessions.events import EVENTS
from tests.support.sandbox import ROOT

SHARED = "shared store"
COLUMNS = {
    "cookie": "`cookie`",
    "learned": "`learned`",
    "header": "`header`",
    "immediate": "`cookie`, `failback: immediate`",
    SHARED: "state in a shared store",
}
PAGE = ROOT / "docs/howto/sessions.md"
PAGE_COLUMNS = (
    ("cookie", "`cookie`"),
    ("learned", "`learned`"),
    ("header", "`header`"),
    ("without Redis", "`header`, Redis down"),
    ("immediate", "`immediate`"),
    (SHARED, "shared store"),
)
MEASURED = "\n## Measured\n"  # the last heading of PAGE: `renew_page` writes what is below it
INTRO = """\
`make -C tests/lab sessions` runs a shop in two regions with three servers each. For each column, {customers} customers
log in and look at their account every 2 seconds. These are the sessions that they lost, measured on {date}:

- The servers keep sessions in memory, and lose them when they crash. In the last column, sessions are in a store.
- `immediate` is `cookie` with that `failback`: users who have moved lose their session again when they return.
- Each run was made with and without gslb's own Redis. Only `header` needs it, with a response within 20 ms.

"""


@dataclass(frozen=True, slots=True)
class Losses:
    """Of the customers of one column: log-ins lost, the most of one customer, and clicks that got no account."""

    dns: int
    front: int
    most: int
    errors: int

    @property
    def total(self) -> int:
        return self.dns + self.front


@dataclass(frozen=True, slots=True)
class Row:
    """One event; `redis`: whether gslb's Redis was there; `late`: sessions by a key that it named too late."""

    event: str
    redis: bool
    losses: dict[str, Losses]
    late: int = 0

    def bar(self, column: str) -> int | None:
        """How many log-ins a customer may lose; None: as many as it takes."""
        if column == "header" and (self.late or not self.redis):
            return None
        if column == SHARED or not EVENTS[self.event].forgets:
            return 0
        return 2 if column == "immediate" else 1

    def broken(self) -> list[str]:
        """The columns in which a customer lost more log-ins than they may."""
        bars = {column: self.bar(column) for column in self.losses}
        return [
            column
            for column, losses in self.losses.items()
            if (bar := bars[column]) is not None and losses.most > bar
        ]


def as_markdown(rows: Sequence[Row], customers: int) -> str:
    """A table for a terminal and for docs/howto/sessions.md; `customers` in each column."""
    lines = [(f"log-ins lost, of {customers}", *(COLUMNS[column] for column in rows[0].losses))]
    for row in rows:
        name = EVENTS[row.event].name + ("" if row.redis else ", without Redis")
        broken = row.broken()
        notes = {
            "header": f" ({row.late} late)" if row.late else "",
            **dict.fromkeys(broken, " (!)"),
        }
        cells = [f"{losses.total}{notes.get(column, '')}" for column, losses in row.losses.items()]
        lines.append((name, *cells))
    return _table(lines)


def _table(lines: Sequence[Sequence[str]]) -> str:
    widths = [max(map(len, column)) for column in zip(*lines, strict=True)]
    text = ["| " + " | ".join(map(str.ljust, line, widths)) + " |" for line in lines]
    return "\n".join(
        [text[0], "|" + "|".join("-" * (width + 2) for width in widths) + "|", *text[1:]]
    )


def renew_page(rows: Iterable[Row], customers: int) -> None:
    """Writes the log-ins lost into docs/howto/sessions.md; `rows` has each event with Redis and without."""
    totals = {
        (row.event, row.redis): {column: losses.total for column, losses in row.losses.items()}
        for row in rows
    }
    lines = [("", *(title for _, title in PAGE_COLUMNS))]
    for key, event in EVENTS.items():
        up = totals[key, True]
        gone = totals[key, False]
        worse = {column: max(up[column], gone[column]) for column in up}
        shown = worse | {"header": up["header"], "without Redis": gone["header"]}
        lines.append((event.name, *(str(shown[column]) for column, _ in PAGE_COLUMNS)))
    intro = INTRO.format(customers=customers, date=time.strftime("%Y-%m-%d"))
    PAGE.write_text(
        PAGE.read_text().partition(MEASURED)[0] + MEASURED + intro + _table(lines) + "\n"
    )


def as_json(rows: Sequence[Row]) -> str:
    """Every figure."""
    return json.dumps([asdict(row) | {"broken": row.broken()} for row in rows], indent=1)
