"""Finds the regions that would get the clients of another, with the samples of `gslb plan`."""

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

from gslb.balancer.routing.pool_services import reachable_listeners
from gslb.config.schema.config import Config
from gslb.config.schema.services import ServiceSection
from gslb.control.plans.comparison.answers import (
    all_up,
    even_sample,
    locate,
    regions_of,
    sample_size,
    steered_by,
)
from gslb.control.preflight.models import ServiceTakeover
from gslb.health.services.leadership import possible_leaders
from gslb.model import UNIX, Leadership, Plan, RegionStatus, Service, State
from gslb.model.units import split_host_port
from gslb.steering.geo.locate import Locator
from gslb.steering.restrictions import follows_leader


def takeovers(
    plan: Plan,
    locator: Locator,
    recent: Mapping[str, Sequence[int]],
    leaders: Mapping[str, Leadership],
    region: str,
) -> Iterator[ServiceTakeover]:
    """Yield the receiving regions for each service of a region, if all others are up.

    Only these are checked, so a third choice that would get nobody can't prevent a drill.
    """
    before = all_up(plan)
    after = replace(before, regions={**before.regions, region: RegionStatus(State.DOWN)})
    services = [
        one for one in plan.services.values() if region in one.region_names and not one.home
    ]
    size = sample_size(services)
    alike: dict[Hashable, list[Service]] = {}
    for service in services:
        alike.setdefault(steered_by(service), []).append(service)

    for group in alike.values():
        first = group[0]
        if follows_leader(first.chain):
            yield from (_from_leader(one, leaders.get(one.name), region) for one in group)
            continue
        known = list({unit for service in group for unit in recent.get(service.name, ())})
        units = [*known[:size], *even_sample(size)]
        networks = locate(locator, units)
        old = regions_of(first, units, networks, before)
        new = regions_of(first, units, networks, after)
        moved = [regions for was, regions in zip(old, new, strict=True) if region in was]
        # A region without sample clients may still have real ones, which could go anywhere.
        receivers = sorted({name for regions in moved or new for name in regions} - {region})
        yield from (ServiceTakeover(service.name, receivers, bool(moved)) for service in group)


def _from_leader(service: Service, leadership: Leadership | None, region: str) -> ServiceTakeover:
    """The database chooses the next leader, so any other region may get the clients."""
    if leadership is None or region not in possible_leaders(leadership):
        return ServiceTakeover(service.name, (), has_clients=False)
    others = sorted(name for name in service.region_names if name != region)
    return ServiceTakeover(service.name, others, has_clients=True)


def public_tcp_listeners(config: Config, plan: Plan, region: str) -> list[tuple[str, int]]:
    """Return the host and port of each TCP listener for clients. See `internal_pools` for the rest."""
    balancer = config.balancers.get(region)
    if balancer is None:
        return []
    reachable = list(reachable_listeners(balancer.listen, plan.regions[region]))
    named = {one.tcp_pool for one in plan.services.values() if region in one.region_names}
    return [
        split_host_port(one.address)
        for one in balancer.listen
        if one.pool
        and not (one.address.startswith(UNIX) or balancer.pools[one.pool].role)
        and (one in reachable or one.pool in named)
    ]


def requested_hosts(service: Service, section: ServiceSection) -> list[str]:
    """Return the names under which a drill requests a service, the main one first."""
    main = service.public_name
    if rule := section.check:  # for a wildcard, the host of its check really exists
        main = getattr(rule.check, "host", "") or urlsplit(rule.url or "").hostname or main
    aliases = (alias for alias in service.aliases if not alias.startswith("*"))
    return list(dict.fromkeys((main, *aliases)))
