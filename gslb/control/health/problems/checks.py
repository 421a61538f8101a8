"""Problems with servers that fail their health checks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from gslb.common.text import some_names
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
    servers_by_reason: dict[str, list[str]] = {}
    for server, (reason, _) in down.items():
        servers_by_reason.setdefault(reason, []).append(server)
    reasons = sorted(
        servers_by_reason, key=lambda reason: (-len(servers_by_reason[reason]), reason)
    )
    details = "; ".join(
        f"{some_names(servers_by_reason[reason])}: {reason}" for reason in reasons[:REASONS_MAX]
    )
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


def region_capacity_short(region: str, healthy: float, threshold: float) -> Iterator[Problem]:
    """Report if the `healthy` share of a region's servers, by weight, is below `threshold`."""
    if healthy < threshold:
        text = f"{healthy:.0%} of the server capacity of {region} is available"
        yield Problem("capacity_short", region, text)
