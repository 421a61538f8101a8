"""Finds the regions that would get the clients of another, with the samples of `gslb plan`."""

from __future__ import annotations

from collections.abc import Hashable, Iterator, Mapping, Sequence
from dataclasses import replace
from urllib.parse import urlsplit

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
from gslb.model import Plan, RegionStatus, Service, State
from gslb.steering.geo.locate import Locator
from gslb.steering.restrictions import follows_leader


def takeovers(
    plan: Plan, locator: Locator, recent: Mapping[str, Sequence[int]], region: str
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
            yield ServiceTakeover(first.name, (), has_clients=False)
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


def requested_hosts(service: Service, section: ServiceSection) -> list[str]:
    """Return the names under which a drill requests a service, the main one first."""
    main = service.public_name
    if rule := section.check:  # for a wildcard, the host of its check really exists
        main = getattr(rule.check, "host", "") or urlsplit(rule.url or "").hostname or main
    aliases = (alias for alias in service.aliases if not alias.startswith("*"))
    return list(dict.fromkeys((main, *aliases)))
