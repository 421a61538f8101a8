"""The notes of ``gslb check`` about hosts that have a route, but are not the name of a service.

Forwarding never changes which route a request is for (balancer/proxy/region_failover.py), so some
of these hosts don't fail over, which their operator may expect.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from gslb.common.text import some_names
from gslb.config.compile.balancer import compile_balancer
from gslb.config.compile.forwarding import compile_service_names
from gslb.config.compile.plan import all_edges
from gslb.config.schema.config import Config
from gslb.config.validate.hosts import routes_serving
from gslb.config.validate.urls import route_serves
from gslb.http.request import host_name
from gslb.model import Balancer, Plan, closest


def other_host_notes(config: Config, plan: Plan) -> Iterator[str]:
    """Yield the notes about all regions."""
    for name, section in config.balancers.items():
        balancer = compile_balancer(section, plan.regions[name], plan.services)
        written = {host for route in section.routes for host in route.match.hosts}
        hosts = [pair for pair in _other_hosts(balancer, plan) if pair[0] in written]
        notes = (
            *_note_local_hosts(balancer, hosts),
            *_note_hosts_unknown_elsewhere(config, hosts),
            *_note_redirected_names(config, name, plan),
        )
        yield from (f"{name}: {note}" for note in notes)


def _other_hosts(balancer: Balancer, plan: Plan) -> Iterator[tuple[str, str]]:
    """Yield the hosts of routes that belong to no service, each with the service of its route."""
    rule = balancer.region_failover
    for index, route in enumerate(balancer.routes):
        if not route.pools or route.stays_in_region:
            continue
        for host in route.hosts:
            if host not in rule.own and not plan.service_of(host_name(host)):
                yield host, rule.of_route.get(index, "")


def _note_local_hosts(balancer: Balancer, others: Iterable[tuple[str, str]]) -> Iterator[str]:
    """Note the hosts that stay when the services of their region fail over."""
    hosts = {host for host, service in others if not service}
    if hosts and balancer.region_failover.services:
        yield (
            f"requests for {some_names(hosts)} stay here during a drain, and fail when their "
            "servers do: no service with another region has their routes. To let a host fail over, "
            "make it a service"
        )


def _note_hosts_unknown_elsewhere(
    config: Config, others: Iterable[tuple[str, str]]
) -> Iterator[str]:
    """Note the hosts that fail over to a region without a route for them."""
    for host, service in dict(others).items():
        if not service or host.startswith("*"):
            continue
        regions = config.balancers.keys() & config.services[service].regions
        lacking = [
            region
            for region in regions
            if config.balancers[region].routes
            and not routes_serving(config.balancers[region], host)
        ]
        if lacking:
            yield (
                f"requests for {host} fail over with {service}, and would get 404 in "
                f"{some_names(lacking)}. Add this host to the route there"
            )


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
