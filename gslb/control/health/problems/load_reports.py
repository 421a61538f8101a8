"""Detects a pool that should be balanced by load, but in which fewer than two servers report it.

An application that reports in its responses is silent while it is idle. So a standby that has served
nothing for a day has no problem, and a pool that has just served 50 requests without a report has.
"""

from collections.abc import Iterator, Mapping

from gslb.balancer.algorithms.resource import EXPIRY_S
from gslb.balancer.server_stats import ServerStats
from gslb.model.problems import Problem, Subject

FIRST_REPORT_S = 10.0  # how long a new pool has for its first report
SERVED_MIN = 10  # requests or TCP connections since the last report


class MissingReports:
    """Follows the reports of one pool."""

    def __init__(self, region: str, pool: str) -> None:
        self._region = region
        self._pool = pool
        self._in_checks = 0
        # The totals when the last report was seen, and when the next one is due.
        self._reports = 0
        self._served = 0
        self._due_at: float | None = None
        # The only server that reports, and what the others had served when it became that.
        self._sole: tuple[str, int] | None = None

    def count_check_report(self) -> None:
        self._in_checks += 1

    def find(self, in_responses: int, served: int, now: float) -> Iterator[Problem]:
        """Evaluate the pool's totals of reports in responses, and of successful requests."""
        reports = in_responses + self._in_checks
        if self._due_at is None or reports != self._reports:
            self._reports = reports
            self._served = served
            self._due_at = now + (EXPIRY_S if reports else FIRST_REPORT_S)
        elif now >= self._due_at and served - self._served >= SERVED_MIN:
            yield self._problem(
                "no response or health check has a valid endpoint-load-metrics header"
            )

    def find_sole_reporter(self, servers: Mapping[str, ServerStats]) -> Iterator[Problem]:
        """Evaluate the servers, by id. Weights are relative, so one server's reports do nothing."""
        reporters = [name for name, one in servers.items() if (one.cpu, one.memory) != (None, None)]
        if len(reporters) != 1:
            self._sole = None
            return
        (sole,) = reporters
        served = sum(one.answers - one.errors for name, one in servers.items() if name != sole)
        if self._sole is None or self._sole[0] != sole:
            self._sole = sole, served
        elif served - self._sole[1] >= SERVED_MIN:
            yield self._problem(f"only {sole} reports its load")

    def _problem(self, reason: str) -> Problem:
        subject = Subject(region=self._region, pool=self._pool)
        headline = f"Pool {self._pool} in {self._region} uses round robin instead of `resource`"
        return Problem("load_reports_missing", subject, headline, (reason,))
