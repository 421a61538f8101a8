"""Problems with servers that fail their health checks."""

from collections.abc import Collection, Iterator, Mapping

from gslb.common.text import some_names
from gslb.health.primaries import Primaries
from gslb.model.problems import Problem, Subject

REASONS_MAX = 3  # reasons that one text names


def servers_down(
    region: str,
    pool: str,
    count: int,
    down: Mapping[str, tuple[str, float]],
    threshold: float,
    last_resort: Collection[str] = (),
) -> Problem:
    """Return one problem for all servers of a pool that are down.

    A crash with several different errors thus causes no flood of alerts. The problem begins with
    the oldest current failure, so a rolling deployment doesn't look like one long outage.

    Args:
        region: The region of the pool.
        pool: The name of the pool.
        count: The number of its servers.
        down: By server, the error of its check, and since when it is down on the monotonic clock (0
            if unknown).
        threshold: The share of the servers below which the problem pages.
        last_resort: The other pools of its split, if they are too small to take its requests.
    """
    details = _by_reason({server: reason for server, (reason, _) in down.items()})
    if last_resort:
        effect = (
            "under a quarter of its split's weight is left, so its requests go to another region, "
            f"and to {some_names(last_resort)} only if none can take them"
        )
        details += (effect,)
    verb = "is" if len(down) == 1 else "are"
    headline = f"{len(down)} of {count} servers of {pool} in {region} {verb} down"
    remaining = count - len(down)
    return Problem(
        "servers_down",
        Subject(region=region, pool=pool),
        headline,
        details,
        None if remaining >= threshold * count else "page",
        since=min(since for _, since in down.values()),
    )


def unclear_primary(
    region: str, pool: str, primaries: Primaries, results: Mapping[str, str], reached_by: str | None
) -> Iterator[Problem]:
    """Report a pool with a role unless it has one primary.

    `results` has each server's check. `reached_by` is a region that still reaches the primary.
    """
    subject = Subject(region=region, pool=pool)
    details = _by_reason(results) or ("it has no servers",)
    if reached_by is not None:
        headline = f"Pool {pool} in {region} can't reach its primary, although {reached_by} can"
        remedy = "check the link, or rename the pool if these are separate databases"
        yield Problem("no_leader", subject, headline, (*details, remedy))
    elif primaries is Primaries.NONE:
        yield Problem("no_leader", subject, f"Pool {pool} in {region} has no primary", details)
    elif primaries is Primaries.SEVERAL:
        headline = f"Pool {pool} in {region} has several primaries"
        yield Problem("several_leaders", subject, headline, details)


def check_redirected(region: str, pool: str) -> Problem:
    """Report a pool whose check passes with a redirect to its own URL over HTTPS."""
    return Problem(
        "check_redirected",
        Subject(region=region, pool=pool),
        f"The health check of {pool} in {region} gets only a redirect to HTTPS",
        (
            "it would also pass if the application were broken",
            "exempt its path from the redirect, or accept the status in `expect`",
        ),
    )


def standby_down(region: str, pool: str, errors: Mapping[str, str], since: float) -> Problem:
    """Report the servers of a pool with a role that don't respond, with the errors of their checks."""
    headline = f"Pool {pool} in {region} can't fail over to {some_names(errors)}"
    subject = Subject(region=region, pool=pool)
    return Problem("standby_down", subject, headline, _by_reason(errors), since=since)


def _by_reason(results: Mapping[str, str]) -> tuple[str, ...]:
    """List the most frequent results of checks, each with its servers."""
    servers_by_reason: dict[str, list[str]] = {}
    for server, reason in results.items():
        servers_by_reason.setdefault(reason, []).append(server)
    reasons = sorted(
        servers_by_reason, key=lambda reason: (-len(servers_by_reason[reason]), reason)
    )
    return tuple(
        f"{some_names(servers_by_reason[reason])}: {reason}" for reason in reasons[:REASONS_MAX]
    )


def region_capacity_short(region: str, healthy: float, threshold: float) -> Iterator[Problem]:
    """Report if the `healthy` share of a region's servers, by weight, is below `threshold`."""
    if healthy < threshold:
        headline = f"{healthy:.0%} of the server capacity of {region} is available"
        yield Problem("capacity_short", Subject(region=region), headline)
