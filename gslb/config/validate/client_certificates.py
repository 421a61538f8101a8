"""Checks that clients can't avoid a required certificate by using another listener.

Only ``gslb check`` and ``gslb plan`` report this.
"""

from collections.abc import Sequence

from gslb.config.files.source import Source
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.routes import RouteSection
from gslb.config.validate.routes import Report, route_reporter
from gslb.model import Listener


def check_client_certificates(regions: Sequence[Source[RegionFile]]) -> None:
    """Report routes whose listeners disagree about client certificates."""
    for source in regions:
        document = source.document
        balancer = source.balancer
        if balancer is None or document.any_invalid_in(("balancer",)):
            continue

        pool = min(source.unrouted_pools - balancer.tcp_pools, default=None)
        if pool and (bypass := _bypass(balancer.http_listeners())):
            remedy = f"write routes: [{{pool: {pool}, client_certificate: required}}]"
            document.add_at(("balancer", "listen"), bypass, remedy)

        for written in source.route_lists:
            report = route_reporter(written, source.region)
            for index, route in enumerate(written.routes):
                _check_route(report, written.path_of(index), route, balancer)


def _check_route(
    report: Report, path: KeyPath, route: RouteSection, balancer: BalancerSection
) -> None:
    listeners = balancer.http_listeners(route.match.listener)
    if route.client_certificate is None and (bypass := _bypass(listeners)):
        remedy = "write client_certificate: required in this route, or optional if it is public"
        report(path, bypass, remedy)
    if not route.requires_certificate:
        return

    authorities = {listener.client_ca for listener in listeners if listener.client_ca}
    if not authorities:
        message = "all clients would get 403: no listener of this route asks for a certificate"
        report((*path, "client_certificate"), message, "add client_ca to a listener's tls")
    elif len(authorities) > 1 and not route.match.listener:
        message = "the listeners differ in client_ca, and this route accepts the clients of all"
        remedy = "give the listeners that may serve it a `name`, and write that in match.listener"
        report((*path, "client_certificate"), message, remedy)


def _bypass(listeners: Sequence[Listener]) -> str | None:
    """Describe how a client can avoid the certificate that one of these listeners requires."""
    strict = next((one for one in listeners if one.requires_client_certificate), None)
    if strict is None:
        return None

    for other in listeners:
        if not other.requires_client_certificate or other.client_ca != strict.client_ca:
            return (
                f"the listener {strict.address} requires a client certificate, but "
                f"{other.address} serves the same requests without that certificate"
            )
    return None
