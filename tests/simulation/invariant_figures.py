"""The figures and the states in `GET /cluster` agree with the ledger. See "Figures" in README.md.

A figure covers some seconds that ended at an unknown, recent time. So the ledger gives the least
and the most that is true for any such window, and the figure must lie between them.
"""

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple

from gslb.control.status.cluster_responses import ClusterResponse
from gslb.model import OverrideTarget
from tests.simulation.invariant_verdict import SAMPLE_S
from tests.simulation.trace import NEAREST, Trace, Verdict

WINDOW_S = 10.0  # what the rates of the status cover
# A node builds a report every 10 s, which others use for another 10 s if they stop hearing it.
AGE_S = 22
REUNION_S = 5.0  # a node that is heard again has its old report until the new one is fetched
EDGE_S = 1.5  # workers report once a second, and clients are some way off
SHARE_TOLERANCE = 0.02  # figures are rounded, and small ones are left out
RATE_ROUNDING = 0.05  # of the requests a second in a row of `failing`
# A node that was frozen or cut off may get a request long after its client has given up.
LATE_S = 140.0
DEAD_S = 24.0  # a node counts as unreachable after 10 s, and the checks of a frozen one time out
NO_REQUEST_SINCE = "no request has followed the failed ones"
ANSWER_S = 1.0  # the DNS answers this long before and after a status show its states
ANSWERS_MIN = 7  # of the 8 in that time, so that some are from before and some from after


class Range(NamedTuple):
    least: float
    most: float

    def share_beside(self, rest: Range) -> Range:
        """Return the share that this count has of the sum with another."""
        least = self.least / (self.least + rest.most) if self.least else 0.0
        return Range(least, self.most / (self.most + rest.least) if self.most else 0.0)


def _sum(ranges: list[Range]) -> Range:
    return Range(sum(one.least for one in ranges), sum(one.most for one in ranges))


def _hull(ranges: list[Range]) -> Range:
    return Range(min(one.least for one in ranges), max(one.most for one in ranges))


class _Requests:
    """The requests of one kind. A doubtful one may have been counted, or not."""

    def __init__(self) -> None:
        self.certain: list[float] = []
        self.begins: list[float] = []  # of the time in which each request may have been counted
        self.ends: list[float] = []

    def add(self, from_s: float, until_s: float, *, is_certain: bool) -> None:
        if is_certain:
            self.certain.append(until_s)
        self.begins.append(from_s)
        self.ends.append(until_s)

    def sort(self) -> None:
        for times in (self.certain, self.begins, self.ends):
            times.sort()

    def count(self, until_s: float, window_s: float = WINDOW_S) -> Range:
        from_s = until_s - window_s
        certain = self.certain
        least = bisect_right(certain, until_s - EDGE_S) - bisect_right(certain, from_s + EDGE_S)
        begun = bisect_right(self.begins, until_s + EDGE_S)
        return Range(max(0, least), begun - bisect_right(self.ends, from_s - EDGE_S))


class _Ledger:
    """The requests of visitors and crowds, by kind and region.

    A request has "arrived" at one region, where it is "good" or "failed", and "kept" or "forwarded".
    It is "served" by the region that responds, and "tried" by each whose servers get it.
    """

    def __init__(self, trace: Trace, regions: list[str]) -> None:
        self._regions = regions
        self._kinds = defaultdict[tuple[str, str], _Requests](_Requests)
        for visit in (*trace.visits, *trace.connected_visits):
            served_by = visit.server.partition("-")[0]
            self._add(
                visit.at_s - visit.duration_s, visit.at_s, visit.region, served_by, visit.status
            )
        for request in trace.requests:
            status = int(request.result) if request.result.isdigit() else 0
            times = request.at_s, request.until_s
            if request.result not in {"refused", "no address"}:
                self._add(*times, request.by_dns, request.served_by, status)
            if request.has_lost_login:  # the login that follows isn't in the ledger
                self._add(*times, "", "", 200)
        for requests in self._kinds.values():
            requests.sort()

    def _add(self, from_s: float, until_s: float, region: str, served_by: str, status: int) -> None:
        def add(kind: str, name: str, *, is_certain: bool = True) -> None:
            for each in (name,) if name else self._regions:
                requests = self._kinds[kind, each]
                late_s = 0 if status else LATE_S
                requests.add(from_s, until_s + late_s, is_certain=is_certain and bool(name))

        # A response that takes long may be counted at its head, or at its end.
        is_certain = bool(status) and until_s - from_s < EDGE_S
        add("arrived", region, is_certain=is_certain)
        if status < 500:
            add("good", region, is_certain=is_certain)
        if not 0 < status < 500:
            add("failed", region, is_certain=is_certain)
        if not status:
            add("unanswered", region, is_certain=False)
        add("served", served_by, is_certain=is_certain)
        add("tried", served_by, is_certain=is_certain)
        # A region may have tried a request before it forwarded it, or have got a copy that lost.
        if served_by and (status != 200 or not is_certain):
            add("tried", "")
        elif served_by not in {"", region}:
            add("tried", region, is_certain=False)
        if served_by != region or not region:
            add("forwarded", region, is_certain=is_certain and bool(served_by))
        if served_by == region or not served_by or not region:
            add("kept", region, is_certain=is_certain and bool(served_by))

    def counts(
        self, kind: str, region: str, at_s: float, window_s: float = WINDOW_S
    ) -> list[Range]:
        """Return the number of requests in each window that a figure may cover."""
        requests = self._kinds[kind, region]
        return [requests.count(at_s - age_s, window_s) for age_s in range(AGE_S + 1)]


def figures_are_true(_: object, trace: Trace) -> Iterator[str]:
    """Each rate, share and state in the status agrees with what the clients got."""
    verdicts = [verdict for verdict in trace.verdicts if verdict.status]
    if not verdicts:
        return
    ledger = _Ledger(trace, [region.name for region in verdicts[0].status.regions])
    answers = [answer for answer in trace.answers if answer.service == NEAREST]
    answers.sort(key=lambda answer: answer.at_s)
    times = [answer.at_s for answer in answers]
    for verdict in verdicts:
        where = f"{verdict.node} at {verdict.at_s:.1f} s"
        for name, figure, true in _figures(verdict, trace, ledger):
            if figure is not None and not true.least <= figure <= true.most:
                yield f"{where}: {name} is {figure:.3g}, not {true.least:.3g} to {true.most:.3g}"
        first, last = (bisect_right(times, verdict.at_s + by_s) for by_s in (-ANSWER_S, ANSWER_S))
        named = [set(one.regions) for one in answers[first:last] if one.edge == verdict.node]
        for text in (
            *_false_states(verdict, named),
            *_false_nodes(verdict, trace),
            *_false_silence(verdict, ledger),
        ):
            yield f"{where}: {text}"


def _figures(
    verdict: Verdict, trace: Trace, ledger: _Ledger
) -> Iterator[tuple[str, float | None, Range]]:
    """Yield the name of each figure, its value, and the values that the ledger allows."""
    status, at_s = verdict.status, verdict.at_s
    names = [region.name for region in status.regions]
    # A node loses its counts when it ends, and those of a node that isn't heard are missing.
    lately = [one for one in trace.verdicts if 0 <= at_s - one.at_s < WINDOW_S + AGE_S + SAMPLE_S]
    stopped = {name for one in lately for name in one.stopped}
    stopped |= {
        name
        for name, since_s in verdict.nodes.items()
        if at_s - since_s < WINDOW_S + AGE_S and since_s
    }
    whole = {
        region.name
        for region in status.regions
        if region.requests_per_s is not None
        and not any(name.startswith(region.name) for name in stopped)
    }

    heard = [one.status for one in lately if 0 < at_s - one.at_s < REUNION_S]
    if any(0 <= at_s - step.until_s < REUNION_S for step in trace.steps) or any(
        one.node == status.node and (one.isolation_reason or _unheard(one) - _unheard(status))
        for one in heard
    ):
        return

    def counts(kind: str, region: str, window_s: float = WINDOW_S) -> list[Range]:
        windows = ledger.counts(kind, region, at_s, window_s)
        if region not in whole:
            return [Range(0, one.most) for one in windows]
        # The reports of several nodes have different ages.
        if any(node.region == region for node in status.region_nodes):
            return [Range(0, ledger.counts(kind, region, at_s, window_s + AGE_S)[0].most)]
        return windows

    def share(parts: list[Range], rests: list[Range]) -> Range:
        true = _hull(list(map(Range.share_beside, parts, rests, strict=False)))
        return Range(true.least - SHARE_TOLERANCE, true.most + SHARE_TOLERANCE)

    totals = {
        kind: {name: _hull(counts(kind, name)) for name in names}
        for kind in ("arrived", "served", "tried", "failed")
    }

    def of_all(kind: str, region: str) -> Range:
        others = [count for name, count in totals[kind].items() if name != region]
        return share([totals[kind][region]], [_sum(others)])

    def good_beside_unanswered(region: str) -> list[Range]:
        """A slow request is counted before it fails, so a window may have only its failure."""
        pairs = zip(counts("good", region), counts("unanswered", region), strict=True)
        return [Range(max(0, good.least - late.most), good.most) for good, late in pairs]

    for region in status.regions:
        name = region.name
        errors = share(counts("failed", name), good_beside_unanswered(name))
        rate = Range(*(count / WINDOW_S for count in totals["tried"][name]))
        yield f"requests_per_s of {name}", region.requests_per_s, rate
        yield f"error_rate of {name}", region.error_rate, errors
        yield f"received of {name}", region.received, of_all("arrived", name)
        yield f"served of {name}", region.served, of_all("served", name)
        if region.received:
            rows = [row for row in status.forwarded if (row.region, row.service) == (name, "")]
            true = share(counts("forwarded", name), counts("kept", name))
            yield f"forwarded by {name}", sum(row.fraction for row in rows), true
    failed = _sum(list(totals["failed"].values()))
    good = _sum([_hull(good_beside_unanswered(name)) for name in names])
    yield "the total error_rate", status.totals.error_rate, share([failed], [good])
    for row in status.failing:
        most = _sum([_hull(counts("failed", name, row.window_s)) for name in names]).most
        failures = round(row.error_rate * row.requests_per_s * row.window_s)
        most += row.window_s * RATE_ROUNDING
        yield f"the failures of {row.service} in {row.where}", failures, Range(0, most)


def _unheard(status: ClusterResponse) -> set[str]:
    return {row.node for row in status.missing}


def _false_states(verdict: Verdict, answers: list[set[str]]) -> Iterator[str]:
    """Compare the states with the regions in the DNS answers of the same edge."""
    status = verdict.status
    # A service may have a state of its own, and may await its `failover_delay`.
    doubtful = {problem.subject.region for problem in status.problems}
    doubtful |= {OverrideTarget.parse(override.target).region for override in status.overrides}
    has_choice = any(
        region.condition == "up" and region.weight == 1 and region.name not in doubtful
        for region in status.regions
    )
    if not has_choice or len(answers) < ANSWERS_MIN or "unless it recovers" in str(status.notices):
        return
    for region in status.regions:
        if region.state in {"down", "draining"} and all(region.name in one for one in answers):
            yield f"{region.name} is {region.state}, but DNS still names it"


def _false_nodes(verdict: Verdict, trace: Trace) -> Iterator[str]:
    """Compare the number of nodes that report with those that have run."""
    nodes = verdict.status.nodes
    if not nodes.reporting <= nodes.expected <= len(verdict.nodes):
        yield f"{nodes} in a cluster of {len(verdict.nodes)}"
    lately = [one for one in trace.verdicts if 0 <= verdict.at_s - one.at_s < DEAD_S]
    if len(lately) < DEAD_S / SAMPLE_S - 1:  # a node may have run while nobody looked
        return
    dead = set(verdict.stopped).intersection(*(one.stopped for one in lately))
    dead = {name for name in dead if verdict.nodes[name] < verdict.at_s - DEAD_S}
    if nodes.reporting > len(verdict.nodes) - len(dead):
        yield f"{nodes}, although {sorted(dead)} are dead"
    for region in verdict.status.regions:
        own = {name for name in verdict.nodes if name.startswith(region.name)}
        if own and own <= dead and region.condition == "up" and not region.forced:
            yield f"{region.name} is up, although its nodes are dead"


def _false_silence(verdict: Verdict, ledger: _Ledger) -> Iterator[str]:
    """Old errors must not stay in the headline for want of requests, if there are some."""
    impact = verdict.status.impact
    region = impact.subject and impact.subject.region
    if not (region and impact.text.endswith(NO_REQUEST_SINCE)):
        return
    if all(one.least for one in ledger.counts("good", region, verdict.at_s)):
        yield f"{impact.text}, although some have succeeded"
