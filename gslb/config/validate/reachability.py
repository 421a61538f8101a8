"""Checks that the listeners at which probes and forwarded requests arrive can serve them.

These settings are valid on their own, but together they take down a region, a service or a pool.
Only ``gslb check`` and ``gslb plan`` report them. Nodes start anyway, because there may be a proxy
in front of a listener that the configuration doesn't mention.
"""

import ssl
from collections.abc import Sequence
from typing import NamedTuple
from urllib.parse import urlsplit

from gslb.balancer.own_address import is_loopback
from gslb.config.compile.plan import all_edges
from gslb.config.files.source import KeyChecks, Source
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.routes import RouteSection
from gslb.config.schema.service_routes import ServiceRoute
from gslb.config.schema.services import ServiceSection
from gslb.config.validate.route_hosts import RouteIndex
from gslb.config.validate.urls import has_front_door
from gslb.config.validate.zones import path_of
from gslb.errors import TlsError
from gslb.health.check import CheckRule, Handshake
from gslb.http.client_address import parse_address
from gslb.http.tls.contexts import certificates_by_name, verification_error
from gslb.http.tls.material import Purpose
from gslb.model import UNIX, Listener, ListenTls, Service, host_of
from gslb.model.units import host_port, port_of
lazy from gslb.http.tls.loader import read_authorities, read_pair

_BEHIND_A_PROXY = "If a proxy is in front of this listener, add it to trusted_proxies"
# OpenSSL's X509_V_ERR_CERT_NOT_YET_VALID and X509_V_ERR_CERT_HAS_EXPIRED. keys.py reports these.
_WRONG_DATE = frozenset({9, 10})


class Conflict(NamedTuple):
    """A reason why a listener can't serve a URL, and what the operator can do about it."""

    message: str
    remedy: str


def check_reachability(
    main: Source[ClusterFile], regions: Sequence[Source[RegionFile]], keys: KeyChecks
) -> None:
    """Report URLs whose listener can't serve our own nodes, and checks that can never pass."""
    cluster = main.model
    for source in regions:
        region = source.model
        if cluster is None or region is None or region.balancer is None:
            continue

        _check_pools(source.document, region.balancer)
        has_keys = keys.files and keys.node in {None, region.region}
        if conflict := _url_conflict(region, region.url, cluster.probe.ca, has_keys=has_keys):
            source.document.add_at(
                ("url",), f"edges would see this region down: {conflict.message}", conflict.remedy
            )

        index = RouteIndex(region.balancer.routes)
        for name, service in cluster.services.items():
            if region.region in service.regions:
                _check_service(main.document, cluster, name, region, index, has_keys=has_keys)


# URLs and listeners


def _url_conflict(
    region: RegionFile, url: str, ca: str | None, *, has_keys: bool, by_nodes: bool = True
) -> Conflict | None:
    """Return why a URL of the region is unusable. ``by_nodes`` is whether nodes use it, too."""
    listener = _listener_at(region, url)
    if listener is None:
        return None

    conflict = _protocol_conflict(listener, url)
    if conflict is None and by_nodes:
        conflict = _node_conflict(listener)
    if conflict is None and has_keys and listener.tls is not None:
        conflict = _certificate_conflict(
            listener.tls, urlsplit(url).hostname or "", ca, by_nodes=by_nodes
        )
    return _with_listener(listener, url, conflict)


def _with_listener(listener: Listener, url: str, conflict: Conflict | None) -> Conflict | None:
    """Complete the message of a conflict with the URL and the listener."""
    if conflict is None:
        return None
    message = f"{url} leads to the listener {listener.address}, {conflict.message}"
    return Conflict(message, conflict.remedy)


def _listener_at(region: RegionFile, url: str) -> Listener | None:
    """Return the listener that a URL reaches directly, unless there may be a proxy in front."""
    assert region.balancer is not None
    parts = urlsplit(url)
    host = parts.hostname or ""
    port = port_of(parts)
    addresses = (host,) if parse_address(host) else region.addresses

    listeners = {
        listener.address: listener
        for listener in region.balancer.listen
        if not listener.address.startswith(UNIX)
    }

    # A listener on the exact address is certainly the one that the URL reaches.
    for address in addresses:
        if (exact := listeners.get(host_port(address, port))) is not None:
            return exact

    # For a wildcard listener, the address may belong to a proxy in front of it. Assume so if any
    # proxies are configured, unless the address is loopback.
    for address in addresses:
        wildcard = listeners.get(host_port("::" if ":" in address else "0.0.0.0", port))
        has_proxy = region.balancer.trusted_proxies or (
            wildcard is not None and wildcard.proxy_networks
        )
        if wildcard is not None and (is_loopback(address) or not has_proxy):
            return wildcard
    return None


def _protocol_conflict(listener: Listener, url: str) -> Conflict | None:
    """Return why this listener can't serve the clients of this URL."""
    if listener.proxy_networks:
        return Conflict(
            "which expects a PROXY header",
            "write the URL of the proxy in front of it, or of another listener",
        )

    # A TCP listener without TLS passes the bytes on, so the protocol is up to its servers.
    if listener.pool and listener.tls is None:
        return None

    # Clients would end up at a host and port for which no route or certificate is checked.
    if listener.redirect:
        return Conflict(
            "which redirects to HTTPS",
            "write https://, with the port of the listener that has tls",
        )
    if url.startswith("https:") and listener.tls is None:
        return Conflict(
            "which has no tls",
            f"write http://, or the port of a listener with tls. {_BEHIND_A_PROXY}",
        )
    if url.startswith("http:") and listener.tls is not None:
        return Conflict("which has tls", "write https://, or the port of a listener without tls")
    return None


def _node_conflict(listener: Listener) -> Conflict | None:
    """Return why a listener that clients can use doesn't serve probes and forwarded requests."""
    if listener.pool:
        return Conflict(
            "which forwards TCP connections to servers", "write the port of a listener for HTTP"
        )
    if listener.requires_client_certificate:
        remedy = (
            "nodes have none: give the region's url a listener without client_ca, and write "
            "client_certificate: required in the routes, so that it doesn't serve them. Send "
            "clients to this listener by the `urls` of their service, with "
            "frontdoor: {mode: redirect}"
        )
        return Conflict("which requires a client certificate", remedy)
    return None


def _certificate_conflict(
    tls: ListenTls, name: str, ca: str | None, *, by_nodes: bool = True
) -> Conflict | None:
    """Return why the certificate that a listener presents for ``name`` would be rejected.

    The chain is verified only for nodes, since the CAs of clients are unknown.
    """
    name = host_of(name)
    if tls.is_automatic:
        if parse_address(name):
            remedy = "write a host name in one of your zones, such as https://eu.example.com"
            return Conflict("whose automatic certificates are only for host names", remedy)
        return None
    try:
        # Clients send no SNI for an address, so they get the first certificate.
        pairs = tls.pairs[:1] if parse_address(name) else tls.pairs
        presented = certificates_by_name([read_pair(pair) for pair in pairs]).own(name)
        if presented is None:
            return Conflict(
                f"whose certificate is not for {name}",
                "add this name to it; for an address, the first one counts",
            )

        # Which one of an RSA and an ECDSA certificate a node gets depends on its OpenSSL.
        error = None
        for material in presented if by_nodes else ():
            if Purpose.SERVER in material.excluded:  # keys.py reports that
                continue
            error = error or verification_error(
                material, read_authorities(ca).pem if ca else None, name
            )
    except TlsError, ssl.SSLError:
        # keys.py reports the files that can't be used.
        return None

    if error is None or error.verify_code in _WRONG_DATE:
        return None
    remedy = "add its CA to probe.ca in gslb.yaml, and put intermediate certificates into its file"
    return Conflict(f"whose certificate nodes can't verify ({error.verify_message})", remedy)


# Services


def _check_service(
    document: Document,
    cluster: ClusterFile,
    name: str,
    region: RegionFile,
    index: RouteIndex,
    *,
    has_keys: bool,
) -> None:
    """Report conflicts of a service's own URL in a region, and of its check there."""
    service = cluster.services[name]
    path = path_of(document, "services", name)
    url = service.urls.get(region.region, region.url)
    if url != region.url and has_front_door(cluster):
        by_nodes = _is_forwarded(cluster, service)
        if conflict := _url_conflict(
            region, url, cluster.probe.ca, has_keys=has_keys, by_nodes=by_nodes
        ):
            document.add_at(
                (*path, "urls", region.region),
                f"the front door can't use it: {conflict.message}",
                conflict.remedy,
            )

    if service.check is not None and (
        conflict := _check_conflict(cluster, name, region, has_keys=has_keys)
        or _route_conflict(service.check, index.of_service(name), region)
    ):
        document.add_at(
            (*path, "check"),
            f"it would always fail in {region.region}: {conflict.message}",
            conflict.remedy,
        )


def _is_forwarded(cluster: ClusterFile, service: ServiceSection) -> bool:
    """Return whether any front door forwards requests of the service."""
    return any(
        (service.frontdoor.mode or edge.frontdoor.mode) != "redirect"
        for edge in all_edges(cluster)
        if edge.frontdoor.listen
    )


def _checked_url(service: ServiceSection, rule: CheckRule, region: RegionFile) -> str:
    """A check connects to the region's host, but takes its scheme and port from its own URL."""
    destination = service.urls.get(region.region) or region.url
    requested = urlsplit(rule.url or destination)
    host = urlsplit(destination).hostname or ""
    return f"{requested.scheme}://{host_port(host, port_of(requested))}"


def checked_listener(
    service: ServiceSection, rule: CheckRule, region: RegionFile
) -> Listener | None:
    """Return the listener of a region's balancer that a service's check connects to, if any."""
    assert region.balancer is not None
    url = _checked_url(service, rule, region)
    own = set(service.addresses.get(region.region, ()))
    if own <= set(region.addresses):
        return _listener_at(region, url)
    # Its own addresses may lead past the balancer, so a wildcard listener proves nothing.
    exact = {host_port(address, port_of(urlsplit(url))) for address in own}
    return next((one for one in region.balancer.listen if one.address in exact), None)


def passes_routes(service: ServiceSection, region: RegionFile) -> bool:
    """Return whether a service's check gets a route of the region's balancer, as far as we know."""
    assert service.check is not None
    if (listener := checked_listener(service, service.check, region)) is not None:
        return not listener.pool
    # A proxy may be in front of the listener, but these may lead to something else.
    return not (service.check.url or region.region in service.addresses)


def _check_conflict(
    cluster: ClusterFile, name: str, region: RegionFile, *, has_keys: bool
) -> Conflict | None:
    """Return why a service's check can't pass in a region. Follows health/services/probes.py."""
    service = cluster.services[name]
    rule = service.check
    assert rule is not None

    own_url = service.urls.get(region.region, "")
    requested = urlsplit(rule.url or own_url or region.url)
    url = _checked_url(service, rule, region)
    listener = _listener_at(region, url)
    if (
        listener is None
        or listener.pool
        or rule.invert
        or rule.check.name not in {"http", "grpc", "tls"}
    ):
        return None

    is_handshake = isinstance(rule.check.request(), Handshake)
    conflict = None
    if is_handshake and listener.tls is None:
        conflict = Conflict(
            "which has no tls", "give the check a `url` with https, or choose the type http"
        )
    elif rule.check.name == "grpc" and not listener.http2:
        conflict = Conflict("which has no HTTP/2", "write http2: true there")
    elif not is_handshake and (own_url or rule.url):
        # A conflict of the region's own URL is reported elsewhere, so only others are checked.
        conflict = _protocol_conflict(listener, url) or _node_conflict(listener)
        if conflict is not None:
            conflict = Conflict(conflict.message, "give the check the `url` of another listener")

    if (
        conflict is None
        and listener.tls is not None
        and has_keys
        and requested.scheme == "https"
        and rule.verify
    ):
        public_name = Service(name, (), (), aliases=service.aliases).public_name
        server_name = getattr(rule.check, "server_name", "") or (
            requested.hostname if rule.url or own_url else public_name
        )
        conflict = _certificate_conflict(
            listener.tls, server_name or "", rule.ca or cluster.probe.ca
        )
    return _with_listener(listener, url, conflict)


def _route_conflict(
    rule: CheckRule, routes: Sequence[RouteSection], region: RegionFile
) -> Conflict | None:
    """Return why the routes of a service in a region refuse its check."""
    if rule.invert or rule.check.name not in {"http", "grpc"}:
        return None

    # A check with a URL of its own may be answered by something else.
    if rule.url and _listener_at(region, rule.url) is None:
        return None

    if routes and all(route.requires_certificate for route in routes):
        first = routes[0]
        is_for_all = isinstance(first, ServiceRoute) and first.service_access.requires_certificate
        return Conflict(
            "all routes of this service require a client certificate, and nodes have none",
            "add a route for only the check's path, with client_certificate: optional"
            + (", and require it in the other routes instead" if is_for_all else ""),
        )
    return None


# Pools


def _check_pools(document: Document, balancer: BalancerSection) -> None:
    """Report checks of the type ``tls`` that no server of the pool can pass."""
    # The clients of these pools may speak TLS with the servers.
    passed_through = {one.pool for one in balancer.listen if one.pool and one.tls is None}
    for name, pool in balancer.pools.items():
        if pool.health is None or not isinstance(pool.health.check.request(), Handshake):
            continue
        path: KeyPath = ("balancer", "pools", name, "health")
        if pool.tls is None and pool.health.tls is None and name not in passed_through:
            message = (
                "all servers would be down: the check requires a TLS handshake, but the "
                "pool speaks HTTP without it"
            )
            document.add_at(
                path, message, "write tls: {} in the pool, or choose the type http or tcp"
            )
