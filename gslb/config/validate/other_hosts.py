"""The notes of ``gslb check`` about hosts that have a route, but are not the name of a service.

Forwarding never changes which route a request is for (balancer/proxy/regions/sites.py), so some
of these hosts don't fail over, which their operator may expect.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from gslb.balancer.routing.router import RoutesByHost
from gslb.common.remarks import Remark
from gslb.common.text import some_names
from gslb.config.compile.balancer import compile_balancer
from gslb.config.compile.forwarding import compile_service_names
from gslb.config.compile.plan import all_edges
from gslb.config.schema.config import Config
from gslb.config.validate.route_certificates import route_certificate_notes
from gslb.config.validate.route_hosts import route_serves
from gslb.http.request import host_name
from gslb.model import Balancer, Plan, closest, host_of

_UNLISTED = "unlisted.invalid"  # stands for the hosts that only a route without `host` matches


class _OtherHost(NamedTuple):
    """A host of a route, and the service with which it fails over; "" if it stays."""

    host: str
    service: str

    def __str__(self) -> str:
        return "unlisted hosts" if self.host == _UNLISTED else self.host


def other_host_notes(config: Config, plan: Plan) -> Iterator[Remark | str]:
    """Yield the notes about all regions."""
    yield from route_certificate_notes(config, plan)
    balancers = {
        name: compile_balancer(section, plan.regions[name], plan.services)
        for name, section in config.balancers.items()
    }
    routes = {name: RoutesByHost(balancer.routes) for name, balancer in balancers.items()}
    for name, balancer in balancers.items():
        hosts = dict.fromkeys(_other_hosts(config, plan, balancer))
        notes = (
            *_note_local_hosts(hosts),
            *_note_other_routes_elsewhere(balancer, hosts, routes),
            *_note_redirected_names(config, name, plan),
        )
        yield from (Remark(name, note) for note in notes)


def _other_hosts(config: Config, plan: Plan, balancer: Balancer) -> Iterator[_OtherHost]:
    """Yield the hosts that lead to a pool and belong to no service, if the region can fail over."""
    rule = balancer.region_failover
    sections = config.balancers[balancer.region].routes
    written = {_UNLISTED, *(host for route in sections for host in route.match.hosts)}
    for index, route in enumerate(balancer.routes if rule.services else ()):
        if not route.pools or route.stays_in_region:
            continue
        for host in written.intersection(route.hosts or (_UNLISTED,)):
            if host in rule.own or plan.service_of(host_name(host)) not in config.services:
                yield _OtherHost(host, rule.of_route.get(index, ""))


def _note_local_hosts(hosts: Iterable[_OtherHost]) -> Iterator[str]:
    """Note the hosts that stay when the services of their region fail over."""
    if names := {str(host) for host in hosts if not host.service}:
        yield (
            f"requests for {some_names(names)} stay here during a drain, and fail when their "
            "servers do. To let a host fail over, make it a service, or add it to the route of one"
        )


def _note_other_routes_elsewhere(
    balancer: Balancer, hosts: Iterable[_OtherHost], routes: Mapping[str, RoutesByHost]
) -> Iterator[str]:
    """Note the hosts that another region hands back, because they get another route there."""
    rule = balancer.region_failover
    for other in sorted(hosts):
        if not other.service or other.host in rule.own:  # the region's own name is replaced
            continue
        service = rule.services[other.service]
        names = [host_of(name) for name in (service.name, *service.aliases)]
        differing = [
            region
            for region in service.region_names & routes.keys()
            if not _share_a_route(routes[region], host_of(other.host), names)
        ]
        if differing:
            yield (
                f"requests for {other} share a route with {service.name}, but not in "
                f"{some_names(differing)}, so they can't fail over there. Give this route the same "
                "hosts in all regions"
            )


def _share_a_route(routes: RoutesByHost, host: str, names: Iterable[str]) -> bool:
    of_host = set(routes.reachable(host))
    return any(not of_host.isdisjoint(routes.reachable(name)) for name in names)


def _note_redirected_names(config: Config, region: str, plan: Plan) -> Iterator[str]:
    """Note routes for only one name of a service, whose clients the front door gives another."""
    doors = (edge.frontdoor for edge in all_edges(config))
    by_host = compile_service_names(config, doors, plan.regions[region], plan.services).by_host
    redirected = frozenset[str]().union(*by_host.values())
    for route in config.balancers[region].routes:
        for host in route.match.hosts if route.pool_names else ():
            service = plan.service_of(host)
            if closest(host, redirected) and not route_serves(route, service):
                yield (
                    f"clients of {host} miss its route if the front door redirects them, because "
                    f"they then get that of {service}. Make it a service with `urls` of its own, or "
                    f"give {service} `frontdoor: {{mode: proxy}}`"
                )
