"""Gives each route the host names under which the listeners of its Gateways serve it.

Source: the Gateway API's reference for `HTTPRouteSpec.hostnames` and `ParentReference`.
"""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from gslb.kubernetes.gateways import Gateway, GatewayListener
from gslb.kubernetes.objects import ENTRIES_MAX, GatewayRoute, HostSource, Parent

_Gateways = Mapping[tuple[str, str], Gateway]  # by namespace and name


class AttachedSources(NamedTuple):
    """Sources with their final names, and the namespaces whose newest routes exceed the limit."""

    sources: list[HostSource]
    truncated: set[str]


def attach_routes(sources: Iterable[HostSource], gateways: Iterable[Gateway]) -> AttachedSources:
    """Replace each route by a source for the names that are served, and a rejected one for the rest."""
    by_name = {(gateway.namespace, gateway.name): gateway for gateway in gateways}
    attached = AttachedSources([], set())
    sizes: Counter[tuple[str, str]] = Counter()  # by namespace and kind
    for source in sorted(sources, key=lambda each: (each.created, each.name)):
        if not isinstance(source, GatewayRoute):
            attached.sources.append(source)
            continue
        key = source.namespace, source.kind
        if sizes[key] > ENTRIES_MAX:
            continue
        parts = list(_split(source, by_name))
        sizes[key] += sum(part.size for part in parts)
        if sizes[key] > ENTRIES_MAX:
            attached.truncated.add(source.namespace)
        else:
            attached.sources.extend(parts)
    return attached


def _split(route: GatewayRoute, gateways: _Gateways) -> Iterator[HostSource]:
    own = [host for host, _ in route.hosts]
    is_served = dict.fromkeys(own, False)
    for parent in route.parents:
        gateway = gateways.get((parent.namespace, parent.gateway))
        # The status can arrive before the Gateway, and the watcher may be unable to read that.
        for name in own if gateway is None else _names_at(gateway, parent, route, own):
            is_served[name] = is_served.get(name, False) or parent.has_accepted

    for wanted in (True, False):
        hosts = tuple((name, route.backends) for name in is_served if is_served[name] is wanted)
        if hosts:
            yield HostSource(
                route.namespace, route.name, route.created, hosts, is_rejected=not wanted
            )


def _names_at(
    gateway: Gateway, parent: Parent, route: GatewayRoute, own: Sequence[str]
) -> Iterator[str]:
    shared = [
        (listener, name)
        for listener in gateway.listeners
        if _takes(listener, parent, route)
        for hostname in own or [""]
        if (name := _intersection(listener.hostname, hostname)) is not None
    ]
    # The labels of namespaces are unknown, and the status says only that one of these listeners
    # has taken the route. So a selector is known to match only if they all have the same.
    selectors_match = len({listener.selector for listener, _ in shared}) == 1
    # One redirect to HTTPS often covers all listeners. It doesn't show that an application exists.
    only_redirects = route.backends == (None,)
    for listener, name in shared:
        inherits = not only_redirects and (listener.selector is None or selectors_match)
        if name and (inherits or name in own):
            yield name


def _takes(listener: GatewayListener, parent: Parent, route: GatewayRoute) -> bool:
    return (
        parent.section in {"", listener.name}
        and parent.port in {0, listener.port}
        and route.kind in listener.kinds
        and (listener.is_shared or parent.namespace == route.namespace)
    )


def _intersection(first: str, second: str) -> str | None:
    """Return the narrower of two host names, or None if they have no name in common."""
    if _covers(first, second):
        return second
    return first if _covers(second, first) else None


def _covers(pattern: str, name: str) -> bool:
    """A wildcard stands for one or more labels, and "" for any name."""
    return pattern in {"", name} or (pattern.startswith("*.") and name.endswith(pattern[1:]))
