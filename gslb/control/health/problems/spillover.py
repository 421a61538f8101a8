"""Pools that send clients to other regions, because they fare better there."""

from collections.abc import Container, Iterable, Iterator

from gslb.common.text import some_names
from gslb.control.health.problems.pools import SPILLOVER_HINTS
from gslb.control.health.responses import SpilloverRow
from gslb.model import ServicePool, Spillover, SpilloverCause
from gslb.model.problems import Problem, ProblemState, Subject

# A pool that keeps less is nearly as lost as a region that is down: the next failure hits clients.
PAGES_BELOW = 0.5


def moving_pools(
    region: str, rows: Iterable[SpilloverRow], repaired: Container[ServicePool] = ()
) -> Iterator[Problem]:
    """Report each pool once, with the evidence of the service of which it keeps the least.

    Nobody has to act for those that are `repaired`, although their clients take minutes to return.
    """
    by_pool: dict[str, list[SpilloverRow]] = {}
    for row in rows:
        by_pool.setdefault(row.pool, []).append(row)

    for pool, services in by_pool.items():
        worst = min(services, key=lambda row: row.share)
        names = some_names([row.service for row in services if row.service])
        scope = f"{names} in pool {pool}" if names else f"pool {pool}"
        # Texts are renewed only twice a minute, so a percentage here would contradict the headline.
        headline = f"{region} {worst.cause.predicate}"
        details = [f"spillover is active for {scope} at {{nodes}}", worst.reason]
        if worst.cause is SpilloverCause.SLOW:
            details.append(SPILLOVER_HINTS[Spillover.ALWAYS])
        pages = any(
            row.share < PAGES_BELOW
            and row.cause in {SpilloverCause.ERRORS, SpilloverCause.SLOW}
            and ServicePool(row.service, pool) not in repaired
            for row in services
        )
        is_recovering = all(
            row.cause is SpilloverCause.RETURNING and ServicePool(row.service, pool) in repaired
            for row in services
        )
        yield Problem(
            "region_degraded",
            Subject(region=region, pool=pool),
            headline,
            tuple(details),
            level="page" if pages else None,
            state=ProblemState.RECOVERING if is_recovering else ProblemState.ACTIVE,
        )
