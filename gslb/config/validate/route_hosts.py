"""Matches names against the hosts of routes as they are written, before they are compiled."""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet

from gslb.config.files.zone_names import hosts_matching
from gslb.config.schema.config import Config
from gslb.config.schema.routes import RouteSection
from gslb.config.schema.service_routes import NoRoute, ServiceRoute


def serves(hosts: AbstractSet[str], name: str | None) -> bool:
    """Return whether any of these hosts of routes, which may be wildcards, matches a name."""
    return not hosts.isdisjoint(hosts_matching(name or ""))


def route_serves(route: RouteSection, name: str) -> bool:
    """Return whether a host of the route matches a name."""
    return not hosts_matching(name).isdisjoint(route.match.host_patterns)


class RouteIndex:
    """Finds the routes of a balancer that serve a name, without looking at all the others."""

    def __init__(self, routes: Sequence[RouteSection]) -> None:
        self.routes = routes
        self._positions: dict[str, list[int]] = {}  # by host
        for position, route in enumerate(routes):
            for host in route.match.host_patterns:
                self._positions.setdefault(host, []).append(position)

    def positions(self, *names: str) -> list[int]:
        """Return the positions of the routes whose hosts match any of the names, in order."""
        hosts = set[str]().union(*map(hosts_matching, names))
        return sorted({one for host in hosts for one in self._positions.get(host, ())})

    def serving(self, name: str) -> list[RouteSection]:
        """Return the routes whose hosts match a name, in order."""
        return [self.routes[position] for position in self.positions(name)]

    def of_service(self, name: str) -> list[RouteSection]:
        """Like `serving`, but if the service has its own routes, those of the region don't count."""
        routes = self.serving(name)
        own = (one for one in routes if isinstance(one, ServiceRoute) and one.service == name)
        return [one for one in own if not isinstance(one, NoRoute)] or routes


def route_indexes(config: Config) -> dict[str, RouteIndex]:
    """Return the index of each region that has a balancer."""
    return {name: RouteIndex(balancer.routes) for name, balancer in config.balancers.items()}
