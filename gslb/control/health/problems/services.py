"""Services whose own check fails in a region, or that no region is ready for."""

from collections.abc import Collection, Iterable, Iterator

from gslb.common.text import some_names
from gslb.control.health.problems.mirrors import has_substitutes
from gslb.model import Region, Service, State, Status
from gslb.model.identifiers import service_key
from gslb.model.problems import Problem, Subject

# Long enough to install a cluster, and to repeat the order of a certificate twice.
UNSERVED_GRACE_S = 300.0


class UnservedServices:
    """Pages for services that no region is ready for, such as for lack of a certificate.

    No other problem pages then, because such a region is draining or is still being installed.
    """

    def __init__(self) -> None:
        self._since: dict[str, float] = {}

    def update(
        self, services: Iterable[Service], status: Status, new: Collection[str], now: float
    ) -> list[Problem]:
        """Return one problem for all such services. `new` has the regions that were never up."""
        reasons = {}
        for service in services:
            if not service.home and (reason := _why_unserved(service, status, new)):
                reasons[service.name] = reason
        self._since = {name: self._since.get(name, now) for name in reasons}

        overdue = [name for name, since in self._since.items() if now - since >= UNSERVED_GRACE_S]
        if not overdue:
            return []
        headline = f"No region can serve {some_names(overdue)}"
        details = (reasons[min(overdue)],)
        return [Problem("service_down", Subject(aspect="services"), headline, details, "page")]


def _why_unserved(service: Service, status: Status, new: Collection[str]) -> str:
    """Describe a region that isn't ready; "" if there is none, or if another one is up."""
    reason = ""
    for region in service.regions:
        result = status.of(service.name, region.name)
        if result is None or result.state is State.UP:
            return ""
        if not result.forced and (result.state is State.DRAINING or region.name in new):
            reason = f"{region.name}: {result.reason}"
    return reason


def services_down(
    services: Iterable[Service],
    status: Status,
    recovering: Collection[str] = (),
    *,
    is_starting: bool = False,
) -> Iterator[Problem]:
    """Report each region in which a service is down without an override, except `recovering` ones.

    The problem pages if the service has one region left, or none.
    """
    if not status.services:
        return
    for service in services:
        if service.home:
            continue
        for region in service.regions:
            if region.name in recovering:
                continue
            result = status.services.get(service_key(service.name, region.name))
            if result is not None and result.state is State.DOWN and not result.forced:
                yield _service_down(service, region, result.reason, status, is_starting=is_starting)


def _service_down(
    service: Service, region: Region, reason: str, status: Status, *, is_starting: bool
) -> Problem:
    remaining = _usable_regions(service, status)
    pages = len(remaining) <= 1
    if region.is_redirect_only:
        pages = not has_substitutes(service, region, status, is_starting=is_starting)
    headline = f"Service {service.name} is down in region {region.name}"
    if not remaining:
        headline += ", and has no region left"
    elif len(remaining) == 1:
        headline += f", and has only {remaining[0]} left"
    return Problem(
        "service_down",
        Subject(service=service.name, region=region.name),
        headline,
        (reason,),
        level="page" if pages else None,
    )


def _usable_regions(service: Service, status: Status) -> list[str]:
    names = []
    for region in service.regions:
        region_status = status.of(service.name, region.name)
        if region_status is None or region_status.state in {State.UP, State.UNKNOWN}:
            names.append(region.name)
    return names
