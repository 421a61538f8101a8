"""Finds the web site that a request is for, and so the service with which it fails over.

Forwarding never changes which route a request is for, because another route may lead to another
application. So the Host matters. For example, eu-west drains, and its service www.example.com is also
in us-east:

    Host                  what it is                     the request
    www.example.com       the service, or an alias       goes to us-east with this Host
    eu-west.example.com   this region, on www's route    goes there as www.example.com, since
                                                         us-east may not know our name
    example.com           no service, on www's route     goes there with this Host
    wiki.example.org      no service, on its own route   stays here

If us-east has another route for example.com than for www, it hands that request back unsent, and
eu-west serves it after all.
"""

from gslb.balancer.proxy.exchange import CompiledRoute, HttpExchange
from gslb.balancer.proxy.regions.facts import RequestSite
from gslb.balancer.routing.router import Router
from gslb.http.request import host_name
from gslb.model import Plan, below, closest, host_of


class SiteFinder:
    """Relates the Hosts of requests to the services and the routes of one Plan."""

    def __init__(self, plan: Plan, router: Router[CompiledRoute]) -> None:
        assert plan.balancer is not None
        self._plan = plan
        self._rule = plan.balancer.region_failover
        self._router = router

    def find(self, exchange: HttpExchange) -> RequestSite | None:
        """Return the site of a request; None if it has no service with another region."""
        rule = self._rule
        name = host_name(exchange.host)
        own_host = None if exchange.is_for_domain else self._own_host(exchange.host)
        service = self._plan.service_of(name)

        # A wildcard service may also match the name of this region. In that case the region's name
        # takes precedence, unless Host is exactly the name of the service.
        if service in rule.services and (not own_host or name == service):
            return RequestSite(service, service, is_service_name=True)

        # The route may be that of an older Plan, whose service is gone.
        of_route = exchange.route.service
        if own_host:
            service = of_route if (of_route, own_host) in rule.steered_as else rule.own[own_host]
            public_name = rule.services[service].public_name
            if rule.services[service].is_wildcard:
                public_name = service.replace("*", below(name, own_host), 1)
            return RequestSite(
                service,
                rule.steered_as[service, own_host],
                public_name=public_name,
                changes_route=not self.has_same_route(exchange, public_name),
            )

        if service or (of_route, "") not in rule.steered_as:
            return None
        return RequestSite(of_route, rule.steered_as[of_route, ""])

    def _own_host(self, host: str) -> str | None:
        """Return the host or wildcard in this region's URLs that matches `host`, or None."""
        own_hosts = self._rule.own
        match = host if host in own_hosts else closest(host_name(host), own_hosts)
        return match if match and (match == host or match[0] == "*") else None

    def has_same_route(self, exchange: HttpExchange, host: str) -> bool:
        """Whether a request would get its route with another Host, too."""
        return self._router.choose(exchange, host) is self._router.choose(exchange)

    def is_misdirected(self, exchange: HttpExchange) -> bool:
        """Whether a request has left another region on a service's route, but gets another here."""
        if exchange.hop is None or not exchange.hop.service:
            return False
        # An edge names a service only for its domains. As an unknown host, one would miss its guards.
        if exchange.hop.from_edge or exchange.is_for_domain:
            return exchange.host != exchange.hop.service
        service = self._plan.services.get(exchange.hop.service)
        names = (service.name, *service.aliases) if service else ()
        return not any(self.has_same_route(exchange, host_of(name)) for name in names)
