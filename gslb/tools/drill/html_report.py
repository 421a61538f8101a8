"""Renders a drill report as one HTML file that embeds the dashboard's timeline.

The file is self-contained, so it can be sent to others. Browsers don't load modules next to a local
file, so the dashboard's modules (admin/dashboard/) are included in an import map as data: URLs.

The charts show what the drill's clients observed. The nodes' own data wouldn't do: without a store,
an edge doesn't know the requests of regions, and a drill is too short for the nodes' aggregates.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from hashlib import blake2b
from importlib.resources import files
from math import ceil, floor

from gslb.common.json_documents import dumps
from gslb.control.status.history.models import EventResponse, TimelineResponse
from gslb.control.status.history.timeline import POINTS_MAX, Moment, time_series
from gslb.tools.demo.server_faults import SERVER_FAULTS
from gslb.tools.drill.report import (
    FAILOVER_KINDS,
    Drill,
    DrillReport,
    DrillRequest,
    measurement_rows,
    percentile,
)

# The Content Security Policy: nothing is fetched, and injected markup can't run.
_POLICY = "default-src 'none'; script-src 'nonce-{0}'; style-src 'nonce-{0}'; img-src data:"
_PAGE_TEMPLATE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="{policy}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Drill</title>
<link rel="icon" href="data:,">
<style nonce="{nonce}">{style}</style>
<main id="main"></main>
<noscript>This report needs JavaScript.</noscript>
<script type="application/json" id="drill">{data}</script>
<script type="importmap" nonce="{nonce}">{modules}</script>
<script type="module" nonce="{nonce}">{frame}</script>
</html>
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class _DrillEvent(EventResponse):
    """An event of the drill itself.

    Attributes:
        label: If there is one, it marks the event on the timeline.
        until: The end of an event that covers a time range, in Unix time.
    """

    label: str
    until: float | None


@dataclass(frozen=True, slots=True, kw_only=True)
class _ReportContent:
    """The data for frame.js. `rows` are the formatted measurements."""

    report: DrillReport
    rows: Sequence[tuple[str, str]]
    timeline: TimelineResponse
    events: Sequence[EventResponse]


def html_report(report: DrillReport, drill: Drill) -> str:
    """Render the report and the records of a drill as an HTML document."""
    dashboard = {
        file.name: file.read_text("utf-8")
        for file in files("gslb.admin").joinpath("dashboard").iterdir()
        if file.is_file()
    }
    modules = {
        f"page/{name}": _data_url(text) for name, text in dashboard.items() if name.endswith(".js")
    }
    # Names may contain markup.
    data = dumps(_content(report, drill)).replace("<", "\\u003c")
    nonce = blake2b(data.encode(), digest_size=16).hexdigest()
    return _PAGE_TEMPLATE.format(
        nonce=nonce,
        policy=_POLICY.format(nonce),
        style=dashboard["style.css"],
        data=data,
        modules=json.dumps({"imports": modules}),
        frame=_with_bare_imports(files("gslb.tools.drill").joinpath("frame.js").read_text("utf-8")),
    )


def _with_bare_imports(module: str) -> str:
    """Rewrite a module's imports as bare specifiers, since paths don't resolve in a data: URL."""
    return module.replace('from "/page/', 'from "page/')


def _data_url(module: str) -> str:
    return f"data:text/javascript;base64,{b64encode(_with_bare_imports(module).encode()).decode()}"


def _content(report: DrillReport, drill: Drill) -> _ReportContent:
    times = [answer.at for answer in drill.answers] + [request.at for request in drill.requests]
    begin = ceil(min(times, default=0.0))
    end = ceil(max(times, default=drill.duration_s))
    points = list(_moments(drill, begin, end))
    events = [*drill.events, *_drill_events(report, drill)]
    return _ReportContent(
        report=report,
        rows=measurement_rows(report),
        timeline=time_series(points, drill.started_unix_s + begin, drill.started_unix_s + end),
        events=sorted(events, key=lambda event: -event.at),
    )


def _moments(drill: Drill, begin: int, end: int) -> Iterator[Moment]:
    """Summarize the clients' requests per second, or per longer step in a long drill.

    An incomplete step at the end is omitted.
    """
    step = ceil((end - begin) / POINTS_MAX) or 1
    buckets: dict[int, list[DrillRequest]] = {at: [] for at in range(begin, end - step, step)}
    for request in drill.requests:
        buckets.get(begin + floor((request.at - begin) / step) * step, []).append(request)
    regions = sorted({request.region for request in drill.requests} - {""})
    for at, requests in buckets.items():
        failed = sum(not request.ok for request in requests) / len(requests) if requests else None
        rates = {
            name: sum(request.region == name for request in requests) / step for name in regions
        }
        p95_s = percentile((request.latency_s for request in requests), 0.95)
        yield Moment(
            drill.started_unix_s + at + step / 2, len(requests) / step, failed, p95_s, rates
        )


def _drill_events(report: DrillReport, drill: Drill) -> Iterator[_DrillEvent]:
    """Generate the events of the drill itself."""

    def event(
        at: float,
        state: str,
        text: str,
        *,
        kind: str = "drill",
        label: str = "",
        until: float | None = None,
    ) -> _DrillEvent:
        return _DrillEvent(
            at=drill.started_unix_s + at,
            node="the drill",
            kind=kind,
            subject=report.region,
            state=state,
            text=text,
            author="",
            details={},
            label=label,
            until=None if until is None else drill.started_unix_s + until,
        )

    end_s = report.duration_s
    yield event(0.0, "down", f"the fault begins: {report.description}", label="fault", until=end_s)
    last_s = _last_wrong_answer_s(report, drill)
    if last_s:
        yield event(
            last_s, "left", "the last wrong answer", kind="clients", label="last wrong answer"
        )
    yield event(end_s, "ended", "the fault ends")
    recovered_s = report.measurements.recovered_s
    if recovered_s is not None:
        subject = "most clients use" if report.kind in SERVER_FAULTS else "answers include"
        yield event(end_s + recovered_s, "up", f"{subject} {report.region} again")


def _last_wrong_answer_s(report: DrillReport, drill: Drill) -> float | None:
    """Return when DNS or the front door last returned the region; None if one never stopped."""
    if report.kind not in FAILOVER_KINDS:
        return None
    last_times = [report.measurements.last_wrong_dns_s]
    if any(answer.source != "dns" for answer in drill.answers):
        last_times.append(report.measurements.last_wrong_front_door_s)
    measured = [at for at in last_times if at is not None]
    return max(measured) if len(measured) == len(last_times) else None
