"""Decides when the failure of a mirror pages. In a long list, some mirror is always down."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from gslb.model import Region, Service, State, Status
from gslb.model.problems import Problem

# With fewer, the next failure would affect clients.
SUBSTITUTES_MIN = 2
# The rules that can page for a fault of a single region.
_RULES = frozenset({"region_down", "address_down", "capacity_short"})


def with_mirror_tickets(
    problems: Iterable[Problem],
    mirrors: Collection[str],
    services: Collection[Service],
    status: Status,
) -> Iterator[Problem]:
    """Turn the problems of a mirror into tickets if all its services can do without it."""
    for problem in problems:
        name = problem.subject.region
        can_wait = (
            name in mirrors
            and problem.rule in _RULES
            and all(
                has_substitutes(service, region, status)
                for service in services
                for region in service.regions
                if region.name == name
            )
        )
        yield replace(problem, level="ticket") if can_wait else problem


def has_substitutes(service: Service, mirror: Region, status: Status) -> bool:
    """Return whether enough other regions can take all clients of a mirror, also those with TLS."""
    needs_tls = service.url_of(mirror).startswith("https:")
    count = 0
    for region in service.regions:
        if region.name == mirror.name or (needs_tls and service.url_of(region).startswith("http:")):
            continue
        health = status.of(service.name, region.name)
        count += health is None or health.state in {State.UP, State.UNKNOWN}
        if count >= SUBSTITUTES_MIN:
            return True
    return False
