"""Derives the claims of a cluster from its Ingresses, routes, Services and EndpointSlices."""

from collections.abc import Iterable, Iterator, Mapping

from gslb.control.dns.claims.models import Backend, Claim
from gslb.kubernetes.objects import OPAQUE, EndpointSlice, HostSource
from gslb.steering.traffic_weight import OUTAGE_BELOW

_READY = Backend(1, 1)
_UNREADY = Backend(0, 0)

_Service = tuple[str, str]  # its namespace and its name


class EndpointCounter:
    """Counts the endpoints of all Services, but each time only of those whose slices have changed."""

    def __init__(self) -> None:
        self._slices: dict[_Service, list[EndpointSlice]] = {}
        self._backends: dict[_Service, Backend] = {}

    def count(self, slices: Iterable[EndpointSlice]) -> dict[_Service, Backend]:
        """Return the backend for each Service that has a slice."""
        by_service: dict[_Service, list[EndpointSlice]] = {}
        for item in slices:
            by_service.setdefault((item.namespace, item.service), []).append(item)
        self._backends = {
            service: self._backends[service] if own == self._slices.get(service) else _count(own)
            for service, own in by_service.items()
        }
        self._slices = by_service
        return self._backends


def _count(slices: Iterable[EndpointSlice]) -> Backend:
    """Count each pod once, although it is in a slice of each address family.

    Numbers that don't affect steering are left out, so that a rolling deploy changes no claim.
    """
    staying = [each for item in slices for each in item.endpoints if not each.is_terminating]
    ready = len({endpoint.pod for endpoint in staying if endpoint.is_serving})
    total = len({endpoint.pod for endpoint in staying})
    if not ready:
        return _UNREADY
    return _READY if ready >= total * OUTAGE_BELOW else Backend(ready, total)


def claims_of(sources: Iterable[HostSource], counts: Mapping[_Service, Backend]) -> Iterator[Claim]:
    """Yield a claim for each host name of each source, the oldest first."""
    by_age = sorted(sources, key=lambda source: (source.created, source.namespace, source.name))
    # Kubernetes knows nothing about the health of an ExternalName.
    external = {(source.namespace, source.name): _READY for source in by_age if source.is_external}
    known = {**counts, **external, OPAQUE: _READY}

    accepted = [source for source in by_age if not source.is_rejected]
    # For these hosts, a gateway has rejected the application's route, so at most a redirect works.
    broken = set(_hosts_with_backends(source for source in by_age if source.is_rejected))
    broken.difference_update(_hosts_with_backends(accepted))

    for source in accepted:
        for host, services in source.hosts:
            # A redirect to HTTPS doesn't count: it must not make a dead name partly ready.
            backends = tuple(known.get(service, _UNREADY) for service in services if service)
            # If all weights are 0, the route answers with errors.
            if not services or (source.namespace, host) in broken:
                backends = (_UNREADY,)
            yield Claim(host, source.namespace, backends)


def _hosts_with_backends(sources: Iterable[HostSource]) -> Iterator[tuple[str, str]]:
    """Yield each host that has more than a redirect, after its namespace."""
    for source in sources:
        yield from ((source.namespace, host) for host, services in source.hosts if any(services))
