"""Detects services with unusual traffic in a region.

The current traffic must differ clearly both from an hour ago and from the same time a week ago,
so daily and weekly patterns aren't reported. More requests alone are not a problem: an email to
all customers may bring ten times as many.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from statistics import median

from gslb.control.history.models import Unusual
from gslb.model.problems import Problem

REQUESTS_MIN_SHARE = 0.25  # a smaller share of the usual requests is unusual
RATE_MIN_PER_S = 1.0  # of requests or answers; lower rates are dominated by chance
# The failed share and the p95 must grow both by these amounts and by this factor.
FAILED_INCREASE = 0.02
P95_INCREASE_S = 0.1
INCREASE_FACTOR = 3.0
CLIENT_SHARE_CHANGE = 0.2  # of all clients of a service
# If the number of answers changes by this factor, the clients are others, who may live elsewhere.
ANSWERS_FACTOR = 1.5
NAMED_MAX = 3  # findings that the text of a problem names
_METRICS = ("failed_share", "p95_s", "requests_per_s", "client_share")  # most severe first


@dataclass(frozen=True, slots=True)
class ServiceTraffic:
    """The traffic of one service in one region.

    Attributes:
        client_share: The share of the service's DNS answers that have this region.
        answers_per_s: The service's DNS answers with any region.
    """

    requests_per_s: float = 0.0
    failed_share: float = 0.0
    p95_s: float = 0.0
    client_share: float = 0.0
    answers_per_s: float = 0.0


@dataclass(frozen=True, slots=True)
class RegionTraffic:
    """A region's traffic by service in one minute or hour, and the nodes that counted it."""

    nodes: frozenset[str] = frozenset()
    services: Mapping[str, ServiceTraffic] = field(default_factory=dict)


def find_unusual(
    now: Sequence[RegionTraffic],
    an_hour_ago: Sequence[RegionTraffic],
    a_week_ago: Sequence[RegionTraffic],
    moved: Collection[str] = (),
) -> list[Unusual]:
    """Return the unusual metrics of the services in one region, worst first.

    Args:
        now: The last minutes. A deployment that takes less than half of them has no effect.
        an_hour_ago: The same number of minutes.
        a_week_ago: Some hours around the same time. All must differ, as clocks may have changed.
        moved: The services whose clients a failover or an override has moved since. That explains
            every change except failures.
    """
    if not now or not an_hour_ago:
        return []
    reporting = frozenset[str].intersection(*(minute.nodes for minute in now))
    # A node that doesn't report may still have clients.
    is_complete = all(minute.nodes <= reporting for minute in an_hour_ago)
    names = {name for minute in (*an_hour_ago, *now) for name in minute.services}
    findings = []
    for name in names:
        new = _typical(now, name)
        old = _typical(an_hour_ago, name)
        last_week = [hour.services.get(name, ServiceTraffic()) for hour in a_week_ago]
        for metric in _METRICS:
            if metric != "failed_share" and name in moved:
                continue
            if metric in {"requests_per_s", "client_share"} and not (is_complete and last_week):
                continue  # these also differ between day and night
            if all(_differs(metric, new, baseline) for baseline in (old, *last_week)):
                current = getattr(new, metric)
                nearest = min(
                    (getattr(hour, metric) for hour in last_week),
                    key=lambda value: abs(value - current),
                    default=None,
                )
                findings.append(Unusual(name, metric, current, getattr(old, metric), nearest))
    return sorted(findings, key=_rank)


def _rank(finding: Unusual) -> tuple[int, float, str]:
    return _METRICS.index(finding.metric), -abs(finding.now - finding.hour_ago), finding.service


def _typical(minutes: Sequence[RegionTraffic], name: str) -> ServiceTraffic:
    """Return the median of each metric of a service."""
    samples = [minute.services.get(name, ServiceTraffic()) for minute in minutes]
    return ServiceTraffic(
        median(sample.requests_per_s for sample in samples),
        median(sample.failed_share for sample in samples),
        median(sample.p95_s for sample in samples),
        median(sample.client_share for sample in samples),
        median(sample.answers_per_s for sample in samples),
    )


def _differs(metric: str, new: ServiceTraffic, old: ServiceTraffic) -> bool:
    """Return whether a metric has become clearly worse, or whether clients have moved."""
    if metric == "requests_per_s":
        return (
            old.requests_per_s >= RATE_MIN_PER_S
            and new.requests_per_s < REQUESTS_MIN_SHARE * old.requests_per_s
        )
    if metric == "client_share":
        higher = max(new.answers_per_s, old.answers_per_s)
        lower = min(new.answers_per_s, old.answers_per_s)
        return (
            lower >= RATE_MIN_PER_S
            and higher < ANSWERS_FACTOR * lower
            and abs(new.client_share - old.client_share) >= CLIENT_SHARE_CHANGE
        )
    if new.requests_per_s < RATE_MIN_PER_S:
        return False
    if metric == "failed_share":
        threshold = max(old.failed_share + FAILED_INCREASE, INCREASE_FACTOR * old.failed_share)
        return new.failed_share >= threshold
    threshold_s = max(old.p95_s + P95_INCREASE_S, INCREASE_FACTOR * old.p95_s)
    return old.requests_per_s > 0 and new.p95_s >= threshold_s


def unusual_traffic_problems(region: str, findings: Sequence[Unusual]) -> Iterable[Problem]:
    """Yield one problem for all findings in a region, if there are any."""
    if findings:
        text = "; ".join(_text(region, finding) for finding in findings[:NAMED_MAX])
        if len(findings) > NAMED_MAX:
            text += f"; and {len(findings) - NAMED_MAX} more"
        yield Problem("traffic_unusual", region, text)


def _text(region: str, finding: Unusual) -> str:
    now = _format_value(finding.metric, finding.now)
    hour = _format_value(finding.metric, finding.hour_ago)
    week = _format_value(finding.metric, finding.week_ago)
    before = f"an hour ago {hour}"
    if week:
        before += f", a week ago {week}"
    if finding.metric == "failed_share":
        return f"{now} of the requests to {finding.service} in {region} fail, {before}"
    if finding.metric == "p95_s":
        return f"{finding.service} in {region} takes {now} (p95), {before}"
    if finding.metric == "requests_per_s":
        return f"{finding.service} in {region} gets {now} requests/s, {before}"
    return f"{region} gets {now} of the clients of {finding.service}, {before}"


def _format_value(metric: str, value: float | None) -> str:
    if value is None:
        return ""
    if metric in {"failed_share", "client_share"}:
        return f"{value:.1%}" if value < 0.1 else f"{value:.0%}"
    return f"{value:.3g} s" if metric == "p95_s" else f"{value:.3g}"
