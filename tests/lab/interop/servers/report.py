"""What the users got in each cell, whether gslb has met its aims there, and the summary."""

import math
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Self

PEERS = "nginx", "HAProxy"
# If two balancers are equally good, their counts of failures differ by chance, with a standard
# deviation of about the root of their sum. So 5 is clearly more than 0, and 131 than 100.
DEVIATIONS_MAX = 2


class Request(NamedTuple):
    write: str | None  # the body of a POST, which is unique
    failure: str | None
    took_s: float


@dataclass(frozen=True)
class Result:
    """What the users of one balancer got."""

    sent: int
    failures: Counter[str]
    slowest_s: float
    acknowledged: int  # writes, as are the next two
    lost: int  # after their acknowledgement
    repeated: int

    @classmethod
    def of(cls, requests: Sequence[Request], executed: Iterable[str]) -> Self:
        """`executed`: the writes that the servers have recorded."""
        executions = Counter(executed)
        acknowledged = [one.write for one in requests if one.write and not one.failure]
        return cls(
            sent=len(requests),
            failures=Counter(one.failure for one in requests if one.failure),
            slowest_s=max((one.took_s for one in requests), default=0),
            acknowledged=len(acknowledged),
            lost=sum(write not in executions for write in acknowledged),
            repeated=sum(count > 1 for count in executions.values()),
        )

    @property
    def failed(self) -> int:
        return self.failures.total()

    def __str__(self) -> str:
        return f"{self.failed} of {self.sent} failed, slowest {self.slowest_s:.1f} s"


@dataclass(frozen=True)
class Cell:
    """One event with one kind of server. It has `results` by balancer, or an `error` if it couldn't run."""

    server: str
    event: str
    results: Mapping[str, Result] = field(default_factory=dict)
    error: str | None = None

    def misses(self) -> Iterator[str]:
        """Yields each reason why this cell doesn't show that gslb meets its aims."""
        if self.error is not None:
            yield f"couldn't run: {self.error}"
            return
        if own := self.results.get("gslb"):
            if own.lost:
                yield f"acknowledged writes were lost: {own.lost}"
            if own.repeated:
                yield f"writes ran twice: {own.repeated}"
        working = {name for name, result in self.results.items() if result.acknowledged}
        if missing := [name for name in ("gslb", *PEERS) if name not in working]:
            yield f"no comparison: no write went through {' or '.join(missing)}"
            return
        best = min(self.results[peer].failed for peer in PEERS)
        if own.failed - best > DEVIATIONS_MAX * math.sqrt(own.failed + best):
            yield f"gslb failed {own.failed}, and the better peer {best}: {dict(own.failures)}"

    def __str__(self) -> str:
        results = "; ".join(f"{name} {result}" for name, result in self.results.items())
        return f"{self.server} {self.event}: {results or 'no result'}"


def summary(cells: Sequence[Cell], balancers: Sequence[str]) -> str:
    """A Markdown table of the failed requests, with a row for each server."""

    def results(some: Iterable[Cell], balancer: str) -> list[Result]:
        return [cell.results[balancer] for cell in some if balancer in cell.results]

    def failed(some: Sequence[Cell]) -> Iterator[str]:
        for balancer in balancers:
            own = results(some, balancer)
            yield f"{sum(one.failed for one in own):,} of {sum(one.sent for one in own):,}"

    rows = [["server", *balancers, "gslb's failures"], ["---"] * (len(balancers) + 2)]
    for server in dict.fromkeys(cell.server for cell in cells):
        some = [cell for cell in cells if cell.server == server]
        events = [
            f"`{cell.event}` {result.failed}"
            for cell in some
            if (result := cell.results.get("gslb")) and result.failed
        ]
        rows.append([server, *failed(some), ", ".join(events)])
    rows.append(["**all**", *failed(cells), ""])
    for title, count in (
        ("acknowledged writes that were lost", lambda result: result.lost),
        ("writes that ran twice", lambda result: result.repeated),
    ):
        rows.append([title, *(str(sum(map(count, results(cells, one)))) for one in balancers), ""])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)
