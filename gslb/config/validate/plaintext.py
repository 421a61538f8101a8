"""Reports HTTPS requests that a node would forward to a region without TLS, over the Internet.

A request that arrived with TLS has cookies and passwords that its client expects to stay secret.
Nodes still forward it, because refusing it would turn a failover into an outage. Whether a public
address is reached through a tunnel is known only to the operator, who says so in `allow_plaintext`.
"""

from collections.abc import Iterator, Sequence
from urllib.parse import urlsplit

from gslb.balancer.own_address import is_loopback
from gslb.config.compile.forwarding import frontdoor_modes
from gslb.config.compile.plan import all_edges
from gslb.config.files.source import Source
from gslb.config.files.yaml_reader import Document
from gslb.config.schema.config import Config
from gslb.config.schema.plugins import KeyPath
from gslb.config.schema.region import RegionFile
from gslb.config.schema.routes import RouteSection
from gslb.config.validate.route_hosts import RouteIndex
from gslb.config.validate.zones import path_of
from gslb.http.client_address import parse_address
from gslb.model.regions import is_private


def check_plaintext(main: Document, regions: Sequence[Source[RegionFile]], config: Config) -> None:
    """Report each URL with `http` to which a region or a front door forwards HTTPS requests."""
    documents = {source.region: source.document for source in regions}

    def report(document: Document, path: KeyPath, sender: str, region: str) -> None:
        document.tolerate(
            path,
            f"{sender} would forward HTTPS requests to this public URL without encryption",
            f"give {region} a listener with `tls`, and write a URL with https and a name in its "
            "certificate; or, if the network to it is your own, add `allow_plaintext: true` to "
            "that region's file",
            remedy_version="0.5.0",
        )

    exposed = {name for name, region in config.regions.items() if _is_exposed(region, region.url)}
    for region, sender in _senders_between_regions(config, exposed).items():
        report(documents[region], ("url",), sender, region)
        exposed.remove(region)

    # A front door uses a service's own URL, if it has one.
    for name in _forwarded_by_front_doors(config):
        service = config.services[name]
        for region in service.regions:
            if region in service.urls:
                if _is_exposed(config.regions[region], service.urls[region]):
                    path = *path_of(main, "services", name), "urls", region
                    report(main, path, "the front door", region)
            elif region in exposed:
                report(documents[region], ("url",), "the front door", region)
                exposed.remove(region)


def _is_exposed(region: RegionFile, url: str) -> bool:
    """Return whether requests for a URL of the region may cross the Internet without TLS."""
    if region.allow_plaintext or region.is_mirror or not url.startswith("http:"):
        return False
    host = urlsplit(url).hostname or ""
    is_literal = parse_address(host) is not None or is_loopback(host)
    return any(map(_may_be_public, (host,) if is_literal else region.addresses or region.targets))


def _may_be_public(host: str) -> bool:
    """Return whether an address or a name may be on the Internet."""
    return not (is_loopback(host) or (parse_address(host) is not None and is_private(host)))


def _https_regions(config: Config) -> frozenset[str]:
    """Return the regions that forward HTTPS requests. A proxy in front of one may end the TLS."""
    return frozenset(
        name
        for name, balancer in config.balancers.items()
        if balancer.region_failover != "refuse"
        if config.regions[name].url.startswith("https:")
        or any(listener.is_https for listener in balancer.listen)
    )


def _senders_between_regions(config: Config, receivers: set[str]) -> dict[str, str]:
    """Return, for each of these regions, one other that may forward HTTPS requests to it."""
    if not receivers:
        return {}
    indexes = {name: RouteIndex(config.balancers[name].routes) for name in _https_regions(config)}
    found: dict[str, str] = {}
    for name, service in config.services.items():
        wanted = receivers.intersection(service.regions).difference(found)
        if not (indexes and wanted and service.uses_http):
            continue
        senders = [
            region
            for region in service.regions
            if region in indexes and _may_move(indexes[region].of_service(name))
        ]
        for region in wanted.difference(service.mirrors(config.regions)):
            if sender := next((one for one in senders if one != region), None):
                found[region] = sender
    return found


def _may_move(routes: Sequence[RouteSection]) -> bool:
    """Return whether any of a service's requests can leave the region: see `stays_in_region`."""
    return not routes or any(
        one.pool_names and not (one.requires_certificate or one.match.listener) for one in routes
    )


def _forwarded_by_front_doors(config: Config) -> Iterator[str]:
    """Yield, once each, the services whose HTTPS requests a front door may forward."""
    doors = (edge.frontdoor for edge in all_edges(config))
    secure = (door for door in doors if any(listener.is_https for listener in door.listen))
    names = {name for door in secure for name in frontdoor_modes(config, door)}
    yield from (name for name, one in config.services.items() if name in names and one.uses_http)
