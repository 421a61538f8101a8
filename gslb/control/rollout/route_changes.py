"""Finds risky changes of the regions' routes, which no health check notices.

For example, dublin has no `routes`, so its only pool gets all requests. A revision adds a route for
`/api/*`, and all other paths now get 404. That is the finding `no-route/www.example.com/dublin`.

It also finds the order of the waves. If www moves from dublin to virginia, then virginia is *joining*,
and must change before the edges send it clients. dublin is *leaving*, and changes after the edges,
once their old answers have expired.

It compares configurations instead of Plans, so that an edge finds them in the preview.
"""

from collections.abc import Iterator

from gslb.config.compile.plan import compile_plan
from gslb.config.requests.samples import Sample
from gslb.config.requests.table import RouteTable, route_tables
from gslb.config.schema.config import Config
from gslb.control.rollout.models import RegionChanges
from gslb.model.findings import ConfigFinding
from gslb.model.server_address import unix_path
from gslb.model.units import split_host_port


def lost_routes(old: Config, new: Config) -> Iterator[ConfigFinding]:
    """Find the names whose `/` loses its route in a region, as with a first route for `/api/*`.

    Also find the regions in which no route to a pool is left.
    """
    regions = sorted(old.balancers.keys() & new.balancers.keys())
    regions = [one for one in regions if old.balancers[one].routes != new.balancers[one].routes]
    if not regions:
        return
    old_tables, new_tables = (route_tables(one, compile_plan(one)) for one in (old, new))
    for region in regions:
        before, after = old_tables[region], new_tables[region]
        if any(one.pools for one in before.routes) and not any(one.pools for one in after.routes):
            text = f"region {region}: no route leads to a pool any more, so it counts as down"
            yield ConfigFinding.of("region-down", region, text=text)

        for host in sorted(_hosts(old, region) & _hosts(new, region)):
            if not _has_root(after, host) and _has_root(before, host):
                text = f"{host}: / loses its route in {region}, and gets 404 there"
                yield ConfigFinding.of("no-route", host, region, text=text)


def _has_root(table: RouteTable, host: str) -> bool:
    routes = (table.router.choose(Sample(host, one).request()) for one in table.listeners)
    return any(route is not None and not route.is_no_route for route in routes)


def _hosts(config: Config, region: str) -> set[str]:
    return {
        host
        for name, service in config.services.items()
        if region in service.regions
        for host in (name, *service.aliases)
    }


def region_changes(old: Config, new: Config) -> RegionChanges:
    """Find the regions that must get a revision before the edges, or after them."""
    changed, joining, leaving = [], [], []
    ttls_s = [0.0]
    for region, balancer in new.balancers.items():
        gained = _not_served(new, old, region)
        if gained:
            joining.append(region)
        if lost := _not_served(old, new, region):
            leaving.append(region)
            ttls_s += [old.services[name].ttl.max for name in lost]
        # The nodes of a new region can't take part until a confirmed revision has their keys.
        if region in old.balancers and (gained or balancer != old.balancers[region]):
            changed.append(region)
    return RegionChanges(changed=changed, joining=joining, leaving=leaving, ttl_s=max(ttls_s))


def _not_served(config: Config, other: Config, region: str) -> list[str]:
    """Return the services with a name or a check in a region that `other` doesn't have there."""
    hosts = _hosts(other, region)
    checks = {name: service.check for name, service in other.services.items()}
    return [
        name
        for name, service in config.services.items()
        if region in service.regions
        and not ({name, *service.aliases} <= hosts and service.check in (None, checks.get(name)))
    ]


def early_removals(old: Config, new: Config, changes: RegionChanges) -> Iterator[ConfigFinding]:
    """Find the regions for which no order of the waves is safe."""
    for region in sorted({*changes.joining} & {*changes.leaving} & old.balancers.keys()):
        if any(route not in new.balancers[region].routes for route in old.balancers[region].routes):
            text = (
                f"{region} both gains and loses names or checks, so it changes before the edges, "
                "which may still need its old routes; keep these until the next apply"
            )
            yield ConfigFinding.of("early-removal", region, text=text)


def closed_ports(old: Config, new: Config) -> Iterator[ConfigFinding]:
    """Find the ports on which a region stops listening. Probes use only that of its `url`."""

    def ports(config: Config, region: str) -> set[int]:
        addresses = (listener.address for listener in config.balancers[region].listen)
        return {split_host_port(address)[1] for address in addresses if not unix_path(address)}

    for region in sorted(old.balancers.keys() & new.balancers.keys()):
        for port in sorted(ports(old, region) - ports(new, region)):
            text = f"{region} stops listening on port {port}"
            yield ConfigFinding.of("port-closed", region, str(port), text=text)
