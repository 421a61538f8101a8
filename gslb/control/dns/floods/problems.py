"""Detects floods and reflection attacks in the reports of an edge's DNS workers."""

from collections import deque
from collections.abc import Collection, Iterator

from gslb.common.text import counted, some_names
from gslb.edge.dns.floods.networks import Network, network_text
from gslb.edge.dns.floods.report import SourceReport
from gslb.model.problems import Problem, Subject

WINDOW_S = 10.0
# Fewer truncated responses in the window are an ordinary burst, which TCP absorbs.
LIMITED_MIN = 100


class FloodDetector:
    """Sums up the last WINDOW_S. `now` is on the monotonic clock."""

    def __init__(self, node: str) -> None:
        self._node = node
        self._reports: deque[tuple[float, SourceReport]] = deque()

    def add(self, report: SourceReport, now: float) -> None:
        self._expire(now)
        if report.is_flooded or report.limited or report.dropped_known or report.dropped_unknown:
            self._reports.append((now, report))

    def problems(self, known: int, suspended: Collection[Network], now: float) -> Iterator[Problem]:
        """`known` is the number of protected networks."""
        self._expire(now)
        reports = [report for _, report in self._reports]
        of_known = sum(report.dropped_known for report in reports)
        of_unknown = sum(report.dropped_unknown for report in reports)
        if of_known or of_unknown or any(report.is_flooded for report in reports):
            effect = "it has dropped none, but may send those without a cached answer to TCP"
            if of_known or of_unknown:
                effect = (
                    f"in {WINDOW_S:.0f} s it dropped {of_unknown:,} from unknown sources and "
                    f"{of_known:,} from known resolvers ({counted(known, 'network')})"
                )
            headline = f"{self._node} is flooded with DNS queries"
            details = [effect]
            if suspended:
                details.append(
                    f"suspended for flooding: {some_names(map(network_text, suspended))}"
                )
            subject = Subject(node=self._node, aspect="queries")
            yield Problem("edge_overloaded", subject, headline, tuple(details))

        limited = sum(report.limited for report in reports)
        if limited >= LIMITED_MIN:
            networks = {network_text(report.last_limited) for report in reports if report.limited}
            headline = f"{self._node} limits large DNS responses"
            effect = (
                f"in {WINDOW_S:.0f} s it truncated {limited:,}, "
                f"such as those to {some_names(networks)}"
            )
            subject = Subject(node=self._node, aspect="responses")
            yield Problem("edge_overloaded", subject, headline, (effect,))

    def _expire(self, now: float) -> None:
        while self._reports and now - self._reports[0][0] > WINDOW_S:
            self._reports.popleft()
