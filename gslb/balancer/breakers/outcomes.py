"""Counts the results of a worker's requests by server, until they are sent to control.

A worker has one OutcomeTally for each pool with breakers. A result counts only
if its request began in the server's current epoch. If one worker's failures are enough to open the
breaker (see failure_window.py), this worker takes the server out at once, as far as `max_open` allows,
and reports why. Control sums the reports of all workers, and decides.
"""

from collections.abc import Container, Mapping
from dataclasses import dataclass

from gslb.balancer.breakers.failure_window import FailureWindow
from gslb.model import BreakerRule, BreakerState, Server

PROBES_MAX = 1024  # results of probes that wait to be sent


@dataclass(frozen=True, slots=True)
class Outcome:
    """The results of one worker's requests to one server since its last report.

    Attributes:
        pool: The name of the pool.
        server: The id of the server.
        epoch: The epoch in which the requests began.
        successes: The number of successful requests.
        failures: The number of failed requests.
        run: The number of consecutive failures at the end.
        tripped: Why the worker has taken the server out; "" if it hasn't.
        probe: The number of a permit, and its result. The result is None if no request was sent, or
            if its client disconnected.
    """

    pool: str
    server: str
    epoch: int
    successes: int = 0
    failures: int = 0
    run: int = 0
    tripped: str = ""
    probe: tuple[int, bool | None] | None = None


@dataclass(slots=True)
class _ServerCounts:
    """The results of one server in one epoch."""

    epoch: int
    window: FailureWindow | None
    successes: int = 0  # not yet reported
    failures: int = 0
    uncounted: int = 0  # successes not yet in `window`: only a failure updates it
    run: int = 0  # consecutive failures
    tripped: str = ""


class OutcomeTally:
    """Counts the results of one pool's requests in one worker, until they are reported.

    Call `succeeded` or `failed` after each try. `take` returns what was counted since its last
    call, in the form in which it is sent to control.
    """

    __slots__ = ("_counts", "_epochs", "_pool", "_probe_results", "_rule", "_unreported")

    def __init__(self, pool: str, rule: BreakerRule | None) -> None:
        self._pool = pool
        self._rule = rule
        self._counts: dict[str, _ServerCounts] = {}
        self._unreported: dict[str, _ServerCounts] = {}  # those used since the last `take`
        self._epochs: dict[str, int] = {}  # by server id; the default is 0
        self._probe_results: list[Outcome] = []

    def configure(self, rule: BreakerRule | None) -> None:
        """Apply the rule of a new Plan. If it has changed, all counts are cleared."""
        if rule != self._rule:
            self._rule = rule
            self._counts.clear()
            self._unreported.clear()

    def update(self, breakers: Mapping[str, BreakerState]) -> None:
        """Apply the breakers of a new Status, by server id. Counts of old epochs are cleared."""
        old_epochs = self._epochs
        self._epochs = {server: breaker.epoch for server, breaker in breakers.items()}
        for server in old_epochs.keys() | self._epochs.keys():
            if old_epochs.get(server, 0) != self._epochs.get(server, 0):
                self.forget(server)

    def keep_only(self, servers: Container[str]) -> None:
        """Clear the counts of the servers that have left the pool."""
        for server in [server for server in self._counts if server not in servers]:
            self.forget(server)

    # Results

    def _counts_for(self, server: Server) -> _ServerCounts | None:
        """Return the counts for a result, or None if its request began in another epoch."""
        count = self._unreported.get(server.id)
        if count is not None:
            return count if count.epoch == server.epoch else None
        if server.epoch != self._epochs.get(server.id, 0):
            return None
        count = self._counts.get(server.id)
        if count is None:
            count = _ServerCounts(server.epoch, FailureWindow(self._rule) if self._rule else None)
            self._counts[server.id] = count
        self._unreported[server.id] = count
        return count

    def succeeded(self, server: Server) -> None:
        """Count a successful request, or the success of a probe."""
        if server.permit:
            self.probed(server, ok=True)
            return
        count = self._counts_for(server)
        if count is not None:
            count.successes += 1
            count.uncounted += 1
            count.run = 0

    def failed(self, server: Server, now: float, *, has_responded: bool = False) -> str:
        """Count a failure. Return why this worker takes the server out, or ""."""
        if server.permit:
            self.probed(server, ok=False)
            return ""
        count = self._counts_for(server)
        if count is None:
            return ""
        count.failures += 1
        count.run += 1
        if count.window is None or count.tripped:
            return ""
        if has_responded and self._rule is not None and self._rule.max_open < 1:
            # The server responds, so it can wait for control, which sees all workers' results.
            return ""
        count.tripped = count.window.add(count.uncounted, 1, 1, now)
        count.uncounted = 0
        return count.tripped

    def probed(self, server: Server, ok: bool | None) -> None:
        """Record the result of a request that has a permit; None if it has no result."""
        self.answer(server.id, server.epoch, server.permit, ok)

    def answer(self, server_id: str, epoch: int, permit: int, ok: bool | None) -> None:
        """Record the result of a permit, by its number."""
        if len(self._probe_results) < PROBES_MAX:
            self._probe_results.append(Outcome(self._pool, server_id, epoch, probe=(permit, ok)))

    def forget(self, server_id: str) -> None:
        """Clear the counts of a server that is back in use without a decision by control."""
        self._counts.pop(server_id, None)
        self._unreported.pop(server_id, None)

    # Reports

    def take(self) -> list[Outcome]:
        """Return all unreported results, and mark them as reported."""
        outcomes = []
        for server, count in self._unreported.items():
            if count.successes or count.failures:
                outcome = Outcome(
                    self._pool,
                    server,
                    count.epoch,
                    successes=count.successes,
                    failures=count.failures,
                    run=count.run,
                    tripped=count.tripped,
                )
                outcomes.append(outcome)
                count.successes = 0
                count.failures = 0
                count.tripped = ""  # `max_open` may have kept the server in use
        self._unreported.clear()
        outcomes += self._probe_results
        self._probe_results = []
        return outcomes
