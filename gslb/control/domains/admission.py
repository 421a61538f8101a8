"""Decides which names a service may take as domains."""

from functools import cached_property
from urllib.parse import urlsplit

from gslb.config.compile.certificate_names import AutomaticName, delegated_name
from gslb.config.files.zone_names import nameservers, zone_of
from gslb.config.schema.config import Config
from gslb.http.request import host_name
from gslb.model import Plan, closest

NOT_TAKEN = "the service doesn't have `customer_domains: true`"
NO_SERVICE = "the service is not in the configuration"


class DomainAdmission:
    """The names that one configuration leaves to customers. It is the same on every node.

    Kubernetes claims and automatic certificates need no rules of their own, because they exist
    only for the names of services and regions. The names in certificate files don't count, since
    each node knows only its own.
    """

    def __init__(self, config: Config, plan: Plan) -> None:
        self.config = config
        self._plan = plan

    def conflict(self, name: str, service: str) -> str | None:
        """Return why a service can't have a domain; None if it can.

        A stored domain with a conflict is neither served nor renewed, but kept for a rollback.
        The text doesn't repeat the name. It is for operators, since it may name another service.
        """
        return self.refusal(service) or self.use_of(name)

    def refusal(self, service: str) -> str | None:
        """Return why a service can't have any domain; None if it can."""
        if (section := self.config.services.get(service)) is None:
            return NO_SERVICE
        return None if section.customer_domains else NOT_TAKEN

    def use_of(self, name: str) -> str | None:
        """Return how the configuration covers a name; None if it doesn't."""
        if other := self._plan.service_of(name):
            return f"the name belongs to the service {other}"
        if zone := zone_of(name, self.config.zones):
            return f"the name is in the zone {zone}"
        return self._hosts.get(closest(name, self._hosts))

    def challenge_alias(self, name: str, service: str) -> AutomaticName:
        """Return where the DNS challenges of a domain would be answered."""
        return delegated_name(name, service, self._plan)

    @cached_property
    def _hosts(self) -> dict[str, str]:
        """The other names and wildcards in the configuration, each with the text of its conflict."""
        config = self.config
        hosts: dict[str, str] = {}
        for origin, zone in config.zones.items():
            text = f"the name is that of a name server of {origin}"
            hosts |= dict.fromkeys(nameservers(zone, origin), text)
        for name, balancer in config.balancers.items():
            written = [host for route in balancer.routes for host in route.match.hosts]
            # As a domain, the Host that a route gives its servers would lead past its guards.
            written += (host_name(route.host) for route in balancer.routes if route.host)
            hosts |= {host: f"a route in {name} has the host {host}" for host in written}
        urls = {config.admin.url or "": "the name is that of the dashboard"}
        for name, service in config.services.items():
            urls |= dict.fromkeys(service.urls.values(), f"the name is in the `urls` of {name}")
        for name, region in config.regions.items():
            text = f"the name is that of the region {name}"
            urls[region.url] = text
            hosts |= dict.fromkeys(region.targets, text)
        hosts |= {host: text for url, text in urls.items() if (host := urlsplit(url).hostname)}
        return hosts
