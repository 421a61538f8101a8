"""Converts the EndpointSlices of a Kubernetes Service to the servers of a pool."""

from collections.abc import Iterable
from dataclasses import replace

from gslb.errors import KubernetesError
from gslb.http.client_address import parse_address
from gslb.kubernetes.objects import EndpointSlice
from gslb.model import Discovery, Server
from gslb.model.units import host_port

PODS_MAX = 10_000  # servers of one Service


def servers_at_pods(rule: Discovery, slices: Iterable[EndpointSlice]) -> tuple[Server, ...]:
    """Return a server for each pod that passes its readiness probe. Terminating ones drain.

    Raises:
        KubernetesError: If the rule doesn't select a port.
    """
    usable = [item for item in slices if item.endpoints and item.address_type != "FQDN"]
    if usable and not any(_port(rule, item) for item in usable):
        names = ", ".join(sorted({name for item in usable for name, _ in item.ports}))
        raise KubernetesError(
            f"{rule.kubernetes} selects no TCP port: write NAMESPACE/SERVICE:PORT with the name "
            f"of one ({names or 'none has a name'}), or set `port`"
        )

    by_pod: dict[int, Server] = {}
    for item in sorted(usable, key=lambda item: item.address_type):  # IPv4 is preferred
        port = _port(rule, item)
        for pod, address, is_serving, is_terminating in item.endpoints:
            if port and is_serving and _is_pod_address(address):
                name = host_port(address, port)
                by_pod.setdefault(pod, Server(name, address, port, draining=is_terminating))

    # A new pod may already have the address of a terminating one.
    by_id: dict[str, Server] = {}
    for server in sorted(by_pod.values(), key=lambda server: (server.draining, server.id)):
        by_id.setdefault(server.id, server)
    servers = list(by_id.values())
    if all(server.draining for server in servers):  # as in kube-proxy: they are better than none
        servers = [replace(server, draining=False) for server in servers]
    # With a weight, replaced pods would count as lost capacity, and a deploy would move clients.
    servers = [replace(server, weight=0) if server.draining else server for server in servers]
    return tuple(sorted(servers, key=lambda server: server.id))


def within_limit(rule: Discovery, servers: tuple[Server, ...]) -> tuple[tuple[Server, ...], str]:
    """Return at most PODS_MAX servers, and the problem to report if others are refused.

    After a failed DNS lookup, a pool keeps its old servers. That would be wrong here, because
    Kubernetes soon gives the addresses of old pods to others.
    """
    if len(servers) <= PODS_MAX:
        return servers, ""
    kept = sorted(servers, key=lambda server: server.draining)[:PODS_MAX]
    problem = f"{rule.kubernetes} has more than {PODS_MAX:,} pods, and the rest get no requests"
    return tuple(sorted(kept, key=lambda server: server.id)), f"{problem}: split the Service"


def _is_pod_address(text: str) -> bool:
    """Whether a pod can have this address. Tenants can write their own EndpointSlices.

    Kubernetes checks this, too, but it accepts 0177.0.0.1, which getaddrinfo reads as 127.0.0.1.
    """
    address = parse_address(text)
    if address is None or address.is_unspecified:
        return False
    return not (address.is_loopback or address.is_link_local or address.is_multicast)


def _port(rule: Discovery, item: EndpointSlice) -> int:
    """Return the port of the pods in a slice, or 0. It may differ between versions of a pod."""
    if rule.port:
        return rule.port
    _, _, wanted = rule.kubernetes.partition(":")
    ports = [port for name, port in item.ports if not wanted or name == wanted]
    return ports[0] if len(ports) == 1 else 0
