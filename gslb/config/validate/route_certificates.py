"""Finds the hosts of routes for which `certificates: auto` orders no certificate.

Their HTTPS clients get that of another name. gslb doesn't order one unasked, because the CA would
publish the name in its Certificate Transparency logs.
"""

from collections.abc import Iterator

from gslb.common.text import some_names
from gslb.config.compile.certificate_names import (
    automatic_names,
    automatic_regions,
    is_automatic,
    is_host_name,
    wildcard_of,
)
from gslb.config.files.zone_names import hosts_matching
from gslb.config.schema.config import Config
from gslb.config.schema.region import BalancerSection
from gslb.model import Plan


def certified_names(config: Config, plan: Plan) -> dict[str, set[str]]:
    """Return the names and wildcards with automatic certificates, for each region's HTTPS."""
    names: dict[str, set[str]] = {region: set() for region in automatic_regions(config)}
    for name, entry in automatic_names(config, plan).items():
        for region in entry.regions & names.keys():
            names[region].add(name)
    return names


def is_covered(host: str, names: set[str]) -> bool:
    """Return whether a certificate for one of these names is valid for a host."""
    return host in names or wildcard_of(host) in names


def uncertified_hosts(config: Config, plan: Plan) -> dict[str, set[str]]:
    """Return these hosts for each region with automatic certificates.

    A route for a service of other regions doesn't count, since DNS sends its clients there. Nor does
    a wildcard that is the route of some certified names.
    """
    hosts = {}
    for region, names in certified_names(config, plan).items():
        in_use = {host for name in names for host in hosts_matching(name)}
        hosts[region] = {
            host
            for host in _automatic_hosts(config.balancers[region]) - in_use
            if is_host_name(host) and not is_covered(host, names)
            if host not in plan.services and host not in plan.aliases
        }
    return hosts


def _automatic_hosts(balancer: BalancerSection) -> set[str]:
    """Return the hosts of the routes that a listener with automatic certificates serves."""
    listeners = {None, *(one.name for one in balancer.listen if is_automatic([one]))}
    routes = (route for route in balancer.routes if route.match.listener in listeners)
    return {host for route in routes for host in route.match.hosts}


def route_certificate_notes(config: Config, plan: Plan) -> Iterator[str]:
    """Yield a note for each region with such hosts."""
    for region, hosts in uncertified_hosts(config, plan).items():
        if hosts:
            yield (
                f"{region}: there is no automatic certificate for {some_names(hosts)}, so HTTPS "
                "clients get an error. To order one, which makes the name public, make it a "
                "service, or add it to the `aliases` of one"
            )
