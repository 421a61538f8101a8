"""Services whose own check fails in a region."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from gslb.model import Service, State, Status
from gslb.model.identifiers import service_key
from gslb.model.problems import Problem


def services_down(services: Iterable[Service], status: Status) -> Iterator[Problem]:
    """Report each region in which a service is down without an override.

    The problem pages if the service has one region left, or none.
    """
    if not status.services:
        return
    for service in services:
        if service.home:
            continue
        for region in service.regions:
            result = status.services.get(service_key(service.name, region.name))
            if result is not None and result.state is State.DOWN and not result.forced:
                yield _service_down(service, region.name, result.reason, status)


def _service_down(service: Service, region: str, reason: str, status: Status) -> Problem:
    remaining = _usable_regions(service, status)
    text = f"service {service.name} is down in region {region}"
    if not remaining:
        text += ", and has no region left"
    elif len(remaining) == 1:
        text += f", and has only {remaining[0]} left"
    return Problem(
        "service_down",
        service_key(service.name, region),
        f"{text}: {reason}",
        level="page" if len(remaining) <= 1 else "",
        command=f"gslb history --subject {service.name}",
    )


def _usable_regions(service: Service, status: Status) -> list[str]:
    names = []
    for region in service.regions:
        region_status = status.of(service.name, region.name)
        if region_status is None or region_status.state in {State.UP, State.UNKNOWN}:
            names.append(region.name)
    return names
