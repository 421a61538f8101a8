"""Problems with regions: lost, failing together, unreachable, or short of capacity."""

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping

from gslb.common.text import counted, some_names
from gslb.config.schema.services import FAILOVER_DELAY_S
from gslb.health.regions.region_view import RegionHealth
from gslb.model import Region, Service, State, Status
from gslb.model.alerts import AlertLevel
from gslb.model.identifiers import service_key
from gslb.model.problems import Problem, Subject

# After maintenance, a region has this long to pass its checks. Its clients are still elsewhere.
RETURN_MAX_S = 60.0


class RegionLosses:
    """Reports regions that are down, except those that may still be starting with this edge."""

    def __init__(self) -> None:
        self._seen_up: set[str] = set()
        self._returns_until: dict[str, float] = {}

    def update(
        self,
        status: Status,
        services: Collection[Service],
        restored: Collection[str],
        now: float,
        *,
        is_starting: bool,
        count_tunnels: Callable[[str], int] = lambda _: 0,
    ) -> list[Problem]:
        """Return one problem for each region that is down without an override.

        Args:
            status: The current Status.
            services: Those of the plan.
            restored: The regions that this node knows from before its start.
            now: Monotonic seconds.
            is_starting: If true, only regions that were up or are `restored` count as lost.
            count_tunnels: Returns how many WebSockets and other tunnels a region still has.
        """
        self._seen_up = {name for name in (*self._seen_up, *restored) if name in status.regions}
        self._returns_until = {name: at for name, at in self._returns_until.items() if now < at}
        problems = []
        for name, region in status.regions.items():
            if region.state is State.UP:
                self._seen_up.add(name)
                self._returns_until.pop(name, None)
            elif region.forced:
                self._returns_until[name] = now + RETURN_MAX_S
            if region.state is not State.DOWN or region.forced:
                continue
            if is_starting and name not in self._seen_up:
                continue
            headline = f"Region {name} is down"
            is_returning = now < self._returns_until.get(name, now)
            may_pass = is_returning or _keeps_its_clients(name, services, status)
            level: AlertLevel | None = "ticket" if may_pass else None
            details = region.reason, *_describe_tunnels(count_tunnels(name))
            problems.append(Problem("region_down", Subject(region=name), headline, details, level))
        return problems


def _describe_tunnels(count: int) -> Iterator[str]:
    if count:
        yield (
            f"{counted(count, 'WebSocket')} still open there: `gslb override force down` of the "
            "region moves them, and a pool's `close_on_down` closes those at servers that are down"
        )


def _keeps_its_clients(region: str, services: Iterable[Service], status: Status) -> bool:
    """Whether all services of a region are in their `failover_delay`, up to its default length.

    A service that stays after its delay counts, too, because it has a page of its own.
    """

    def waits(service: Service) -> bool:
        left_s = status.failovers_in_s.get(service_key(service.name, region), -math.inf)
        return not left_s or service.failover_delay_s - left_s < FAILOVER_DELAY_S

    # A region name follows its users.
    users = [one for one in services if not one.home and region in one.region_names]
    return bool(users) and all(map(waits, users))


def mass_failures(reasons: Mapping[str, str]) -> Iterator[Problem]:
    """Report regions that keep their state because all fail at once."""
    for name, reason in reasons.items():
        headline = f"Region {name} fails its checks, but failover is delayed"
        yield Problem("mass_failure", Subject(region=name), headline, (reason,))


def unconfirmed_regions(names: Collection[str]) -> Iterator[Problem]:
    """Report regions that only their own host reaches, while no other region is any better."""
    if names:
        headline = f"No other host can reach {some_names(names)}"
        details = (
            "clients stay there, because no region is confirmed from outside its host",
            "check the firewalls and the link between the hosts",
        )
        yield Problem("mass_failure", Subject(aspect="hosts"), headline, details)


def targets_short(
    healthy: Mapping[str, float], status: Status, threshold: float
) -> Iterator[Problem]:
    """Page for `LostTargets.lasting`. No `error_rate` would tell if the clients of these regions fail."""
    for name, region in status.regions.items():
        if region.state is State.UP and healthy.get(name, 1.0) < threshold:
            headline = f"Only {healthy[name]:.0%} of the targets of {name} are up"
            yield Problem("capacity_short", Subject(region=name), headline, level="page")


def cluster_capacity_short(
    regions: Mapping[str, Region], status: Status, threshold: float
) -> Iterator[Problem]:
    """Report if less than the share `threshold` of the regions' capacity can take clients.

    Regions without a state, and those that were taken out on purpose, don't count. If a region has
    no configured capacity, all regions count equally.
    """
    has_capacities = all(region.capacity for region in regions.values())
    total = 0.0
    available = 0.0
    for name, region in regions.items():
        region_status = status.regions.get(name)
        if region_status is None or region_status.state is State.DRAINING:
            continue
        is_down = region_status.state is State.DOWN
        if is_down and region_status.forced:
            continue
        weight = region.capacity if has_capacities else 1.0
        total += weight
        if not is_down:
            available += weight * region_status.traffic_weight.total
    if total and available < threshold * total:
        headline = f"Only {available / total:.0%} of the regions' capacity can take clients"
        yield Problem("capacity_short", Subject(aspect="cluster"), headline, level="page")


def missing_evidence(
    health: RegionHealth,
    status: Status,
    new: Collection[str] = (),
    *,
    is_edge: bool,
    is_starting: bool,
) -> Iterator[Problem]:
    """Report that this node reaches no region, or uses the last known state of one.

    It is only a ticket if all regions are `new`, that is, still being installed.
    """
    # If a region node observes only one other region, that region is lost, and the edges report it.
    if health.isolated and (is_edge or len(health.observations) > 1):
        headline = "No region can be reached from {nodes}"
        level: AlertLevel | None = "ticket" if health.observations.keys() <= set(new) else None
        yield Problem(
            "mass_failure", Subject(aspect="regions"), headline, (health.failures(),), level
        )
    elif status.stale and not is_starting:
        headline = "The last known state of a region is in use at {nodes}"
        cause = "there is no recent probe or report"
        yield Problem("health_uncertain", Subject(aspect="regions"), headline, (cause,))
