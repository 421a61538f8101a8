"""Derives the claims of a cluster from its Ingresses, routes, Services and EndpointSlices."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import cache

from gslb.control.claims.models import Backend, Claim
from gslb.kubernetes.objects import EndpointSlice, HostSource, ServiceName

_ALWAYS_READY = Backend(1, 1)  # Kubernetes knows nothing about its health
_MISSING = Backend(0, 0)


def claims_of(sources: Iterable[HostSource], slices: Iterable[EndpointSlice]) -> Iterator[Claim]:
    """Yield a claim for each host name of each source, the oldest first."""
    by_age = sorted(sources, key=lambda source: (source.created, source.namespace, source.name))
    external = {(source.namespace, source.name) for source in by_age if source.is_external}
    by_service: dict[tuple[str, str], list[EndpointSlice]] = {}
    for item in slices:
        by_service.setdefault((item.namespace, item.service), []).append(item)

    @cache
    def backend(service: ServiceName) -> Backend:
        if service in external:
            return _ALWAYS_READY
        return _count(by_service.get(service, ()))

    for source in by_age:
        for host, services in source.hosts:
            # Only Services count: a redirect to HTTPS must not make a dead name partly ready.
            backends = tuple(backend(service) for service in services if service)
            if not services:  # all weights are 0, so the route answers with errors
                backends = (_MISSING,)
            yield Claim(host, source.namespace, backends)


def _count(slices: Iterable[EndpointSlice]) -> Backend:
    """Count each pod once, although it is in a slice of each address family."""
    staying = [each for item in slices for each in item.endpoints if not each.is_terminating]
    ready = {endpoint.pod for endpoint in staying if endpoint.is_serving}
    return Backend(len(ready), len({endpoint.pod for endpoint in staying}))
