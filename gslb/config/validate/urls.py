"""Checks what clients find at the URLs to which the front door redirects them.

A region identifies these clients only by the host of the URL, so services that share a URL must
share a pool. And browsers accept a cookie for a domain only from hosts in that domain. Clients that
come by DNS use the service's own name, so both are errors only with a front door. Only ``gslb
check`` reports them; nodes start anyway.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from gslb.balancer.own_address import is_loopback
from gslb.common.remarks import Remark, about
from gslb.common.text import some_names
from gslb.config.compile.forwarding import all_timeouts, frontdoor_modes
from gslb.config.compile.plan import all_edges
from gslb.config.files.source import Source
from gslb.config.files.yaml_reader import Document
from gslb.config.files.zone_names import domains_of, zone_of
from gslb.config.schema.cluster import ClusterFile
from gslb.config.schema.config import Config
from gslb.config.schema.region import BalancerSection, RegionFile
from gslb.config.schema.routes import RouteSection
from gslb.config.schema.services import ServiceSection
from gslb.config.validate.route_hosts import RouteIndex, route_serves
from gslb.config.validate.zones import path_of
from gslb.model import UNIX


def check_urls(main: Source[ClusterFile], regions: Sequence[Source[RegionFile]]) -> None:
    """Report services that another one's route would capture, and cookies that browsers reject."""
    cluster = main.model
    if cluster is None or not has_front_door(cluster):
        return
    _check_schemes(main.document, cluster, regions)
    redirected = _redirected_services(cluster, regions)
    reported: set[str] = set()  # each service once, since the remedy covers all regions
    for source in regions:
        if source.model is None or source.model.balancer is None:
            continue
        document = source.document
        index = RouteIndex(source.route_lists[-1].routes)
        users: dict[str, list[str]] = {}  # the services at each URL
        hosts: dict[str, list[str]] = {}  # the same, with their aliases
        for name, service in cluster.services.items():
            if source.region in service.regions:
                url = service.urls.get(source.region, source.model.url)
                users.setdefault(url, []).append(name)
                hosts.setdefault(url, []).extend((name, *service.aliases))
        _check_cookies(source.document, source.model.balancer, hosts)
        for url, names in users.items():
            for name, other in _find_unidentified_services(cluster, names, redirected):
                if name not in reported:
                    reported.add(name)
                    message = (
                        f"clients that the front door redirects to {url} wouldn't get its routes, "
                        f"because {other} has this URL, too"
                    )
                    path = path_of(main.document, "services", name)
                    remedy = _suggest_own_urls(name, cluster, regions)
                    main.document.add(main.document.line(*path), message, remedy, path)
            by_region = [name for name in names if cluster.services[name].http is None]
            for name, other, position in _find_captured_services(index, by_region):
                if name in reported:
                    continue
                reported.add(name)
                message = (
                    f"the front door would send its clients to the pool of {other}: both services "
                    f"have the URL {url}, and the route in "
                    f"{document.file}:{document.line('balancer', 'routes', position)} takes "
                    "its requests"
                )
                path = path_of(main.document, "services", name)
                main.document.add(
                    main.document.line(*path),
                    message,
                    _suggest_own_urls(name, cluster, regions),
                    path,
                )


def _redirected_services(cluster: ClusterFile, regions: Sequence[Source[RegionFile]]) -> set[str]:
    """Return the services whose mode at any front door is not `proxy`."""
    files = {source.region: source.model for source in regions if source.model is not None}
    modes = {edge.frontdoor.mode for edge in all_edges(cluster) if edge.frontdoor.listen}
    return {
        name
        for name, service in cluster.services.items()
        if {service.own_mode(files) or mode for mode in modes} - {"proxy"}
    }


def _find_unidentified_services(
    cluster: ClusterFile, names: Sequence[str], redirected: Container[str]
) -> Iterator[tuple[str, str]]:
    """Yield each service with `http` that is redirected to a URL that it shares, and a sharer."""
    users = [name for name in names if cluster.services[name].uses_http]
    for name in users if len(users) > 1 else ():
        if cluster.services[name].http is not None and name in redirected:
            yield name, users[users[0] == name]


def _check_schemes(
    document: Document, cluster: ClusterFile, regions: Sequence[Source[RegionFile]]
) -> None:
    """Report services whose HTTPS clients would all get an error, instead of a redirect to HTTP."""
    files = {source.region: source.model for source in regions if source.model is not None}
    for name, plain in _refused_redirects(cluster, files):
        service = cluster.services[name]
        if len(plain) == len(service.regions) or service.is_active_passive(files):
            path = path_of(document, "services", name)
            url = next(iter(plain.values()))
            message = f"the front door has TLS, and never redirects from HTTPS to {url}"
            remedy = "write a URL with https"
            if not service.mirrors(files):
                remedy += ", or set `frontdoor: {mode: auto}`"
            document.add(document.line(*path), message, remedy, path)


def _suggest_own_urls(
    name: str, cluster: ClusterFile, regions: Sequence[Source[RegionFile]]
) -> str:
    """Suggest separate URLs for a service, with the schemes and ports of its regions.

    Those of a wildcard are wildcards, so that a redirect keeps the name that was asked for.
    """
    urls = []
    taken = {urlsplit(source.model.url).hostname for source in regions if source.model is not None}
    wildcard = "*." if name.startswith("*.") else ""
    for source in regions:
        if source.model is not None and source.region in cluster.services[name].regions:
            parts = urlsplit(source.model.url)
            port = f":{parts.port}" if parts.port else ""
            host = f"{wildcard}{source.region}.{name.removeprefix(wildcard)}"
            if host in taken:  # `gslb init` names the regions after the first service
                host = f"{name.partition('.')[0]}-{host}"
            urls.append(f'{source.region}: "{parts.scheme}://{host}{port}"')
    answered = (
        "; the edges answer DNS queries for these names" if zone_of(name, cluster.zones) else ""
    )
    proxy = "Or write `frontdoor: {mode: proxy}`. " if cluster.services[name].http else ""
    return (
        f"give it URLs of its own: `urls: {{{', '.join(urls)}}}`{answered}. {proxy}"
        "Or, if all clients come by DNS, close the front door: `edge: {frontdoor: {listen: []}}`"
    )


def has_front_door(cluster: ClusterFile) -> bool:
    """Return whether the configuration gives any edge a front door."""
    return any(edge.frontdoor.listen for edge in (cluster.edge, *cluster.edges.values()))


def forwarding_notes(config: Config) -> Iterator[str]:
    """Note what forwarded requests lose, for front doors that other hosts can reach."""
    doors = [
        edge.frontdoor
        for edge in all_edges(config)
        if not all(
            is_loopback(urlsplit(f"//{listener.address}").hostname or "")
            for listener in edge.frontdoor.listen
            if UNIX not in listener.address
        )
    ]
    forwarded = {name for door in doors for name in frontdoor_modes(config, door)}
    regions = {region for name in forwarded for region in config.services[name].regions}
    untrusting = [
        name
        for name, balancer in config.balancers.items()
        if name in regions and not balancer.trusted_proxies
    ]
    if untrusting and not config.secrets.cookie:
        yield (
            f"{', '.join(sorted(untrusting))}: for requests that the front door forwards, servers "
            "and limits see the edge as the client. Set secrets.cookie, with which edges sign the "
            "client's address"
        )


def mode_notes(config: Config) -> Iterator[Remark]:
    """Note services that have the mode `auto` only because it is the default."""
    doors = [edge.frontdoor for edge in all_edges(config) if edge.frontdoor.listen]
    names = [name for name, one in config.services.items() if one.own_mode(config.regions) is None]
    if names and any("mode" not in door.model_fields_set for door in doors):
        yield from about(
            names,
            "choose a `frontdoor.mode`: `proxy` if the application knows only "
            "one name, `redirect` for downloads, or `auto` (the default) to redirect only pages",
        )


def redirect_notes(config: Config) -> Iterator[Remark]:
    """Note the regions to which HTTPS clients are never redirected."""
    for name, plain in _refused_redirects(config, config.regions):
        yield Remark(
            name,
            f"HTTPS clients skip {some_names(plain)}, whose URL has http. They get "
            "the next region that they may use, or else 503",
        )


def _refused_redirects(
    cluster: ClusterFile, files: Mapping[str, RegionFile]
) -> Iterator[tuple[str, dict[str, str]]]:
    """Yield each service that would redirect from HTTPS to HTTP, with its `http_urls`."""
    doors = [edge.frontdoor for edge in all_edges(cluster)]
    modes = {door.mode for door in doors if any(listener.tls for listener in door.listen)}
    for name, service in cluster.services.items():
        plain = http_urls(service, files)
        if plain and "redirect" in {service.own_mode(files) or mode for mode in modes}:
            yield name, plain


def http_urls(service: ServiceSection, files: Mapping[str, RegionFile]) -> dict[str, str]:
    """Return the URLs of a service that lack TLS, by region."""
    urls = {one: service.urls.get(one, files[one].url) for one in service.regions if one in files}
    return {region: url for region, url in urls.items() if url.startswith("http:")}


def frontdoor_timeout_notes(config: Config) -> Iterator[str]:
    """Note timeouts of regions that can't be used up, because those of a front door are shorter."""
    edges = all_edges(config)
    doors = [edge.frontdoor for edge in edges if frontdoor_modes(config, edge.frontdoor)]
    written = [door.timeouts for door in doors if door.timeouts is not None]
    used = [timeouts for section in config.balancers.values() for timeouts in all_timeouts(section)]
    if not written or not used:
        return

    for key in ("first_byte", "idle", "tunnel"):
        at_edge_s = min(getattr(timeouts, f"{key}_s") for timeouts in written)
        longest_s = max(getattr(timeouts, f"{key}_s") for timeouts in used)
        if at_edge_s < longest_s:
            yield (
                f"edge.frontdoor.timeouts.{key} ends forwarded requests after {at_edge_s:g} s, "
                f"although a region allows {longest_s:g} s. Raise it, or leave `timeouts` out"
            )


def _check_cookies(
    document: Document, balancer: BalancerSection, users: Mapping[str, Sequence[str]]
) -> None:
    """Report domain cookies that redirected clients would reject. ``users`` has names by URL."""
    refusing: dict[str, str] = {}  # by domain, the first host outside it to which its clients go
    for url, names in users.items():
        host = urlsplit(url).hostname or ""
        for domain in {one for name in names for one in domains_of(name)} - {*domains_of(host)}:
            refusing.setdefault(domain, host)
    for pool, section in balancer.pools.items():
        if section.sticky is not None and section.sticky.domain in refusing:
            domain = section.sticky.domain
            message = f"browsers refuse this cookie from {refusing[domain]}, where the front door sends them"
            remedy = f"give the region a url with a name in {domain}"
            document.add_at(("balancer", "pools", pool, "sticky", "domain"), message, remedy)


def _find_captured_services(
    index: RouteIndex, names: Sequence[str]
) -> Iterator[tuple[str, str, int]]:
    """Yield each service whose own route is never reached, and the service and route that capture it.

    Routes with a path or another condition can tell clients apart, so only routes after one
    without any conditions count.
    """
    routes = index.routes
    position = next((one for one in index.positions(*names) if routes[one].match.takes_all), None)
    if position is None or len(names) < 2:
        return

    first = routes[position]
    owner = next(name for name in names if route_serves(first, name))
    for name in names:
        if not route_serves(first, name):
            later = [routes[one] for one in index.positions(name) if one > position]
            last = next(
                (count for count, route in enumerate(later) if route.match.takes_all), len(later)
            )
            if any(_destination(route) != _destination(first) for route in later[: last + 1]):
                yield name, owner, position


def _destination(route: RouteSection) -> tuple[object, ...]:
    return route.pool, route.pools, route.redirect, route.respond
