"""Decides when the failure of a download mirror pages. In a long list, some mirror is always down."""

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from gslb.config.schema.alerts import traits_of
from gslb.model import Region, Service, State, Status
from gslb.model.problems import Problem
from gslb.steering.restrictions import fenced_groups

# With fewer, the next failure would affect clients.
SUBSTITUTES_MIN = 2


def with_mirror_tickets(
    problems: Iterable[Problem],
    mirrors: Collection[str],
    services: Collection[Service],
    status: Status,
    *,
    is_starting: bool,
) -> Iterator[Problem]:
    """Turn the problems of a download mirror into tickets if all its services can do without it."""
    for problem in problems:
        name = problem.subject.region
        can_wait = (
            name in mirrors
            and traits_of(problem.rule).spares_mirrors
            and all(
                has_substitutes(service, region, status, is_starting=is_starting)
                for service in services
                for region in service.regions
                if region.name == name
            )
        )
        yield replace(problem, level="ticket") if can_wait else problem


def has_substitutes(service: Service, mirror: Region, status: Status, *, is_starting: bool) -> bool:
    """Return whether enough regions can take a download mirror's clients, also those with TLS or a fence."""
    needs_tls = service.url_of(mirror).startswith("https:")
    fences = [group for group in fenced_groups(service) if mirror.name in group]
    substitutes = set()
    for region in service.regions:
        if region.name == mirror.name or (needs_tls and service.url_of(region).startswith("http:")):
            continue
        health = status.of(service.name, region.name)
        state = health.state if health else State.UNKNOWN
        if state is State.UP or (is_starting and state is State.UNKNOWN):
            substitutes.add(region.name)
            fewest = min((len(group & substitutes) for group in fences), default=len(substitutes))
            if fewest >= SUBSTITUTES_MIN:
                return True
    return False
