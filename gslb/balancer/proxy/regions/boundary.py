"""Keeps the requests for a service from the servers of a region that it doesn't list (rule 39).

Such a service is *foreign*. For example, globex.app.example.com is only in eu, and `*.app.example.com`
is also in us. A client with an old DNS answer or an open connection brings a request for globex to us,
where the routes of the wildcard would match it. So the Host is looked up before the routes, and none
of them sees the request: neither their guards, nor their limits, logins or mirror pools.

The request is forwarded to a region of its service, or gets 421, which tells a client to repeat it
on a new connection (RFC 9110 §15.5.20). config/compile/foreign_services.py finds the hosts.
"""

from collections.abc import Callable

from gslb.balancer.proxy.service_cells import HOST_MAX, HOSTS_MAX
from gslb.balancer.routing.foreign_hosts import foreign_host
from gslb.model import Plan
from gslb.model.balancing import ForeignHost


class ForeignHosts(dict[str, ForeignHost | None]):
    """Maps the Host of a request to its foreign service, or to None. It caches for one Plan."""

    def __init__(self, plan: Plan) -> None:
        assert plan.balancer is not None
        self.table = plan.balancer.region_failover.foreign_hosts
        if plan.kept_hosts:
            self.table = {**self.table, **dict.fromkeys(plan.kept_hosts)}

    def __missing__(self, host: str) -> ForeignHost | None:
        found = foreign_host(host.lower(), self.table)
        if len(self) >= HOSTS_MAX:
            self.clear()
        if len(host) <= HOST_MAX:
            self[host] = found
        return found

    def before[T](
        self, find: Callable[[str, str], T | None], foreign: T
    ) -> Callable[[str, str], T | None]:
        """Return `Router.find`, but with the route `foreign` for these hosts.

        In a region that has all services, this is `find` itself, and so costs nothing.
        """
        if not self.table:
            return find
        return lambda host, path: find(host, path) if self[host] is None else foreign
