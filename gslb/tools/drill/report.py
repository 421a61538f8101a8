"""Computes a drill's measurements from its clients' records, and decides if it passed. Core.

All times are in seconds since the injection of the fault; earlier times are negative.
"""

from __future__ import annotations

import itertools
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from datetime import UTC, datetime
from typing import Any

DEMO_KINDS = ("kill", "servers", "blackhole", "slow", "flap", "partition", "redis-loss")
LIVE_KINDS = ("down", "drain")
CLIENTS = ("honest", "stubborn", "front door")
LAST_WRONG_MAX_S = 8.0
SUCCESS_MIN = 0.999
FAILURES_MAX = 5  # reasons in a report
# Time ranges of the dashboard. Nodes keep older traffic only at a resolution of one minute.
DASHBOARD_SPANS_S = (900, 3600, 21_600)
FLAPS_MAX = 2  # changes of the answer while a region flaps
# With these kinds, the region's balancer keeps running, so all clients must be served.
BALANCER_LIVES = frozenset({"servers", "partition", "redis-loss", "down", "drain"})
# With these kinds, the answers must change to another region.
MOVES = frozenset({"kill", "servers", "blackhole", "slow", "partition", "down", "drain"})


@dataclass(frozen=True, slots=True)
class DrillSpec:
    """The parameters of a drill.

    Attributes:
        region: The region that fails.
        kind: One of DEMO_KINDS or LIVE_KINDS.
        lasts_s: The duration of the fault.
        min_capacity: The share of a real cluster's capacity that must remain.
        abort_below: Below this success rate, a drill doesn't start, and one on a real cluster ends.
        service: The service that clients use; None for the first one with the region.
    """

    region: str
    kind: str
    lasts_s: float
    min_capacity: float = 0.5
    abort_below: float = 0.9
    service: str | None = None


@dataclass(frozen=True, slots=True)
class DrillAnswer:
    """One answer from `source`, "dns" or "front door". `region` is "" if the query failed."""

    at: float
    source: str
    region: str
    took_s: float = 0.0


@dataclass(frozen=True, slots=True)
class DrillRequest:
    """One request of a simulated client.

    `reason` is the reason for a failure. `region` is the region that responded, or "".
    """

    at: float
    client: str
    ok: bool
    reason: str = ""
    region: str = ""
    took_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Drill:
    """The raw records of a drill.

    Attributes:
        region: The region that failed.
        kind: The kind of fault.
        lasted_s: The actual duration of the fault.
        answers: The answers that the watchers received.
        requests: The requests of the simulated clients.
        states: The failed region's state changes as (time, state), as observed on an edge.
        how: A human-readable description of the fault.
        aborted: Why the drill was aborted; "" if it wasn't.
        began_s: The Unix time of the fault, by the clock of that edge.
        events: The response of that edge's `/events`.
        notes: Describes the clients that don't fail over, by design.
        is_host_fenced_in: Whether a fence keeps this host's requests in the failed region.
    """

    region: str
    kind: str
    lasted_s: float
    answers: Sequence[DrillAnswer]
    requests: Sequence[DrillRequest]
    states: Sequence[tuple[float, str]]
    how: str = ""
    aborted: str = ""
    began_s: float = 0.0
    events: Sequence[Mapping[str, Any]] = ()
    notes: Sequence[str] = ()
    is_host_fenced_in: bool = False


@dataclass(slots=True)
class DrillFigures:
    """The measurements of a drill. A time is None if its event didn't happen."""

    detect_s: float | None = None  # when an edge detected that the region isn't up
    decide_s: float | None = None  # the first answer with another region
    # the last answer with the failed region; 0 if there was none
    last_wrong_dns_s: float | None = None
    last_wrong_front_s: float | None = None
    # from the end of the fault until answers have the region again
    recovered_s: float | None = None
    changes: int = 0  # how often the answer changed to another region during the fault
    failed_answers: int = 0
    success: dict[str, float] = field(default_factory=dict)  # during the fault, by kind of client
    requests: int = 0
    served_before: float | None = None  # the share of successful requests before the fault
    # why requests failed during the fault, the most frequent first
    failures: list[str] = field(default_factory=list)


@dataclass(slots=True)
class DrillReport:
    """The result of a drill. `missed` lists the requirements that weren't met."""

    region: str
    kind: str
    how: str
    lasted_s: float
    balancer_lives: bool
    figures: DrillFigures
    missed: list[str]
    aborted: str = ""
    page: str = ""  # the drill's time range on the dashboard; "" if the cluster no longer runs
    notes: Sequence[str] = ()  # which clients don't fail over, by design

    @property
    def ok(self) -> bool:
        """Whether the drill has passed."""
        return not self.missed and not self.aborted

    def to_dict(self) -> dict[str, Any]:
        """Return the report as `--json` prints it."""
        return {**asdict(self), "ok": self.ok}


def measure(drill: Drill) -> DrillFigures:
    """Compute the measurements of a drill."""
    figures = DrillFigures()

    # Failover. An answer that arrived after the fault had ended may rightly have the region again.
    during = [
        answer
        for answer in drill.answers
        if 0 <= answer.at < drill.lasted_s
        and (answer.region != drill.region or answer.at + answer.took_s < drill.lasted_s)
    ]
    dns = [answer for answer in during if answer.source == "dns"]
    front_door = [answer for answer in during if answer.source != "dns"]
    figures.failed_answers = sum(not answer.region for answer in during)
    figures.detect_s = _first(
        at for at, state in drill.states if 0 <= at < drill.lasted_s and state != "up"
    )
    figures.decide_s = _first(
        answer.at for answer in dns if answer.region not in {"", drill.region}
    )
    figures.last_wrong_dns_s = _last_wrong(dns, drill.region)
    figures.last_wrong_front_s = _last_wrong(front_door, drill.region)
    regions = [answer.region for answer in dns if answer.region]
    figures.changes = sum(old != new for old, new in itertools.pairwise(regions))

    # Recovery
    sources = leading_to(drill.region, (answer for answer in drill.answers if answer.at < 0))
    after = [
        answer
        for answer in drill.answers
        if answer.at >= drill.lasted_s and answer.source in sources
    ]
    last_miss = max(
        (answer.at for answer in after if answer.region != drill.region), default=-math.inf
    )
    recovered_at = _first(answer.at for answer in after if answer.at > last_miss)
    if recovered_at is not None:
        figures.recovered_s = recovered_at - drill.lasted_s

    # Requests
    requests = [request for request in drill.requests if 0 <= request.at < drill.lasted_s]
    figures.requests = len(requests)
    figures.failures = failures(requests)
    served = [request.ok for request in drill.requests if request.at < 0]
    figures.served_before = sum(served) / len(served) if served else None
    for client in CLIENTS:
        outcomes = [request.ok for request in requests if request.client == client]
        if outcomes:
            figures.success[client] = sum(outcomes) / len(outcomes)
    return figures


def leading_to(region: str, answers: Iterable[DrillAnswer]) -> set[str]:
    """Return the sources that answered with `region`, or all sources if none did.

    The front door may send its clients to a different region than DNS does.
    """
    return {answer.source for answer in answers if answer.region == region} or {"dns", "front door"}


def failures(requests: Iterable[DrillRequest]) -> list[str]:
    """Return the most frequent reasons why requests failed, each with its count."""
    counts = Counter(request.reason for request in requests if not request.ok)
    return [
        f"{count} x {reason or 'unknown'}" for reason, count in counts.most_common(FAILURES_MAX)
    ]


def _first(times: Iterable[float]) -> float | None:
    return min(times, default=None)


def _last_wrong(answers: Sequence[DrillAnswer], region: str) -> float | None:
    """Return the time of the last answer with the failed region.

    The result is None if the final answer still has the region, or failed.
    """
    if not answers or answers[-1].region in {region, ""}:
        return None
    return max((answer.at for answer in answers if answer.region == region), default=0.0)


def judge(drill: Drill) -> DrillReport:
    """Evaluate a drill: compare its measurements with the requirements."""
    figures = measure(drill)
    missed = []
    if drill.kind in MOVES:
        sources = {answer.source for answer in drill.answers}
        for source, last_wrong_s in (
            ("DNS", figures.last_wrong_dns_s),
            ("the front door", figures.last_wrong_front_s),
        ):
            if "dns" in sources and "front door" not in sources and source != "DNS":
                continue  # the drill has no front door
            if last_wrong_s is None:
                missed.append(f"{source} still had {drill.region} at the end")
            elif last_wrong_s > LAST_WRONG_MAX_S:
                missed.append(
                    f"{source} led to {drill.region} for {last_wrong_s:.2f} s, "
                    f"the limit is {LAST_WRONG_MAX_S:g} s"
                )
    if drill.kind == "flap" and figures.changes > FLAPS_MAX:
        missed.append(f"the answer changed {figures.changes} times, the limit is {FLAPS_MAX}")
    if drill.kind == "redis-loss" and figures.failed_answers:
        missed.append(f"{figures.failed_answers} answers failed, the limit is 0")
    # The fence forbids the region to forward these requests.
    must_fail = drill.kind == "servers" and drill.is_host_fenced_in
    if drill.kind in BALANCER_LIVES and not must_fail:
        for client, success in figures.success.items():
            if success < SUCCESS_MIN:
                missed.append(
                    f"{success:.2%} of {client} clients' requests succeeded, "
                    f"the limit is {SUCCESS_MIN:.1%}"
                )
    if not drill.answers or not drill.requests:
        missed.append("there were no requests")
    balancer_lives = drill.kind in BALANCER_LIVES
    return DrillReport(
        drill.region,
        drill.kind,
        drill.how,
        drill.lasted_s,
        balancer_lives,
        figures,
        missed,
        drill.aborted,
        notes=drill.notes,
    )


def rows_of(report: DrillReport) -> list[tuple[str, str]]:
    """Format the measurements as (label, value) rows, for the HTML report and the terminal."""
    figures = report.figures

    def seconds(value: float | None) -> str:
        return "never" if value is None else f"{value:.2f} s"

    rows: list[tuple[str, str]] = []
    if report.kind in MOVES:
        rows += [
            ("detected (an edge's status)", seconds(figures.detect_s)),
            ("first answer with another region", seconds(figures.decide_s)),
            ("last wrong answer of DNS", seconds(figures.last_wrong_dns_s)),
            ("last wrong redirect of the front door", seconds(figures.last_wrong_front_s)),
        ]
    balancer_state = "lives" if report.balancer_lives else "is gone"
    rows += [
        ("back after the end of the fault", seconds(figures.recovered_s)),
        ("changes of the answer during the fault", str(figures.changes)),
        ("failed answers", str(figures.failed_answers)),
        (
            "requests of clients during the fault",
            f"{figures.requests}; the region's balancer {balancer_state}",
        ),
    ]
    if figures.served_before is not None:
        rows.append(("served before the fault", f"{figures.served_before:.2%}"))
    rows += [
        (f"served, {client} clients", f"{figures.success[client]:.2%}")
        for client in CLIENTS
        if client in figures.success
    ]
    rows += [("failed requests", reason) for reason in figures.failures]
    rows += [("no failover", note) for note in report.notes]
    return rows


def dashboard_url(node: str, begin_s: float, end_s: float) -> str:
    """Return the URL of a node's timeline, centered on the range from `begin_s` to `end_s`."""
    span_s = next(
        (span for span in DASHBOARD_SPANS_S if span >= 3 * (end_s - begin_s)), DASHBOARD_SPANS_S[-1]
    )
    center = datetime.fromtimestamp((begin_s + end_s) / 2, UTC).strftime("%Y-%m-%dT%H:%M:%S")
    return f"{node.rstrip('/')}/#time/{center}/{span_s}"


def percentile(values: Iterable[float], share: float) -> float | None:
    """Return the smallest value that `share` of the values don't exceed; None if there are none."""
    ranked = sorted(values)
    return ranked[min(len(ranked) - 1, math.ceil(share * len(ranked)) - 1)] if ranked else None
