"""Problems with servers that fail their health checks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gslb.common.text import some_names
from gslb.health.primaries import Primaries
from gslb.model.identifiers import OverrideTarget
from gslb.model.problems import Problem

REASONS_MAX = 3  # reasons that one text names


def servers_down(
    region: str,
    pool: str,
    count: int,
    down: Mapping[str, tuple[str, float]],
    threshold: float,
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
    """
    details = _by_reason({server: reason for server, (reason, _) in down.items()})
    verb = "is" if len(down) == 1 else "are"
    text = f"{len(down)} of {count} servers of {pool} in {region} {verb} down: {details}"
    remaining = count - len(down)
    return Problem(
        "servers_down",
        str(OverrideTarget(region, pool)),
        text,
        "" if remaining >= threshold * count else "page",
        since=min(since for _, since in down.values()),
    )


def unclear_primary(
    region: str, pool: str, primaries: Primaries, results: Mapping[str, str]
) -> Iterator[Problem]:
    """Report a pool with a role unless it has one primary. `results` has each server's check."""
    component = str(OverrideTarget(region, pool))
    subject = f"pool {pool} in {region}"
    details = _by_reason(results) or "it has no servers"
    if primaries is Primaries.NONE:
        yield Problem("no_leader", component, f"{subject} has no primary: {details}")
    elif primaries is Primaries.SEVERAL:
        yield Problem("several_leaders", component, f"{subject} has several primaries: {details}")


def _by_reason(results: Mapping[str, str]) -> str:
    """List the most frequent results of checks, each with its servers."""
    servers_by_reason: dict[str, list[str]] = {}
    for server, reason in results.items():
        servers_by_reason.setdefault(reason, []).append(server)
    reasons = sorted(
        servers_by_reason, key=lambda reason: (-len(servers_by_reason[reason]), reason)
    )
    return "; ".join(
        f"{some_names(servers_by_reason[reason])}: {reason}" for reason in reasons[:REASONS_MAX]
    )


def region_capacity_short(region: str, healthy: float, threshold: float) -> Iterator[Problem]:
    """Report if the `healthy` share of a region's servers, by weight, is below `threshold`."""
    if healthy < threshold:
        text = f"{healthy:.0%} of the server capacity of {region} is available"
        yield Problem("capacity_short", region, text)
