"""The report of a live drill, as `--json` prints it and as text."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from itertools import accumulate

from gslb.common.text import counted, quoted
from gslb.control.traffic.latency import BUCKETS, percentile
from gslb.health.drill_counts import DrillCounts, Symptom
from gslb.health.passive.client_errors import ALL_SERVICES
from gslb.model.drills import Verdict
from gslb.tools.drill.judge import Arrivals, Fault

# Time ranges of the dashboard. Nodes keep older traffic only at a resolution of one minute.
DASHBOARD_SPANS_S = (900, 3600, 21_600)
STEP_COLUMNS = ("step", "clients", "requests", *Symptom, "median", "p95")


@dataclass(frozen=True, slots=True)
class StepRequests:
    """Some requests of real clients. The times end with the head of the response."""

    requests: int
    symptoms: Mapping[str, int]
    median_s: float | None
    p95_s: float | None

    @classmethod
    def of(cls, counts: DrillCounts) -> StepRequests:
        sums = list(accumulate(counts.times[bucket] for bucket in range(BUCKETS)))
        symptoms = {symptom.value: counts.total(symptom) for symptom in Symptom}
        return cls(counts.requests.total(), symptoms, percentile(sums, 0.5), percentile(sums, 0.95))


@dataclass(frozen=True, slots=True)
class StepReport:
    """One step.

    Attributes:
        stayed: The requests that the drilled region has served.
        moved: Those that it has forwarded.
        direct: Those that have arrived at other regions.
    """

    name: str
    duration_s: float
    stayed: StepRequests
    moved: StepRequests
    direct: StepRequests


@dataclass(frozen=True, slots=True, kw_only=True)
class LiveReport:
    """The result of a live drill.

    Attributes:
        step: The step in which it was stopped; None if it ran to its end.
        is_probes_only: Whether gslb couldn't forward or see the requests.
        services: For each, the least share of additional 5xx that would have stopped the drill;
            None if it had too few requests for that.
        smallest_fault: The same for all services together.
        dns_sessions: The new sticky cookies that other regions set once DNS was changed.
        logins: As in Preflight.
        checked: What the checks before the drill have found to be in order.
        accepted: The findings that the operator has accepted.
        dashboard_url: The drill's time range on the dashboard, if that has a URL.
    """

    verdict: Verdict
    step: str | None
    reason: str
    is_probes_only: bool
    started: str
    cluster: str
    revision: str
    operator: str
    region: str
    kind: str
    services: Mapping[str, float | None]
    receiving_regions: Sequence[str]
    steps: Sequence[StepReport]
    smallest_fault: float | None
    dns_sessions: int
    logins: str | None
    checked: Sequence[str]
    accepted: Sequence[str]
    not_tested: Sequence[str]
    dashboard_url: str | None

    @property
    def headline(self) -> str:
        where = f" at {self.step}" if self.step else ""
        return f"{self.verdict}{where}: {self.reason}"


def percent(share: float) -> str:
    """Format a share as in `12 %` or `0.6 %`."""
    decimals = 1 if 0 < share < 0.01 else 0
    return f"{100 * share:.{decimals}f} %"


def describe_fault(fault: Fault) -> str:
    """Name an example, and the size of the rise."""
    region, path, status = fault.example
    if fault.symptom is Symptom.SLOW:
        what = f"{region} is slow to answer {quoted(path)}"
    elif status is None:
        what = f"{region} fails to answer {quoted(path)}"
    else:
        what = f"{region} answers {quoted(path)} with {status}"
    service = "all services" if fault.service == ALL_SERVICES else fault.service
    if fault.is_write:
        service = f"writes to {service}"
    return f"{what} ({service}, {fault.symptom}: from {percent(fault.before)} to {percent(fault.after)})"


def describe_arrivals(arrivals: Arrivals) -> str:
    """Give the two figures. No node sees why a client stays away."""
    arrived = counted(round(arrivals.arrived), "request")
    return f"{arrived} arrived by DNS, of about {arrivals.expected:,.0f} expected"


def describe_hidden_loss(arrivals: Arrivals) -> str:
    """Add how much the two figures leave open."""
    loss = percent(arrivals.missing_share_max)
    return f"{describe_arrivals(arrivals)}, which could hide a loss of {loss}"


def describe_step(step: StepReport) -> str:
    """Summarize a step that has just ended."""
    symptoms = ", ".join(f"{name}: {count:,}" for name, count in step.moved.symptoms.items())
    return (
        f"{counted(step.stayed.requests, 'request')} stayed, {step.moved.requests:,} moved "
        f"({symptoms}), and {step.direct.requests:,} arrived at other regions"
    )


def report_lines(report: LiveReport) -> Iterator[str]:
    """Yield the lines that follow the headline."""
    yield ""
    for label, texts in _facts(report).items():
        for number, text in enumerate(texts):
            yield f"{'' if number else label:<16}{text}"


def _facts(report: LiveReport) -> dict[str, Sequence[str]]:
    def sensitivity(share: float | None) -> str:
        if share is None:
            return "too few moved requests to see a fault"
        return f"the smallest visible fault was errors in about {percent(share)} of the requests"

    # A drill that was stopped has seen too little for that figure, or has seen the fault itself.
    services = [
        name if report.step else f"{name}: {sensitivity(share)}"
        for name, share in report.services.items()
    ]
    sessions = [
        (
            f"{counted(report.dns_sessions, 'response')} of other regions set a new sticky cookie in "
            "the DNS step, also for their usual clients, and for each request of those that keep no "
            "cookies; these sessions stay there"
        )
    ]
    if report.verdict != "passed":
        sessions += (
            f"if {name} is broken, move all its users with `gslb override force down {name}`"
            for name in report.receiving_regions
        )
    return {
        "drill": [
            f"{report.region} with --kind {report.kind}, {report.started}, by {report.operator}"
        ],
        "cluster": [f"{report.cluster}, revision {report.revision}"],
        "received by": [", ".join(report.receiving_regions) or "no region"],
        "services": services,
        "logins": [report.logins] if report.logins else [],
        "sessions": sessions if report.dns_sessions else [],
        "checked": report.checked,
        "accepted": report.accepted,
        "not tested": report.not_tested,
        "timeline": [report.dashboard_url] if report.dashboard_url else [],
    }


def step_rows(report: LiveReport) -> Iterator[tuple[str, ...]]:
    """Yield the rows of the table with STEP_COLUMNS."""
    for step in report.steps:
        name = step.name
        groups = {"stayed": step.stayed, "moved": step.moved, "direct": step.direct}
        for clients, own in groups.items():
            if own.requests:
                counts = map(str, (own.requests, *own.symptoms.values()))
                times = (f"{1000 * s:.0f} ms" if s else "-" for s in (own.median_s, own.p95_s))
                yield name, clients, *counts, *times
                name = ""


def dashboard_url(node: str, begin_s: float, end_s: float) -> str:
    """Return the URL of a node's timeline, centered on the range from `begin_s` to `end_s`."""
    # Choose the shortest span that shows the range with as much time again on either side.
    span_s = next(
        (span for span in DASHBOARD_SPANS_S if span >= 3 * (end_s - begin_s)), DASHBOARD_SPANS_S[-1]
    )
    center = datetime.fromtimestamp((begin_s + end_s) / 2, UTC).strftime("%Y-%m-%dT%H:%M:%S")
    return f"{node.rstrip('/')}/#time/{center}/{span_s}"
