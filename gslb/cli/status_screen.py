"""Lays out the response of ``GET /cluster`` to fit one screen, for any size of cluster.

If it doesn't fit, the longest sections lose rows. The impact on clients and the list of reporting
nodes are always shown.
"""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field, replace
from datetime import datetime, tzinfo

from gslb.cli import layout
from gslb.common.text import NAMES_MAX, percent, quoted, some_names
from gslb.control.status.cluster_responses import ClusterNode, ClusterRegion, ClusterResponse
from gslb.control.status.history.entries import SHARED_KINDS
from gslb.control.status.history.models import EventResponse
from gslb.control.traffic.models import REPORTED_S
from gslb.health.overrides.kinds import FORWARD, WEIGHT
from gslb.model.units import rough_duration

LINES_MAX = 40
ROWS_MAX = 10  # in each section
EVENT_TEXT_MAX = 200  # characters; `gslb history` has the rest
# Three lines, so that the table fits into 80 columns.
REGION_HEADER = (
    "name",
    "state",
    "servers",
    "sent\nby DNS",
    "served",
    "req/s",
    "errors\nat the\nservers",
    "errors\nseen by\nclients",
    "p95",
)

# The only styles. A colour is always accompanied by a word with the same meaning.
CRITICAL = "red"
WARNING = "yellow"
TITLE = "bold"

Line = tuple[str, str, str]  # a style, the text in that style, and the unstyled rest


@dataclass(slots=True)
class _Section:
    """A part of the screen.

    Attributes:
        title: The heading.
        rows: The rows, each of one or more lines.
        placeholder: What is shown if there are no rows.
        weight: The section's share of the screen, relative to the others.
        header: The lines above the rows.
        shown: How many rows are displayed.
    """

    title: str
    rows: list[list[Line]]
    placeholder: str = ""
    weight: int = 1
    header: tuple[Line, ...] = ()
    shown: int = field(init=False)

    def __post_init__(self) -> None:
        self.shown = len(self.rows)

    def lines(self) -> list[Line]:
        if not self.rows:
            return [("", "", self.placeholder)] if self.placeholder else []
        count = f", {self.shown} of {len(self.rows)}" if self.shown < len(self.rows) else ""
        return [
            (TITLE, self.title, count),
            *self.header,
            *(line for row in self.rows[: self.shown] for line in row),
        ]


class StatusScreen:
    """The layout of one response.

    Args:
        cluster: The response of ``GET /cluster``.
        width: The number of columns of the screen.
        height: The number of lines of the screen.
        zone: The time zone for displayed times, or None for the local one.
    """

    def __init__(
        self,
        cluster: ClusterResponse,
        width: int = 80,
        height: int = LINES_MAX,
        zone: tzinfo | None = None,
    ) -> None:
        self._cluster = cluster
        self._width = width
        self._height = height
        self._zone = zone

    def lines(self, *, show_all: bool = False) -> list[Line]:
        """Return the lines of the screen. With ``show_all``, no rows are dropped to fit."""
        header = [*self._impact(), ("", "", "")]
        footer = self._reporting_nodes()
        sections = [
            self._problems(),
            self._regions(),
            self._overrides(),
            self._silences(),
            self._events(),
        ]
        if not show_all:
            _shrink(sections, self._height - len(header) - len(footer))
        if any(section.shown < len(section.rows) for section in sections):
            footer = [("", "", "gslb status --all shows every row."), *footer]
        return [*header, *(line for section in sections for line in section.lines()), *footer]

    # Header and footer

    def _impact(self) -> list[Line]:
        """Return the impact on clients. Only its first sentence is styled."""
        impact = self._cluster.impact
        since = f", since {self._time(impact.since_unix_s)}" if impact.since_unix_s else ""
        more = f"; and {impact.others} more" if impact.others else ""
        sentences = [f"{impact.text}{since}{more}."] if impact.text else []
        further = impact.cause, *self._cluster.notices, *impact.unknown
        sentences += [f"{text}." for text in further if text]
        style = {"page": CRITICAL, "unknown": WARNING}.get(impact.level, TITLE)
        lines: list[Line] = []
        for sentence in sentences:
            lines += [(style, line, "") for line in self._wrap(sentence)]
            style = ""
        return lines

    def _reporting_nodes(self) -> list[Line]:
        """Return which nodes are reporting, which shows how complete the rest is."""
        at = self._local_time(self._cluster.at)
        if reason := self._cluster.isolation_reason:
            text = f"{self._cluster.node} reports only its own view at {at:%H:%M:%S %Z}: {reason}."
            return [(WARNING, line, "") for line in self._wrap(text)]
        counts = self._cluster.nodes
        missing: dict[str, list[str]] = {}
        for node in self._cluster.missing:
            if node.last_seen_unix_s:
                reason = f"{node.state} since {self._time(node.last_seen_unix_s)}"
            else:
                reason = "no report"
            missing.setdefault(reason, []).append(node.node)
        text = f"{counts.reporting} of {counts.expected} nodes reporting at {at:%H:%M:%S %Z}"
        if missing:
            groups = [f"{some_names(nodes)} ({reason})" for reason, nodes in missing.items()]
            text += f"; missing: {some_names(groups)}"
        return [(WARNING if missing else "", line, "") for line in self._wrap(f"{text}.")]

    # Sections

    def _problems(self) -> _Section:
        rows = []
        for problem in self._cluster.problems:
            text = f"{problem.text}; since {self._time(problem.since_unix_s)}"
            if problem.stale:
                text += "; may be resolved: the nodes that reported it are unreachable"
            style = CRITICAL if problem.level == "page" else WARNING
            rows.append(self._row(text, problem.level, style, problem.command))
        return _Section("Problems", rows, weight=4)

    def _regions(self) -> _Section:
        """Return a table. Regions in trouble come first, so that they are the last to be dropped."""
        regions = sorted(self._cluster.regions, key=lambda region: region.condition == "up")
        cells = [*map(_region_cells, regions)]
        headings, *table = layout.table(REGION_HEADER, cells, self._width, "  ")
        header = tuple(("", "", line) for line in headings)
        rows = []
        for region, (line, *below) in zip(regions, table, strict=True):
            style = {"up": "", "down": CRITICAL}.get(region.condition, WARNING)
            notes = below + self._wrap(self._region_notes(region), "    ", "    ")
            rows.append([(style, line, ""), *(("", "", note) for note in notes)])
        title = f"Regions (all services, last {REPORTED_S:.0f} s)"
        return _Section(title, rows, weight=2, header=header)

    def _region_notes(self, region: ClusterRegion) -> str:
        rows = [row for row in self._cluster.forwarded if row.region == region.name]
        # The headline is about single services, so name them unless there are too many.
        by_service = [row for row in rows if row.service]
        totals = [row for row in rows if not row.service]
        notes = [
            f"forwards {percent(row.fraction)} of its requests for {row.service or 'all services'} "
            f"to {row.destination}"
            for row in (by_service if len(by_service) <= NAMES_MAX else totals)
        ]
        if region.weight < 1.0:
            notes.append(f"traffic weight {region.weight_text}")
        nodes = [node for node in self._cluster.region_nodes if node.region == region.name]
        nodes.sort(key=lambda node: node.condition == "serving")
        notes += map(_describe_node, nodes[:ROWS_MAX])
        if len(nodes) > ROWS_MAX:
            notes.append(f"{len(nodes) - ROWS_MAX} more nodes")
        return "; ".join(notes)

    def _overrides(self) -> _Section:
        rows = []
        for override in self._cluster.overrides:
            action = override.action
            if action in {"up", "down"}:
                text = f"force {action} {override.target}"
            elif action.startswith((WEIGHT, FORWARD)):
                verb, _, percent = action.partition(":")
                text = f"{verb} {override.target} {percent}%"
            else:
                text = f"{action} {override.target}"
            text += f" by {quoted(override.author)}"
            if override.reason:
                text += f": {quoted(override.reason)}"
            text += f", since {self._time(override.since_unix_s)}"
            until = override.until_unix_s
            if until is None:
                text += ", without expiry"
            elif until < self._cluster.at and override.action == "maintenance":
                text += ", overdue"
            else:
                text += f", for another {rough_duration(until - self._cluster.at)}"
            if override.health:
                text += f"; {override.health}"
            rows.append(self._row(text))
        return _Section("Active overrides", rows, weight=2)

    def _silences(self) -> _Section:
        rows = []
        for silence in self._cluster.silences:
            rule = "all rules" if silence.rule == "*" else quoted(silence.rule)
            text = f"{rule} by {quoted(silence.author)}"
            if silence.reason:
                text += f": {quoted(silence.reason)}"
            text += f", for another {rough_duration(silence.until_unix_s - self._cluster.at)}"
            rows.append(self._row(text))
        return _Section("Silenced alerts", rows, weight=2)

    def _events(self) -> _Section:
        if self._cluster.events is None:
            return _Section("", [], "Recent events are unknown: this node can't read its history.")
        return _Section("Recent events", [self._event(event) for event in self._cluster.events])

    def _event(self, event: EventResponse) -> list[Line]:
        names_node = event.subject == event.node
        reporter = event.node if event.nodes == 1 else f"{event.nodes} nodes"
        prefix = "" if names_node or event.kind in SHARED_KINDS else f"{reporter}: "
        text = prefix + describe_event(replace(event, text=_shortened(event.text)))
        return self._row(text, self._time(event.at, seconds=True))

    # Text

    def _row(self, text: str, mark: str = "", style: str = "", command: str = "") -> list[Line]:
        """Wrap a row that starts with a styled mark and ends with a suggested command."""
        mark = f"  {mark:6}  " if mark else "  "
        indent = " " * (len(mark) if mark.strip() else 4)
        first, *others = self._wrap(text, mark, indent)
        lines = [(style, mark, first[len(mark) :]), *(("", "", line) for line in others)]
        if command not in {"", "gslb status"}:  # don't suggest the screen that is being shown
            last_style, styled, rest = lines[-1]
            if len(f"{styled}{rest} → {command}") <= self._width:
                lines[-1] = last_style, styled, f"{rest} → {command}"
            else:
                lines.append(("", "", f"{indent}→ {command}"))
        return lines

    def _wrap(self, text: str, first: str = "", others: str = "") -> list[str]:
        return layout.wrap(text, self._width, first, others)

    def _local_time(self, at_s: float) -> datetime:
        return datetime.fromtimestamp(at_s, self._zone).astimezone(self._zone)

    def _time(self, at_s: float, *, seconds: bool = False) -> str:
        """Format a time like ``03:02``, with the day unless it is today."""
        at = self._local_time(at_s)
        now = self._local_time(self._cluster.at)
        clock = f"{at:%H:%M:%S}" if seconds else f"{at:%H:%M}"
        days = (now.date() - at.date()).days
        if days == 0:
            return clock
        if days == 1:
            return f"yesterday {clock}"
        return f"{at:%Y-%m-%d} {clock}"


def _describe_node(node: ClusterNode) -> str:
    rate = f", {_rate(node.requests_per_s)} req/s" if node.requests_per_s else ""
    return f"{node.name}: {node.condition or node.state}{rate}"


def _rate(per_s: float) -> str:
    return f"{per_s:,.0f}" if per_s >= 10 else f"{per_s:.1f}"


def _region_cells(region: ClusterRegion) -> tuple[str, ...]:
    def known(value: float | None, to_text: Callable[[float], str]) -> str:
        return "-" if value is None else to_text(value)

    return (
        region.name,
        region.condition,
        known(region.servers, lambda total: f"{region.servers_up}/{total}"),
        known(region.received, percent),
        known(region.served, percent),
        known(region.requests_per_s, _rate),
        known(region.server_error_rate, percent),
        known(region.error_rate, percent),
        known(
            region.p95_s, lambda p95_s: f"{p95_s:.1f} s" if p95_s >= 1 else f"{1000 * p95_s:.0f} ms"
        ),
    )


def _shrink(sections: list[_Section], height: int) -> None:
    """Drop rows until the sections need fewer than ``height`` lines, or have one row each."""
    for section in sections:
        section.shown = min(section.shown, ROWS_MAX)
    while sum(len(section.lines()) for section in sections) >= height:
        shrinkable = [section for section in sections if section.shown > 1]
        if not shrinkable:
            break
        longest = max(shrinkable, key=lambda section: len(section.lines()) / section.weight)
        longest.shown -= 1


def change_key(cluster: ClusterResponse) -> Hashable:
    """Return a value that changes when the state does, ignoring measurements, which always do."""
    return (
        cluster.impact.level,
        cluster.impact.subject,
        tuple(cluster.impact.unknown),
        len(cluster.notices),
        cluster.isolation_reason,
        tuple(sorted(row.service for row in cluster.failing)),
        tuple((problem.key, problem.level) for problem in cluster.problems),
        tuple((row.target, row.action, row.author) for row in cluster.overrides),
        tuple(row.rule for row in cluster.silences),
        tuple((event.at, event.text) for event in cluster.events or ()),
        tuple(row.node for row in cluster.missing),
        tuple((row.name, row.condition) for row in cluster.region_nodes),
    )


def _shortened(text: str) -> str:
    """Leave out the last words of a long text."""
    if len(text) <= EVENT_TEXT_MAX:
        return text
    start = layout.wrap(text, EVENT_TEXT_MAX)[0]
    # An open quotation would turn the next one inside out.
    return f'{start} …"' if start.count('"') % 2 else f"{start} …"


def describe_event(event: EventResponse) -> str:
    """Describe an event with its author and its reason."""
    text = f"{event.text} by {event.author}" if event.author else event.text
    reason = event.details.get("reason")
    return f"{text}: {reason}" if reason else text
