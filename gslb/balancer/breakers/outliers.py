"""Outlier ejection: takes servers that do worse than the others out of their pool.

It runs in control. The rules are those of Envoy ("Outlier detection" in its manual;
`outlier_detection_impl.cc`); see docs/reference/health.md. A server's count of ejections falls by one for
every interval without an ejection. `max_ejected` is rounded down, but allows at least one server.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from statistics import fmean, pstdev

from gslb.model import OutlierRule

HOSTS_MIN = 5  # fewer servers with enough requests are not compared
REQUESTS_MIN = 100  # per server and interval
EJECTION_MAX_S = 300.0  # repeated ejections grow up to this, as by Envoy's default


@dataclass(slots=True)
class _ServerRecord:
    """The recent results and ejections of one server."""

    successes: int = 0  # in this interval
    failures: int = 0
    run: int = 0  # consecutive failures
    gateway_run: int = 0  # consecutive gateway failures
    until_s: float = 0.0  # when its current ejection ends
    count: int = 0  # ejections not yet forgotten


class OutlierDetector:
    """Finds and ejects the outliers of one pool.

    `observe` counts results, and names a reason if a server has failed too often in a row; the
    caller then calls `eject`. `tick` ends ejections, and ejects the servers whose success rate is
    far below that of the others.

    Servers are given by their ids. Times are in seconds, on the caller's monotonic clock.
    """

    def __init__(self, rule: OutlierRule, servers: Iterable[str], now: float) -> None:
        self.rule = rule
        self._records = {server: _ServerRecord() for server in servers}
        self._due_s = now + rule.interval_s
        self.reason: dict[str, str] = {}  # the reason for each ejected server

    def configure(self, rule: OutlierRule, servers: Iterable[str]) -> None:
        """Apply a new Plan. Servers that stay keep their records."""
        self.rule = rule
        self._records = {server: self._records.get(server) or _ServerRecord() for server in servers}
        self.reason = {
            server: reason for server, reason in self.reason.items() if server in self._records
        }

    @property
    def allowed(self) -> int:
        """How many servers may be ejected at a time."""
        total = len(self._records)
        if total <= 1 or not self.rule.max_ejected:
            return 0
        return max(1, int(total * self.rule.max_ejected))

    # Results

    def observe(
        self,
        server: str,
        successes: int,
        failures: int,
        runs: tuple[int, int],
        gateway: int,
        now: float,
    ) -> str:
        """Count a batch of results. Those of an ejected server are ignored.

        Args:
            server: The id of the server.
            successes: The number of successful requests.
            failures: The number of failed requests.
            runs: The numbers of consecutive failures and of consecutive gateway failures at the
                end.
            gateway: How many of the failures were gateway failures.
            now: The time in seconds.

        Returns:
            Why the server should be ejected, or "".
        """
        record = self._records.get(server)
        if record is None or server in self.reason:
            return ""
        record.successes += successes
        record.failures += failures
        run, gateway_run = runs
        record.run = run if successes else record.run + failures
        if successes or failures > gateway:
            record.gateway_run = gateway_run
        else:
            record.gateway_run += gateway
        rule = self.rule
        if failures and 0 < rule.consecutive_5xx <= record.run:
            reason = f"{record.run} failures in a row"
        elif gateway and 0 < rule.consecutive_gateway_failures <= record.gateway_run:
            reason = f"{record.gateway_run} gateway failures in a row"
        else:
            return ""
        record.run = 0
        record.gateway_run = 0
        return reason

    def eject(self, server: str, reason: str, available: Collection[str], now: float) -> bool:
        """Eject a server if the limits allow it, and return whether they did.

        `available` has the ids of the servers that may get requests now.
        """
        record = self._records[server]
        rule = self.rule
        if (
            server in self.reason
            or len(self.reason) >= self.allowed
            or not any(other != server for other in available)
        ):
            return False
        record.count += 1
        longest_s = max(EJECTION_MAX_S, rule.base_ejection_s)
        record.until_s = now + min(rule.base_ejection_s * record.count, longest_s)
        self.reason[server] = reason
        return True

    # Time

    def is_due(self, now: float) -> bool:
        """Whether `tick` has anything to do."""
        return now >= self._due_s or any(
            now >= self._records[server].until_s for server in self.reason
        )

    def tick(self, now: float, available: Collection[str]) -> None:
        """End the ejections that are over, and compare the servers at the end of an interval."""
        returning = [server for server in self.reason if now >= self._records[server].until_s]
        for server in returning:
            record = self._records[server]
            record.successes = 0
            record.failures = 0
            record.run = 0
            record.gateway_run = 0
            del self.reason[server]
        if now < self._due_s:
            return
        self._due_s = now + self.rule.interval_s
        remaining = set(available)
        for server, reason in self._outliers():
            if self.eject(server, reason, remaining, now):
                remaining.discard(server)
        for server, record in self._records.items():
            record.successes = 0
            record.failures = 0
            if server not in self.reason and record.count:
                record.count -= 1

    def _outliers(self) -> list[tuple[str, str]]:
        """Return the outliers of this interval with their reasons, the worst first."""
        rates = {
            server: record.successes / (record.successes + record.failures)
            for server, record in self._records.items()
            if server not in self.reason and record.successes + record.failures >= REQUESTS_MIN
        }
        if not self.rule.success_rate_stdev or len(rates) < HOSTS_MIN:
            return []
        mean = fmean(rates.values())
        threshold = mean - self.rule.success_rate_stdev * pstdev(rates.values())
        return [
            (server, f"success rate {rate:.1%}, the pool's {mean:.1%}")
            for server, rate in sorted(rates.items(), key=lambda item: item[1])
            if rate < threshold
        ]
